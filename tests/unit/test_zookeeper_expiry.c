/* The time until which a successful write proves that a ZooKeeper session is alive. */
#include "unit.h"

#include "backend/zookeeper/session.h"

#define SECOND_NS (1000 * PAWLI_NS_PER_MS)

static int64_t now_s;

/* These two replace the system's clocks. */
int64_t pawli_boot_ns(void)
{
    return now_s * SECOND_NS;
}

int64_t pawli_real_ns(void)
{
    return now_s * SECOND_NS;
}

static void heartbeat_counts_one_tick_after_its_reply(void **state)
{
    struct pawli_store_env env = { 0 };
    struct pawli_zk_store store = { .ordered.env = &env, .tick_ms = 2000 };
    struct pawli_zk_session session = {
        .store = &store,
        .timeout_ms = 30000,
        .dialed_ns = 100 * SECOND_NS,
        .heartbeats = { { .sent_ns = 101 * SECOND_NS, .replied_ns = 104 * SECOND_NS } },
    };

    (void)state;
    assert_int_equal(pawli_loop_new(&env.loop), 0);
    for (now_s = 104; now_s < 140; now_s++)
        assert_int_equal(pawli_zk_session_expiry_ns(&session),
                         (now_s < 106 ? 130 : 131) * SECOND_NS);
    pawli_loop_free(env.loop);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(heartbeat_counts_one_tick_after_its_reply),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
