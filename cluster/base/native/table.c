/* The table of a database's keys. table.py describes its methods and is the reference.
 *
 * An entry is one block of memory: the fields below, the key, and the value if that is a short text, an integer or a
 * packed value. Other values are Python objects. Tables never refer to one another, so that the garbage collector need
 * not see them.
 *
 * index.h finds, lists and scans entries.
 *
 * `expiries` is a heap with the key that expires first at its top. Each parent has four children, because they share a
 * CPU cache line. The times of parked keys follow the heap, in no order.
 *
 * In cluster mode, `links` connects the keys of each slot. Neither the links nor the candidates for eviction are stored
 * in the entries: while a child process saves, the kernel would copy a page for each entry that an eviction touches.
 *
 * An entry with an object has that object's size after it. `lent` has the keys whose objects may have changed.
 *
 * An entry knows its position in the index and in `expiries`. Values are released when the table is consistent again,
 * because that can run Python code.
 */

#include "slabs.h"
#include "snapshots.h"
#include <structmember.h>

#define SHORT_BYTES 1024 /* Longer texts are objects, which replies can share. */
#define COPIED_BYTES 16384 /* Copying a longer text costs more than copy-on-write of its first page. */
#define SLOT_KEYS_AHEAD 4096
#define CANDIDATES 16
#define SAMPLES_MAX 64
#define SIZE_SAMPLES 128
#define RECENT_KEYS 8
#define TICK_MS 100
/* Ticks wrap after 13 years. So a step of the clock counts for at most this many, which are 20 months. */
#define LONGEST_STEP (1 << 29)
#define MINUTE_MS 60000
#define FIRST_COUNT 5 /* LFU_INIT_VAL */
#define MOST_COUNT 255
#define LARGE_BYTES (1 << 18)
#define UNCOUNTED UINT32_MAX

enum { TEXT, NUMBER, PACKED, OBJECT, KIND = 3, IS_COUNTER = 4 };

typedef struct Item {
    struct Item *next; /* in the same bucket */
    uint32_t hash, place;
    uint32_t use;    /* when the key was last used, in ticks; with IS_COUNTER, a minute << 8 | counter */
    uint32_t expiry; /* the position in `expiries` + 1, or 0 */
    uint32_t key_size;
    unsigned value_size : 14, flags : 3, slab_position : POSITION_BITS; /* three bytes */
    char bytes[]; /* the key, then the value */
} Item;

_Static_assert(MOST_PACKED_BYTES < 1 << 14, "value_size is too narrow");

#include "index.h"

/* The neighbours of an entry in its slot. Each is a place in the index + 1, or 0. */
typedef struct {
    uint32_t previous, next;
} Link;

typedef struct {
    int64_t at_ms;
    Item *entry;
} Expiry;

typedef struct {
    PyObject_HEAD
    int64_t now_ms;
    uint64_t random;
    uint32_t tick;
    uint16_t minute;
    char counts_uses, notes_uses;
    int log_factor, decay_minutes;
    uint32_t recent[RECENT_KEYS]; /* the hashes of keys that the running command has used */
    int recent_count;
} Clock;

typedef struct {
    PyObject_HEAD
    Clock *clock;
    Index index;
    Array expiries;
    size_t expiring, in_heap; /* The difference is the number of parked keys. */
    Array links;               /* in the order of the index's entries */
    uint32_t *slots;           /* the first entry of each, as in a Link; NULL without cluster mode */
    uint32_t *slot_counts;
    uint32_t *slot_expiring; /* NULL unless they are counted */
    PyObject *lent, *large;  /* sets of keys */
    struct {
        uint32_t score;
        Item *entry;
    } candidates[CANDIDATES]; /* in ascending order */
    int candidate_count;
} Table;

/* A value that is not a part of its entry, with the memory that is counted for it. */
typedef struct {
    PyObject *object;
    size_t bytes;
} Held;

/* A value in the form in which entries store it. */
typedef struct {
    uint8_t kind;
    uint16_t size;
    const void *bytes;
    int64_t number;
    Held held;
} Value;

static PyObject *expired, *memory_name, *size_name, *size_samples, *type_attribute;

#define EXPIRIES(table) ((Expiry *)(table)->expiries.items)
#define LINKS(table) ((Link *)(table)->links.items)

/* Memory ------------------------------------------------------------------------------------------------------------- */

static inline size_t size_of(const Item *entry)
{
    return rounded(offsetof(Item, bytes) + entry->key_size + entry->value_size);
}

static size_t text_bytes(PyObject *value)
{
    return PyBytes_Check(value) ? rounded(sizeof(PyBytesObject) + (size_t)PyBytes_GET_SIZE(value)) : 0;
}

/* Uses of keys ------------------------------------------------------------------------------------------------------- */

static inline uint64_t next_random(Clock *clock)
{
    clock->random ^= clock->random << 13; /* xorshift64 */
    clock->random ^= clock->random >> 7;
    return clock->random ^= clock->random << 17;
}

static inline size_t random_below(Clock *clock, size_t limit)
{
    return (size_t)((next_random(clock) >> 32) * limit >> 32);
}

/* Return the counter of an entry: one less for each decay period that has passed. */
static int counter_of(const Clock *clock, const Item *entry)
{
    if (!(entry->flags & IS_COUNTER))
        return FIRST_COUNT;
    int counter = entry->use & MOST_COUNT;
    int periods = clock->decay_minutes ? (uint16_t)(clock->minute - (entry->use >> 8)) / clock->decay_minutes : 0;
    return counter > periods ? counter - periods : 0;
}

/* Return the ticks since the last use. After a step back of the clock, that use may lie in the future, which gives 0. */
static inline uint32_t idle_ticks(const Clock *clock, const Item *entry)
{
    uint32_t ticks = clock->tick - entry->use;
    return entry->flags & IS_COUNTER || ticks > UINT32_MAX - 2 * LONGEST_STEP ? 0 : ticks;
}

static void set_counter(const Clock *clock, Item *entry, int counter)
{
    entry->use = (uint32_t)clock->minute << 8 | (uint32_t)counter;
    entry->flags |= IS_COUNTER;
}

/* Return whether the running command uses the key for the first time. */
static int is_first_use(Clock *clock, const Item *entry)
{
    for (int place = 0; place < clock->recent_count; place++)
        if (clock->recent[place] == entry->hash)
            return 0;
    clock->recent_count %= RECENT_KEYS;
    clock->recent[clock->recent_count++] = entry->hash;
    return 1;
}

static inline void note_use(Clock *clock, Item *entry)
{
    if (!clock->notes_uses)
        return;
    if (!clock->counts_uses) {
        entry->use = clock->tick;
        entry->flags &= (uint8_t)~IS_COUNTER;
        return;
    }
    if (!is_first_use(clock, entry))
        return;
    int counter = counter_of(clock, entry), above = counter > FIRST_COUNT ? counter - FIRST_COUNT : 0;
    double chance = 1.0 / ((double)above * clock->log_factor + 1);
    if (counter < MOST_COUNT && (double)(next_random(clock) >> 11) / (double)(1ull << 53) < chance)
        counter++;
    set_counter(clock, entry, counter);
}

/* Return the eviction score of an entry. Higher scores are evicted first. */
static uint32_t score_of(const Clock *clock, const Item *entry)
{
    return clock->counts_uses ? (uint32_t)(MOST_COUNT - counter_of(clock, entry)) : idle_ticks(clock, entry);
}

/* Return the position of an entry among the candidates, or -1. */
static inline int find_candidate(const Table *table, const Item *entry)
{
    int place = table->candidate_count - 1;
    while (place >= 0 && table->candidates[place].entry != entry)
        place--;
    return place;
}

static inline void drop_candidate(Table *table, const Item *entry)
{
    int place = find_candidate(table, entry);
    if (place >= 0)
        memmove(&table->candidates[place], &table->candidates[place + 1],
                (size_t)(--table->candidate_count - place) * sizeof *table->candidates);
}

static void offer_candidate(Table *table, Item *entry)
{
    uint32_t score = score_of(table->clock, entry);
    int is_full = table->candidate_count == CANDIDATES;
    if ((is_full && score <= table->candidates[0].score) || find_candidate(table, entry) >= 0)
        return;
    if (is_full)
        drop_candidate(table, table->candidates[0].entry);
    int place = table->candidate_count++;
    for (; place && table->candidates[place - 1].score > score; place--)
        table->candidates[place] = table->candidates[place - 1];
    table->candidates[place].score = score;
    table->candidates[place].entry = entry;
}

/* Expiry times ------------------------------------------------------------------------------------------------------- */

static inline void put_expiry(Expiry *expiries, size_t place, Expiry expiry)
{
    expiries[place] = expiry;
    expiry.entry->expiry = (uint32_t)place + 1;
}

