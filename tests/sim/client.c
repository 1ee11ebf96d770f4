/* Simulated client processes: clocks, scheduling, pauses, start and exit. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "check.h"
#include "cluster.h"
#include "sentinel.h"
#include "engine/client.h"
#include "quorum.h"
#include "sim.h"

/* ---- clocks ---- */

int64_t sim_boot_ns(const struct sim_client *client)
{
    return client->killed ? client->killed_ns : sim_clock_at(&client->boot, client->w->now_ns);
}

int64_t sim_real_ns(const struct sim_client *client)
{
    return sim_boot_ns(client) + client->real_minus_boot_ns;
}

bool sim_stopped(const struct sim_client *client)
{
    return !client->alive || client->paused_until_ns > client->w->now_ns;
}

/* ---- wakeups ---- */

static void wakeup_event(struct sim_world *w, void *arg, int64_t number)
{
    struct sim_client *client = arg;

    if ((uint64_t)number != client->wakeup_seq || client->killed)
        return;
    client->wakeup_at_ns = PAWLI_NEVER;
    if (sim_stopped(client))
        return;
    if (client->preempted) {
        sim_threads_wake(client, w->now_ns + 100 * SIM_US);
        return;
    }
    sim_log(w, "wakeup", client->number, 0);
    sim_client_enter(client);
    sim_threads_run(client);
    sim_client_leave(client);
    sim_client_app_soon(client, sim_between(&client->rng, 1000, 100 * SIM_US));
}

/* Only the earliest wakeup is kept. Each wakeup schedules the next one. */
void sim_threads_wake(struct sim_client *client, int64_t at_ns)
{
    struct sim_world *w = client->w;

    if (client->killed || at_ns >= client->wakeup_at_ns)
        return;
    if (at_ns < w->now_ns)
        at_ns = w->now_ns;
    client->wakeup_at_ns = at_ns;
    sim_at(w, at_ns, wakeup_event, client, (int64_t)++client->wakeup_seq);
}

static void app_event(struct sim_world *w, void *arg, int64_t number)
{
    struct sim_client *client = arg;

    (void)w;
    if (number != (int64_t)client->generation || client->pawl == NULL || !client->alive)
        return;
    if (sim_stopped(client))
        return; /* resume() reschedules this event */
    if (client->on_stack > 0) {
        sim_at(w, w->now_ns + 100 * SIM_US, app_event, client, number);
        return;
    }
    client->app_pending = false;
    sim_client_enter(client);
    /* Leave the client corked if the actors act together, so that their next calls are collected.
     */
    (void)pawl_client_cork(client->pawl, 1);
    (void)pawl_client_dispatch(client->pawl, 0);
    if (!w->plan.lockstep)
        (void)pawl_client_cork(client->pawl, 0);
    sim_client_leave(client);
    sim_client_app_soon(client, SIM_US);
}

void sim_client_app_soon(struct sim_client *client, int64_t in_ns)
{
    struct sim_world *w = client->w;

    if (client->app_pending || client->pawl == NULL || !client->alive || client->killed ||
        sim_fd_ready(client, client->pawl->completions.pending.fd) == 0)
        return;
    client->app_pending = true;
    sim_at(w, w->now_ns + in_ns, app_event, client, (int64_t)client->generation);
}

/* ---- pauses ---- */

static void resume(struct sim_world *w, void *arg, int64_t number)
{
    struct sim_client *client = arg;

    if (number != (int64_t)client->generation || !client->alive || sim_stopped(client))
        return;
    if (client->disturbed_ns < w->now_ns)
        client->disturbed_ns = w->now_ns;
    if (client->boot.stopped) {
        client->boot.true_ns = w->now_ns;
        client->boot.stopped = false;
        client->real_minus_boot_ns += client->frozen_ns;
        client->frozen_ns = 0;
    }
    sim_log(w, "resumed", client->number, 0);
    client->wakeup_at_ns = PAWLI_NEVER;
    /* Resume the application and the engine in random order. */
    sim_threads_wake(client, w->now_ns + sim_between(&client->rng, 1000, 500 * SIM_US));
    if (client->app_pending)
        sim_at(w, w->now_ns + sim_between(&client->rng, 1000, 500 * SIM_US), app_event, client,
               number);
    sim_client_enter(client);
    sim_check_client(w, client);
    sim_client_leave(client);
}

