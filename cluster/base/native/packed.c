/* Small collections in the packed form in which a table has them: read and changed without unpacking them.
 *
 * store/keyspace/packed.py describes the layout. A listpack, an intset and a row of strings all are entries between two
 * offsets here. A hash has two entries for each field, a sorted set two for each member, in ascending order.
 *
 * `begin_change` copies the entries and leaves room before them. Each change replaces the bytes between two offsets.
 * `end_change` writes the header and the trailer.
 */

#include "snapshots.h"

#define HEAD_ROOM 16 /* at least the type, two lengths and the header of a listpack or an intset */
#define INTSET_HEADER_BYTES 8
static const uint8_t ONE_NODE[] = {1, 2}; /* A packed list has one node, which is a listpack. */

typedef enum { HASH_ENTRIES, HASH_VALUE, INTSET_ENTRIES, SET_ENTRIES, SET_VALUE, ZSET_ENTRIES, ZSET_VALUE } Limit;

/* Return a limit that the settings have for the compact encodings. */
static size_t limit_of(PyObject *settings, Limit limit)
{
    static const char *const names[] = {"hash_max_listpack_entries", "hash_max_listpack_value", "set_max_intset_entries",
                                        "set_max_listpack_entries",  "set_max_listpack_value",
                                        "zset_max_listpack_entries", "zset_max_listpack_value"};
    static PyObject *interned[sizeof names / sizeof *names];
    if (!interned[limit] && !(interned[limit] = PyUnicode_InternFromString(names[limit])))
        return 0;
    PyObject *number = PyObject_GetAttr(settings, interned[limit]);
    size_t size = number ? PyLong_AsSize_t(number) : 0;
    Py_XDECREF(number);
    return size;
}

/* A name, a member or a text that a request gives. */
typedef struct {
    const uint8_t *text;
    size_t size;
    int64_t number;
    int is_number;
} Word;

static Word word_of(PyObject *text)
{
    Word word = {(uint8_t *)PyBytes_AS_STRING(text), (size_t)PyBytes_GET_SIZE(text), 0, 0};
    word.is_number = parse_integer(word.text, word.size, &word.number);
    return word;
}

static int code_of(const Pack *pack)
{
    return pack->head & CODE_MASK;
}

/* Return 1 if the entries are strings as in an RDB file, and not those of a listpack or an intset. */
static int has_strings(const Pack *pack)
{
    return code_of(pack) == SET || code_of(pack) == HASH;
}

int kind_of(const Pack *pack)
{
    int code = code_of(pack);
    return code == HASH_LISTPACK      ? HASH
           : code == SET_INTSET       ? SET
           : code == ZSET_LISTPACK    ? ZSET_2
           : code == LIST_QUICKLIST_2 ? LIST
                                      : code;
}

/* Return the number of entries for each field, member or element. */
static size_t entries_each(const Pack *pack)
{
    int kind = kind_of(pack);
    return kind == HASH || kind == ZSET_2 ? 2 : 1;
}

size_t packed_size(const Pack *pack)
{
    return pack->count / entries_each(pack);
}

int open_pack(const uint8_t *packed, size_t size, Pack *pack)
{
    Input in = {packed + 1, packed + size};
    uint64_t length;
    *pack = (Pack){.data = packed, .last = size, .head = packed[0]};
    int code = code_of(pack);
    if (code == LIST_QUICKLIST_2)
        in.at += sizeof ONE_NODE;
    if (!read_length(&in, &length))
        return 0;
    pack->first = (size_t)(in.at - packed);
    if (has_strings(pack)) {
        pack->count = length * entries_each(pack);
        return 1;
    }
    if (length != (uint64_t)(in.end - in.at) || length <= INTSET_HEADER_BYTES)
        return 0;
    if (code == SET_INTSET) {
        pack->width = in.at[0];
        pack->count = (size_t)read_little_endian(in.at + 4, 4);
        pack->first += INTSET_HEADER_BYTES;
    } else {
        pack->count = in.at[4] | (size_t)in.at[5] << 8;
        pack->first += LISTPACK_HEADER_BYTES;
        pack->last--;
    }
    return 1;
}

/* Entries ------------------------------------------------------------------------------------------------------------ */