/* Sift an expiry time to its position in the heap, starting from a vacant one. */
static void settle_expiry(const Table *table, size_t place, Expiry expiry)
{
    Expiry *expiries = EXPIRIES(table);
    while (place && expiries[(place - 1) / 4].at_ms > expiry.at_ms) {
        put_expiry(expiries, place, expiries[(place - 1) / 4]);
        place = (place - 1) / 4;
    }
    for (size_t first; (first = 4 * place + 1) < table->in_heap; ) {
        size_t soonest = first;
        for (size_t child = first + 1; child < first + 4 && child < table->in_heap; child++)
            if (expiries[child].at_ms < expiries[soonest].at_ms)
                soonest = child;
        if (expiries[soonest].at_ms >= expiry.at_ms)
            break;
        put_expiry(expiries, place, expiries[soonest]);
        place = soonest;
    }
    put_expiry(expiries, place, expiry);
}

static unsigned slot_of_entry(const Item *entry)
{
    return slot_of(entry->bytes, entry->key_size);
}

static inline void count_expiry(Table *table, const Item *entry, int change)
{
    uint32_t *count = table->slot_expiring ? &table->slot_expiring[slot_of_entry(entry)] : NULL;
    if (count && *count != UNCOUNTED)
        *count += (uint32_t)change;
}

/* Remove an element from the heap. Return the index that becomes free, which is the first after the heap. */
static inline size_t leave_heap(Table *table, size_t place)
{
    if (place < --table->in_heap)
        settle_expiry(table, place, EXPIRIES(table)[table->in_heap]);
    return table->in_heap;
}

static void drop_expiry(Table *table, Item *entry)
{
    size_t place = entry->expiry - 1;
    entry->expiry = 0;
    if (place < table->in_heap)
        place = leave_heap(table, place);
    if (place < --table->expiring)
        put_expiry(EXPIRIES(table), place, EXPIRIES(table)[table->expiring]);
    count_expiry(table, entry, -1);
    fit(&table->expiries, table->expiring, sizeof(Expiry));
}

static inline int is_due(const Table *table, const Item *entry)
{
    return entry->expiry && EXPIRIES(table)[entry->expiry - 1].at_ms < table->clock->now_ms;
}

/* Entries ------------------------------------------------------------------------------------------------------------ */

/* Return the address of the pointer to a key's entry, or NULL if there is none. */
static Item **find(const Table *table, PyObject *key)
{
    uint32_t hash = (uint32_t)PyObject_Hash(key);
    size_t size = (size_t)PyBytes_GET_SIZE(key);
    if (table->index.count)
        for (Item **at = bucket_of(&table->index, hash); *at; at = &(*at)->next)
            if ((*at)->hash == hash && (*at)->key_size == size && !memcmp((*at)->bytes, PyBytes_AS_STRING(key), size))
                return at;
    return NULL;
}

static void join_slot(Table *table, const Item *entry)
{
    unsigned slot = slot_of_entry(entry);
    LINKS(table)[entry->place] = (Link){0, table->slots[slot]};
    if (table->slots[slot])
        LINKS(table)[table->slots[slot] - 1].previous = entry->place + 1;
    table->slots[slot] = entry->place + 1;
    table->slot_counts[slot]++;
}

/* Give the entry before `entry` in its slot another `next`, and the entry after it another `previous`. */
static inline void bypass(Table *table, const Item *entry, uint32_t next, uint32_t previous)
{
    Link link = LINKS(table)[entry->place];
    if (link.previous)
        LINKS(table)[link.previous - 1].next = next;
    else
        table->slots[slot_of_entry(entry)] = next;
    if (link.next)
        LINKS(table)[link.next - 1].previous = previous;
}

/* Call this before remove_from_index(), which gives the place of `entry` to the last entry. */
static void leave_slot(Table *table, const Item *entry)
{
    const Item *last = ENTRIES(&table->index)[table->index.count - 1];
    Link *link = &LINKS(table)[entry->place];
    bypass(table, entry, link->next, link->previous);
    if (last != entry) {
        bypass(table, last, entry->place + 1, entry->place + 1);
        *link = LINKS(table)[last->place];
    }
    fit(&table->links, table->index.count - 1, sizeof(Link));
    table->slot_counts[slot_of_entry(entry)]--;
}

static PyObject *value_of(const Item *entry)
{
    const char *at = entry->bytes + entry->key_size;
    int64_t number;
    PyObject *object;
    switch (entry->flags & KIND) {
    case TEXT:
        return PyBytes_FromStringAndSize(at, entry->value_size);
    case NUMBER:
        memcpy(&number, at, sizeof number);
        return PyLong_FromLongLong(number);
    case PACKED:
        return packed_value((const uint8_t *)at, entry->value_size);
    default:
        memcpy(&object, at, sizeof object);
        return Py_NewRef(object);
    }
}

/* Return the object in which the entry has its value. It is NULL if there is none. */
static Held held_by(const Item *entry)
{
    Held held = {NULL, 0};
    if ((entry->flags & KIND) == OBJECT)
        memcpy(&held, entry->bytes + entry->key_size, sizeof held);
    return held;
}

/* Like value_of(), while another process shares the memory. A new reference to a text would make the kernel copy the
 * page with its reference count, so a text of up to `most_bytes` is copied instead. */
static PyObject *unshared_value(const Item *entry, Py_ssize_t most_bytes)
{
    PyObject *object = held_by(entry).object;
    if (object && PyBytes_CheckExact(object) && PyBytes_GET_SIZE(object) <= most_bytes)
        return PyBytes_FromStringAndSize(PyBytes_AS_STRING(object), PyBytes_GET_SIZE(object));
    return value_of(entry);
}

/* Mark a key for remeasuring: callers may modify its object, which may be NULL. Return 0 if there is no memory. */
static inline int lend(Table *table, PyObject *key, PyObject *object)
{
    return !object || PyBytes_Check(object) || !PySet_Add(table->lent, key);
}

static inline PyObject *lent_value(Table *table, PyObject *key, const Item *entry)
{
    if (!lend(table, key, held_by(entry).object))
        return NULL;
    return table->clock->notes_uses ? value_of(entry) : unshared_value(entry, COPIED_BYTES);
}

/* Record a key if its value is large. Return 0 if there is no memory. */
static inline int note_size(Table *table, PyObject *key, const Held *held)
{
    return !held->object || held->bytes < LARGE_BYTES || !PySet_Add(table->large, key);
}

/* Count the current size of a key's object. Return 0 with an exception set if that fails. */
static int count_again(Table *table, PyObject *key)
{
    Item **at = find(table, key);
    Held held = {at ? held_by(*at).object : NULL, 0};
    if (!held.object || PyBytes_Check(held.object))
        return 1;
    Py_INCREF(held.object);
    PyObject *size = PyByteArray_Check(held.object) || PyLong_Check(held.object)
                         ? PyObject_CallMethodNoArgs(held.object, size_name)
                         : PyObject_CallMethodOneArg(held.object, memory_name, size_samples);
    held.bytes = size ? PyLong_AsSize_t(size) : (size_t)-1;
    Py_XDECREF(size);
    /* Look the key up again, because Python code may have changed the table. */
    if (held.bytes != (size_t)-1 && (at = find(table, key)) && held_by(*at).object == held.object) {
        table->index.bytes += held.bytes - held_by(*at).bytes;
        memcpy((*at)->bytes + (*at)->key_size, &held, sizeof held);
        note_size(table, key, &held);
    }
    Py_DECREF(held.object);
    return !PyErr_Occurred();
}

static void read_value(PyObject *object, Value *value)
{
    int is_long = 0;
    value->held.object = NULL;
    if (PyBytes_CheckExact(object) && PyBytes_GET_SIZE(object) <= SHORT_BYTES) {
        value->kind = TEXT;
        value->bytes = PyBytes_AS_STRING(object);
        value->size = (uint16_t)PyBytes_GET_SIZE(object);
    } else if ((PyObject *)Py_TYPE(object) == PackedValue && PyBytes_GET_SIZE(object) <= MOST_PACKED_BYTES) {
        value->kind = PACKED;
        value->bytes = PyBytes_AS_STRING(object);
        value->size = (uint16_t)PyBytes_GET_SIZE(object);
    } else if (PyLong_CheckExact(object) && (value->number = PyLong_AsLongLongAndOverflow(object, &is_long), !is_long)) {
        value->kind = NUMBER;
        value->bytes = &value->number;
        value->size = sizeof value->number;
    } else {
        value->kind = OBJECT;
        value->held = (Held){object, text_bytes(object)};
        value->bytes = &value->held;
        value->size = sizeof value->held;
    }
}

static void write_value(Table *table, Item *entry, const Value *value)
{
    memcpy(entry->bytes + entry->key_size, value->bytes, value->size);
    entry->value_size = value->size;
    entry->flags = (uint8_t)((entry->flags & ~KIND) | value->kind);
    if (value->kind == OBJECT) {
        Py_INCREF(value->held.object);
        table->index.bytes += value->held.bytes;
    }
}

