/* The index of a table in C: it finds entries by the hash of their keys, and lists all of them.
 *
 * The file that includes this has defined Item before, whose first fields are `next`, `hash` and `place`.
 *
 * The index has buckets of chained entries, about one per bucket. They are added and removed one at a time, with the
 * entries (linear hashing). So no request has to wait while a table grows.
 *
 * `entries` has all entries without gaps: a removed one is replaced by the last. Random entries come from it.
 *
 * A scan goes through the buckets in the order of the reversed hashes. scan_order.py describes it, and is the
 * reference.
 */

#ifndef HASHSLOT_INDEX_H
#define HASHSLOT_INDEX_H

#include "array.h"
#include <string.h>

#define AT_ONCE 32
/* A rank is a reversed hash. Its highest 30 bits are the position that a cursor names. */
#define RANKS ((uint64_t)1 << 32)
#define RANKS_PER_POSITION 4

typedef struct {
    Array buckets, entries;
    size_t bucket_count, count;
    size_t bytes;  /* of the entries and of what belongs to them */
    uint32_t mask; /* the lowest 2^n - 1 that is at least bucket_count - 1 */
} Index;

#define BUCKETS(index) ((Item **)(index)->buckets.items)
#define ENTRIES(index) ((Item **)(index)->entries.items)

/* Return the size of the block for `size` bytes. Allocators work in steps of 16 bytes, and a value can grow that far. */
static inline size_t rounded(size_t size)
{
    return (size + 15) & ~(size_t)15;
}

static inline Item **bucket_of(const Index *index, uint32_t hash)
{
    size_t place = hash & index->mask;
    return BUCKETS(index) + (place < index->bucket_count ? place : place & index->mask >> 1);
}

/* Add a bucket. The entries that belong there are all in one other bucket. Without memory, buckets get more entries. */
static inline void add_bucket(Index *index)
{
    if (!fit(&index->buckets, index->bucket_count + 1, sizeof(Item *)))
        return;
    size_t added = index->bucket_count++;
    if (added > index->mask)
        index->mask = index->mask * 2 + 1;
    Item **to = BUCKETS(index) + added;
    if (added > AT_ONCE) { /* Prefetch the first two entries of buckets that are split soon. */
        __builtin_prefetch(BUCKETS(index)[(added + 16) & index->mask >> 1]);
        const Item *first = BUCKETS(index)[(added + 8) & index->mask >> 1];
        __builtin_prefetch(first ? first->next : NULL);
    }
    for (Item **from = added ? BUCKETS(index) + (added & index->mask >> 1) : to; from != to && *from;) {
        if (((*from)->hash & index->mask) == added) {
            *to = *from;
            *from = (*from)->next;
            to = &(*to)->next;
        } else {
            from = &(*from)->next;
        }
    }
    *to = NULL;
}

static inline void remove_bucket(Index *index)
{
    size_t removed = --index->bucket_count;
    Item **to = BUCKETS(index) + (removed & index->mask >> 1);
    while (*to)
        to = &(*to)->next;
    *to = BUCKETS(index)[removed];
    if (removed <= (index->mask >> 1) + 1)
        index->mask >>= 1;
    fit(&index->buckets, removed, sizeof(Item *));
}

/* Make room for another entry. Return 0 if there is no memory. */
static inline int has_room(Index *index)
{
    if (index->count == UINT32_MAX || !fit(&index->entries, index->count + 1, sizeof(Item *)))
        return 0;
    if (!index->bucket_count)
        add_bucket(index);
    return index->bucket_count != 0;
}

/* Add an entry, after has_room(). */
static inline void add_to_index(Index *index, Item *entry)
{
    entry->place = (uint32_t)index->count;
    ENTRIES(index)[index->count++] = entry;
    Item **bucket = bucket_of(index, entry->hash);
    entry->next = *bucket;
    *bucket = entry;
    if (index->count > index->bucket_count)
        add_bucket(index);
}

/* Return the address of the pointer to an entry. */
static inline Item **reference_to(const Index *index, const Item *entry)
{
    Item **at = bucket_of(index, entry->hash);
    while (*at != entry)
        at = &(*at)->next;
    return at;
}

/* Remove the entry that `at` refers to. The caller frees it. */
static inline void remove_from_index(Index *index, Item **at)
{
    Item *entry = *at, *last = ENTRIES(index)[--index->count];
    *at = entry->next;
    ENTRIES(index)[entry->place] = last;
    last->place = entry->place;
    fit(&index->entries, index->count, sizeof(Item *));
    for (int number = 0; number < 8 && index->bucket_count / 8 > index->count; number++)
        remove_bucket(index); /* Most of them are empty. */
}

