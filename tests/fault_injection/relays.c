/*
 * Fault-injecting proxies between the workers and the server.
 *
 * `relays N SOCKET LOGIN` prints N ports. LOGIN is sent before a replayed request. In the commands
 * on stdin, I is the relay index and DIR is "up" (to the server) or "down":
 *
 * - I hold|drop DIR 0|1
 * - I delay DIR MIN_MS MAX_MS
 * - I cut DIR BYTES
 * - I late (delay requests on the current connections until "I pass")
 * - I refuse|ignore 0|1
 * - I break|replay
 */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "events.h"
#include "lib/relay.h"

#define RELAYS_MAX 16

static void run_direction_command(struct relay *r, const char *what, enum relay_way way, int a,
                                  int b)
{
    if (strcmp(what, "hold") == 0)
        relay_hold(r, way, a != 0);
    else if (strcmp(what, "drop") == 0)
        relay_drop(r, way, a != 0);
    else if (strcmp(what, "delay") == 0)
        relay_delay(r, way, a, b);
    else if (strcmp(what, "cut") == 0)
        relay_cut_after(r, way, (size_t)a);
    else
        die(what);
}

static void run_command(struct relay *r, const char *what, int a, const char *login)
{
    if (strcmp(what, "late") == 0)
        relay_hold_present(r, RELAY_UP);
    else if (strcmp(what, "pass") == 0)
        relay_pass_held(r);
    else if (strcmp(what, "break") == 0)
        relay_break(r);
    else if (strcmp(what, "refuse") == 0)
        relay_refuse(r, a != 0);
    else if (strcmp(what, "ignore") == 0)
        relay_ignore(r, a != 0);
    else if (strcmp(what, "replay") == 0)
        relay_replay(r, login);
    else
        die(what);
}

int main(int argc, char **argv)
{
    struct relay *relays[RELAYS_MAX];
    char line[128];
    int n = argc == 4 ? (int)number(argv[1]) : 0;

    errno = EINVAL;
    if (n < 1 || n > RELAYS_MAX)
        die("usage: relays N SOCKET LOGIN, N from 1 to 16");
    for (int i = 0; i < n; i++) {
        relays[i] = relay_start(argv[2]);
        printf("%d%c", relay_port(relays[i]), i + 1 < n ? ' ' : '\n');
    }
    (void)fflush(stdout);
    while (fgets(line, sizeof line, stdin) != NULL) {
        char what[16] = "";
        char way[16] = "";
        int i;
        int a = 0;
        int b = 0;

        if (sscanf(line, "%d", &i) != 1 || i < 0 || i >= n)
            die(line);
        if (sscanf(line, "%d %15s %15[a-z] %d %d", &i, what, way, &a, &b) >= 4)
            run_direction_command(relays[i], what, strcmp(way, "up") == 0 ? RELAY_UP : RELAY_DOWN,
                                  a, b);
        else if (sscanf(line, "%d %15s %d", &i, what, &a) >= 2)
            run_command(relays[i], what, a, argv[3]);
        else
            die(line);
    }
    for (int i = 0; i < n; i++)
        relay_free(relays[i]);
    return 0;
}