/* Store another value. The entry may move. Return 0 if there is no memory. */
static int change_value(Table *table, Item **at, const Value *value)
{
    Item *entry = *at;
    Held before = held_by(entry);
    size_t size = rounded(offsetof(Item, bytes) + entry->key_size + value->size), size_before = size_of(entry);
    if (size != size_before) {
        drop_candidate(table, entry);
        unsigned position = entry->slab_position;
        if (!(entry = (Item *)resize_block((char *)entry, size_before, size, &position)))
            return 0;
        entry->slab_position = position;
        *at = ENTRIES(&table->index)[entry->place] = entry;
        if (entry->expiry)
            EXPIRIES(table)[entry->expiry - 1].entry = entry;
        table->index.bytes += size - size_before; /* May be negative: unsigned arithmetic wraps. */
    }
    write_value(table, entry, value);
    table->index.bytes -= before.bytes;
    Py_XDECREF(before.object);
    return 1;
}

/* Add a key, which must be new. Return NULL if there is no memory. */
static Item *add_entry(Table *table, PyObject *key, const Value *value)
{
    size_t key_size = (size_t)PyBytes_GET_SIZE(key);
    if (key_size > UINT32_MAX || !has_room(&table->index) ||
        (table->slots && !fit(&table->links, table->index.count + 1, sizeof(Link))))
        return NULL;
    unsigned position = 0;
    Item *entry = (Item *)allocate_block(rounded(offsetof(Item, bytes) + key_size + value->size), &position);
    if (!entry)
        return NULL;
    *entry = (Item){.hash = (uint32_t)PyObject_Hash(key), .use = table->clock->tick, .key_size = (uint32_t)key_size};
    entry->slab_position = position;
    if (table->clock->counts_uses) {
        set_counter(table->clock, entry, FIRST_COUNT);
        is_first_use(table->clock, entry);
    }
    memcpy(entry->bytes, PyBytes_AS_STRING(key), key_size);
    write_value(table, entry, value);
    add_to_index(&table->index, entry);
    if (table->slots)
        join_slot(table, entry);
    table->index.bytes += size_of(entry);
    return entry;
}

/* Remove an entry. `at` refers to it. */
static void remove_entry(Table *table, Item **at)
{
    Item *entry = *at;
    Held held = held_by(entry);
    if (table->slots)
        leave_slot(table, entry);
    remove_from_index(&table->index, at);
    if (entry->expiry)
        drop_expiry(table, entry);
    drop_candidate(table, entry);
    table->index.bytes -= size_of(entry);
    free_block((char *)entry, size_of(entry), entry->slab_position);
    table->index.bytes -= held.bytes;
    Py_XDECREF(held.object);
}

static PyObject *key_of(const Item *entry)
{
    return PyBytes_FromStringAndSize(entry->bytes, entry->key_size);
}

/* Methods: keys and values ------------------------------------------------------------------------------------------- */

static int is_key(PyObject *key)
{
    if (PyBytes_Check(key))
        return 1;
    PyErr_SetString(PyExc_TypeError, "keys are bytes");
    return 0;
}

static int has_types(PyObject *const *args, Py_ssize_t nargs, Py_ssize_t least, Py_ssize_t most)
{
    if (nargs >= least && nargs <= most)
        return !most || is_key(args[0]);
    PyErr_SetString(PyExc_TypeError, "wrong number of arguments");
    return 0;
}

static PyObject *peek(Table *table, PyObject *key)
{
    if (!is_key(key))
        return NULL;
    Item **at = find(table, key);
    return at ? lent_value(table, key, *at) : Py_NewRef(Py_None);
}

static PyObject *look(Table *table, PyObject *key)
{
    if (!is_key(key))
        return NULL;
    Item **at = find(table, key);
    if (!at)
        Py_RETURN_NONE;
    return is_due(table, *at) ? Py_NewRef(expired) : lent_value(table, key, *at);
}

static PyObject *read_key(Table *table, PyObject *key)
{
    if (!is_key(key))
        return NULL;
    Item **at = find(table, key);
    if (!at)
        Py_RETURN_NONE;
    if (is_due(table, *at))
        return Py_NewRef(expired);
    note_use(table->clock, *at);
    return lent_value(table, key, *at);
}

static PyObject *open_key(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (!has_types(args, nargs, 2, 2))
        return NULL;
    Item **at = find(table, args[0]);
    Pack pack;
    if (!at)
        Py_RETURN_NONE;
    if (is_due(table, *at))
        return Py_NewRef(expired);
    note_use(table->clock, *at);
    if (((*at)->flags & KIND) == PACKED && open_pack((uint8_t *)(*at)->bytes + (*at)->key_size, (*at)->value_size, &pack) &&
        kind_of(&pack) == PyLong_AsLong(args[1]))
        Py_RETURN_TRUE;
    return PyErr_Occurred() ? NULL : lent_value(table, args[0], *at);
}

static PyObject *put(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (!has_types(args, nargs, 2, 3))
        return NULL;
    int keeps_expiry = nargs == 3 && args[2] == Py_True, was_due = 0;
    Value value;
    read_value(args[1], &value);
    if (!lend(table, args[0], value.held.object) || !note_size(table, args[0], &value.held))
        return NULL;
    Item **at = find(table, args[0]);
    if (at) {
        note_use(table->clock, *at);
        PyObject *before = Py_XNewRef(held_by(*at).object); /* Releasing it can run Python code. */
        int is_changed = change_value(table, at, &value);
        if (is_changed && (*at)->expiry && !keeps_expiry) {
            was_due = is_due(table, *at);
            drop_expiry(table, *at);
        }
        Py_XDECREF(before);
        if (!is_changed)
            return PyErr_NoMemory();
    } else if (!add_entry(table, args[0], &value)) {
        return PyErr_NoMemory();
    }
    return PyBool_FromLong(was_due);
}

static PyObject *replace(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (!has_types(args, nargs, 2, 2))
        return NULL;
    Value value;
    read_value(args[1], &value);
    if (!lend(table, args[0], value.held.object) || !note_size(table, args[0], &value.held))
        return NULL;
    Item **at = find(table, args[0]);
    if (at && !change_value(table, at, &value))
        return PyErr_NoMemory();
    return PyBool_FromLong(at != NULL);
}

static PyObject *remove_key(Table *table, PyObject *key)
{
    if (!is_key(key))
        return NULL;
    if (PySet_GET_SIZE(table->lent) && PySet_Discard(table->lent, key) < 0)
        return NULL;
    if (PySet_GET_SIZE(table->large) && PySet_Discard(table->large, key) < 0)
        return NULL;
    Item **at = find(table, key);
    if (at)
        remove_entry(table, at);
    return PyBool_FromLong(at != NULL);
}

static PyObject *remove_simple(Table *table, PyObject *key)
{
    if (!is_key(key))
        return NULL;
    Item **at = find(table, key);
    if (!at || is_due(table, *at) || (((*at)->flags & KIND) == PACKED && !((*at)->bytes[(*at)->key_size] & IS_COMPACT)))
        Py_RETURN_FALSE;
    PyObject *object = held_by(*at).object;
    return !object || PyBytes_CheckExact(object) || PyLong_CheckExact(object) ? remove_key(table, key) : Py_NewRef(Py_False);
}

static PyObject *drain(Table *table, PyObject *limit)
{
    Py_ssize_t count = PyLong_AsSsize_t(limit);
    if (count == -1 && PyErr_Occurred())
        return NULL;
    for (; count > 0 && table->index.count; count--)
        remove_entry(table, reference_to(&table->index, ENTRIES(&table->index)[table->index.count - 1]));
    return PyBool_FromLong(table->index.count != 0);
}

/* Methods: small collections ----------------------------------------------------------------------------------------- */

/* Open the packed value of an entry for a method on collections of one kind. Otherwise return 0, and set what the
 * method returns: the value if it is another collection, else NotImplemented. Record an access to the key.
 */
static int open_value(Table *table, PyObject *key, Item *entry, int kind, Pack *pack, PyObject **other)
{
    int is_packed = entry && (entry->flags & KIND) == PACKED;
    *other = entry && !is_packed ? held_by(entry).object : NULL;
    if (!entry || is_due(table, entry) ||
        (is_packed ? !open_pack((uint8_t *)entry->bytes + entry->key_size, entry->value_size, pack) ||
                         kind_of(pack) != kind
                   : !*other || PyBytes_Check(*other))) {
        *other = Py_NewRef(Py_NotImplemented);
        return 0;
    }
    note_use(table->clock, entry);
    *other = lend(table, key, *other) ? Py_XNewRef(*other) : NULL;
    return is_packed;
}

/* Do the same for the arguments of a method that reads: a key, a kind and `others` further ones. */
static int open_arguments(Table *table, PyObject *const *args, Py_ssize_t nargs, int others, Pack *pack, PyObject **other)
{
    *other = NULL;
    if (!has_types(args, nargs, 2 + others, 2 + others))
        return 0;
    Item **at = find(table, args[0]);
    return open_value(table, args[0], at ? *at : NULL, (int)PyLong_AsLong(args[1]), pack, other);
}

