/* The CLI exits on an invalid option. Its fuzz build calls fuzz_exit() in place of exit(). */
#ifndef TESTS_FUZZ_CLI_EXIT_H
#define TESTS_FUZZ_CLI_EXIT_H

/* Resets the CLI's options and calls @function. Returns the exit code, or -1 if it did not exit. */
int fuzz_run_cli(void (*function)(void *arg), void *arg);
_Noreturn void fuzz_exit(int code);

#endif
