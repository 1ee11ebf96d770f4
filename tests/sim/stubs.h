/* Simulator entry points into the library stubs. */
#ifndef TESTS_SIM_STUBS_H
#define TESTS_SIM_STUBS_H

struct pawli_loop;

/* Runs one loop iteration and schedules the next. */
void sim_loop_turn(struct pawli_loop *loop);

struct pawli_notifier;

/* Run the event callbacks that are due. */
void sim_notifier_run(struct pawli_notifier *n);

#endif
