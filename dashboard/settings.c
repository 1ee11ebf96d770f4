/* Reads the settings from the same sources as the pawl command. */
#include "settings.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <errno.h>
#include <getopt.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "common/options.h"
#include "output/i18n.h"
#include "output/message.h"
#include "src/util/duration.h"
#include "src/util/utf8.h"

#define TOKEN_MIN 16
#define TOKEN_MAX 256
#define INVALID_SETTING_STATUS 2

/* clang-format off */
static const char help[] = N_(
"usage: pawl-dashboard [OPTION...]\n"
"\n"
"Serve a live, read-only web page of the locks in a store.\n"
"\n"
"  --port N           port to listen on; 0 for any (default: 5004)\n"
"  --bind ADDRESS     IP address to listen on (default: localhost)\n"
"  --token-file FILE  access token; required unless on loopback\n"
"  --interval TIME    shortest time between two scans (default: 1s)\n"
"  --check-interval TIME\n"
"                     time between two runs of the store checks (default: 1m)\n"
"  --pattern GLOB     show only the locks that match\n"
"  --max-keys N       keys per scan; 0 for no limit (default: 1000000)\n"
"\n"
"The store, its prefix and its credentials are set as for the pawl command: with --url, PAWL_URL,\n"
"~/.config/pawl/config, /etc/pawl.conf or REDIS_URL. See pawl(1).\n");
/* clang-format on */

static struct settings values;
static struct {
    const char *port, *token_file, *interval, *check_interval, *max_keys;
} raw;

static const struct option_spec specs[] = {
    { "port", OPTION_STRING, .variable = &raw.port },
    { "bind", OPTION_STRING, .variable = &values.bind },
    { "token-file", OPTION_STRING, .variable = &raw.token_file },
    { "interval", OPTION_STRING, .variable = &raw.interval },
    { "check-interval", OPTION_STRING, .variable = &raw.check_interval },
    { "pattern", OPTION_STRING, .variable = &values.pattern },
    { "max-keys", OPTION_STRING, .variable = &raw.max_keys },
    { 0 },
};

bool is_loopback(const char *host)
{
    unsigned char ipv4[4];

    return strcasecmp(host, "localhost") == 0 || strcmp(host, "::1") == 0 ||
           (inet_pton(AF_INET, host, ipv4) == 1 && ipv4[0] == 127);
}

long parse_count(const char *text, long max)
{
    char *end;
    long number = strtol(text, &end, 10);

    return isdigit((unsigned char)text[0]) && *end == '\0' && number <= max ? number : -1;
}

static const char *read_token(const char *path)
{
    static char line[TOKEN_MAX + 5]; /* with a byte order mark, one byte too many, and the NUL */
    FILE *file = fopen(path, "re");
    const char *token;
    size_t len = 0;

    if (file == NULL || (fgets(line, sizeof line, file) == NULL && ferror(file)))
        exit_usage(_("cannot read the token file: %s"), strerror(errno));
    (void)fclose(file);
    line[strcspn(line, "\r\n")] = '\0';
    token = line + pawli_utf8_bom_size(line);
    while (isgraph((unsigned char)token[len]))
        len++;
    if (len < TOKEN_MIN || len > TOKEN_MAX || token[len] != '\0')
        exit_usage(
            _("%s: the token must be %d to %d ASCII characters without spaces, saved as UTF-8"),
            path, TOKEN_MIN, TOKEN_MAX);
    return token;
}

static long require_count(const char *name, const char *text, long max)
{
    long count = parse_count(text, max);

    if (count < 0)
        exit_usage(_("%s is '%.*s'; expected an integer from 0 to %ld"), name,
                   (int)strcspn(text, ":="), text, max);
    return count;
}

static int64_t require_interval_ms(const char *name, const char *text)
{
    int64_t interval_ms;

    if (pawli_duration_parse(text, &interval_ms) != 0 || interval_ms < 100)
        exit_usage(_("%s is '%s'; expected a duration of at least 100ms"), name, text);
    return interval_ms;
}

static const char *or_default(const char *value, const char *fallback)
{
    return value != NULL ? value : fallback;
}

const struct settings *settings_load(int argc, char **argv)
{
    i18n_init();
    message_set_program("pawl-dashboard");
    (void)exit_code_override("usage", INVALID_SETTING_STATUS);
    common_options.help_text = help;
    common_options.own_settings = specs;
    options_parse(argc, argv, specs);
    if (optind < argc)
        exit_usage(_("this command takes no arguments"));
    options_finish();

    values.bind = or_default(values.bind, "localhost");
    values.pattern = or_default(values.pattern, "*");
    values.port = (int)require_count("port", or_default(raw.port, "5004"), 65535);
    values.max_keys =
        (size_t)require_count("max-keys", or_default(raw.max_keys, "1000000"), 1000000000);
    values.interval_ms = require_interval_ms("interval", or_default(raw.interval, "1s"));
    values.check_interval_ms =
        require_interval_ms("check-interval", or_default(raw.check_interval, "1m"));
    if (raw.token_file != NULL)
        values.token = read_token(raw.token_file);
    else if (!is_loopback(values.bind))
        exit_usage(_("bind is '%s'; an address other than loopback requires --token-file"),
                   values.bind);
    return &values;
}
