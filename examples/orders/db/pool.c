/* Selects the driver and lends its connections to request threads. */
#include "pool.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "support/log.h"

struct db_pool {
    const struct settings *settings;
    db_setup_fn *setup; /* NULL once it has succeeded */
    pthread_mutex_t setup_mutex, mutex;
    pthread_cond_t returned;
    struct db_conn *idle;
    unsigned long n_successes;
    struct db_conn conns[];
};

static const struct db_driver *find_driver(const char *location)
{
    if (db_sqlite.accepts(location))
        return &db_sqlite;
#ifdef WITH_POSTGRES
    if (db_postgres.accepts(location))
        return &db_postgres;
    log_line(LOG_ERROR, "db: expected FILE, sqlite:FILE or postgresql://USER:PASSWORD@HOST/NAME "
                        "with special characters percent-encoded");
#else
    log_line(LOG_ERROR, "db: expected FILE or sqlite:FILE; PostgreSQL needs -Dpostgresql=enabled");
#endif
    return NULL;
}

/* Tests whether two URLs name the same PostgreSQL database and user, whatever their parameters.
 * Another user may lack the permission to check locks. */
static bool is_same_database(const char *db, const char *store)
{
    char a[512], b[512];

    if (pawl_url_redact(db, 0, a, sizeof a) < 0 || pawl_url_redact(store, 0, b, sizeof b) < 0)
        return false;
    a[strcspn(a, "?")] = b[strcspn(b, "?")] = '\0';
    /* The redacted form can hide the user or the database, so compare the originals then. */
    if ((strstr(a, ":***@") == NULL || strstr(a, "/***") != NULL) &&
        strncmp(db, store, strlen(db)) != 0)
        return false;
    return strncmp(a, "postgresql:", strlen("postgresql:")) == 0 && strcmp(a, b) == 0;
}

struct db_pool *db_pool_new(const struct settings *settings, db_setup_fn *setup)
{
    const struct db_driver *driver = find_driver(settings->db);
    if (driver == NULL)
        return NULL;
    size_t size = driver->single_writer ? 1 : (size_t)settings->db_pool;
    struct db_pool *pool = calloc(1, sizeof *pool + size * sizeof pool->conns[0]);
    if (pool == NULL)
        return NULL;

    pool->settings = settings;
    pool->setup = setup;
    pthread_mutex_init(&pool->setup_mutex, NULL);
    pthread_mutex_init(&pool->mutex, NULL);
    pthread_cond_init(&pool->returned, NULL);
    for (size_t i = 0; i < size; i++) {
        pool->conns[i] =
            (struct db_conn){ .driver = driver,
                              .pool = pool,
                              .next_idle = pool->idle,
                              .is_lock_store = is_same_database(settings->db, settings->url) };
        pool->idle = &pool->conns[i];
    }
    return pool;
}

static void disconnect(struct db_conn *conn)
{
    if (conn->handle != NULL)
        conn->driver->close(conn->handle);
    conn->handle = NULL;
}

void db_pool_free(struct db_pool *pool)
{
    for (struct db_conn *conn = pool->idle; conn != NULL; conn = conn->next_idle)
        disconnect(conn);
    free(pool);
}

/* A database that disappears is not created again: an empty one would accept old orders twice. */
static void reconnect(struct db_pool *pool, struct db_conn *conn)
{
    disconnect(conn);
    pthread_mutex_lock(&pool->setup_mutex);
    bool create = pool->setup != NULL;
    pthread_mutex_unlock(&pool->setup_mutex);

    conn->handle = conn->driver->connect(pool->settings, create);

    pthread_mutex_lock(&pool->setup_mutex);
    if (conn->handle != NULL && (pool->setup == NULL || pool->setup(conn, pool->settings)))
        pool->setup = NULL;
    else
        disconnect(conn);
    pthread_mutex_unlock(&pool->setup_mutex);
}

/* Waits as long as other requests make progress: a long queue is not an outage. */
static struct db_conn *take_idle(struct db_pool *pool)
{
    pthread_mutex_lock(&pool->mutex);
    for (bool progress = true; pool->idle == NULL && progress;) {
        unsigned long before = pool->n_successes;
        struct timespec deadline;

        (void)clock_gettime(CLOCK_MONOTONIC, &deadline);
        deadline.tv_sec += (pool->settings->db_busy_ms + 999) / 1000;
        while (pool->idle == NULL &&
               pthread_cond_clockwait(&pool->returned, &pool->mutex, CLOCK_MONOTONIC, &deadline) !=
                   ETIMEDOUT)
            continue;
        progress = pool->n_successes != before;
    }
    struct db_conn *conn = pool->idle;
    if (conn != NULL)
        pool->idle = conn->next_idle;
    pthread_mutex_unlock(&pool->mutex);
    return conn;
}

struct db_conn *db_borrow(struct db_pool *pool)
{
    struct db_conn *conn = take_idle(pool);

    if (conn == NULL)
        return NULL;
    if (conn->handle == NULL || !conn->driver->is_reusable(conn->handle))
        reconnect(pool, conn);
    conn->failed = conn->handle == NULL;
    if (conn->failed)
        db_return(&conn);
    return conn;
}

void db_return(struct db_conn **conn)
{
    if (*conn == NULL)
        return;
    struct db_pool *pool = (*conn)->pool;

    if ((*conn)->failed) /* this also rolls back an open transaction */
        disconnect(*conn);
    pthread_mutex_lock(&pool->mutex);
    pool->n_successes += !(*conn)->failed;
    (*conn)->next_idle = pool->idle;
    pool->idle = *conn;
    pthread_mutex_unlock(&pool->mutex);
    pthread_cond_signal(&pool->returned);
    *conn = NULL;
}

int db_run(struct db_conn *conn, const char *sql, const char *const *params, struct db_row *ret_row)
{
    int n_params = 0;

    if (conn == NULL)
        return -1;
    while (params != NULL && params[n_params] != NULL)
        n_params++;
    int rows = conn->driver->run(conn->handle, sql, params, n_params, ret_row);
    conn->failed |= rows < 0;
    return rows;
}
