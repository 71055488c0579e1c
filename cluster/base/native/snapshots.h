/* Shared by the C files for snapshots: classes, a buffer for output, and integers as texts.
 *
 * Input may be malicious. Every read is checked against the end of its buffer, and no stated length leads to
 * an allocation that the input does not justify.
 *
 * Functions that write do not change the reference counts of keys, elements and texts, so that the child process of a
 * BGSAVE copies few pages.
 */

#ifndef HASHSLOT_SNAPSHOTS_H
#define HASHSLOT_SNAPSHOTS_H

#include "kernel.h"
#include <stdint.h>
#include <stdio.h>
#include <string.h>

/* Classes of the package with the same names; see use_classes() in kernel.py. */
extern PyObject *RdbError, *DeepDamage, *PackedValue;

/* lzf.c: compress `length` bytes. Return the size of the result, or 0 if it does not fit into `room` bytes. */
size_t lzf_compress(uint8_t *to, size_t room, const uint8_t *in, size_t length);

/* lzf.c: decompress into an object of `length` bytes. Return NULL, with an exception set, if that fails. */
PyObject *decompressed(const uint8_t *in, size_t size, uint64_t length);

/* A text or an integer in a file. */
typedef struct {
    const uint8_t *text; /* NULL for an integer */
    size_t length;
    int64_t number;
    size_t size; /* of the whole entry of a listpack, without the backward length */
} Entry;

/* names.c: a set of up to MOST_NAMES entries. */
#define MOST_NAMES 512
#define NAME_PLACES 2048
typedef struct {
    size_t count;
    Entry names[MOST_NAMES];
    uint16_t table[NAME_PLACES]; /* the number of a name, by its hash */
} Names;
void clear_names(Names *names);
/* Return 0 if the name is there already, or if there are too many. */
int add_name(Names *names, const Entry *name);

/* listpack.c: check a listpack, and set the number of its elements, fields or members, and the length of the longest
 * text. Return 0 unless everything is as Redis writes it. */
enum { ELEMENTS, FIELDS, SCORES, INTEGERS, MEMBERS };
int measure_listpack(const uint8_t *data, size_t size, int content, size_t *count, size_t *longest);

/* listpack.c: the part of next_entry() for all but small integers and short texts. */
int next_wide_entry(const uint8_t *data, size_t last, size_t *position, Entry *entry);

/* Read the entry at `*position` and move past it. Return 0 if it is corrupt. `last` is the position of the end mark. */
static inline int next_entry(const uint8_t *data, size_t last, size_t *position, Entry *entry)
{
    const uint8_t *at = data + *position;
    if (*at >= 0xC0)
        return next_wide_entry(data, last, position, entry);
    *entry = *at < 0x80 ? (Entry){NULL, 0, *at, 1} : (Entry){at + 1, *at & 0x3Fu, 0, 1 + (*at & 0x3Fu)};
    *position += entry->size + 1;
    return *position <= last && at[entry->size] == entry->size;
}

/* A part of a file that is read from `at` on. */
typedef struct {
    const uint8_t *at, *end;
} Input;

/* rdb_reading.c: read a length. Return 0 if the input ends before, or if it is no length. */
int read_length(Input *in, uint64_t *length);
/* Read a string in any of its forms. Return NULL if it is incomplete or corrupt, perhaps with an exception set. */
PyObject *read_string(Input *in);

/* packed.c: return a packed value of these bytes. */
PyObject *packed_value(const uint8_t *bytes, size_t size);

/* A buffer that grows. Most values fit into `small`, so that they need no allocation. */
typedef struct {
    uint8_t *bytes;
    size_t size, room;
    uint8_t small[8192 + 256]; /* the largest packed value, and room to change it */
} Output;

static inline void begin(Output *out)
{
    out->bytes = out->small;
    out->size = 0;
    out->room = sizeof out->small;
}

static inline void end(Output *out)
{
    if (out->bytes != out->small)
        PyMem_Free(out->bytes);
}