static PyObject *size_of_value(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    Pack pack;
    PyObject *other;
    return open_arguments(table, args, nargs, 0, &pack, &other) ? PyLong_FromSize_t(packed_size(&pack)) : other;
}

static PyObject *item(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    Pack pack;
    PyObject *other;
    return open_arguments(table, args, nargs, 1, &pack, &other) ? packed_item(&pack, args[2]) : other;
}

static PyObject *rank(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    Pack pack;
    PyObject *other;
    return open_arguments(table, args, nargs, 1, &pack, &other) ? packed_rank(&pack, args[2]) : other;
}

static PyObject *find_all(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    Pack pack;
    PyObject *other;
    if (!open_arguments(table, args, nargs, 3, &pack, &other))
        return other;
    Py_ssize_t most = PyNumber_AsSsize_t(args[3], NULL);
    if (PyErr_Occurred() || !is_key(args[2]))
        return NULL;
    return packed_matches(&pack, args[2], most > 0 ? most : PY_SSIZE_T_MAX, args[4] == Py_True && kind_of(&pack) == LIST);
}

static PyObject *below(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    Pack pack;
    PyObject *other;
    if (!open_arguments(table, args, nargs, 2, &pack, &other))
        return other;
    Py_ssize_t count = PyBytes_Check(args[2]) ? packed_below_member(&pack, args[2], args[3] == Py_True)
                                              : packed_below(&pack, PyFloat_AsDouble(args[2]), args[3] == Py_True);
    return PyErr_Occurred() ? NULL : PyLong_FromSsize_t(count);
}

/* Convert two indexes to a position and a number of fields or members. Negative ones count from the end. */
static int read_span(const Pack *pack, PyObject *const *indexes, size_t *first, size_t *count)
{
    long long start = PyLong_AsLongLong(indexes[0]), end = PyLong_AsLongLong(indexes[1]);
    long long size = (long long)packed_size(pack);
    if (PyErr_Occurred())
        return 0;
    start = start >= 0 ? start : start + size > 0 ? start + size : 0;
    end = end < 0 ? end + size : end < size ? end : size - 1;
    *first = start <= end ? (size_t)start : 0;
    *count = start <= end ? (size_t)(end - start + 1) : 0;
    return 1;
}

static PyObject *entries(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    Pack pack;
    PyObject *other;
    size_t first, count;
    if (!open_arguments(table, args, nargs, 2, &pack, &other))
        return other;
    return read_span(&pack, args + 2, &first, &count) ? packed_entries(&pack, first, count) : NULL;
}

static PyObject *node(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    Pack pack;
    PyObject *other;
    size_t first, count;
    if (!open_arguments(table, args, nargs, 2, &pack, &other))
        return other;
    return read_span(&pack, args + 2, &first, &count) ? node_of_pack(&pack, first, count) : NULL;
}

/* Store a changed value, or remove the key of an empty one. Return `result`, or NotImplemented if the value is too large to
 * be packed. */
static PyObject *end_use(Table *table, PyObject *key, Item **at, Output *out, const Pack *pack, PyObject *result)
{
    if (result && !pack->count) {
        remove_entry(table, at);
    } else if (result) {
        size_t start = end_change(out, pack);
        Value value = {.kind = PACKED, .size = (uint16_t)(out->size - start), .bytes = out->bytes + start};
        if (!start) {
            Py_SETREF(result, PyErr_Occurred() ? NULL : Py_NewRef(Py_NotImplemented));
        } else if (at ? !change_value(table, at, &value) : !add_entry(table, key, &value)) {
            PyErr_NoMemory();
            Py_CLEAR(result);
        }
    }
    end(out);
    return result;
}

/* Return the words in the second argument, or NULL with an exception set. Set the size of all of them and of the key. */
static PyObject *const *words_of(PyObject *const *args, Py_ssize_t *count, Py_ssize_t *size)
{
    *count = PyBytes_Check(args[0]) && PyList_Check(args[1]) ? PyList_GET_SIZE(args[1]) : 0;
    *size = *count ? PyBytes_GET_SIZE(args[0]) : 0;
    for (Py_ssize_t index = 0; index < *count; index++) {
        PyObject *word = PyList_GET_ITEM(args[1], index);
        if (!PyBytes_Check(word))
            *count = 0;
        else
            *size += PyBytes_GET_SIZE(word);
    }
    if (*count > 0)
        return PySequence_Fast_ITEMS(args[1]);
    PyErr_SetString(PyExc_TypeError, "a key and a list of bytes are needed");
    return NULL;
}

typedef enum { FIELDS_OF_HASH, MEMBERS_OF_SET, TO_FRONT, TO_BACK } Addition;

/* Add words to a small collection, or create one. For a list, `settings` is list-max-listpack-size. */
static PyObject *add_words(Table *table, PyObject *const *args, Addition addition, PyObject *settings)
{
    static const Pack empty[] = {{.head = HASH_LISTPACK | IS_COMPACT},
                                 {.head = SET_INTSET | IS_COMPACT, .width = 2},
                                 {.head = LIST_QUICKLIST_2 | IS_COMPACT},
                                 {.head = LIST_QUICKLIST_2 | IS_COMPACT}};
    Py_ssize_t count, size, added;
    PyObject *const *words = words_of(args, &count, &size), *other;
    if (!words)
        return NULL;
    Item **at = find(table, args[0]);
    Pack pack = empty[addition];
    pack.data = (uint8_t *)"";
    if (at && !open_value(table, args[0], *at, kind_of(&pack), &pack, &other))
        return other;
    if (size > MOST_PACKED_BYTES || count > MOST_PACKED_BYTES / 2)
        return Py_NewRef(Py_NotImplemented);
    Output out;
    if (!begin_change(&out, &pack))
        added = -1;
    else if (addition == FIELDS_OF_HASH)
        added = set_fields(&out, &pack, words, count, settings);
    else if (addition == MEMBERS_OF_SET)
        added = add_members(&out, &pack, words, count, settings);
    else
        added = push_elements(&out, &pack, words, count, addition == TO_FRONT ? 0 : SIZE_MAX) ? (Py_ssize_t)pack.count : -1;
    if (added >= 0 && addition >= TO_FRONT && !is_small_list(&pack, PyLong_AsLongLong(settings))) {
        end(&out);
        return PyErr_Occurred() ? NULL : Py_NewRef(Py_NotImplemented);
    }
    return end_use(table, args[0], at, &out, &pack, PyErr_Occurred() ? NULL : PyLong_FromSsize_t(added));
}

static PyObject *set_hash_fields(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs == 3 && PyList_Check(args[1]) && PyList_GET_SIZE(args[1]) % 2 == 0)
        return add_words(table, args, FIELDS_OF_HASH, args[2]);
    return misused("set_fields(key: bytes, words: list, settings: Settings)");
}

static PyObject *add_set_members(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs == 3)
        return add_words(table, args, MEMBERS_OF_SET, args[2]);
    return misused("add_members(key: bytes, words: list, settings: Settings)");
}

static PyObject *push(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs == 4)
        return add_words(table, args, args[2] == Py_True ? TO_FRONT : TO_BACK, args[3]);
    return misused("push(key: bytes, words: list, at_front: bool, limit: int)");
}

static PyObject *insert(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    Pack pack;
    PyObject *other;
    if (!open_arguments(table, args, nargs, 4, &pack, &other))
        return other;
    size_t index = PyLong_AsSize_t(args[3]);
    long long limit = PyLong_AsLongLong(args[5]);
    if (PyErr_Occurred() || !is_key(args[2]))
        return NULL;
    if (PyBytes_GET_SIZE(args[2]) > MOST_PACKED_BYTES)
        return Py_NewRef(Py_NotImplemented);
    Output out;
    if (!begin_change(&out, &pack) || !push_elements(&out, &pack, args + 2, 1, index) || !is_small_list(&pack, limit)) {
        end(&out);
        return PyErr_Occurred() ? NULL : Py_NewRef(Py_NotImplemented);
    }
    if (args[4] == Py_True && index < pack.count - 1)
        remove_span(&out, &pack, index + 1, 1);
    return end_use(table, args[0], find(table, args[0]), &out, &pack, Py_NewRef(Py_None));
}

static PyObject *set_member_score(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (!has_types(args, nargs, 4, 4) || !is_key(args[1]))
        return NULL;
    double score = PyFloat_AsDouble(args[2]) + 0.0, before = 0; /* -0 becomes 0. */
    if (PyErr_Occurred())
        return NULL;
    PyObject *other;
    Item **at = find(table, args[0]);
    Pack pack = {.data = (uint8_t *)"", .head = ZSET_LISTPACK | IS_COMPACT};
    if (at && !open_value(table, args[0], *at, ZSET_2, &pack, &other))
        return other;
    Output out;
    int exists = begin_change(&out, &pack) ? set_score(&out, &pack, args[1], score, &before, args[3]) : -1;
    PyObject *result = exists < 0             ? NULL
                       : exists == UNSUITABLE ? Py_NewRef(Py_NotImplemented)
                       : exists               ? PyFloat_FromDouble(before)
                                              : Py_NewRef(Py_None);
    if (exists == UNSUITABLE || (exists && before == score)) {
        end(&out);
        return result;
    }
    return end_use(table, args[0], at, &out, &pack, result);
}

