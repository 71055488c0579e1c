/* A resizable array, on which tables and sorted sets are built. array.c manages its memory. */

#ifndef HASHSLOT_ARRAY_H
#define HASHSLOT_ARRAY_H

#include "kernel.h"

typedef struct {
    void *items;
    size_t room;
    size_t mapped_bytes; /* the size of its own memory mapping, or 0 if `items` comes from the allocator */
} Array;

int resize_array(Array *array, size_t needed, size_t width);
void free_array(Array *array);

/* Make room for `needed` items of `width` bytes, with some to spare. Return 0 if there is no memory. */
static inline int fit(Array *array, size_t needed, size_t width)
{
    if (needed <= array->room && (needed >= array->room / 2 || array->room <= 64))
        return 1;
    return resize_array(array, needed, width);
}

#endif
