// Arguments, clocks and random numbers of load.c and disk.c.
#pragma once
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

// Returns the value of the argument NAME=VALUE.
static inline const char *argument(char **arguments, const char *name, const char *otherwise) {
    size_t n = strlen(name);
    for (char **a = arguments; *a; a++)
        if (!strncmp(*a, name, n) && (*a)[n] == '=') return *a + n + 1;
    return otherwise;
}

static inline _Noreturn void fail(const char *what, const char *detail) {
    fprintf(stderr, "%s: %.600s\n", what, detail);
    _exit(1);
}

static inline double clock_of(clockid_t clock) {
    struct timespec t;
    clock_gettime(clock, &t);
    return t.tv_sec + t.tv_nsec / 1e9;
}

static inline double now(void) { return clock_of(CLOCK_MONOTONIC); }
static inline uint64_t min(uint64_t a, uint64_t b) { return a < b ? a : b; }

static inline uint64_t mix(uint64_t x) {
    x += 0x9e3779b97f4a7c15;
    x = (x ^ x >> 30) * 0xbf58476d1ce4e5b9;
    x = (x ^ x >> 27) * 0x94d049bb133111eb;
    return x ^ x >> 31;
}

// Returns the numbers below `count`, each once. The shuffled order is the same in each run.
static inline uint64_t *order_of(uint64_t count, int is_shuffled) {
    uint64_t *order = calloc(count, sizeof *order);
    for (uint64_t i = 0; i < count; i++) {
        uint64_t other = is_shuffled ? mix(i) % (i + 1) : i;
        order[i] = order[other];
        order[other] = i;
    }
    return order;
}