/* End a buffer, and return its content if `is_complete`, otherwise NULL. */
static inline PyObject *finish(Output *out, int is_complete)
{
    PyObject *content = is_complete ? PyBytes_FromStringAndSize((char *)out->bytes, (Py_ssize_t)out->size) : NULL;
    end(out);
    return content;
}

/* Make room for `count` more bytes. Return 0, with an exception set, if there is no memory. */
static inline int reserve(Output *out, size_t count)
{
    if (out->room - out->size >= count)
        return 1;
    size_t room = out->room * 2 > out->size + count ? out->room * 2 : out->size + count;
    uint8_t *bytes = PyMem_Realloc(out->bytes == out->small ? NULL : out->bytes, room);
    if (!bytes) {
        PyErr_NoMemory();
        return 0;
    }
    if (out->bytes == out->small)
        memcpy(bytes, out->small, out->size);
    out->bytes = bytes;
    out->room = room;
    return 1;
}

static inline int append_bytes(Output *out, const void *bytes, size_t size)
{
    if (!reserve(out, size))
        return 0;
    memcpy(out->bytes + out->size, bytes, size);
    out->size += size;
    return 1;
}

/* rdb_writing.c: write the keys of a dict from `position` on, until there are `enough` bytes or `write` leaves a key to
 * the caller. Return (bytes, number of keys, next position or -1 at the end, key or None, value or None).
 */
typedef enum { FAILED, WRITTEN, LEFT } Outcome;
typedef Outcome Writer(Output *out, PyObject *key, PyObject *value, const void *context);
PyObject *encode_table(PyObject *table, Py_ssize_t position, size_t enough, Writer *write, const void *context);

/* A key with a value that C can write. All pointers are borrowed, so that no reference count changes. */
typedef struct {
    const uint8_t *key, *value;
    size_t key_size, value_size;
    enum { AS_STRING, AS_PACKED, AS_MODULE } form;
    uint64_t module_id;
    int expires, usage; /* `usage` is IDLE, FREQ or 0. */
    int64_t expire_ms;
    uint64_t use;
} Record;

/* rdb_writing.c: set the value of a record. Return 0 if Python must encode the object, or with an exception set.
 * `text_types` may be NULL; see Table.encode_part in table.py. */
int borrow_value(Record *record, PyObject *object, PyObject *text_types);
/* Return 0 with an exception set if that fails. */
int append_record(Output *out, const Record *record, int compresses);

/* Write the lowest `width` bytes of a number, the lowest first. */
static inline void put_little_endian(uint8_t *to, uint64_t number, int width)
{
    for (int place = 0; place < width; place++)
        to[place] = (uint8_t)(number >> 8 * place);
}

/* Read an integer of `width` bytes, the lowest first. */
static inline int64_t read_little_endian(const uint8_t *from, size_t width)
{
    uint64_t number = 0;
    for (size_t place = 0; place < width; place++)
        number |= (uint64_t)from[place] << 8 * place;
    int unused = 64 - 8 * (int)width;
    return (int64_t)(number << unused) >> unused;
}

/* Read an integer or an uncompressed string of an RDB file, without a copy. Return 0 if there is none. */
static inline int read_plain(Input *in, Entry *entry)
{
    uint64_t length;
    *entry = (Entry){0};
    if (in->at < in->end && *in->at >= 0xC0 && *in->at <= 0xC2) {
        size_t width = (size_t)1 << (*in->at++ & 3);
        if ((size_t)(in->end - in->at) < width)
            return 0;
        entry->number = read_little_endian(in->at, width);
        in->at += width;
        return 1;
    }
    if (!read_length(in, &length) || length > (uint64_t)(in->end - in->at))
        return 0;
    entry->text = in->at;
    entry->length = length;
    in->at += length;
    return 1;
}

