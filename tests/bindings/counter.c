/* usage: counter URL FILE TIMES. Increments the number in a file under the lock "counter". */
#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <pawl.h>

static void increment(const char *path)
{
    FILE *file = fopen(path, "r+");
    char line[32];

    if (file == NULL || fgets(line, sizeof line, file) == NULL || fseek(file, 0, SEEK_SET) != 0)
        err(1, "cannot read %s", path);
    usleep(1000);
    if (fprintf(file, "%ld\n", strtol(line, NULL, 10) + 1) < 0 || fclose(file) != 0)
        err(1, "cannot write %s", path);
}

int main(int argc, char **argv)
{
    struct pawl_lock_options options = { PAWL_SIZE };
    struct pawl_client *client;

    options.wait_ms = PAWL_FOREVER;
    if (argc != 4 || pawl_client_open(argv[1], NULL, &client) != PAWL_OK)
        errx(2, "usage: counter URL FILE TIMES");
    for (long left = strtol(argv[3], NULL, 10); left > 0; left--) {
        PAWL_SCOPED struct pawl_lock *lock = NULL;
        int rc = pawl_lock_acquire(client, "counter", &options, &lock);

        if (rc != PAWL_OK)
            errx(1, "%s", pawl_strerror(rc));
        increment(argv[2]);
    }
    pawl_client_close(client);
    return 0;
}
