#include "backend/redis/lock/poll_pace.h"

#include <stdint.h>

#include "backend/redis/protocol/request.h"
#include "platform/libc.h"
#include "platform/platform.h"

#define MIN_DELAY_NS PAWLI_NS_PER_MS
#define UNKNOWN_TURN_NS (2 * PAWLI_NS_PER_MS)
#define MAX_TURN_NS (1000 * PAWLI_NS_PER_MS)
/* These limit the cost of a wrong prediction. The first waiter polls at least every 50 ms. */
#define MAX_DELAY_NS (40 * PAWLI_NS_PER_MS)
#define MAX_DELAY_PER_TURN_NS (10 * PAWLI_NS_PER_MS)

/* An early poll costs one request, and a late one delays the whole queue. So it rises slowly. */
int64_t pawli_poll_usual_turn_ns(int64_t usual_ns, int64_t turn_ns)
{
    return usual_ns == 0 ? turn_ns : MIN(turn_ns, usual_ns + usual_ns / 4);
}

/* The speed of the queue includes the time that late polls have wasted. If waiters relied on it, a
 * queue that was slow once would stay slow. So they rely on the length of their own work, and the
 * observed speed only corrects an estimate that is too long, or less than half as long. */
static int64_t correct_turn_ns(int64_t turn_ns, int64_t elapsed_ns, int64_t n_passed)
{
    return MIN(MAX(turn_ns, elapsed_ns / (2 * n_passed + 1)), elapsed_ns / n_passed);
}

static void record_position(struct pawli_poll_pace *pace, const struct pawli_position *position,
                            int64_t usual_turn_ns, int64_t now_ns)
{
    int64_t moved_ns = now_ns - position->held_ms * PAWLI_NS_PER_MS;
    int64_t n_passed = pace->n_turns - position->n_turns;
    /* Each of the waiters before this one will be a little late. */
    int64_t turn_ns = usual_turn_ns > 0 ? usual_turn_ns + usual_turn_ns / 8 : UNKNOWN_TURN_NS;

    if (n_passed > 0)
        turn_ns = correct_turn_ns(turn_ns, moved_ns - pace->moved_ns, n_passed);
    pace->n_turns = position->n_turns;
    pace->moved_ns = moved_ns;
    pace->turn_ns = MIN(MAX(turn_ns, MIN_DELAY_NS), MAX_TURN_NS);
}

int64_t pawli_poll_delay_ns(struct pawli_poll_pace *pace, const struct pawli_position *position,
                            int64_t usual_turn_ns, int64_t round_trip_ns, int64_t now_ns)
{
    int64_t stood_ns, delay_ns;

    if (pace->turn_ns == 0 || position->n_turns != pace->n_turns)
        record_position(pace, position, usual_turn_ns, now_ns);
    stood_ns = now_ns - pace->moved_ns;
    delay_ns = pace->n_turns * pace->turn_ns - MIN(stood_ns, pace->turn_ns) - round_trip_ns;
    /* Back off while the current turn lasts longer than predicted. */
    delay_ns = MAX(delay_ns, MAX(stood_ns / 4, MIN_DELAY_NS));
    return MIN(delay_ns, MAX_DELAY_NS + pace->n_turns * MAX_DELAY_PER_TURN_NS);
}