static int next_string(const Pack *pack, size_t *position, Entry *entry)
{
    Input in = {pack->data + *position, pack->data + pack->last};
    int is_read = read_plain(&in, entry);
    *position = (size_t)(in.at - pack->data);
    return is_read;
}

/* Read the entry at `*position` and move past it. Return 0 at the end. */
static inline int next(const Pack *pack, size_t *position, Entry *entry)
{
    if (*position >= pack->last)
        return 0;
    if (!pack->width)
        return has_strings(pack) ? next_string(pack, position, entry)
                                 : next_entry(pack->data, pack->last, position, entry);
    *entry = (Entry){.number = read_little_endian(pack->data + *position, pack->width)};
    *position += pack->width;
    return 1;
}

int next_packed(const Pack *pack, size_t *position, Entry *entry)
{
    return next(pack, position, entry);
}

/* Return the score in an entry. Sets an exception if memory runs out. */
static double score_of(const Entry *entry)
{
    char text[40] = "";
    if (!entry->text)
        return (double)entry->number;
    memcpy(text, entry->text, entry->length < sizeof text ? entry->length : sizeof text - 1);
    return parse_double(text);
}

/* Return where an integer is in an intset, or where it belongs. */
static size_t find_integer(const Pack *pack, int64_t number)
{
    size_t low = 0, high = pack->count;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (read_little_endian(pack->data + pack->first + middle * pack->width, pack->width) < number)
            low = middle + 1;
        else
            high = middle;
    }
    return pack->first + low * pack->width;
}

static int is_word(const Entry *entry, const Word *word)
{
    return entry->text ? entry->length == word->size && !memcmp(entry->text, word->text, word->size)
                       : word->is_number && entry->number == word->number;
}

/* Find a field or a member. Set where it begins, and where its name ends. Return 0 if there is none. */
static int find(const Pack *pack, const Word *word, size_t *start, size_t *behind)
{
    Entry entry;
    size_t others = entries_each(pack) - 1;
    *start = pack->first;
    if (pack->width) {
        *start = *behind = find_integer(pack, word->number);
        return word->is_number && next(pack, behind, &entry) && entry.number == word->number;
    }
    for (*behind = *start; next(pack, behind, &entry); *start = *behind) {
        if (is_word(&entry, word))
            return 1;
        if (others && !next(pack, behind, &entry))
            return 0;
    }
    return 0;
}

/* Reading ------------------------------------------------------------------------------------------------------------ */

PyObject *packed_item(const Pack *pack, PyObject *name)
{
    const Word word = word_of(name);
    size_t start, behind;
    Entry entry;
    if (!find(pack, &word, &start, &behind))
        Py_RETURN_NONE;
    if (entries_each(pack) == 1)
        Py_RETURN_TRUE;
    if (!next(pack, &behind, &entry))
        Py_RETURN_NONE;
    if (kind_of(pack) == HASH)
        return object_of(&entry);
    double score = score_of(&entry);
    return PyErr_Occurred() ? NULL : PyFloat_FromDouble(score);
}

/* Move over `count` fields or members. */
static size_t skip(const Pack *pack, size_t position, size_t count)
{
    Entry entry;
    if (pack->width)
        return position + count * pack->width;
    for (count *= entries_each(pack); count && position < pack->last; count--) {
        unsigned first = pack->data[position];
        if (first > 0xF0) /* A listpack's integer of 2, 3, 4 or 8 bytes, such as an id, need not be decoded. */
            position += first == 0xF4 ? 10 : first - 0xF1 + 4;
        else if (!next(pack, &position, &entry))
            break;
    }
    return position;
}

/* Return where the listpack entry before `position` begins, by the size that follows each entry. */
static inline size_t previous(const Pack *pack, size_t position)
{
    size_t size = pack->data[--position];
    if (size & 0x80) /* The entries of a packed value need at most two bytes for it. */
        size = (size & 0x7F) | (size_t)pack->data[--position] << 7;
    return position - size;
}

/* Return where a field or member begins. A listpack is walked from its nearer end. */
size_t pack_offset(const Pack *pack, size_t index)
{
    size_t behind = pack->count - index * entries_each(pack), position = pack->last;
    if (pack->width || has_strings(pack) || behind > pack->count / 2)
        return skip(pack, pack->first, index);
    for (; behind; behind--)
        position = previous(pack, position);
    return position;
}

