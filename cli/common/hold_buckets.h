/* Reads the histogram of hold times from text in the Prometheus or OpenMetrics format. */
#ifndef CLI_COMMON_HOLD_BUCKETS_H
#define CLI_COMMON_HOLD_BUCKETS_H

#include <stddef.h>

struct hold_bucket {
    char *series;   /* the metric's name, and its labels other than le */
    double bound_s; /* may be infinite */
    double count;   /* the holds of the series that lasted at most bound_s */
};

struct hold_buckets {
    struct hold_bucket *buckets; /* sorted by series, and then by bound */
    size_t n;
};

/* Reads pawl's own histograms from @path, or else the first one named *_hold_seconds. "-" is the
 * standard input. Repeated samples are added, so the text may be that of several instances. Exits
 * if the file is unreadable, or a sample of these histograms is invalid. */
struct hold_buckets hold_buckets_read(const char *path);
void hold_buckets_free(struct hold_buckets *holds);

#endif
