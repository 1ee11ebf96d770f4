/* An eventfd as a flag that poll() can see: up is readable. */
#ifndef PAWLI_UTIL_EVENT_FD_H
#define PAWLI_UTIL_EVENT_FD_H

/* Down; -1 with errno: none was to be had. */
int pawli_event_fd(void);

/* Both may be called with a mutex held: a thread that is canceled does not end in them. */
void pawli_event_fd_signal(int fd);
/* Also of a timerfd that has fired. */
void pawli_event_fd_clear(int fd);

#endif
