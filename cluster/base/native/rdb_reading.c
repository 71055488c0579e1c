/* Reads keys with strings and small collections as values from RDB files. See rdb_reader.py. */

#include "snapshots.h"

PyObject *integer_text(int64_t number)
{
    if (number >= 0 && number < SHARED_NUMBERS && shared_numbers[number] != NULL)
        return Py_NewRef(shared_numbers[number]);
    uint8_t text[INT64_TEXT_MAX_BYTES];
    return new_text((char *)text, (Py_ssize_t)put_signed(text, number));
}

#define LANES 4
static uint64_t steps[8 * LANES][256]; /* `steps[n][byte]` is the checksum of a byte with n zeros after it. */

/* Return the checksum of eight bytes with some zeros after them. */
static inline uint64_t crc_step(uint64_t crc, const uint8_t *at, int zeros)
{
    uint64_t next = 0;
#pragma GCC unroll 8
    for (int place = 0; place < 8; place++)
        crc ^= (uint64_t)at[place] << 8 * place;
#pragma GCC unroll 8
    for (int place = 0; place < 8; place++)
        next ^= steps[zeros + 7 - place][(uint8_t)(crc >> 8 * place)];
    return next;
}

/* Each lane takes every fourth word, so that the CPU computes the lanes at the same time. */
PyObject *crc64(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (!steps[0][1])
        for (int byte = 0; byte < 256; byte++) {
            uint64_t crc = (uint64_t)byte;
            for (int bit = 0; bit < 64 * LANES; bit++)
                steps[bit / 8][byte] = crc = crc >> 1 ^ (crc & 1 ? 0x95AC9329AC4BC9B5 : 0); /* reflected polynomial */
        }
    if (count != 2)
        return misused("crc64(data: bytes, crc: int)");
    Py_buffer data;
    uint64_t crc = PyLong_AsUnsignedLongLongMask(arguments[1]);
    if (PyErr_Occurred() || PyObject_GetBuffer(arguments[0], &data, PyBUF_SIMPLE) < 0)
        return NULL;
    const uint8_t *at = data.buf, *last = at + data.len;
    uint64_t lanes[LANES] = {0};
    if (last - at >= 16 * LANES)
        for (lanes[0] = crc, crc = 0; last - at >= 16 * LANES; at += 8 * LANES)
#pragma GCC unroll 4
            for (int lane = 0; lane < LANES; lane++)
                lanes[lane] = crc_step(lanes[lane], at + 8 * lane, 8 * (LANES - 1));
    for (int lane = 0; last - at >= 8; at += 8, lane++) /* The next words join the lanes. */
        crc = crc_step(lane < LANES ? crc ^ lanes[lane] : crc, at, 0);
    while (at < last)
        crc = crc >> 8 ^ steps[0][(uint8_t)crc ^ *at++];
    PyBuffer_Release(&data);
    return PyLong_FromUnsignedLongLong(crc);
}

int read_length(Input *in, uint64_t *length)
{
    if (in->at == in->end)
        return 0;
    unsigned first = *in->at;
    int width = first < 0x40 ? 0 : first < 0x80 ? 1 : first == 0x80 ? 4 : first == 0x81 ? 8 : -1;
    if (width < 0 || in->end - in->at <= width)
        return 0;
    *length = first < 0x80 ? first & 0x3F : 0;
    for (in->at++; width; width--)
        *length = *length << 8 | *in->at++;
    return 1;
}

static PyObject *read_compressed(Input *in)
{
    uint64_t size, length;
    if (!read_length(in, &size) || !read_length(in, &length) || size > (uint64_t)(in->end - in->at))
        return NULL;
    in->at += size;
    return decompressed(in->at - size, size, length);
}

PyObject *read_string(Input *in)
{
    Entry entry;
    if (in->at < in->end && *in->at == COMPRESSED) {
        in->at++;
        return read_compressed(in);
    }
    if (!read_plain(in, &entry))
        return NULL;
    return entry.text ? new_text((const char *)entry.text, (Py_ssize_t)entry.length) : integer_text(entry.number);
}

/* Conditions for a collection to stay as it is in the file; see packing_limits in packed.py. */
typedef struct {
    int head; /* the first byte of its packed value */
    long long most, most_bytes;
} Limits;

#define CONTENTS 6
#define LISTPACK_MEMBERS 5 /* the limits for the flag of a set */

/* Return what a value of this type contains, or -1 if it is not packed here. */
static int content_of(int code)
{
    switch (code) {
    case LIST_QUICKLIST_2: return ELEMENTS;
    case HASH:
    case HASH_LISTPACK: return FIELDS;
    case ZSET_LISTPACK: return SCORES;
    case SET_INTSET: return INTEGERS;
    case SET_LISTPACK:
    case SET: return MEMBERS;
    default: return -1;
    }
}

