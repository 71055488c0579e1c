/* The entries of large collections, for members.c and ranking.c. */

#ifndef HASHSLOT_MEMBERS_H
#define HASHSLOT_MEMBERS_H

#include "kernel.h"

typedef struct Item {
    struct Item *next; /* in the same bucket */
    uint32_t hash, place;
    char bytes[]; /* in a sorted set the score; then the member; then, in a hash, its text */
} Item;

#include "index.h"

enum { ALONE, TEXTS, RANKED };

/* An element of a sorted set's ordered index. */
typedef struct {
    double score;
    Item *entry;
} Place;

typedef struct {
    Array places;
    Place last;
} Chunk;

/* The order of a sorted set: up to MOST_PLACES places in each chunk. */
typedef struct {
    Array chunks, sizes;
    size_t count;
} Order;

typedef struct {
    PyObject_HEAD
    Index index;
    Order order;
    uint8_t kind;
    uint8_t is_abandoned;
} Members;

typedef struct {
    const char *bytes;
    size_t size;
} Text;

/* A text has its size before it: one byte, or this byte and then the size. */
#define LONG_TEXT 255

static inline Text read_text(const char *at)
{
    Text text = {at + 1, (uint8_t)*at};
    if (text.size == LONG_TEXT) {
        memcpy(&text.size, at + 1, sizeof text.size);
        text.bytes += sizeof text.size;
    }
    return text;
}

static inline Text member_of(const Members *table, const Item *entry)
{
    return read_text(entry->bytes + (table->kind == RANKED ? sizeof(double) : 0));
}

static inline double score_of(const Item *entry)
{
    double score;
    memcpy(&score, entry->bytes, sizeof score);
    return score;
}

static inline PyObject *new_object(Text text)
{
    return PyBytes_FromStringAndSize(text.bytes, (Py_ssize_t)text.size);
}

/* members.c: return the address of the pointer to a member's entry, or NULL if there is none. */
Item **find_entry(const Members *table, PyObject *member);
/* Remove an entry, but not from the order. `at` refers to it. */
void free_entry(Members *table, Item **at);

/* ranking.c: add an entry to the order. Return 0 if there is no memory. */
int add_to_order(Members *table, Item *entry, double score);
void remove_from_order(Members *table, const Item *entry);
void free_order(Order *order);
size_t order_bytes(const Order *order);
/* Return the place of a rank, which must exist, and set the number of places before it in the same array. */
const Place *place_at(const Order *order, size_t rank, size_t *before);
extern PyMethodDef ranking_methods[];

#endif