/* Codes in RDB files; see rdb_format.py. */
enum {
    STRING = 0,
    LIST = 1,
    SET = 2,
    HASH = 4,
    ZSET_2 = 5,
    MODULE_2 = 7,
    SET_INTSET = 11,
    HASH_LISTPACK = 16,
    ZSET_LISTPACK = 17,
    LIST_QUICKLIST_2 = 18,
    SET_LISTPACK = 20
};
enum { STREAM_1 = 15, STREAM_2 = 19, STREAM_3 = 21 };
enum { IDLE = 248, FREQ = 249, EXPIRETIME_MS = 252 };

#define COMPRESSED 0xC3 /* the first byte of a string */
#define COMPRESS_MIN_BYTES 21

#define LISTPACK_HEADER_BYTES 6
#define LISTPACK_END 0xFF
#define COUNT_UNKNOWN 0xFFFF

/* The first byte of a packed value; see store/keyspace/packed.py. */
enum { CODE_MASK = 0x1F, IS_LISTPACK = 0x20, HAS_LONG_TEXTS = 0x40, IS_COMPACT = 0x80 };

#define MOST_PACKED_BYTES 8192
/* Each search goes through all entries. Compact encodings have limits in the settings. This is the limit for the others. */
#define MOST_SEARCHED 128

#define INT64_TEXT_MAX_BYTES 20

/* Write the digits of a number, which is faster than snprintf; return how many they are. */
static inline size_t put_digits(uint8_t *to, uint64_t number)
{
    uint8_t digits[INT64_TEXT_MAX_BYTES];
    size_t count = 0, size = 0;
    do
        digits[count++] = (uint8_t)('0' + number % 10);
    while (number /= 10);
    while (count)
        to[size++] = digits[--count];
    return size;
}

static inline size_t put_signed(uint8_t *to, int64_t number)
{
    *to = '-';
    return number < 0 ? 1 + put_digits(to + 1, 0 - (uint64_t)number) : put_digits(to, (uint64_t)number);
}

/* Append a header such as "$5\r\n", and reserve `following` bytes after it. */
static inline int append_header(Output *out, char kind, size_t number, size_t following)
{
    if (!reserve(out, 1 + INT64_TEXT_MAX_BYTES + 2 + following))
        return 0;
    uint8_t *to = out->bytes + out->size;
    size_t size = 1 + put_digits(to + 1, number);
    to[0] = (uint8_t)kind;
    memcpy(to + size, "\r\n", 2);
    out->size += size + 2;
    return 1;
}

static inline int append_bulk(Output *out, const void *text, size_t size)
{
    return append_header(out, '$', size, size + 2) && append_bytes(out, text, size) && append_bytes(out, "\r\n", 2);
}

/* Give an integer entry its text, which `digits` then holds. */
static inline void spell(Entry *entry, uint8_t digits[INT64_TEXT_MAX_BYTES])
{
    if (!entry->text) {
        entry->length = put_signed(digits, entry->number);
        entry->text = digits;
    }
}

static inline PyObject *object_of(const Entry *entry)
{
    return entry->text ? PyBytes_FromStringAndSize((const char *)entry->text, (Py_ssize_t)entry->length)
                       : integer_text(entry->number);
}

/* Read a text that is exactly how an integer of 64 bits is printed. Return 0 for all other texts, such as "007". */
static inline int parse_integer(const uint8_t *text, size_t size, int64_t *number)
{
    int negative = size && text[0] == '-';
    size_t position = negative;
    if (position == size)
        return 0;
    if (text[position] == '0') {
        *number = 0;
        return size == 1;
    }
    if (size - position >= INT64_TEXT_MAX_BYTES) /* Up to 19 digits cannot overflow `value`. */
        return 0;
    uint64_t value = 0;
    for (; position < size; position++) {
        unsigned digit = (unsigned)text[position] - '0';
        if (digit > 9)
            return 0;
        value = value * 10 + digit;
    }
    *number = negative ? (int64_t)(0 - value) : (int64_t)value;
    return value <= (uint64_t)INT64_MAX + negative;
}

/* rdb_strings.c: append a string in the shortest of its forms. This function and the next ones return 0, with an
 * exception set, if there is no memory. */