/* Check an intset, and set the number of its members. */
static int measure_intset(const uint8_t *data, size_t size, size_t *count)
{
    int64_t last = 0;
    if (size < 8 || (data[0] != 2 && data[0] != 4 && data[0] != 8) || data[1] || data[2] || data[3])
        return 0;
    size_t width = data[0];
    *count = data[4] | (size_t)data[5] << 8 | (size_t)data[6] << 16 | (size_t)data[7] << 24;
    if (!*count || (size - 8) % width || (size - 8) / width != *count)
        return 0;
    for (size_t index = 0; index < *count; index++) {
        int64_t member = read_little_endian(data + 8 + index * width, width);
        if (index && member <= last)
            return 0;
        last = member;
    }
    return 1;
}

/* Check the members of a set, up to `most_integers` of which would become an intset. Set the length of the longest. */
static int measure_members(Input *in, long long most_integers, size_t *count, size_t *longest)
{
    uint64_t members;
    size_t integers = 0;
    Names names;
    if (!read_length(in, &members) || !members || members > MOST_NAMES)
        return 0;
    clear_names(&names);
    for (*longest = 0, *count = 0; *count < members; ++*count) {
        Entry member;
        if (!read_plain(in, &member))
            return 0;
        int is_integer = !member.text || parse_integer(member.text, member.length, &member.number);
        if (member.text && is_integer && member.number >= INT32_MIN && member.number <= INT32_MAX)
            return 0; /* It could equal one that is stored as an integer. */
        integers += (size_t)is_integer;
        *longest = member.length > *longest ? member.length : *longest;
        if (!add_name(&names, &member))
            return 0;
    }
    return integers < *count || (long long)*count > most_integers;
}

/* Read a small collection. Return it as packed value, which is not compressed, or NULL if it is unsuitable. */
static PyObject *read_packed(Input *in, int content, const Limits *limits)
{
    const uint8_t *start = in->at;
    size_t count = 0, longest = 0, size;
    uint8_t head[16] = {(uint8_t)limits[content].head, 1, 2};
    size_t head_size = 1;
    int suits;
    PyObject *blob = NULL, *result = NULL;
    if (content == MEMBERS) {
        suits = measure_members(in, limits[INTEGERS].most, &count, &longest);
        if (longest >= COMPRESS_MIN_BYTES)
            head[0] |= HAS_LONG_TEXTS;
        if ((long long)count <= limits[LISTPACK_MEMBERS].most && (long long)longest <= limits[LISTPACK_MEMBERS].most_bytes)
            head[0] |= (uint8_t)limits[LISTPACK_MEMBERS].head;
        size = (size_t)(in->at - start);
    } else {
        if (content == ELEMENTS) { /* A list of one node, which is a listpack. */
            if (in->end - in->at < 2 || in->at[0] != 1 || in->at[1] != 2)
                return NULL;
            in->at += 2;
            head_size += 2;
        }
        if (!(blob = read_string(in)))
            return NULL;
        start = (uint8_t *)PyBytes_AS_STRING(blob);
        size = (size_t)PyBytes_GET_SIZE(blob);
        head_size += put_length(head + head_size, size);
        suits = content == INTEGERS ? measure_intset(start, size, &count)
                                    : measure_listpack(start, size, content, &count, &longest);
    }
    if (suits && head_size + size <= MOST_PACKED_BYTES && (long long)count <= limits[content].most &&
        (long long)(content == ELEMENTS ? size : longest) <= limits[content].most_bytes &&
        (result = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)(head_size + size)))) {
        memcpy(PyBytes_AS_STRING(result), head, head_size);
        memcpy(PyBytes_AS_STRING(result) + head_size, start, size);
        Py_SETREF(result, packed_value((uint8_t *)PyBytes_AS_STRING(result), head_size + size));
    }
    Py_XDECREF(blob);
    return result;
}

/* Read a set in a listpack, which Redis 7.2 and later write. It is packed in the layout of Redis 7.0. */
static PyObject *read_set_listpack(Input *in, const Limits *limits)
{
    PyObject *blob = read_string(in), *result = NULL;
    if (!blob)
        return NULL;
    const uint8_t *data = (uint8_t *)PyBytes_AS_STRING(blob);
    size_t size = (size_t)PyBytes_GET_SIZE(blob), position = LISTPACK_HEADER_BYTES, count, longest;
    Output out;
    begin(&out);
    int suits = size <= MOST_PACKED_BYTES && measure_listpack(data, size, ELEMENTS, &count, &longest) &&
                append_length(&out, count);
    for (Entry member; suits && position < size - 1 && next_entry(data, size - 1, &position, &member);) {
        uint8_t digits[INT64_TEXT_MAX_BYTES];
        spell(&member, digits);
        suits = append_string(&out, member.text, member.length, 0);
    }
    if (suits)
        result = read_packed(&(Input){out.bytes, out.bytes + out.size}, MEMBERS, limits);
    end(&out);
    Py_DECREF(blob);
    return result;
}

