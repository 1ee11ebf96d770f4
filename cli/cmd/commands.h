/* Command entry points. argv[0] is the command's name. Each function returns the exit code, and
 * main() checks that stdout was written. */
#ifndef CLI_CMD_COMMANDS_H
#define CLI_CMD_COMMANDS_H

int command_run(int argc, char **argv);
int command_ls(int argc, char **argv);
int command_show(int argc, char **argv);
int command_doctor(int argc, char **argv);
int command_break(int argc, char **argv);
int command_acquire(int argc, char **argv);
int command_release(int argc, char **argv);
int command_hold(int argc, char **argv);
int command_lease(int argc, char **argv);
int command_init(int argc, char **argv);
int command_acl(int argc, char **argv);
int command_verify(int argc, char **argv);

#endif