static PyObject *remove_words(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    Py_ssize_t count, size;
    PyObject *const *words = nargs == 3 ? words_of(args, &count, &size) : NULL, *other;
    if (!words)
        return misused("remove_members(key: bytes, words: list, kind: int)");
    Pack pack;
    Item **at = find(table, args[0]);
    if (!open_value(table, args[0], at ? *at : NULL, (int)PyLong_AsLong(args[2]), &pack, &other))
        return other;
    Output out;
    Py_ssize_t removed = begin_change(&out, &pack) ? remove_members(&out, &pack, words, count) : -1;
    return end_use(table, args[0], at, &out, &pack, removed < 0 ? NULL : PyLong_FromSsize_t(removed));
}

static PyObject *pop(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (!has_types(args, nargs, 4, 4))
        return NULL;
    Pack pack;
    PyObject *other, *popped = NULL;
    size_t first, count;
    Item **at = find(table, args[0]);
    if (!open_value(table, args[0], at ? *at : NULL, (int)PyLong_AsLong(args[1]), &pack, &other))
        return other;
    Output out;
    if (begin_change(&out, &pack) && read_span(&pack, args + 2, &first, &count) &&
        (popped = packed_entries(&pack, first, count)))
        remove_span(&out, &pack, first, count);
    return end_use(table, args[0], at, &out, &pack, popped);
}

/* Methods: expiry ---------------------------------------------------------------------------------------------------- */

static PyObject *expire_at(Table *table, PyObject *key)
{
    if (!is_key(key))
        return NULL;
    Item **at = table->expiring ? find(table, key) : NULL;
    if (!at || !(*at)->expiry)
        Py_RETURN_NONE;
    return PyLong_FromLongLong(EXPIRIES(table)[(*at)->expiry - 1].at_ms);
}

static PyObject *set_expiry(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (!has_types(args, nargs, 2, 2))
        return NULL;
    int64_t at_ms = PyLong_AsLongLong(args[1]);
    if (at_ms == -1 && PyErr_Occurred())
        return NULL;
    Item **at = find(table, args[0]);
    if (!at)
        Py_RETURN_FALSE;
    if ((*at)->expiry > table->in_heap) {
        EXPIRIES(table)[(*at)->expiry - 1].at_ms = at_ms;
    } else if ((*at)->expiry) {
        settle_expiry(table, (*at)->expiry - 1, (Expiry){at_ms, *at});
    } else {
        if (!fit(&table->expiries, table->expiring + 1, sizeof(Expiry)))
            return PyErr_NoMemory();
        if (table->in_heap < table->expiring) /* The first parked key makes room for the heap. */
            put_expiry(EXPIRIES(table), table->expiring, EXPIRIES(table)[table->in_heap]);
        table->expiring++;
        settle_expiry(table, table->in_heap++, (Expiry){at_ms, *at});
        count_expiry(table, *at, 1);
    }
    Py_RETURN_TRUE;
}

static PyObject *park(Table *table, PyObject *key)
{
    if (!is_key(key))
        return NULL;
    Item **at = find(table, key);
    if (at && (*at)->expiry && (*at)->expiry <= table->in_heap) {
        Expiry expiry = EXPIRIES(table)[(*at)->expiry - 1];
        put_expiry(EXPIRIES(table), leave_heap(table, (*at)->expiry - 1), expiry);
    }
    Py_RETURN_NONE;
}

static PyObject *unpark(Table *table, PyObject *limit)
{
    Py_ssize_t count = PyLong_AsSsize_t(limit);
    if (count == -1 && PyErr_Occurred())
        return NULL;
    for (; count > 0 && table->in_heap < table->expiring; count--) {
        size_t place = table->in_heap++;
        settle_expiry(table, place, EXPIRIES(table)[place]);
    }
    return PyBool_FromLong(table->in_heap < table->expiring);
}

static PyObject *persist(Table *table, PyObject *key)
{
    if (!is_key(key))
        return NULL;
    Item **at = table->expiring ? find(table, key) : NULL;
    int is_expiring = at && (*at)->expiry;
    if (is_expiring)
        drop_expiry(table, *at);
    return PyBool_FromLong(is_expiring);
}

static PyObject *soonest(Table *table, PyObject *Py_UNUSED(unused))
{
    return table->in_heap ? key_of(EXPIRIES(table)[0].entry) : Py_NewRef(Py_None);
}

static PyObject *due(Table *table, PyObject *Py_UNUSED(unused))
{
    int is_there = table->in_heap && EXPIRIES(table)[0].at_ms < table->clock->now_ms;
    return is_there ? key_of(EXPIRIES(table)[0].entry) : Py_NewRef(Py_None);
}

static PyObject *soonest_ms(Table *table, void *Py_UNUSED(unused))
{
    return table->in_heap ? PyLong_FromLongLong(EXPIRIES(table)[0].at_ms) : Py_NewRef(Py_None);
}

/* Methods: eviction -------------------------------------------------------------------------------------------------- */

/* Return a random entry, or NULL if there is none. */
static Item *random_entry(const Table *table, int expiring)
{
    if (expiring)
        return table->in_heap ? EXPIRIES(table)[random_below(table->clock, table->in_heap)].entry : NULL;
    return table->index.count ? ENTRIES(&table->index)[random_below(table->clock, table->index.count)] : NULL;
}

static PyObject *random_key(Table *table, PyObject *expiring)
{
    const Item *entry = random_entry(table, expiring == Py_True);
    return entry ? key_of(entry) : Py_NewRef(Py_None);
}

static PyObject *victim(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    int samples = nargs == 2 ? (int)PyLong_AsLong(args[1]) : -1, expiring = nargs == 2 && args[0] == Py_True;
    if (samples < 0) {
        if (!PyErr_Occurred())
            PyErr_SetString(PyExc_TypeError, "victim(expiring: bool, samples: int)");
        return NULL;
    }
    Item *sampled[SAMPLES_MAX];
    samples = samples < 1 ? 1 : samples > SAMPLES_MAX ? SAMPLES_MAX : samples;
    while (expiring ? table->in_heap : table->index.count) {
        for (int number = 0; number < samples; number++) { /* The CPU loads them all at the same time. */
            sampled[number] = random_entry(table, expiring);
            __builtin_prefetch(sampled[number]);
        }
        for (int number = 0; number < samples; number++)
            offer_candidate(table, sampled[number]);
        while (table->candidate_count) {
            Item *entry = table->candidates[table->candidate_count - 1].entry;
            uint32_t score = score_of(table->clock, entry);
            int is_allowed = !expiring || (entry->expiry && entry->expiry <= table->in_heap);
            if (score >= table->candidates[table->candidate_count - 1].score && is_allowed)
                return Py_BuildValue("(Iy#)", score, entry->bytes, (Py_ssize_t)entry->key_size);
            drop_candidate(table, entry); /* It was used since. */
        }
    }
    Py_RETURN_NONE;
}

static PyObject *forget_candidates(Table *table, PyObject *Py_UNUSED(unused))
{
    table->candidate_count = 0;
    Py_RETURN_NONE;
}

static PyObject *idle_ms(Table *table, PyObject *key)
{
    if (!is_key(key))
        return NULL;
    Item **at = find(table, key);
    return at ? PyLong_FromLongLong((int64_t)idle_ticks(table->clock, *at) * TICK_MS) : Py_NewRef(Py_None);
}

static PyObject *frequency(Table *table, PyObject *key)
{
    if (!is_key(key))
        return NULL;
    Item **at = find(table, key);
    return at ? PyLong_FromLong(counter_of(table->clock, *at)) : Py_NewRef(Py_None);
}

static PyObject *set_use(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (!has_types(args, nargs, 3, 3))
        return NULL;
    Item **at = find(table, args[0]);
    long long idle = args[1] == Py_None ? -1 : PyLong_AsLongLong(args[1]) / TICK_MS;
    long counter = args[2] == Py_None ? -1 : PyLong_AsLong(args[2]);
    if (PyErr_Occurred())
        return NULL;
    if (at && counter >= 0 && table->clock->counts_uses) {
        set_counter(table->clock, *at, (int)(counter & MOST_COUNT));
    } else if (at && idle >= 0 && !table->clock->counts_uses) {
        (*at)->use = table->clock->tick - (uint32_t)(idle < INT32_MAX ? idle : INT32_MAX);
        (*at)->flags &= (uint8_t)~IS_COUNTER;
    }
    Py_RETURN_NONE;
}

/* Methods: many keys ------------------------------------------------------------------------------------------------- */

static PyObject *scanned_key(const void *Py_UNUSED(table), const Item *entry)
{
    return key_of(entry);
}

static PyObject *scan_keys(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    return scan_index(&table->index, scanned_key, table, args, nargs);
}