PyObject *packed_entries(const Pack *pack, size_t first, size_t count)
{
    size_t position = pack_offset(pack, first), each = entries_each(pack);
    PyObject *entries = PyList_New((Py_ssize_t)(count * each));
    Entry entry;
    for (size_t index = 0; entries && index < count * each; index++) {
        PyObject *object = NULL;
        if (!next(pack, &position, &entry))
            PyErr_SetString(PyExc_ValueError, "a packed value has fewer entries than it says");
        else if (index % 2 && kind_of(pack) == ZSET_2)
            object = PyFloat_FromDouble(score_of(&entry));
        else
            object = object_of(&entry);
        if (!object || PyErr_Occurred()) {
            Py_XDECREF(object);
            Py_CLEAR(entries);
        } else {
            PyList_SET_ITEM(entries, (Py_ssize_t)index, object);
        }
    }
    return entries;
}

PyObject *packed_rank(const Pack *pack, PyObject *member)
{
    const Word word = word_of(member);
    size_t start, behind, position = pack->first;
    Py_ssize_t rank = 0;
    if (!find(pack, &word, &start, &behind))
        Py_RETURN_NONE;
    for (; position < start; rank++)
        position = skip(pack, position, 1);
    return PyLong_FromSsize_t(rank);
}

PyObject *packed_matches(const Pack *pack, PyObject *element, Py_ssize_t most, int backwards)
{
    const Word word = word_of(element);
    PyObject *found = PyList_New(0);
    Entry entry;
    size_t position = pack->first, start = pack->last;
    for (size_t seen = 0; found && seen < pack->count && PyList_GET_SIZE(found) < most; seen++) {
        if (backwards)
            position = start = previous(pack, start);
        if (next(pack, &position, &entry) && is_word(&entry, &word) &&
            !append_new(found, PyLong_FromSize_t(backwards ? pack->count - 1 - seen : seen)))
            Py_CLEAR(found);
    }
    return found;
}

/* Compare the text of an entry with a word, as memcmp does. */
static int compare(Entry entry, const Word *word)
{
    uint8_t digits[INT64_TEXT_MAX_BYTES];
    spell(&entry, digits);
    int order = memcmp(entry.text, word->text, entry.length < word->size ? entry.length : word->size);
    return order ? order : (entry.length > word->size) - (entry.length < word->size);
}

/* Return the number of members with a lower score, and set where the others begin. With an equal score, those before
 * `member` count too, or all if `or_equal`. Parsing a score is slow, so the search first moves by eight members. */
static Py_ssize_t seek(const Pack *pack, double score, const Word *member, int or_equal, size_t *place)
{
    Py_ssize_t below = 0;
    Entry name, number;
    *place = pack->first;
    for (Py_ssize_t stride = 8; stride; stride /= 8) {
        for (;; below += stride) {
            size_t position = skip(pack, *place, (size_t)stride - 1);
            if (!next(pack, &position, &name) || !next(pack, &position, &number))
                break;
            double other = score_of(&number);
            if (other != score ? other > score : member ? compare(name, member) > 0 : !or_equal)
                break;
            *place = position;
        }
    }
    return below;
}

Py_ssize_t packed_below(const Pack *pack, double score, int or_equal)
{
    size_t place;
    return seek(pack, score, NULL, or_equal, &place);
}

Py_ssize_t packed_below_member(const Pack *pack, PyObject *member, int or_equal)
{
    const Word word = word_of(member);
    Py_ssize_t below = 0;
    size_t position = pack->first;
    Entry entry;
    while (next(pack, &position, &entry) && compare(entry, &word) < or_equal && next(pack, &position, &entry))
        below++;
    return below;
}

/* Changing ----------------------------------------------------------------------------------------------------------- */

int begin_change(Output *out, Pack *pack)
{
    begin(out);
    out->size = HEAD_ROOM;
    if (!append_bytes(out, pack->data + pack->first, pack->last - pack->first))
        return 0;
    pack->data = out->bytes;
    pack->first = HEAD_ROOM;
    pack->last = out->size;
    return 1;
}

/* Replace the bytes between `start` and `end`. Like the next functions, return 0 with an exception set
 * if there is no memory. */
