/* The number of seeds that a randomized simulation test runs. */
#ifndef TESTS_LIB_SEEDS_H
#define TESTS_LIB_SEEDS_H

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

/* Returns PAWL_SIM_SEEDS, or @default_count if it is not set. Exits if the value is invalid. */
static inline uint64_t seed_count(uint64_t default_count)
{
    const char *text = getenv("PAWL_SIM_SEEDS");
    long long count;
    char *end;

    if (text == NULL)
        return default_count;
    count = strtoll(text, &end, 10);
    if (count <= 0 || *end != '\0') {
        (void)fprintf(stderr, "PAWL_SIM_SEEDS must be a positive integer, not '%s'\n", text);
        exit(EXIT_FAILURE);
    }
    return (uint64_t)count;
}

#endif
