/* Clients that poll for one lock, on a virtual clock. Each asks again after its release. */
#include "unit.h"

#include "backend/redis/lock/poll_pace.h"

#define RUN_NS (10000 * MS)
#define WORK_NS (5 * MS)
#define ROUND_TRIP_NS (MS / 3)
#define NOTIFIED_GRANTS (RUN_NS / (WORK_NS + ROUND_TRIP_NS))
#define MAX_CLIENTS 50

struct outcome {
    int64_t n_grants;
    int64_t n_requests;
};

static struct outcome contend(int n_clients, int64_t first_work_ns)
{
    struct client {
        struct pawli_poll_pace pace;
        int64_t usual_interval_ns, poll_ns;
    } clients[MAX_CLIENTS] = { 0 };
    struct outcome outcome = { 0 };
    int64_t granted_ns = 0, free_ns = 0;

    for (int64_t now_ns = 0; now_ns < RUN_NS; now_ns += MS / 10) {
        for (int n_ahead = n_clients - 1; n_ahead >= 0; n_ahead--) {
            struct client *client = &clients[(outcome.n_grants + n_ahead) % n_clients];
            bool is_held = now_ns < free_ns;
            struct pawli_position position = { true, n_ahead + is_held,
                                               is_held ? (now_ns - granted_ns) / MS : 0 };

            if (client->poll_ns > now_ns)
                continue;
            outcome.n_requests++;
            if (position.n_ahead > 0) {
                client->poll_ns =
                    now_ns + ROUND_TRIP_NS +
                    pawli_poll_delay_ns(&client->pace, &position, client->usual_interval_ns,
                                        ROUND_TRIP_NS, now_ns);
                continue;
            }
            granted_ns = now_ns;
            free_ns = now_ns + ROUND_TRIP_NS + (outcome.n_grants++ == 0 ? first_work_ns : WORK_NS);
            outcome.n_requests++; /* the release */
            *client = (struct client){ .usual_interval_ns = pawli_poll_usual_interval_ns(
                                           client->usual_interval_ns, free_ns - now_ns),
                                       .poll_ns = free_ns };
        }
    }
    return outcome;
}

static void lock_is_rarely_idle(void **state)
{
    (void)state;
    assert_true(contend(4, WORK_NS).n_grants > NOTIFIED_GRANTS * 8 / 10);
    assert_true(contend(MAX_CLIENTS, WORK_NS).n_grants > NOTIFIED_GRANTS * 8 / 10);
}

static void crowd_sends_fewer_requests_than_polls_every_50_ms(void **state)
{
    const int64_t n_polls = MAX_CLIENTS * RUN_NS / (50 * MS);

    (void)state;
    assert_true(contend(MAX_CLIENTS, WORK_NS).n_requests < n_polls);
    assert_true(contend(MAX_CLIENTS, RUN_NS).n_requests < n_polls / 3);
}

static void speed_returns_after_a_long_hold(void **state)
{
    (void)state;
    assert_true(contend(4, RUN_NS / 2).n_grants > NOTIFIED_GRANTS / 2 * 7 / 10);
    assert_true(contend(MAX_CLIENTS, RUN_NS / 2).n_grants > NOTIFIED_GRANTS / 2 * 6 / 10);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(lock_is_rarely_idle),
        cmocka_unit_test(crowd_sends_fewer_requests_than_polls_every_50_ms),
        cmocka_unit_test(speed_returns_after_a_long_hold),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