static int splice(Output *out, Pack *pack, size_t start, size_t end, const uint8_t *bytes, size_t size)
{
    if (!reserve(out, size))
        return 0;
    memmove(out->bytes + start + size, out->bytes + end, out->size - end);
    memcpy(out->bytes + start, bytes, size);
    out->size = out->size - (end - start) + size;
    pack->data = out->bytes;
    pack->last = out->size;
    return 1;
}

/* Append an entry to `to` in the form that those of `pack` have. */
static int append(Output *to, Pack *pack, const uint8_t *text, size_t size)
{
    if (!has_strings(pack))
        return append_entry(to, text, size);
    if (size >= COMPRESS_MIN_BYTES)
        pack->head |= HAS_LONG_TEXTS;
    return append_string(to, text, size, 0);
}

/* Convert an intset or a compact hash to a type that has strings. `head` is its code with flags. */
static int convert(Output *out, Pack *pack, int head)
{
    uint8_t digits[INT64_TEXT_MAX_BYTES];
    size_t position = pack->first;
    Pack converted = {.head = head, .count = pack->count};
    Entry entry;
    Output strings;
    begin(&strings);
    int done = 1;
    while (done && next(pack, &position, &entry)) {
        spell(&entry, digits);
        done = append(&strings, &converted, entry.text, entry.length);
    }
    converted.first = pack->first;
    done = done && splice(out, &converted, pack->first, pack->last, strings.bytes, strings.size);
    *pack = converted;
    end(&strings);
    return done;
}

Py_ssize_t set_fields(Output *out, Pack *pack, PyObject *const *words, Py_ssize_t count, PyObject *settings)
{
    size_t longest = limit_of(settings, HASH_VALUE);
    Py_ssize_t created = 0;
    Output entries;
    Entry text;
    begin(&entries);
    for (Py_ssize_t index = 0; index < count; index += 2) {
        const Word name = word_of(words[index]), value = word_of(words[index + 1]);
        size_t start, from, to;
        if (!has_strings(pack) && (name.size > longest || value.size > longest) && !convert(out, pack, HASH))
            goto failed;
        entries.size = 0;
        if (find(pack, &name, &start, &from)) {
            to = from;
            next(pack, &to, &text);
        } else {
            from = to = pack->last;
            pack->count += 2;
            created++;
            if (!append(&entries, pack, name.text, name.size))
                goto failed;
        }
        if (!append(&entries, pack, value.text, value.size) || !splice(out, pack, from, to, entries.bytes, entries.size))
            goto failed;
    }
    if (!has_strings(pack) && pack->count / 2 > limit_of(settings, HASH_ENTRIES) && !convert(out, pack, HASH))
        goto failed;
    end(&entries);
    return created;
failed:
    end(&entries);
    return -1;
}

/* Add an integer to an intset. `place` is where it belongs. */
static int insert_integer(Output *out, Pack *pack, size_t place, int64_t number)
{
    uint8_t bytes[8];
    size_t width = number >= INT16_MIN && number <= INT16_MAX ? 2 : number >= INT32_MIN && number <= INT32_MAX ? 4 : 8;
    if (width > pack->width) { /* Write all of them with more bytes, the last one first. */
        size_t index = pack->count, before = pack->width;
        if (!reserve(out, index * (width - before)))
            return 0;
        place = pack->first + (place - pack->first) / before * width;
        while (index--)
            put_little_endian(out->bytes + pack->first + index * width,
                              (uint64_t)read_little_endian(out->bytes + pack->first + index * before, before), (int)width);
        out->size = pack->first + pack->count * width;
        pack->width = width;
    }
    put_little_endian(bytes, (uint64_t)number, (int)pack->width);
    pack->count++;
    return splice(out, pack, place, place, bytes, pack->width);
}

