/* Fault-injecting TCP proxy that runs on a thread of the test. It can hold, drop, delay or truncate
 * traffic in either direction. Held requests can still reach the server after the client has
 * disconnected. */
#ifndef TESTS_LIB_RELAY_H
#define TESTS_LIB_RELAY_H

#include <stdbool.h>
#include <stddef.h>

enum relay_way { RELAY_UP, RELAY_DOWN }; /* towards the server, towards the client */

struct relay;

/* Listens on a free port of 127.0.0.1 and connects to the unix socket @path. */
struct relay *relay_start(const char *path);
/* NULL is allowed. */
void relay_free(struct relay *r);

int relay_port(const struct relay *r);
/* redis://127.0.0.1:port; belongs to the relay. */
const char *relay_url(const struct relay *r);

/* Buffers all traffic in this direction, including that of new connections. */
void relay_hold(struct relay *r, enum relay_way way, bool on);
/* Buffers the traffic of existing connections only, until relay_pass_held(). */
void relay_hold_present(struct relay *r, enum relay_way way);
void relay_pass_held(struct relay *r);
/* Discards all traffic in this direction. */
void relay_drop(struct relay *r, enum relay_way way, bool on);
/* Delays each chunk by a random time in the range. 0, 0 disables the delay. */
void relay_delay(struct relay *r, enum relay_way way, int min_ms, int max_ms);
/* Resets the connection after @n more bytes, counted over all connections. */
void relay_cut_after(struct relay *r, enum relay_way way, size_t n);
/* Resends the last request on a new connection and discards the reply. @login is sent first: "" or
 * an inline AUTH command with CRLF. */
void relay_replay(struct relay *r, const char *login);
/* Blackholes the connection that carries chunk @n (from 1, counted over all connections), starting
 * with that chunk. The connection stays open. */
void relay_mute_at(struct relay *r, enum relay_way way, unsigned n);
/* Cancels relay_cut_after() and relay_mute_at(). Returns false if either has triggered. */
bool relay_disarm(struct relay *r, enum relay_way way);
/* True once either has triggered. */
bool relay_triggered(struct relay *r, enum relay_way way);
/* Resets all connections. */
void relay_break(struct relay *r);
/* New connections are accepted and then closed (refuse) or left without a reply (ignore). */
void relay_refuse(struct relay *r, bool on);
void relay_ignore(struct relay *r, bool on);
/* Intercepts the next @times requests that contain @part and replies with @text. Use it only for
 * errors that a real server cannot be made to produce. */
void relay_inject_reply(struct relay *r, const char *part, const char *text, int times);
/* Replaces @from with @to in replies. Both must have the same length. */
void relay_replace(struct relay *r, const char *from, const char *to);

/* Starts recording traffic to the server. */
void relay_record(struct relay *r);
/* Stops recording and returns the data. The caller frees it. */
char *relay_recorded(struct relay *r, size_t *ret_len);

/* Statistics. */
size_t relay_bytes(struct relay *r, enum relay_way way); /* forwarded */
size_t relay_held(struct relay *r);                      /* bytes buffered */
unsigned relay_connections(struct relay *r);             /* accepted */
bool relay_idle(struct relay *r); /* all connections are closed on both sides */

#endif
