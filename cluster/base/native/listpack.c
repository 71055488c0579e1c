/* Listpacks: written from unpacked collections, read, and checked. listpack.py describes the format. */

#include "snapshots.h"
#include <math.h>
#include <stdlib.h>

#define ENTRY_HEADER_MAX_BYTES 9
#define BACK_LENGTH_MAX_BYTES 5
#define SCORE_INTEGER_LIMIT 4611686018427387904.0

/* Write the size of an entry so that it can be read backwards; return the number of bytes. */
static size_t put_back_length(uint8_t *to, size_t size)
{
    if (size < 128) {
        to[0] = (uint8_t)size;
        return 1;
    }
    /* Redis's limits are one lower than seven bits per byte would allow, and its deep check requires this width. */
    size_t width = size < 16383 ? 2 : size < 2097151 ? 3 : size < 268435455 ? 4 : 5;
    for (size_t place = 0; place < width; place++)
        to[place] = (uint8_t)((size >> 7 * (width - 1 - place) & 0x7F) | (place ? 0x80 : 0));
    return width;
}

static size_t put_integer(uint8_t *to, int64_t number)
{
    if (number >= 0 && number <= 0x7F) {
        to[0] = (uint8_t)number;
        return 1;
    }
    if (number >= -0x1000 && number <= 0xFFF) {
        to[0] = (uint8_t)(0xC0 | (number >> 8 & 0x1F));
        to[1] = (uint8_t)number;
        return 2;
    }
    int width = number >= INT16_MIN && number <= INT16_MAX           ? 2
                : number >= -((int64_t)1 << 23) && number < 1 << 23  ? 3
                : number >= INT32_MIN && number <= INT32_MAX         ? 4
                                                                     : 8;
    to[0] = (uint8_t)(width == 8 ? 0xF4 : 0xF1 + width - 2);
    put_little_endian(to + 1, (uint64_t)number, width);
    return 1 + (size_t)width;
}

int append_entry(Output *out, const uint8_t *text, size_t size)
{
    int64_t number;
    if (!reserve(out, size + ENTRY_HEADER_MAX_BYTES + BACK_LENGTH_MAX_BYTES))
        return 0;
    uint8_t *to = out->bytes + out->size;
    size_t entry;
    if (parse_integer(text, size, &number)) {
        entry = put_integer(to, number);
    } else {
        if (size < 64) {
            to[0] = (uint8_t)(0x80 | size);
            entry = 1;
        } else if (size < 4096) {
            to[0] = (uint8_t)(0xE0 | size >> 8);
            to[1] = (uint8_t)size;
            entry = 2;
        } else {
            to[0] = 0xF0;
            put_little_endian(to + 1, size, 4);
            entry = 5;
        }
        memcpy(to + entry, text, size);
        entry += size;
    }
    out->size += entry + put_back_length(to + entry, entry);
    return 1;
}

int append_integer_entry(Output *out, int64_t number)
{
    if (!reserve(out, ENTRY_HEADER_MAX_BYTES + BACK_LENGTH_MAX_BYTES))
        return 0;
    uint8_t *to = out->bytes + out->size;
    size_t entry = put_integer(to, number);
    out->size += entry + put_back_length(to + entry, entry);
    return 1;
}

int append_score(Output *out, double score)
{
    if (fabs(score) <= SCORE_INTEGER_LIMIT && score == floor(score) && (score != 0 || !signbit(score)))
        return append_integer_entry(out, (int64_t)score);
    PyObject *text = double_text(score);
    int done = text && append_entry(out, (uint8_t *)PyBytes_AS_STRING(text), (size_t)PyBytes_GET_SIZE(text));
    Py_XDECREF(text);
    return done;
}

static int append_object(Output *out, PyObject *entry)
{
    if (PyBytes_Check(entry))
        return append_entry(out, (uint8_t *)PyBytes_AS_STRING(entry), (size_t)PyBytes_GET_SIZE(entry));
    if (PyFloat_Check(entry))
        return append_score(out, PyFloat_AS_DOUBLE(entry));
    PyErr_SetString(PyExc_TypeError, "an entry must be bytes or a score");
    return 0;
}

int close_listpack(Output *out, size_t count)
{
    if (!reserve(out, 1))
        return 0;
    out->bytes[out->size++] = LISTPACK_END;
    if (out->size > UINT32_MAX) {
        PyErr_SetString(PyExc_OverflowError, "a listpack has at most 4 GB");
        return 0;
    }
    put_little_endian(out->bytes, out->size, 4);
    put_little_endian(out->bytes + 4, count < COUNT_UNKNOWN ? count : COUNT_UNKNOWN, 2);
    return 1;
}

PyObject *encode_listpack(PyObject *Py_UNUSED(module), PyObject *entries)
{
    PyObject *sequence = PySequence_Fast(entries, "entries must be iterable");
    if (!sequence)
        return NULL;
    Output out;
    begin(&out);
    out.size = LISTPACK_HEADER_BYTES;
    Py_ssize_t count = PySequence_Fast_GET_SIZE(sequence), index = 0;
    while (index < count && append_object(&out, PySequence_Fast_GET_ITEM(sequence, index)))
        index++;
    PyObject *result = finish(&out, index == count && close_listpack(&out, (size_t)count));
    Py_DECREF(sequence);
    return result;
}