void sim_client_pause(struct sim_client *client, int64_t until_ns)
{
    if (until_ns <= client->paused_until_ns)
        return;
    client->paused_until_ns = until_ns;
    if (client->disturbed_ns < until_ns)
        client->disturbed_ns = until_ns;
    sim_at(client->w, until_ns, resume, client, (int64_t)client->generation);
}

/* ---- start and exit ---- */

void sim_client_open(struct sim_client *client)
{
    struct sim_world *w = client->w;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct sim_client *before = w->current;
    char url[128];
    int rc;

    client->generation++;
    client->alive = true;
    client->killed = false;
    client->wakeup_at_ns = PAWLI_NEVER;
    client->app_pending = false;
    client->starved_until_ns = 0;
    client->disturbed_ns = w->now_ns;
    w->current = client;
    opts.connect_timeout_ms = 1000;
    opts.command_timeout_ms = sim_chance(&client->rng, 300000) ? 200 : 1000;
    opts.release_timeout_ms = sim_between(&client->rng, 1, 3) * 400;
    (void)snprintf(url, sizeof url, "redis+unix:///sim?recovery_period=%lldms",
                   (long long)w->plan.recovery_ms);
    if (w->plan.uses_defaults)
        (void)snprintf(url, sizeof url, "redis+unix:///sim");
    else if (w->plan.store == SIM_CLUSTER)
        sim_cluster_url(w, url, sizeof url);
    else if (w->plan.store == SIM_SENTINEL)
        sim_sentinel_url(w, url, sizeof url);
    else if (w->plan.store == SIM_REDLOCK)
        sim_quorum_url(w, url, sizeof url);
    rc = pawl_client_open(url, &opts, &client->pawl);
    if (rc < 0)
        sim_fail(w, "a client could not be opened: %s (%s)", pawl_result_name(rc),
                 pawl_error_detail());
    w->current = before;
    sim_log(w, "open", client->number, client->generation);
}

static void forget(struct sim_client *client)
{
    client->pawl = NULL;
    client->alive = false;
    client->wakeup_seq++;
    for (int i = 0; i < client->w->plan.n_actors; i++)
        if (client->actor[i] != NULL)
            sim_actor_reset(client->actor[i]);
}

void sim_client_enter(struct sim_client *client)
{
    client->on_stack++;
    client->w->current = client;
}

/* Frees the memory of a killed process. */
static void reap(struct sim_client *client)
{
    struct sim_world *w = client->w;
    struct sim_client *before = w->current;
    struct pawl_client *pawl = client->pawl;

    w->current = client;
    pawl_client_close(pawl);
    forget(client);
    w->current = before;
}

void sim_client_leave(struct sim_client *client)
{
    if (--client->on_stack == 0 && client->killed && client->pawl != NULL)
        reap(client);
}

void sim_client_close(struct sim_client *client)
{
    sim_log(client->w, "close client", client->number, 0);
    sim_client_enter(client);
    client->closing = true;
    client->disturbed_ns = PAWLI_NEVER;
    pawl_client_close(client->pawl);
    client->closing = false;
    forget(client);
    sim_client_leave(client);
}

void sim_client_kill(struct sim_client *client)
{
    struct sim_world *w = client->w;

    if (client->pawl == NULL || client->killed)
        return;
    sim_log(w, "kill", client->number, client->generation);
    sim_client_disconnect(client, sim_chance(&w->net_rng, 500000));
    client->killed_ns = sim_boot_ns(client);
    client->killed = true;
    client->alive = false;
    if (client->boot.stopped) {
        client->boot.true_ns = w->now_ns;
        client->boot.stopped = false;
        client->real_minus_boot_ns += client->frozen_ns;
        client->frozen_ns = 0;
    }
    client->paused_until_ns = 0;
    client->starved_until_ns = 0;
    if (client->on_stack == 0)
        reap(client);
}
