/* The supervisor's state, shared by run_supervisor.c (what happens), run_ask.c (until the lock is
 * granted) and run_stop.c (ending the job). */
#ifndef CLI_RUN_SUPERVISOR_H
#define CLI_RUN_SUPERVISOR_H

#include "run/run.h"

enum supervisor_state {
    SUPERVISOR_LOOKING,   /* does the owner of a pawl run around this one hold the lock? */
    SUPERVISOR_ASKING,    /* an acquire is under way */
    SUPERVISOR_PAUSED,    /* stopped while waiting: out of the queue until continued */
    SUPERVISOR_RUNNING,   /* the job runs */
    SUPERVISOR_STOPPING,  /* lost, maximum hold, or no front: TERM was sent, KILL follows */
    SUPERVISOR_LINGERING, /* the job has ended, processes that it started have not */
    SUPERVISOR_RELEASING, /* all are gone; the release is under way */
    SUPERVISOR_DONE
};

struct supervisor {
    const struct run *run;
    const struct signals *signals;
    struct inherited_fds *fds;
    struct run_shared *shared;
    int socket; /* to the front; -1 once it is gone */
    pid_t front_group;
    int shell; /* pidfd of the one that can continue the front; -1: none, or it has ended */
    int timer; /* CLOCK_BOOTTIME, so that it fires at once after a suspend */
    bool terminal;
    struct pawl_client *client;
    struct pawl_lock *lock;
    struct pawl_owner *owner; /* NULL: to be found out by LOOKING */
    enum supervisor_state state;
    uint64_t ask_id;  /* 0: no acquire is under way */
    int64_t asked_ns; /* the first ask: being stopped does not prolong the wait limit */
    int64_t again_ns; /* LOOKING: when to try again, or to give up. 0: not now */
    bool told_busy;
    bool paused;  /* the front is stopped, or asked to be */
    int ended_by; /* signal that ended the wait or the job; 0: none */
    struct run_job job;
    int job_code;       /* its exit code, 128 + n for a signal */
    int code;           /* exit code of the whole; -1: the job's */
    bool given_back;    /* the store has confirmed the release: nothing is left to do */
    int64_t valid_ns;   /* until when the lock is certainly ours, as last seen */
    int64_t span_ns;    /* the most that was ever left of it: near the lease, or less for a
                                moment after a handoff, which gives a short claim first */
    bool asked_why;     /* the renewal is late, and the store was asked something to learn why */
    char why_late[256]; /* what came of it; "": nothing, or no failure */
    int64_t term_ns;    /* in LINGERING: until when they may end by themselves; 0: TERM was sent */
    int64_t kill_ns;    /* in STOPPING and LINGERING: when KILL follows */
    bool told_stuck;
};

/* End with this exit code. */
void supervisor_finish(struct supervisor *k, int code);
/* Give the lock back, if there is one, then end: with k->code, or the job's own if that is -1. */
void supervisor_release(struct supervisor *k);
/* The lock is ours: start the job. */
void supervisor_granted(struct supervisor *k);
/* The front is to stop as a shell expects it. */
void supervisor_tell_stopped(struct supervisor *k, int sig);

/* Ask for the lock, or first whose it is. */
void supervisor_ask(struct supervisor *k);
/* LOOKING: is it time to try again? */
void supervisor_ask_again(struct supervisor *k);
/* A signal before the lock is granted. */
void supervisor_signal_waiting(struct supervisor *k, int sig);
/* The front runs again: back into the queue. */
void supervisor_go_on(struct supervisor *k);
/* Waiting for long without a word makes people think of a hang: say once what for. Returns the ms
 * until it is time to, -1 for never. */
int supervisor_say_waiting(struct supervisor *k);

/* How long before the end of a lease of @span_ns the job is told to stop: the grace, as the library
 * counts it, and what KILL needs to do its work. */
int64_t supervisor_before_end_ns(const struct supervisor *k, int64_t span_ns);

/* Look at the lock: moves valid_ns on, tells the front until when the job may live, and begins to
 * stop the job when it is time. Sets the timer for the next look. */
void supervisor_look(struct supervisor *k);

/* TERM to all of the job's processes now, KILL after the grace, but before the lock can pass on.
 * @code is the exit code then. */
void supervisor_stop(struct supervisor *k, int code, const char *why);
/* KILL now. */
void supervisor_kill(struct supervisor *k);
/* The job has ended: see to what it left behind. */
void supervisor_linger(struct supervisor *k);

#endif