static int put_item(PyObject *dict, PyObject *key, PyObject *value)
{
    int is_stored = key && value && !PyDict_SetItem(dict, key, value);
    Py_XDECREF(value);
    return is_stored;
}

static int copy_entry(const Table *table, const Item *entry, PyObject *values, PyObject *expiries)
{
    PyObject *key = key_of(entry);
    int is_complete = put_item(values, key, key ? unshared_value(entry, MOST_PACKED_BYTES) : NULL);
    if (is_complete && entry->expiry)
        is_complete = put_item(expiries, key, PyLong_FromLongLong(EXPIRIES(table)[entry->expiry - 1].at_ms));
    Py_XDECREF(key);
    return is_complete;
}

static PyObject *part(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    size_t place = nargs == 2 ? PyLong_AsSize_t(args[0]) : 0, count = nargs == 2 ? PyLong_AsSize_t(args[1]) : 0;
    if (nargs != 2 || PyErr_Occurred())
        return misused("part(first: int, count: int)");
    PyObject *values = PyDict_New(), *expiries = PyDict_New();
    int is_complete = values && expiries;
    for (; is_complete && count && place < table->index.count; count--, place++)
        is_complete = copy_entry(table, ENTRIES(&table->index)[place], values, expiries);
    PyObject *result = is_complete ? PyTuple_Pack(2, values, expiries) : NULL;
    Py_XDECREF(values);
    Py_XDECREF(expiries);
    return result;
}

/* Fill in a record whose `usage` is set. `digits` receives the text of an integer. Return as borrow_value() does. */
static int borrow_entry(Record *record, const Table *table, const Item *entry, PyObject *text_types, uint8_t *digits)
{
    int kind = entry->flags & KIND;
    record->key = (const uint8_t *)entry->bytes;
    record->key_size = entry->key_size;
    record->value = record->key + entry->key_size;
    record->value_size = entry->value_size;
    record->form = kind == PACKED ? AS_PACKED : AS_STRING;
    record->use = record->usage == FREQ ? (uint32_t)counter_of(table->clock, entry)
                                        : idle_ticks(table->clock, entry) / (1000 / TICK_MS);
    if ((record->expires = entry->expiry != 0))
        record->expire_ms = EXPIRIES(table)[entry->expiry - 1].at_ms;
    if (kind == NUMBER) {
        int64_t number;
        memcpy(&number, record->value, sizeof number);
        record->value_size = put_signed(digits, number);
        record->value = digits;
    }
    return kind != OBJECT || borrow_value(record, held_by(entry).object, text_types);
}

static PyObject *encode_part(Table *table, PyObject *args)
{
    Py_ssize_t first, count, enough, written = 0;
    PyObject *text_types;
    int compresses;
    Record record = {0};
    if (!PyArg_ParseTuple(args, "nnnpiO!", &first, &count, &enough, &compresses, &record.usage, &PyDict_Type, &text_types))
        return NULL;
    PyObject *values = PyDict_New(), *expiries = PyDict_New();
    int done = values && expiries;
    uint8_t digits[INT64_TEXT_MAX_BYTES];
    Output out;
    begin(&out);
    for (size_t place = (size_t)first; done && count > 0 && place < table->index.count; count--, place++) {
        const Item *entry = ENTRIES(&table->index)[place];
        if (!borrow_entry(&record, table, entry, text_types, digits) || record.key_size + record.value_size >= (size_t)enough) {
            done = !PyErr_Occurred() && copy_entry(table, entry, values, expiries);
        } else if (PyDict_GET_SIZE(values) || out.size >= (size_t)enough) {
            break;
        } else {
            done = append_record(&out, &record, compresses);
            written++;
        }
    }
    PyObject *result = done ? Py_BuildValue("(y#nOO)", out.bytes, (Py_ssize_t)out.size, written, values, expiries) : NULL;
    end(&out);
    Py_XDECREF(values);
    Py_XDECREF(expiries);
    return result;
}

/* Return whether an entry has a value of a type, or -1 with an exception set. */
static int has_type(const Item *entry, PyObject *name, unsigned packed_codes)
{
    PyObject *object = held_by(entry).object;
    if ((entry->flags & KIND) == PACKED || (object && (PyObject *)Py_TYPE(object) == PackedValue))
        return packed_codes >> (*(object ? PyBytes_AS_STRING(object) : entry->bytes + entry->key_size) & 31) & 1;
    if (!object || PyBytes_Check(object) || PyLong_Check(object) || PyByteArray_Check(object))
        return PyBytes_GET_SIZE(name) == 6 && !memcmp(PyBytes_AS_STRING(name), "string", 6);
    PyObject *own = PyObject_GetAttr((PyObject *)Py_TYPE(object), type_attribute);
    int is_equal = own ? PyObject_RichCompareBool(own, name, Py_EQ) : -1;
    Py_XDECREF(own);
    return is_equal;
}

/* Return the keys of a list that have a type, or those that have expired if `name` is NULL. */
static PyObject *select_keys(Table *table, PyObject *keys, PyObject *name, unsigned packed_codes)
{
    PyObject *found = PyList_New(0);
    for (Py_ssize_t index = 0; found && index < PyList_GET_SIZE(keys); index++) {
        PyObject *key = Py_NewRef(PyList_GET_ITEM(keys, index));
        int is_selected = is_key(key) ? 0 : -1;
        Item **at = is_selected ? NULL : find(table, key);
        if (at)
            is_selected = name ? has_type(*at, name, packed_codes) : is_due(table, *at);
        if (is_selected < 0 || (is_selected && PyList_Append(found, key) < 0))
            Py_CLEAR(found);
        Py_DECREF(key);
    }
    return found;
}

static PyObject *of_type(Table *table, PyObject *args)
{
    PyObject *keys, *name;
    unsigned packed_codes;
    return PyArg_ParseTuple(args, "O!SI", &PyList_Type, &keys, &name, &packed_codes) ? select_keys(table, keys, name, packed_codes) : NULL;
}

static PyObject *expired_among(Table *table, PyObject *keys)
{
    if (PyList_Check(keys))
        return select_keys(table, keys, NULL, 0);
    return misused("expired_among(keys: list[bytes])");
}

static PyObject *keys_with(Table *table, PyObject *args)
{
    PyObject *text;
    Py_ssize_t first = 0, count = 0;
    PyObject *keys = PyArg_ParseTuple(args, "Snn", &text, &first, &count) ? PyList_New(0) : NULL;
    for (size_t place = (size_t)first; keys && count > 0 && place < table->index.count; count--, place++) {
        const Item *entry = ENTRIES(&table->index)[place];
        size_t size = (size_t)PyBytes_GET_SIZE(text);
        if (size && !memmem(entry->bytes, entry->key_size, PyBytes_AS_STRING(text), size))
            continue;
        if (!append_new(keys, key_of(entry)))
            Py_CLEAR(keys);
    }
    return keys;
}

static int read_slot(const Table *table, PyObject *number)
{
    long slot = PyLong_AsLong(number);
    if (slot >= 0 && slot < SLOTS && table->slots)
        return (int)slot;
    if (!PyErr_Occurred())
        PyErr_SetString(PyExc_ValueError, "the table has no such slot");
    return -1;
}

static PyObject *slot_size(Table *table, PyObject *number)
{
    int slot = read_slot(table, number);
    return slot < 0 ? NULL : PyLong_FromUnsignedLong(table->slot_counts[slot]);
}

static PyObject *slot_sizes(Table *table, PyObject *slots)
{
    PyObject *sizes = PySequence_List(slots);
    for (Py_ssize_t index = 0; sizes && index < PyList_GET_SIZE(sizes); index++) {
        PyObject *size = slot_size(table, PyList_GET_ITEM(sizes, index));
        if (!size || PyList_SetItem(sizes, index, size))
            Py_CLEAR(sizes);
    }
    return sizes;
}

/* Prefetch the entries of the first slots of a list. They lie far apart, so the chains are followed side by side. */
static PyObject *look_ahead_slots(Table *table, PyObject *slots)
{
    struct {
        const Item *entry;
        uint32_t next;
    } chains[AT_ONCE] = {0};
    int count = 0;
    for (int slot; PyList_Check(slots) && count < Py_MIN(PyList_GET_SIZE(slots), AT_ONCE); count++) {
        if ((slot = read_slot(table, PyList_GET_ITEM(slots, count))) < 0)
            return NULL;
        chains[count].next = table->slots[slot];
    }
    for (int turn = 0, place = 0; count && turn < SLOT_KEYS_AHEAD; turn++, place = place + 1 < count ? place + 1 : 0) {
        const Item *entry = chains[place].entry;
        uint32_t next = chains[place].next;
        if (entry) {
            __builtin_prefetch(bucket_of(&table->index, entry->hash));
            __builtin_prefetch(entry->expiry ? &EXPIRIES(table)[entry->expiry - 1] : NULL);
        }
        if (!next) {
            chains[place] = chains[--count];
            continue;
        }
        chains[place].entry = entry = ENTRIES(&table->index)[next - 1];
        for (size_t line = 0; line < 3; line++)
            __builtin_prefetch((const void *)((uintptr_t)entry + 64 * line));
        if ((chains[place].next = next = LINKS(table)[next - 1].next)) {
            __builtin_prefetch(&ENTRIES(&table->index)[next - 1]);
            __builtin_prefetch(&LINKS(table)[next - 1]);
        }
    }
    Py_RETURN_NONE;
}