Py_ssize_t add_members(Output *out, Pack *pack, PyObject *const *members, Py_ssize_t count, PyObject *settings)
{
    size_t most_integers = pack->width ? limit_of(settings, INTSET_ENTRIES) : 0, longest = 0;
    int overflown = pack->count ? SET : SET | IS_LISTPACK; /* Only a new set of too many integers is a listpack. */
    Py_ssize_t added = 0;
    Output entry;
    begin(&entry);
    for (Py_ssize_t index = 0; index < count; index++) {
        const Word member = word_of(members[index]);
        size_t start, behind;
        int done = 1;
        if (pack->width && !member.is_number)
            done = convert(out, pack, SET | IS_LISTPACK);
        if (done && find(pack, &member, &start, &behind))
            continue;
        added++;
        longest = member.size > longest ? member.size : longest;
        if (done && pack->width) {
            done = insert_integer(out, pack, start, member.number) &&
                   (pack->count <= most_integers || convert(out, pack, overflown));
        } else if (done) {
            entry.size = 0;
            pack->count++;
            done = append(&entry, pack, member.text, member.size) &&
                   splice(out, pack, pack->last, pack->last, entry.bytes, entry.size);
        }
        if (!done) {
            end(&entry);
            return -1;
        }
    }
    if (added && pack->head & IS_LISTPACK &&
        (pack->count > limit_of(settings, SET_ENTRIES) || longest > limit_of(settings, SET_VALUE)))
        pack->head &= ~IS_LISTPACK;
    end(&entry);
    return added;
}

int push_elements(Output *out, Pack *pack, PyObject *const *elements, Py_ssize_t count, size_t before)
{
    Output entry;
    begin(&entry);
    int done = 1;
    for (Py_ssize_t index = 0; done && index < count; index++, pack->count++) {
        PyObject *element = elements[index];
        size_t place = before < pack->count ? pack_offset(pack, before) : pack->last;
        entry.size = 0;
        done = append_entry(&entry, (uint8_t *)PyBytes_AS_STRING(element), (size_t)PyBytes_GET_SIZE(element)) &&
               splice(out, pack, place, place, entry.bytes, entry.size);
    }
    end(&entry);
    return done;
}

int is_small_list(const Pack *pack, long long setting)
{
    if (setting >= 0)
        return pack->count <= 1 || (long long)pack->count <= setting;
    /* The limits for -2 and less are beyond the size of a packed value. */
    return setting < -1 || LISTPACK_HEADER_BYTES + pack->last - pack->first < 4096;
}

int set_score(Output *out, Pack *pack, PyObject *name, double score, double *before, PyObject *settings)
{
    const Word member = word_of(name);
    size_t start, end_of, place;
    Entry number;
    int exists = find(pack, &member, &start, &end_of);
    if (exists) {
        next(pack, &end_of, &number);
        *before = score_of(&number);
        if (PyErr_Occurred() || *before == score)
            return PyErr_Occurred() ? -1 : 1;
        if (!splice(out, pack, start, end_of, (uint8_t *)"", 0))
            return -1;
        pack->count -= 2;
    } else if (member.size > limit_of(settings, ZSET_VALUE) || pack->count / 2 >= limit_of(settings, ZSET_ENTRIES)) {
        return PyErr_Occurred() ? -1 : UNSUITABLE;
    }
    seek(pack, score, &member, 0, &place);
    Output pair;
    begin(&pair);
    int done = append_entry(&pair, member.text, member.size) && append_score(&pair, score) &&
               splice(out, pack, place, place, pair.bytes, pair.size) && !PyErr_Occurred();
    end(&pair);
    pack->count += 2;
    return done ? exists : -1;
}

Py_ssize_t remove_members(Output *out, Pack *pack, PyObject *const *members, Py_ssize_t count)
{
    Py_ssize_t removed = 0;
    for (Py_ssize_t index = 0; index < count; index++) {
        const Word member = word_of(members[index]);
        size_t start, behind;
        if (find(pack, &member, &start, &behind)) {
            splice(out, pack, start, skip(pack, start, 1), (uint8_t *)"", 0);
            pack->count -= entries_each(pack);
            removed++;
        }
    }
    return removed;
}

void remove_span(Output *out, Pack *pack, size_t first, size_t count)
{
    size_t start = pack_offset(pack, first);
    splice(out, pack, start, count == 1 ? skip(pack, start, 1) : pack_offset(pack, first + count), (uint8_t *)"", 0);
    pack->count -= count * entries_each(pack);
}

