/* Resizes arrays without a pause that grows with their size.
 *
 * A large array has its own memory mapping, which mremap extends without copying. realloc does that only above a
 * threshold that glibc raises to the size of the largest freed block. For example, once a client has deleted a value of
 * 30 MB, realloc would copy the arrays of up to four million keys each time they grow.
 */

#include "array.h"
#include <string.h>
#include <sys/mman.h>

#define STEP_BYTES (256 << 10) /* the most that a resize copies or releases, because both take time for each page */
#define MOST_MAPPINGS 16384    /* a quarter of Linux's default vm.max_map_count; further arrays use the allocator */
#define TRACE_DOMAIN 1         /* under which tracemalloc lists the mappings */

static size_t mapping_count;

/* Return a new mapping, or NULL if the array has to use the allocator. */
static void *map(size_t bytes)
{
#ifdef MREMAP_MAYMOVE
    if (bytes > STEP_BYTES && mapping_count < MOST_MAPPINGS) {
        void *items = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        if (items != MAP_FAILED) {
            mapping_count++;
            PyTraceMalloc_Track(TRACE_DOMAIN, (uintptr_t)items, bytes);
            return items;
        }
    }
#endif
    return NULL;
}

/* Resize the mapping of an array. Return its new address, or NULL if there is no memory. */
static void *remap(Array *array, size_t bytes)
{
#ifdef MREMAP_MAYMOVE
    void *items = mremap(array->items, array->mapped_bytes, bytes, MREMAP_MAYMOVE);
    if (items != MAP_FAILED) {
        PyTraceMalloc_Untrack(TRACE_DOMAIN, (uintptr_t)array->items);
        PyTraceMalloc_Track(TRACE_DOMAIN, (uintptr_t)items, bytes);
        array->mapped_bytes = bytes;
        return items;
    }
#endif
    return NULL;
}

void free_array(Array *array)
{
    if (array->mapped_bytes) {
        PyTraceMalloc_Untrack(TRACE_DOMAIN, (uintptr_t)array->items);
        munmap(array->items, array->mapped_bytes);
        mapping_count--;
    } else {
        PyMem_RawFree(array->items);
    }
    *array = (Array){0};
}

/* Like realloc, but move the items between the allocator and a mapping when their size crosses STEP_BYTES. */
static void *reallocate(Array *array, size_t old_bytes, size_t bytes)
{
    if (array->mapped_bytes && bytes > STEP_BYTES)
        return remap(array, bytes);
    void *mapping = map(bytes);
    if (!mapping && !array->mapped_bytes)
        return PyMem_RawRealloc(array->items, bytes);
    void *items = mapping ? mapping : PyMem_RawMalloc(bytes);
    if (!items)
        return NULL;
    if (old_bytes)
        memcpy(items, array->items, Py_MIN(old_bytes, bytes));
    free_array(array);
    array->mapped_bytes = mapping ? bytes : 0;
    return items;
}

int resize_array(Array *array, size_t needed, size_t width)
{
    size_t room = needed + needed / 8 + (needed < 16 ? needed / 2 : 8);
    if (room + STEP_BYTES / width < array->room)
        room = array->room - STEP_BYTES / width;
    void *items = reallocate(array, array->room * width, room * width);
    if (!items)
        return needed <= array->room;
    array->items = items;
    array->room = room;
    return 1;
}