/* Move the encoded keys, of which `last` is one, to the list of chunks. Return 0 if there is no memory. */
static int end_chunk(PyObject *chunks, Output *out, const Record *last, int *count)
{
    PyObject *chunk = Py_BuildValue("(y#y#i)", last->key, (Py_ssize_t)last->key_size, out->bytes, (Py_ssize_t)out->size, *count);
    out->size = *count = 0;
    return append_new(chunks, chunk);
}

static PyObject *slots_part(Table *table, PyObject *args)
{
    PyObject *slots;
    Py_ssize_t text_bytes, chunk_bytes;
    if (!PyArg_ParseTuple(args, "O!nn", &PyList_Type, &slots, &text_bytes, &chunk_bytes))
        return NULL;
    PyObject *chunks = PyList_New(0), *values = PyDict_New(), *expiries = PyDict_New();
    int done = chunks && values && expiries, count = 0;
    uint8_t digits[INT64_TEXT_MAX_BYTES];
    Record record = {0};
    Output out;
    begin(&out);
    for (Py_ssize_t place = 0; done && place < PyList_GET_SIZE(slots); place++) {
        int slot = read_slot(table, PyList_GET_ITEM(slots, place));
        done = slot >= 0;
        for (uint32_t next = done ? table->slots[slot] : 0; done && next; next = LINKS(table)[next - 1].next) {
            const Item *entry = ENTRIES(&table->index)[next - 1];
            int kind = entry->flags & KIND;
            if (kind == OBJECT || (size_t)entry->key_size + (kind == TEXT ? entry->value_size : 0) >= (size_t)text_bytes) {
                done = copy_entry(table, entry, values, expiries);
                continue;
            }
            count++;
            done = borrow_entry(&record, table, entry, NULL, digits) && append_record(&out, &record, 0) &&
                   (out.size < (size_t)chunk_bytes || end_chunk(chunks, &out, &record, &count));
        }
    }
    done = done && (!count || end_chunk(chunks, &out, &record, &count));
    PyObject *result = done ? PyTuple_Pack(3, chunks, values, expiries) : NULL;
    end(&out);
    Py_XDECREF(chunks);
    Py_XDECREF(values);
    Py_XDECREF(expiries);
    return result;
}

static PyObject *slot_keys(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 2)
        return misused("slot_keys(slot: int, count: int)");
    int slot = read_slot(table, args[0]);
    Py_ssize_t count = slot >= 0 ? PyLong_AsSsize_t(args[1]) : 0;
    if (slot < 0 || (count == -1 && PyErr_Occurred()))
        return NULL;
    PyObject *keys = PyList_New(0);
    for (uint32_t next = table->slots[slot]; keys && next && count--; next = LINKS(table)[next - 1].next)
        if (!append_new(keys, key_of(ENTRIES(&table->index)[next - 1])))
            Py_CLEAR(keys);
    return keys;
}

static PyObject *drain_slot(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    PyObject *keys = slot_keys(table, args, nargs);
    for (Py_ssize_t index = 0; keys && index < PyList_GET_SIZE(keys); index++) {
        PyObject *is_removed = remove_key(table, PyList_GET_ITEM(keys, index));
        if (!is_removed)
            Py_CLEAR(keys);
        Py_XDECREF(is_removed);
    }
    return keys;
}

static PyObject *count_by_slot(Table *table, PyObject *is_on)
{
    if (is_on != Py_True) {
        PyMem_RawFree(table->slot_expiring);
        table->slot_expiring = NULL;
    } else if (table->slots && !table->slot_expiring) {
        if (!(table->slot_expiring = PyMem_RawCalloc(SLOTS, sizeof *table->slot_expiring)))
            return PyErr_NoMemory();
        for (int slot = 0; table->expiring && slot < SLOTS; slot++)
            table->slot_expiring[slot] = table->slot_counts[slot] ? UNCOUNTED : 0;
    }
    Py_RETURN_NONE;
}

static PyObject *slot_expiring(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 2)
        return misused("slot_expiring(slot: int, may_walk: bool)");
    int slot = read_slot(table, args[0]);
    if (slot < 0)
        return NULL;
    if (table->slot_expiring && table->slot_expiring[slot] != UNCOUNTED)
        return PyLong_FromUnsignedLong(table->slot_expiring[slot]);
    if (args[1] != Py_True)
        Py_RETURN_NONE;
    uint32_t count = 0;
    for (uint32_t next = table->slots[slot]; next; next = LINKS(table)[next - 1].next)
        count += ENTRIES(&table->index)[next - 1]->expiry != 0;
    if (table->slot_expiring)
        table->slot_expiring[slot] = count;
    return PyLong_FromUnsignedLong(count);
}

static PyObject *key_bytes(Table *table, PyObject *key)
{
    if (!is_key(key))
        return NULL;
    Item **at = find(table, key);
    size_t in_index = 2 * sizeof(Item *) + (table->slots ? sizeof(Link) : 0); /* a place, a bucket and a link */
    return PyLong_FromSize_t(at ? in_index + size_of(*at) + held_by(*at).bytes + ((*at)->expiry ? sizeof(Expiry) : 0) : 0);
}

static PyObject *large_keys(Table *table, PyObject *limit)
{
    Py_ssize_t count = PyLong_AsSsize_t(limit);
    PyObject *keys = count == -1 && PyErr_Occurred() ? NULL : PySequence_List(table->large);
    if (keys)
        Py_SETREF(keys, PyList_GetSlice(keys, 0, count));
    return keys;
}

static PyObject *look_ahead_requests(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    Py_ssize_t first = nargs == 2 ? PyLong_AsSsize_t(args[1]) : -1;
    if (first < 0 || !PyList_Check(args[0]))
        return misused("look_ahead(requests: list, first: int)");
    return PyLong_FromSsize_t(load_for_requests(&table->index, args[0], first, 1));
}

static PyObject *look_ahead_keys(Table *table, PyObject *const *args, Py_ssize_t nargs)
{
    Py_ssize_t at = nargs == 3 ? PyLong_AsSsize_t(args[1]) : -1, step = nargs == 3 ? PyLong_AsSsize_t(args[2]) : 0;
    if (at < 0 || step < 1 || !PyList_Check(args[0]))
        return misused("look_ahead_in(request: list, first: int, step: int)");
    PyObject *keys[AT_ONCE];
    int count = 0;
    for (; at < PyList_GET_SIZE(args[0]) && count < AT_ONCE; at += step)
        if (PyBytes_CheckExact(PyList_GET_ITEM(args[0], at)))
            keys[count++] = PyList_GET_ITEM(args[0], at);
    load(&table->index, keys, count);
    for (int number = 0; table->index.count && number < count; number++) { /* the rest of the entry, or the next one */
        uint32_t hash = (uint32_t)PyObject_Hash(keys[number]);
        const Item *entry = *bucket_of(&table->index, hash);
        if (entry)
            __builtin_prefetch(entry->hash == hash ? entry->bytes + entry->key_size : (const char *)entry->next);
    }
    return PyLong_FromSsize_t(at);
}

/* The types ---------------------------------------------------------------------------------------------------------- */

#define METHOD(name, function, kind) {name, (PyCFunction)(void (*)(void))function, kind, "See table.py."}