size_t end_change(Output *out, const Pack *pack)
{
    uint8_t head[HEAD_ROOM] = {(uint8_t)pack->head};
    size_t size = 1;
    if (code_of(pack) == LIST_QUICKLIST_2) {
        memcpy(head + 1, ONE_NODE, sizeof ONE_NODE);
        size += sizeof ONE_NODE;
    }
    if (has_strings(pack)) {
        size += put_length(head + size, packed_size(pack));
    } else {
        int is_intset = pack->width != 0;
        if (!is_intset && !append_bytes(out, "\xFF", 1))
            return 0;
        size_t length = out->size - HEAD_ROOM + (is_intset ? INTSET_HEADER_BYTES : LISTPACK_HEADER_BYTES);
        size += put_length(head + size, length);
        put_little_endian(head + size, is_intset ? pack->width : length, 4);
        put_little_endian(head + size + 4, pack->count, is_intset ? 4 : 2);
        size += is_intset ? INTSET_HEADER_BYTES : LISTPACK_HEADER_BYTES;
    }
    if (out->size - HEAD_ROOM + size > MOST_PACKED_BYTES || (has_strings(pack) && packed_size(pack) > MOST_SEARCHED))
        return 0;
    memcpy(out->bytes + HEAD_ROOM - size, head, size);
    return HEAD_ROOM - size;
}

/* Whole values ------------------------------------------------------------------------------------------------------- */

PyObject *packed_value(const uint8_t *bytes, size_t size)
{
    PyTypeObject *type = (PyTypeObject *)PackedValue;
    PyObject *value = type->tp_alloc(type, (Py_ssize_t)size); /* All zeros, with one after the bytes. */
    if (value) {
        /* The hash, which stands before the bytes, is not known yet: -1. */
        memset(PyBytes_AS_STRING(value) - sizeof(Py_hash_t), 0xFF, sizeof(Py_hash_t));
        memcpy(PyBytes_AS_STRING(value), bytes, size);
    }
    return value;
}

PyObject *unpack_entries(PyObject *Py_UNUSED(module), PyObject *packed)
{
    Pack pack;
    if ((PyObject *)Py_TYPE(packed) == PackedValue &&
        open_pack((uint8_t *)PyBytes_AS_STRING(packed), (size_t)PyBytes_GET_SIZE(packed), &pack))
        return packed_entries(&pack, 0, packed_size(&pack));
    return misused("unpack_entries(packed: PackedValue)");
}

/* Append the integers of an array. */
static int append_integers(Output *out, Pack *pack, PyObject *array)
{
    Py_buffer buffer;
    if (PyObject_GetBuffer(array, &buffer, PyBUF_FORMAT))
        return 0;
    pack->width = (size_t)buffer.itemsize;
    pack->count = (size_t)(buffer.len / buffer.itemsize);
    int done = reserve(out, (size_t)buffer.len);
    for (size_t index = 0; done && index < pack->count; index++, out->size += pack->width) {
        const char *at = (char *)buffer.buf + index * pack->width;
        put_little_endian(out->bytes + out->size,
                          pack->width == 2   ? *(uint16_t *)at
                          : pack->width == 4 ? *(uint32_t *)at
                                             : *(uint64_t *)at,
                          (int)pack->width);
    }
    PyBuffer_Release(&buffer);
    return done;
}

PyObject *pack_entries(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2 || !PyLong_Check(arguments[0]))
        return misused("pack_entries(head: int, entries: list[bytes | float] | array[int])");
    Pack pack = {.data = (uint8_t *)"", .head = (int)PyLong_AsLong(arguments[0])};
    PyObject *entries = arguments[1];
    Output out;
    int done = begin_change(&out, &pack);
    if (done && !PyList_Check(entries))
        done = append_integers(&out, &pack, entries);
    for (Py_ssize_t index = 0; done && PyList_Check(entries) && index < PyList_GET_SIZE(entries); index++, pack.count++) {
        PyObject *entry = PyList_GET_ITEM(entries, index);
        if (PyFloat_Check(entry))
            done = append_score(&out, PyFloat_AS_DOUBLE(entry));
        else if (PyBytes_Check(entry))
            done = PyBytes_GET_SIZE(entry) <= MOST_PACKED_BYTES &&
                   append(&out, &pack, (uint8_t *)PyBytes_AS_STRING(entry), (size_t)PyBytes_GET_SIZE(entry));
        done = done && out.size <= MOST_PACKED_BYTES;
    }
    size_t start = done ? end_change(&out, &pack) : 0;
    PyObject *packed = start            ? packed_value(out.bytes + start, out.size - start)
                       : PyErr_Occurred() ? NULL
                                          : Py_NewRef(Py_None);
    end(&out);
    return packed;
}
