#include "population.h"

#include <errno.h>
#include <pthread.h>

#include "common.h"

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
// Objects that no request uses now. Invariant: idle_count <= live_count <= live_max.
static struct object *idle;
static uint64_t idle_count, live_count, live_max;
// Greater than all keys and seeds so far.
static uint64_t next_seed;

uint64_t population_load(const char *file, uint64_t keys) {
    idle = malloc(keys * sizeof *idle);
    live_max = keys;
    FILE *in = fopen(file, "r");
    if (in) {
        if (!fread(&next_seed, sizeof next_seed, 1, in)) fail(file, "it is empty");
        idle_count = fread(idle, sizeof *idle, keys, in);
        fclose(in);
    } else {
        for (; next_seed < keys; next_seed++) idle[idle_count++] = (struct object){next_seed, next_seed};
    }
    live_count = idle_count;
    return live_count;
}

void population_save(const char *file) {
    FILE *out = fopen(file, "w");
    if (!out) fail(file, strerror(errno));
    fwrite(&next_seed, sizeof next_seed, 1, out);
    fwrite(idle, sizeof *idle, idle_count, out);
    if (fclose(out)) fail(file, strerror(errno));
}

static struct object take_locked(uint64_t random) {
    if (!idle_count) fail("mixed", "too few keys for so many clients");
    uint64_t at = random % idle_count;
    struct object object = idle[at];
    idle[at] = idle[--idle_count];
    return object;
}

struct object population_take(uint64_t random) {
    pthread_mutex_lock(&lock);
    struct object object = take_locked(random);
    pthread_mutex_unlock(&lock);
    return object;
}

struct object population_take_for_put(uint64_t random) {
    pthread_mutex_lock(&lock);
    struct object object = {next_seed, next_seed};
    next_seed++;
    if (live_count < live_max)
        live_count++;
    else
        object.key = take_locked(random).key;
    pthread_mutex_unlock(&lock);
    return object;
}

void population_give_back(struct object object) {
    pthread_mutex_lock(&lock);
    idle[idle_count++] = object;
    pthread_mutex_unlock(&lock);
}

void population_shrink(void) {
    pthread_mutex_lock(&lock);
    live_count--;
    pthread_mutex_unlock(&lock);
}
