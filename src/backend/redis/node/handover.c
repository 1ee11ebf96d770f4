#include "backend/redis/node/handover.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/pipeline.h"
#include "backend/redis/node/preflight.h"
#include "backend/redis/node/replicas.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/operations.h"
#include "backend/redis/protocol/request.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/list.h"

/* Searches follow each other after a quarter of the time since the first, and at least this. */
#define MIN_INTERVAL_NS (100 * PAWLI_NS_PER_MS)
/* Between two attempts. Without a witness, each refused request would otherwise start one. */
#define RESTART_NS (1000 * PAWLI_NS_PER_MS)

static struct pawli_conn *primary_of(const struct pawli_handover *handover)
{
    return &handover->survey.primary->conn;
}

static void send_script(struct pawli_handover *handover)
{
    if (handover->is_in_flight)
        return;
    handover->is_in_flight = true;
    pawli_pipeline_submit(handover->survey.primary, &handover->call, PAWLI_PRIORITY_EXTEND);
}

static void stop(struct pawli_handover *handover)
{
    handover->is_running = handover->is_first_search = false;
    pawli_loop_timer_clear(primary_of(handover)->config->loop, &handover->timer);
}

/* ---- The search for the witness ---- */

static void on_replica(struct pawli_replica_survey *survey, const struct pawli_conn *conn,
                       const redisReply *info)
{
    struct pawli_handover *handover = PAWLI_CONTAINER(survey, struct pawli_handover, survey);
    char run_id[PAWLI_RUN_ID_SIZE];

    (void)conn;
    if (info == NULL || !handover->is_running || handover->is_in_flight)
        return;
    pawli_info_field(info, "run_id:", run_id, sizeof run_id);
    if (strcmp(run_id, handover->witness) != 0)
        return;
    handover->witness_info = strdup(info->str);
    send_script(handover);
}

static void on_survey_done(struct pawli_replica_survey *survey)
{
    struct pawli_handover *handover = PAWLI_CONTAINER(survey, struct pawli_handover, survey);

    if (!handover->is_in_flight)
        handover->is_first_search = false;
}

static void on_timer(struct pawli_timer *timer)
{
    send_script(PAWLI_CONTAINER(timer, struct pawli_handover, timer));
}

static void schedule_search(struct pawli_handover *handover)
{
    int64_t now_ns = pawli_boot_ns();

    pawli_loop_timer_set(primary_of(handover)->config->loop, &handover->timer,
                         now_ns + MAX(MIN_INTERVAL_NS, (now_ns - handover->started_ns) / 4));
}

/* ---- The script ---- */

static int encode_script(struct pawli_pipeline_call *call, struct pawli_buf *out)
{
    const struct pawli_handover *handover = PAWLI_CONTAINER(call, struct pawli_handover, call);

    return pawli_handover_encode(primary_of(handover)->config->opts->prefix, handover->tenure,
                                 handover->slot, handover->witness_info, out);
}

/* Returns whether the call has carried the INFO of the witness. */
static bool finish_call(struct pawli_handover *handover)
{
    bool had_info = handover->witness_info != NULL;

    free(handover->witness_info);
    handover->witness_info = NULL;
    handover->is_in_flight = false;
    return had_info;
}

static int on_script_reply(struct pawli_pipeline_call *call, const redisReply *reply)
{
    struct pawli_handover *handover = PAWLI_CONTAINER(call, struct pawli_handover, call);
    bool had_info = finish_call(handover);

    if (reply->type == REDIS_REPLY_STRING && reply->len > 0) {
        (void)snprintf(handover->witness, sizeof handover->witness, "%s", reply->str);
        if (had_info)
            handover->is_first_search = false;
        else
            pawli_replica_survey_start(&handover->survey);
        schedule_search(handover);
        return 0;
    }
    stop(handover);
    if (reply->type == REDIS_REPLY_INTEGER && reply->integer == PAWLI_HANDOVER_PROVEN) {
        pawli_conn_log(primary_of(handover), PAWL_LOG_WARN,
                       "the failover lost no writes, so the recovery period has ended early");
        handover->on_recovered(handover);
    }
    return 0;
}

static void on_script_failure(struct pawli_pipeline_call *call, int code)
{
    struct pawli_handover *handover = PAWLI_CONTAINER(call, struct pawli_handover, call);

    (void)code;
    (void)finish_call(handover);
    stop(handover);
}

/* ---- Lifetime ---- */

void pawli_handover_try(struct pawli_handover *handover, uint16_t slot)
{
    int64_t now_ns = pawli_boot_ns();

    if (handover->is_running ||
        (handover->started_ns != 0 && now_ns - handover->started_ns < RESTART_NS))
        return;
    handover->slot = slot;
    handover->started_ns = now_ns;
    handover->is_running = handover->is_first_search = true;
    send_script(handover);
}

void pawli_handover_reset(struct pawli_handover *handover)
{
    bool was_running = handover->is_running;

    stop(handover);
    handover->started_ns = 0;
    if (was_running)
        pawli_handover_try(handover, handover->slot);
}

void pawli_handover_init(struct pawli_handover *handover, struct pawli_pipeline *primary,
                         const struct pawli_tenure *tenure)
{
    handover->tenure = tenure;
    handover->call = (struct pawli_pipeline_call){ .encode = encode_script,
                                                   .on_reply = on_script_reply,
                                                   .on_failure = on_script_failure };
    handover->timer.fire = on_timer;
    pawli_replica_survey_init(&handover->survey, primary);
    handover->survey.on_replica = on_replica;
    handover->survey.done = on_survey_done;
}

void pawli_handover_destroy(struct pawli_handover *handover)
{
    stop(handover);
    pawli_replica_survey_destroy(&handover->survey);
}
