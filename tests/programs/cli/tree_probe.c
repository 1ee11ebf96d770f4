/* Calls tree_signal(ROOT, SIGKILL) and prints the result. Run it only in a private PID namespace: a
 * bug could kill every visible process. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "sys/process.h"

/* Returns a PID that is no longer in use. */
static pid_t reaped_child(void)
{
    pid_t pid = fork();

    if (pid == 0)
        _exit(0);
    (void)waitpid(pid, NULL, 0);
    return pid;
}

int main(int argc, char **argv)
{
    pid_t root;

    if (argc != 2 || getenv("PAWL_CLI_NAMESPACE") == NULL)
        return 77;
    if (strcmp(argv[1], "self") == 0)
        root = getpid();
    else if (strcmp(argv[1], "parent") == 0)
        root = getppid();
    else if (strcmp(argv[1], "reaped") == 0)
        root = reaped_child();
    else
        root = (pid_t)strtol(argv[1], NULL, 10);
    (void)printf("%d\n", tree_signal(root, 0, SIGKILL));
    return 0;
}
