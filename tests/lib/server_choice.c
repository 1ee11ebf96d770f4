#include "lib/server_choice.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

static char version[256];

static bool print_version(const char *program)
{
    FILE *output = tmpfile();
    int status = 0;
    bool found;
    pid_t pid;

    if (output == NULL)
        return false;
    pid = fork();
    if (pid == 0) {
        dup2(fileno(output), STDOUT_FILENO);
        execlp(program, program, "--version", (char *)NULL);
        _exit(127);
    }
    found = pid > 0 && waitpid(pid, &status, 0) == pid && status == 0;
    if (pread(fileno(output), version, sizeof version - 1, 0) > 0)
        dprintf(STDOUT_FILENO, "%s", version);
    fclose(output);
    return found;
}

const char *server_program(void)
{
    static const char *program;

    if (program != NULL)
        return program;
    program = getenv("PAWL_REDIS_SERVER");
    if (program == NULL || program[0] == '\0')
        program = "redis-server";
    fflush(NULL);
    if (!print_version(program))
        program = "valkey-server";
    return program;
}

bool server_is_redis_6(void)
{
    (void)server_program();
    return strstr(version, " v=6.") != NULL;
}