static inline uint32_t reversed(uint32_t bits)
{
    bits = (bits & 0x55555555) << 1 | (bits >> 1 & 0x55555555);
    bits = (bits & 0x33333333) << 2 | (bits >> 2 & 0x33333333);
    bits = (bits & 0x0F0F0F0F) << 4 | (bits >> 4 & 0x0F0F0F0F);
    return __builtin_bswap32(bits);
}

/* Return the lowest rank from `start` on that an entry has, or RANKS if there is none. */
static inline uint64_t next_rank(const Index *index, uint64_t start)
{
    uint64_t lowest = RANKS;
    uint32_t half = index->mask >> 1;
    while (index->count && start < RANKS && lowest == RANKS) {
        uint32_t hash = reversed((uint32_t)start);
        /* Buckets of neighbouring ranks are far apart in memory. Prefetch later ones, and their first two entries. */
        uint64_t step = RANKS / ((uint64_t)index->mask + 1);
        __builtin_prefetch(bucket_of(index, reversed((uint32_t)(start + 24 * step))));
        __builtin_prefetch(*bucket_of(index, reversed((uint32_t)(start + 16 * step))));
        const Item *ahead = *bucket_of(index, reversed((uint32_t)(start + 8 * step)));
        __builtin_prefetch(ahead ? ahead->next : NULL);
        for (const Item *entry = *bucket_of(index, hash); entry; entry = entry->next) {
            uint32_t rank = reversed(entry->hash);
            if (rank >= start && rank < lowest)
                lowest = rank;
        }
        int is_split = (hash & half) + (index->mask - half) < index->bucket_count;
        start = (start | reversed(~(is_split ? index->mask : half))) + 1; /* the first rank of the next bucket */
    }
    return lowest;
}

/* A function that returns a new object for an entry of a table. */
typedef PyObject *EntryReader(const void *table, const Item *entry);

/* Run the method scan(cursor, count) of a table. */
static inline PyObject *scan_index(const Index *index, EntryReader *read, const void *table, PyObject *const *args, Py_ssize_t nargs)
{
    uint64_t cursor = nargs == 2 ? PyLong_AsUnsignedLongLong(args[0]) : 0; /* Clients send 64 bits on all machines. */
    uint64_t count = nargs == 2 ? PyLong_AsUnsignedLongLong(args[1]) : 0;
    if (nargs != 2 || PyErr_Occurred())
        return misused("scan(cursor: int, count: int)");
    PyObject *found = PyList_New(0);
    if (!found)
        return NULL;
    uint64_t rank = next_rank(index, cursor < RANKS / RANKS_PER_POSITION ? cursor * RANKS_PER_POSITION : 0), last = RANKS;
    for (; rank < RANKS; last = rank, rank = next_rank(index, rank + 1)) {
        if ((uint64_t)PyList_GET_SIZE(found) >= count && rank / RANKS_PER_POSITION != last / RANKS_PER_POSITION)
            break;
        uint32_t hash = reversed((uint32_t)rank);
        for (const Item *entry = *bucket_of(index, hash); entry; entry = entry->next) {
            if (entry->hash == hash && !append_new(found, read(table, entry))) {
                Py_DECREF(found);
                return NULL;
            }
        }
    }
    return Py_BuildValue("(nN)", (Py_ssize_t)(rank % RANKS / RANKS_PER_POSITION), found);
}

static inline size_t index_bytes(const Index *index)
{
    return index->bytes + (index->buckets.room + index->entries.room) * sizeof(Item *);
}

/* Free the index. The caller frees the entries. */
static inline void free_index(Index *index)
{
    index->bytes = 0;
    free_array(&index->buckets);
    free_array(&index->entries);
}

/* Prefetch the entries for several keys at the same time. */
static inline void load(const Index *index, PyObject *const *keys, int count)
{
    Item **buckets[AT_ONCE];
    if (!index->count)
        return;
    for (int number = 0; number < count; number++) {
        buckets[number] = bucket_of(index, (uint32_t)PyObject_Hash(keys[number]));
        __builtin_prefetch(buckets[number]);
    }
    for (int number = 0; number < count; number++)
        if (*buckets[number])
            __builtin_prefetch(*buckets[number]);
}

/* Prefetch for one argument of several requests, starting at request `first`. Return the index after the last. */
static inline Py_ssize_t load_for_requests(const Index *index, PyObject *requests, Py_ssize_t first, Py_ssize_t place)
{
    PyObject *keys[AT_ONCE];
    int count = 0;
    Py_ssize_t at = first;
    for (; at < PyList_GET_SIZE(requests) && at - first < AT_ONCE; at++) {
        PyObject *request = PyList_GET_ITEM(requests, at);
        if (PyList_Check(request) && PyList_GET_SIZE(request) > place && PyBytes_CheckExact(PyList_GET_ITEM(request, place)))
            keys[count++] = PyList_GET_ITEM(request, place);
    }
    load(index, keys, count);
    return at;
}

#endif
