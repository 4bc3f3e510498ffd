// The objects of a mixed load. A request takes one and gives it back, so no two requests race for a key.
#pragma once
#include <stdint.h>

// `seed` determines the bytes, so that an overwrite has other bytes than the value before it.
struct object {
    uint64_t key, seed;
};

// Reads the objects from `file`, and returns their number. Without that file, they are the keys below `keys`.
uint64_t population_load(const char *file, uint64_t keys);
void population_save(const char *file);
struct object population_take(uint64_t random);
// Returns the object that a PUT writes: a new key while deletions have left too few, otherwise an overwrite.
struct object population_take_for_put(uint64_t random);
void population_give_back(struct object object);
// Records that a taken object is deleted.
void population_shrink(void);