/* Read an entry whose first byte is at least 0xC0. Return 0 if it is invalid or if it has more than `room` bytes. */
static int scan_entry(const uint8_t *data, size_t room, Entry *entry)
{
    unsigned first = data[0];
    size_t header;
    *entry = (Entry){0};
    if (first < 0xE0) {
        if (room < 2)
            return 0;
        int number = (int)((first & 0x1F) << 8 | data[1]);
        entry->number = number >= 0x1000 ? number - 0x2000 : number;
        entry->size = 2;
        return 1;
    } else if (first < 0xF0) {
        if (room < 2)
            return 0;
        header = 2;
        entry->length = (size_t)(first & 0x0F) << 8 | data[1];
    } else if (first == 0xF0) {
        if (room < 5)
            return 0;
        header = 5;
        entry->length = data[1] | (size_t)data[2] << 8 | (size_t)data[3] << 16 | (size_t)data[4] << 24;
    } else if (first <= 0xF4) {
        size_t width = first == 0xF4 ? 8 : first - 0xF1 + 2;
        if (room < 1 + width)
            return 0;
        entry->number = read_little_endian(data + 1, width);
        entry->size = 1 + width;
        return 1;
    } else {
        return 0;
    }
    entry->text = data + header;
    entry->size = header + entry->length;
    return entry->length <= room - header;
}

int next_wide_entry(const uint8_t *data, size_t last, size_t *position, Entry *entry)
{
    uint8_t back_length[BACK_LENGTH_MAX_BYTES];
    if (!scan_entry(data + *position, last - *position, entry))
        return 0;
    *position += entry->size;
    if (entry->size < 128) /* The usual case, where the length is a byte. */
        return *position < last && data[(*position)++] == entry->size;
    size_t width = put_back_length(back_length, entry->size);
    if (last - *position < width || memcmp(data + *position, back_length, width))
        return 0;
    *position += width;
    return 1;
}

PyObject *read_entries(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 3 || !PyBytes_Check(arguments[0]))
        return misused("read_entries(data: bytes, position: int, most: int)");
    const uint8_t *data = (uint8_t *)PyBytes_AS_STRING(arguments[0]);
    Py_ssize_t size = PyBytes_GET_SIZE(arguments[0]);
    Py_ssize_t position = PyLong_AsSsize_t(arguments[1]), most = PyLong_AsSsize_t(arguments[2]);
    if (PyErr_Occurred())
        return NULL;
    PyObject *entries = PyList_New(0);
    if (!entries)
        return NULL;
    /* The last byte is the end mark, so an entry and its length lie before it. */
    size_t place = position < 0 ? (size_t)size : (size_t)position;
    while (place + 1 < (size_t)size && data[place] != LISTPACK_END && PyList_GET_SIZE(entries) < most) {
        Entry entry;
        if (!next_entry(data, (size_t)size - 1, &place, &entry)) {
            PyErr_SetString(DeepDamage, "listpack: unknown encoding, or entry leaves the buffer");
            goto failed;
        }
        if (!append_new(entries, object_of(&entry)))
            goto failed;
    }
    return Py_BuildValue("(Nn)", entries, (Py_ssize_t)place);
failed:
    Py_DECREF(entries);
    return NULL;
}

int read_usual_score(const Entry *entry, double *score)
{
    char text[40], *behind;
    *score = entry->text ? 0 : (double)entry->number;
    if (!entry->text)
        return 1;
    if (!entry->length || entry->length >= sizeof text)
        return 0;
    memcpy(text, entry->text, entry->length);
    text[entry->length] = 0;
    *score = PyOS_string_to_double(text, &behind, NULL);
    if (PyErr_Occurred()) {
        PyErr_Clear();
        return 0;
    }
    return behind == text + entry->length && !isnan(*score);
}

int measure_listpack(const uint8_t *data, size_t size, int content, size_t *count, size_t *longest)
{
    size_t position = LISTPACK_HEADER_BYTES, entries = 0;
    uint8_t header[LISTPACK_HEADER_BYTES];
    Names names;
    double score;
    if (content != ELEMENTS)
        clear_names(&names);
    if (size <= LISTPACK_HEADER_BYTES || data[size - 1] != LISTPACK_END)
        return 0;
    for (*longest = 0; position < size - 1; entries++) {
        Entry entry;
        int64_t number;
        if (!next_entry(data, size - 1, &position, &entry))
            return 0;
        if (entry.text && parse_integer(entry.text, entry.length, &number))
            return 0; /* An integer that is stored as a text could equal one that is not. */
        size_t length = entry.text ? entry.length : INT64_TEXT_MAX_BYTES;
        *longest = length > *longest ? length : *longest;
        if (content == ELEMENTS)
            continue;
        if (entries % 2 ? content == SCORES && !read_usual_score(&entry, &score)
                        : !add_name(&names, &entry))
            return 0;
    }
    put_little_endian(header, size, 4);
    put_little_endian(header + 4, entries < COUNT_UNKNOWN ? entries : COUNT_UNKNOWN, 2);
    *count = content == ELEMENTS ? entries : entries / 2;
    return entries && !memcmp(header, data, sizeof header) && (content == ELEMENTS || entries % 2 == 0);
}
