/* sqlite_file.h: an open SQLite database that other instances write to as well. */
#ifndef ORDERS_SQLITE_FILE_H
#define ORDERS_SQLITE_FILE_H

#include "store.h"

#include <sqlite3.h>
#include <sys/types.h>

/* What a name stands for. Each disk numbers its files anew: on the copy of one, a snapshot that was
 * put in its place, they often have the same numbers. */
struct file_id {
    dev_t disk;
    ino_t number; /* 0: there is none */
};

struct sqlite_file {
    sqlite3 *db;
    int64_t busy_ms;
    int64_t asked_us;   /* since when the job at hand waits */
    int64_t written_us; /* when this connection last got through to write */
    int broken;
    struct file_id ids[3]; /* FILE, FILE-wal and FILE-shm, as they were opened */
};

/* Open the database as store_driver.open() says it, with its tables. @file must stay where it is.
 * Returns 0, or STORE_EDOWN with a sentence in @why; sqlite_file_close() in both cases. */
int sqlite_file_open(struct sqlite_file *file, const struct store_settings *settings, int create,
                     int64_t asked_us, char *why);

/* Whatever sqlite_file_open() returned. */
void sqlite_file_close(struct sqlite_file *file);

/* For store_driver.alive(): is it still the file of that name? */
int sqlite_file_alive(struct sqlite_file *file, int64_t asked_us, char *why);

/* After a failure: why, what was being done, and whether the connection is of use any more. Returns
 * STORE_EDOWN. */
int sqlite_file_down(struct sqlite_file *file, const char *doing, char *why);

#endif
