/* Options shared by all commands. Precedence: command line, environment, configuration file.
 * An invalid option ends the program with a message. */
#ifndef CLI_COMMON_OPTIONS_H
#define CLI_COMMON_OPTIONS_H

#include <getopt.h>
#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "support/config.h"

struct option_spec;

struct common_options {
    const char *command;   /* the subcommand's name; NULL before it is known */
    const char *help_text; /* the output of --help, in English; translated when it is printed */
    unsigned given; /* one bit for each entry of settings[] that was set on the command line */
    /* The program's own string options that the configuration file may also set, or NULL. */
    const struct option_spec *own_settings;
    struct config_file config_file; /* the parsed file; options that it has set point into it */
    const char *config_path;        /* its path, or NULL if there is none */
    /* Where these options came from: "--NAME", a variable's name or "FILE:LINE". NULL for a
     * default. */
    struct {
        const char *url, *prefix, *config;
    } sources;

    struct pawl_client_options client; /* prefix, credentials, TLS and timeouts */
    const char *url;
    const char *config;
    const char *audit;
    bool insecure;
    bool json;
    bool quiet;
    bool verbose;
    bool help;
    bool version;
};
extern struct common_options common_options;

/* The type of an option's value. The comments name the C type that option_spec.variable must point
 * to. */
enum option_type {
    OPTION_END,
    OPTION_FLAG,     /* takes no value; sets a bool */
    OPTION_STRING,   /* stores a const char * */
    OPTION_DURATION, /* stores an int64_t, in milliseconds */
    OPTION_NUMBER    /* stores an int64_t between the option's min and max */
};

/* Describes one command-line option. An array of these ends with { 0 }. */
struct option_spec {
    const char *name; /* the long name without "--"; NULL if there is only a short option */
    enum option_type type;
    void *variable;
    int64_t min, max;
    const char *endless; /* for a duration: a word such as "forever" that is stored as -1 */
    const char *implied; /* if set, the option takes no argument and acts as if given this text */
    char letter;
    void (*apply)(const char *text); /* if set, it is called instead of storing the value */
};

/* Parses the common options and those in @own, which may be NULL. Leaves optind at the first
 * operand. Exits after --help and --version. */
void options_parse(int argc, char **argv, const struct option_spec *own);
/* Like options_parse(), but stops at the first operand. @letters lists the short options of @own,
 * in the syntax of getopt(). Returns whether "--" ended the options. */
bool options_parse_leading(int argc, char **argv, const char *letters,
                           const struct option_spec *own);

/* Fills unset options from the environment and the configuration file. */
void options_load_defaults(void);
/* Like options_load_defaults(), and also requires a store URL. */
void options_finish(void);

/* Returns true if the configured store is Redis: a single server, Sentinel, Cluster or Redlock. */
bool store_is_redis(void);
/* Returns the prefix of the options or of the store's address, or "". */
const char *prefix_in_effect(void);

/* Returns what must stand between a command's options and the lock name @name: " -- " if the name
 * could be taken for an option or a store's address, and otherwise a space. */
const char *name_separator(const char *name);
/* Returns @line followed by " --NAME VALUE", with @value quoted for a shell. */
const char *append_option(const char *line, const char *name, const char *value);
/* Returns "pawl COMMAND OPTIONS NAME", a shell command for a message to suggest. The options select
 * the same store. A password in the URL is redacted. Call it only after the store has replied. */
const char *hint_command(const char *command, const char *name);

/* Opens a client for the configured store. Returns the result of pawl_client_open(). */
int client_open(struct pawl_client **ret_client);
struct pawl_client *client_open_or_exit(void);
/* Sends one request to test the connection. Unlike pawl_client_ready(), it does not retry. Returns
 * 0 or a pawl error. */
int client_probe(struct pawl_client *client);

/* The commit that the program was built from, or "unknown". */
extern const char *const cli_commit;

#endif