int append_string(Output *out, const uint8_t *text, size_t size, int compresses);
int append_length(Output *out, uint64_t length);
/* Write a length; return the number of its bytes. */
size_t put_length(uint8_t *to, uint64_t length);

/* listpack.c: append an entry with its length. The text of an integer becomes an integer. */
int append_entry(Output *out, const uint8_t *text, size_t size);
/* Append a score as Redis writes it: as an integer if it is one, otherwise with 17 digits. -0 is no integer. */
int append_score(Output *out, double score);
int append_integer_entry(Output *out, int64_t number);

/* listpack.c: read the score of a sorted set's member. Return 0 unless it is written as usual. */
int read_usual_score(const Entry *entry, double *score);

/* listpack.c: write the header and the end mark around `count` entries. */
int close_listpack(Output *out, size_t count);

/* packed.c: the entries of a packed hash, set, sorted set or list. */
typedef struct {
    const uint8_t *data;
    size_t first, last; /* where they begin and end */
    size_t count;
    size_t width; /* of the integers of an intset, otherwise 0 */
    int head;     /* the first byte of the packed value */
} Pack;

/* Return 0 if it is another type. */
int open_pack(const uint8_t *packed, size_t size, Pack *pack);
/* Return HASH, SET, ZSET_2 or LIST. */
int kind_of(const Pack *pack);
/* Return the number of fields or members. */
size_t packed_size(const Pack *pack);
/* Read the entry at `*position`, which begins as `first`, and move past it. Return 0 at the end. */
int next_packed(const Pack *pack, size_t *position, Entry *entry);
/* Return the text of a field, True for the member of a set, the score of a member, or None. */
PyObject *packed_item(const Pack *pack, PyObject *name);
/* Return `count` fields or members from a position on, each followed by its text or score. */
PyObject *packed_entries(const Pack *pack, size_t first, size_t count);
/* list_nodes.c: return the same elements of a list as one node of store/keyspace/lists.py. */
PyObject *node_of_pack(const Pack *pack, size_t first, size_t count);
/* Return the offset of a field, member or element. */
size_t pack_offset(const Pack *pack, size_t index);
PyObject *packed_rank(const Pack *pack, PyObject *member);
/* Return the indexes of up to `most` equal elements of a list, in the order of the search. */
PyObject *packed_matches(const Pack *pack, PyObject *element, Py_ssize_t most, int backwards);
/* Return the number of members with a lower score. */
Py_ssize_t packed_below(const Pack *pack, double score, int or_equal);
/* Return the number of smaller members. All scores must be the same. */
Py_ssize_t packed_below_member(const Pack *pack, PyObject *member, int or_equal);

/* Copy the entries, to change them. Call end() afterwards, even if there was no memory. */
int begin_change(Output *out, Pack *pack);
/* These return how many fields or members are new, or -1 with an exception set. */
Py_ssize_t set_fields(Output *out, Pack *pack, PyObject *const *words, Py_ssize_t count, PyObject *settings);
Py_ssize_t add_members(Output *out, Pack *pack, PyObject *const *members, Py_ssize_t count, PyObject *settings);
/* Insert each element after the first `before` ones, or at the end. */
int push_elements(Output *out, Pack *pack, PyObject *const *elements, Py_ssize_t count, size_t before);
/* Return 1 if a list is within list-max-listpack-size, which is `setting`. */
int is_small_list(const Pack *pack, long long setting);
/* Return 1 if the member exists, and set its score `before`. Return 0 if it is new, UNSUITABLE if the set then needs the
 * other encoding, or -1 with an exception set. */
enum { UNSUITABLE = 2 };
int set_score(Output *out, Pack *pack, PyObject *name, double score, double *before, PyObject *settings);
/* Return the number of removed fields or members. */
Py_ssize_t remove_members(Output *out, Pack *pack, PyObject *const *members, Py_ssize_t count);
void remove_span(Output *out, Pack *pack, size_t first, size_t count);
/* Return where the changed value begins in the output. Return 0 if it is too large, or with an exception set. */
size_t end_change(Output *out, const Pack *pack);

#endif