/* Read a hash with few fields that is too large for the compact encoding. */
static PyObject *read_hash(Input *in, const Limits *compact)
{
    uint64_t count;
    if (!read_length(in, &count) || !count || count > MOST_SEARCHED)
        return NULL;
    Names names;
    clear_names(&names);
    PyObject *head = PyLong_FromLong(HASH), *texts = PyList_New((Py_ssize_t)(2 * count)), *text;
    int suits = head && texts, is_compact = (long long)count <= compact->most;
    for (size_t index = 0; suits && index < 2 * count && (suits = (text = read_string(in)) != NULL); index++) {
        PyList_SET_ITEM(texts, (Py_ssize_t)index, text);
        Entry entry = {.text = (uint8_t *)PyBytes_AS_STRING(text), .length = (size_t)PyBytes_GET_SIZE(text)};
        is_compact &= (long long)entry.length <= compact->most_bytes;
        suits = entry.length <= MOST_PACKED_BYTES && (index % 2 || add_name(&names, &entry));
    }
    PyObject *packed = suits && !is_compact ? pack_entries(NULL, (PyObject *[]){head, texts}, 2) : NULL;
    if (packed == Py_None)
        Py_CLEAR(packed);
    Py_XDECREF(head);
    Py_XDECREF(texts);
    return packed;
}

/* Read one key as (key, value, expiry or None), and add its last use to `uses`. Return NULL if it needs another reader. */
static PyObject *read_key(Input *in, const Limits *limits, PyObject *uses)
{
    PyObject *key = NULL, *value = NULL, *entry = NULL;
    long long expire_ms = -1; /* For Redis, -1 means that the key does not expire. */
    if (in->end - in->at > 9 && *in->at == EXPIRETIME_MS) {
        expire_ms = read_little_endian(in->at + 1, 8);
        in->at += 9;
    }
    uint64_t use = 0;
    int usage = uses && in->end - in->at > 2 && (*in->at == IDLE || *in->at == FREQ) ? *in->at++ : 0;
    if (usage == FREQ)
        use = *in->at++;
    else if (usage == IDLE && !read_length(in, &use))
        return NULL;
    int code = in->at < in->end ? *in->at++ : -1;
    int content = limits ? content_of(code) : -1, is_packed = content >= 0;
    if ((code == STRING || is_packed) && (key = read_string(in)) &&
        (value = !is_packed             ? read_string(in)
                 : code == HASH         ? read_hash(in, &limits[FIELDS])
                 : code == SET_LISTPACK ? read_set_listpack(in, limits)
                                        : read_packed(in, content, limits)))
        entry = expire_ms == -1 ? PyTuple_Pack(3, key, value, Py_None) : Py_BuildValue("(OOL)", key, value, expire_ms);
    if (entry && usage) {
        PyObject *row = usage == IDLE ? Py_BuildValue("(OKO)", key, (unsigned long long)use, Py_None)
                                      : Py_BuildValue("(OOi)", key, Py_None, (int)use);
        if (!append_new(uses, row))
            Py_CLEAR(entry);
    }
    Py_XDECREF(key);
    Py_XDECREF(value);
    return entry;
}

PyObject *read_keys(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    Py_ssize_t position, most;
    Limits limits[CONTENTS], *l = limits;
    if (count < 4 || count > 5 || !PyBytes_Check(arguments[0]))
        return misused("read_keys(data: bytes, position, most, limits: tuple | None, uses=None)");
    PyObject *uses = count == 5 && PyList_Check(arguments[4]) ? arguments[4] : NULL;
    position = PyLong_AsSsize_t(arguments[1]);
    most = PyLong_AsSsize_t(arguments[2]);
    if (PyErr_Occurred() ||
        (arguments[3] != Py_None &&
         !PyArg_ParseTuple(arguments[3], "(iLL)(iLL)(iLL)(iLL)(iLL)(iLL)", &l[0].head, &l[0].most, &l[0].most_bytes,
                           &l[1].head, &l[1].most, &l[1].most_bytes, &l[2].head, &l[2].most, &l[2].most_bytes,
                           &l[3].head, &l[3].most, &l[3].most_bytes, &l[4].head, &l[4].most, &l[4].most_bytes,
                           &l[5].head, &l[5].most, &l[5].most_bytes)))
        return NULL;
    const uint8_t *data = (uint8_t *)PyBytes_AS_STRING(arguments[0]);
    Py_ssize_t size = PyBytes_GET_SIZE(arguments[0]);
    PyObject *entries = PyList_New(0);
    if (!entries)
        return NULL;
    Input in = {data + (position < 0 || position > size ? size : position), data + size};
    const uint8_t *behind = in.at;
    while (PyList_GET_SIZE(entries) < most && append_new(entries, read_key(&in, arguments[3] == Py_None ? NULL : limits, uses)))
        behind = in.at;
    if (PyErr_Occurred() && !PyErr_ExceptionMatches(RdbError)) {
        Py_DECREF(entries);
        return NULL;
    }
    PyErr_Clear(); /* The caller parses a corrupt entry again, and reports the offset. */
    return Py_BuildValue("(Nn)", entries, (Py_ssize_t)(behind - data));
}