static PyMethodDef table_methods[] = {
    METHOD("peek", peek, METH_O),
    METHOD("look", look, METH_O),
    METHOD("read", read_key, METH_O),
    METHOD("open", open_key, METH_FASTCALL),
    METHOD("put", put, METH_FASTCALL),
    METHOD("replace", replace, METH_FASTCALL),
    METHOD("remove", remove_key, METH_O),
    METHOD("remove_simple", remove_simple, METH_O),
    METHOD("size", size_of_value, METH_FASTCALL),
    METHOD("item", item, METH_FASTCALL),
    METHOD("entries", entries, METH_FASTCALL),
    METHOD("node", node, METH_FASTCALL),
    METHOD("rank", rank, METH_FASTCALL),
    METHOD("below", below, METH_FASTCALL),
    METHOD("set_fields", set_hash_fields, METH_FASTCALL),
    METHOD("add_members", add_set_members, METH_FASTCALL),
    METHOD("push", push, METH_FASTCALL),
    METHOD("insert", insert, METH_FASTCALL),
    METHOD("find_all", find_all, METH_FASTCALL),
    METHOD("set_score", set_member_score, METH_FASTCALL),
    METHOD("remove_members", remove_words, METH_FASTCALL),
    METHOD("pop", pop, METH_FASTCALL),
    METHOD("drain", drain, METH_O),
    METHOD("expire_at", expire_at, METH_O),
    METHOD("set_expiry", set_expiry, METH_FASTCALL),
    METHOD("persist", persist, METH_O),
    METHOD("park", park, METH_O),
    METHOD("unpark", unpark, METH_O),
    METHOD("soonest", soonest, METH_NOARGS),
    METHOD("due", due, METH_NOARGS),
    METHOD("random_key", random_key, METH_O),
    METHOD("victim", victim, METH_FASTCALL),
    METHOD("forget_candidates", forget_candidates, METH_NOARGS),
    METHOD("idle_ms", idle_ms, METH_O),
    METHOD("frequency", frequency, METH_O),
    METHOD("set_use", set_use, METH_FASTCALL),
    METHOD("scan", scan_keys, METH_FASTCALL),
    METHOD("part", part, METH_FASTCALL),
    METHOD("encode_part", encode_part, METH_VARARGS),
    METHOD("slot_size", slot_size, METH_O),
    METHOD("slot_sizes", slot_sizes, METH_O),
    METHOD("of_type", of_type, METH_VARARGS),
    METHOD("expired_among", expired_among, METH_O),
    METHOD("keys_with", keys_with, METH_VARARGS),
    METHOD("look_ahead_slots", look_ahead_slots, METH_O),
    METHOD("slots_part", slots_part, METH_VARARGS),
    METHOD("slot_keys", slot_keys, METH_FASTCALL),
    METHOD("drain_slot", drain_slot, METH_FASTCALL),
    METHOD("count_by_slot", count_by_slot, METH_O),
    METHOD("slot_expiring", slot_expiring, METH_FASTCALL),
    METHOD("key_bytes", key_bytes, METH_O),
    METHOD("large_keys", large_keys, METH_O),
    METHOD("look_ahead", look_ahead_requests, METH_FASTCALL),
    METHOD("look_ahead_in", look_ahead_keys, METH_FASTCALL),
    {NULL, NULL, 0, NULL},
};

static size_t slot_bytes(const Table *table)
{
    return table->slot_counts ? SLOTS * (sizeof *table->slots + sizeof *table->slot_counts) + table->links.room * sizeof(Link) : 0;
}

static PyObject *memory_bytes(Table *table, void *Py_UNUSED(unused))
{
    while (PySet_GET_SIZE(table->lent)) {
        PyObject *key = PySet_Pop(table->lent);
        int is_counted = key && count_again(table, key);
        Py_XDECREF(key);
        if (!is_counted)
            return NULL;
        if (!PySet_GET_SIZE(table->lent))
            PySet_Clear(table->lent); /* A set that was large would stay slow. */
    }
    return PyLong_FromSize_t(slot_bytes(table) + index_bytes(&table->index) + table->expiries.room * sizeof(Expiry));
}

static PyObject *expiring_count(Table *table, void *Py_UNUSED(unused))
{
    return PyLong_FromSize_t(table->expiring);
}

static PyGetSetDef table_fields[] = {
    {"memory_bytes", (getter)memory_bytes, NULL, "See table.py.", NULL},
    {"expiring", (getter)expiring_count, NULL, "See table.py.", NULL},
    {"soonest_ms", (getter)soonest_ms, NULL, "See table.py.", NULL},
    {NULL, NULL, NULL, NULL, NULL},
};

static Py_ssize_t table_length(Table *table)
{
    return (Py_ssize_t)table->index.count;
}

static int table_contains(Table *table, PyObject *key)
{
    return is_key(key) ? find(table, key) != NULL : -1;
}

static PyTypeObject clock_type;

static PyObject *new_table(PyTypeObject *type, PyObject *args, PyObject *Py_UNUSED(names))
{
    PyObject *clock;
    int has_slots;
    if (!PyArg_ParseTuple(args, "O!p", &clock_type, &clock, &has_slots))
        return NULL;
    Table *table = (Table *)type->tp_alloc(type, 0);
    if (!table)
        return NULL;
    table->clock = (Clock *)Py_NewRef(clock);
    if (has_slots) {
        table->slots = PyMem_RawCalloc(SLOTS, sizeof *table->slots);
        table->slot_counts = PyMem_RawCalloc(SLOTS, sizeof *table->slot_counts);
    }
    if (!(table->lent = PySet_New(NULL)) || !(table->large = PySet_New(NULL)) ||
        (has_slots && (!table->slots || !table->slot_counts))) {
        Py_DECREF(table);
        return PyErr_NoMemory();
    }
    return (PyObject *)table;
}

static void free_table(Table *table)
{
    for (size_t place = 0; place < table->index.count; place++) {
        Item *entry = ENTRIES(&table->index)[place];
        Py_XDECREF(held_by(entry).object);
        free_block((char *)entry, size_of(entry), entry->slab_position);
    }
    free_index(&table->index);
    free_array(&table->expiries);
    free_array(&table->links);
    PyMem_RawFree(table->slots);
    PyMem_RawFree(table->slot_counts);
    PyMem_RawFree(table->slot_expiring);
    Py_XDECREF(table->lent);
    Py_XDECREF(table->large);
    Py_DECREF(table->clock);
    Py_TYPE(table)->tp_free((PyObject *)table);
}

static PySequenceMethods table_as_sequence = {
    .sq_length = (lenfunc)table_length,
    .sq_contains = (objobjproc)table_contains,
};

static PyTypeObject table_type = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "cluster.base.native.kernel.Table",
    .tp_doc = "See table.py.",
    .tp_basicsize = sizeof(Table),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_new = new_table,
    .tp_dealloc = (destructor)free_table,
    .tp_as_sequence = &table_as_sequence,
    .tp_methods = table_methods,
    .tp_getset = table_fields,
};

static PyObject *new_clock(PyTypeObject *type, PyObject *args, PyObject *Py_UNUSED(names))
{
    unsigned long long seed;
    if (!PyArg_ParseTuple(args, "K", &seed))
        return NULL;
    Clock *clock = (Clock *)type->tp_alloc(type, 0);
    if (clock) {
        clock->random = seed | 1; /* Zero would stay zero. */
        clock->notes_uses = 1;
        clock->log_factor = 10;
        clock->decay_minutes = 1;
    }
    return (PyObject *)clock;
}

static PyObject *clock_now(Clock *clock, void *Py_UNUSED(unused))
{
    return PyLong_FromLongLong(clock->now_ms);
}

static int set_clock(Clock *clock, PyObject *value, void *Py_UNUSED(unused))
{
    long long now_ms = value ? PyLong_AsLongLong(value) : -1;
    if (now_ms == -1 && PyErr_Occurred())
        return -1;
    int64_t step = now_ms / TICK_MS - clock->now_ms / TICK_MS;
    clock->tick += (uint32_t)(step > LONGEST_STEP ? LONGEST_STEP : step < -LONGEST_STEP ? -LONGEST_STEP : step);
    clock->now_ms = now_ms;
    clock->minute = (uint16_t)(now_ms / MINUTE_MS);
    return 0;
}

static PyObject *begin_command(Clock *clock, PyObject *Py_UNUSED(unused))
{
    clock->recent_count = 0;
    Py_RETURN_NONE;
}

static PyMethodDef clock_methods[] = {METHOD("begin_command", begin_command, METH_NOARGS), {NULL, NULL, 0, NULL}};

static PyGetSetDef clock_fields[] = {
    {"now_ms", (getter)clock_now, (setter)set_clock, "See table.py.", NULL},
    {NULL, NULL, NULL, NULL, NULL},
};

static PyMemberDef clock_members[] = {
    {"counts_uses", T_BOOL, offsetof(Clock, counts_uses), 0, "See table.py."},
    {"notes_uses", T_BOOL, offsetof(Clock, notes_uses), 0, "See table.py."},
    {"log_factor", T_INT, offsetof(Clock, log_factor), 0, "See table.py."},
    {"decay_minutes", T_INT, offsetof(Clock, decay_minutes), 0, "See table.py."},
    {NULL, 0, 0, 0, NULL},
};

static PyTypeObject clock_type = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "cluster.base.native.kernel.KeyClock",
    .tp_doc = "See table.py.",
    .tp_basicsize = sizeof(Clock),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_new = new_clock,
    .tp_methods = clock_methods,
    .tp_getset = clock_fields,
    .tp_members = clock_members,
};

int add_table_types(PyObject *module)
{
    expired = PyObject_CallNoArgs((PyObject *)&PyBaseObject_Type);
    if (!(memory_name = PyUnicode_InternFromString("memory_bytes")) ||
        !(type_attribute = PyUnicode_InternFromString("type_name")) ||
        !(size_name = PyUnicode_InternFromString("__sizeof__")) || !(size_samples = PyLong_FromLong(SIZE_SAMPLES)))
        return 0;
    return expired && !PyModule_AddObjectRef(module, "EXPIRED", expired) && !PyModule_AddType(module, &table_type) &&
           !PyModule_AddType(module, &clock_type);
}
