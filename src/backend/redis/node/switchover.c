/* Fetches the old primary's proof that a failover lost no writes. See switchover.h. */
#include "backend/redis/node/switchover.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/pipeline.h"
#include "backend/redis/node/info.h"
#include "backend/redis/node/replicas.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/operations.h"
#include "backend/redis/protocol/request.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/list.h"

/* The shortest pause between two searches for the old primary. The pause grows to a quarter of the
 * time since the first search. */
#define MIN_INTERVAL_NS (100 * PAWLI_NS_PER_MS)
/* The shortest time between the starts of two attempts to end a recovery early. If no old primary
 * can give the proof, an attempt ends at once, and every refused request would start a new one. */
#define RESTART_NS (1000 * PAWLI_NS_PER_MS)

static struct pawli_conn *primary_of(const struct pawli_switchover *switchover)
{
    return &switchover->survey.primary->conn;
}

static void send_script(struct pawli_switchover *switchover)
{
    if (switchover->is_in_flight)
        return;
    switchover->is_in_flight = true;
    pawli_pipeline_submit(switchover->survey.primary, &switchover->call, PAWLI_PRIORITY_EXTEND);
}

static void stop_searching(struct pawli_switchover *switchover)
{
    switchover->is_running = switchover->is_first_search = false;
    pawli_loop_timer_clear(primary_of(switchover)->config->loop, &switchover->timer);
}

/* ---- Searching the replicas for the old primary (the witness) ---- */

static void on_replica(struct pawli_replica_survey *survey, const struct pawli_conn *conn,
                       const redisReply *info)
{
    struct pawli_switchover *switchover = PAWLI_CONTAINER(survey, struct pawli_switchover, survey);
    char run_id[PAWLI_RUN_ID_SIZE];

    (void)conn;
    if (info == NULL || !switchover->is_running || switchover->is_in_flight)
        return;
    pawli_info_field(info, "run_id:", run_id, sizeof run_id);
    if (strcmp(run_id, switchover->witness) != 0)
        return;
    switchover->witness_info = strdup(info->str);
    send_script(switchover);
}

static void on_survey_done(struct pawli_replica_survey *survey)
{
    struct pawli_switchover *switchover = PAWLI_CONTAINER(survey, struct pawli_switchover, survey);

    if (!switchover->is_in_flight)
        switchover->is_first_search = false;
}

static void on_timer(struct pawli_timer *timer)
{
    send_script(PAWLI_CONTAINER(timer, struct pawli_switchover, timer));
}

static void schedule_search(struct pawli_switchover *switchover)
{
    int64_t now_ns = pawli_boot_ns();

    pawli_loop_timer_set(primary_of(switchover)->config->loop, &switchover->timer,
                         now_ns + MAX(MIN_INTERVAL_NS, (now_ns - switchover->started_ns) / 4));
}

/* ---- Calling switchover.lua ---- */

static int encode_script(struct pawli_pipeline_call *call, struct pawli_buf *out)
{
    const struct pawli_switchover *switchover =
        PAWLI_CONTAINER(call, struct pawli_switchover, call);

    return pawli_switchover_encode(primary_of(switchover)->config->opts->prefix, switchover->tenure,
                                   switchover->slot, switchover->witness_info, out);
}

/* Cleans up after a call of the script. Returns true if that call included the old primary's
 * INFO. */
static bool finish_call(struct pawli_switchover *switchover)
{
    bool had_info = switchover->witness_info != NULL;

    free(switchover->witness_info);
    switchover->witness_info = NULL;
    switchover->is_in_flight = false;
    return had_info;
}

/* Handles the reply of switchover.lua. A string is the run id of the old primary, whose proof is
 * still missing, so the search continues. Any other reply ends the attempt. */
static int on_script_reply(struct pawli_pipeline_call *call, const redisReply *reply)
{
    struct pawli_switchover *switchover = PAWLI_CONTAINER(call, struct pawli_switchover, call);
    bool had_info = finish_call(switchover);

    if (reply->type == REDIS_REPLY_STRING && reply->len > 0) {
        (void)snprintf(switchover->witness, sizeof switchover->witness, "%s", reply->str);
        if (had_info)
            switchover->is_first_search = false;
        else
            pawli_replica_survey_start(&switchover->survey);
        schedule_search(switchover);
        return 0;
    }
    stop_searching(switchover);
    if (reply->type == REDIS_REPLY_INTEGER && reply->integer == PAWLI_SWITCHOVER_PROVEN) {
        pawli_conn_log(primary_of(switchover), PAWL_LOG_WARN,
                       "the failover lost no writes, so the recovery period has ended early");
        switchover->on_recovered(switchover);
    }
    return 0;
}

static void on_script_failure(struct pawli_pipeline_call *call, int code)
{
    struct pawli_switchover *switchover = PAWLI_CONTAINER(call, struct pawli_switchover, call);

    (void)code;
    (void)finish_call(switchover);
    stop_searching(switchover);
}

/* ---- Lifetime ---- */

void pawli_switchover_try(struct pawli_switchover *switchover, uint16_t slot)
{
    int64_t now_ns = pawli_boot_ns();

    if (switchover->is_running ||
        (switchover->started_ns != 0 && now_ns - switchover->started_ns < RESTART_NS))
        return;
    switchover->slot = slot;
    switchover->started_ns = now_ns;
    switchover->is_running = switchover->is_first_search = true;
    send_script(switchover);
}

void pawli_switchover_reset(struct pawli_switchover *switchover)
{
    bool was_running = switchover->is_running;

    stop_searching(switchover);
    switchover->started_ns = 0;
    if (was_running)
        pawli_switchover_try(switchover, switchover->slot);
}

void pawli_switchover_init(struct pawli_switchover *switchover, struct pawli_pipeline *primary,
                           const struct pawli_tenure *tenure)
{
    switchover->tenure = tenure;
    switchover->call = (struct pawli_pipeline_call){ .encode = encode_script,
                                                     .on_reply = on_script_reply,
                                                     .on_failure = on_script_failure };
    switchover->timer.fire = on_timer;
    pawli_replica_survey_init(&switchover->survey, primary);
    switchover->survey.on_replica = on_replica;
    switchover->survey.done = on_survey_done;
}

void pawli_switchover_destroy(struct pawli_switchover *switchover)
{
    stop_searching(switchover);
    pawli_replica_survey_destroy(&switchover->survey);
}
