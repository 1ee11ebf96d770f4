/* Describes this process to operators who inspect a lock. */
#ifndef PAWLI_RUNTIME_HOLDER_INFO_H
#define PAWLI_RUNTIME_HOLDER_INFO_H

#include <stddef.h>

/* Writes "HOST PID START BOOT", at most 113 bytes. Unknown fields are "-".
 * - HOST: host name, with non-printable bytes replaced by '?'.
 * - START: process start time in clock ticks since boot.
 * - BOOT: first 8 digits of the boot ID. In a container, '.' and the last 7 hex digits of the PID
 *   namespace inode follow. */
void pawli_holder_info(char *ret_text, size_t len);

#endif
