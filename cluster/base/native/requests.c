/* Reads requests, encodes replies, and finds the slot of a key. See kernel.py.
 *
 * Every bytes object ends with a zero byte that does not count for its length. Reading therefore needs no check for the
 * end before each byte: the zero is neither a digit nor a line end.
 */

#include "kernel.h"
#include <math.h>
#include <string.h>

#define COUNT_MAX 1024
#define LENGTH_MAX (32 * 1024 - 1)
#define SHARED_DIGITS 4
#define NAMES 4096
#define WORD_MAX (1 << 20)
#define NAME_LENGTH_MAX 24

/* Return the number in a header such as "$5\r\n" and move *position past it; return -1 if the header is not canonical.
 */
static inline long read_header(const char **position, char kind, long most)
{
    const char *at = *position;
    if (*at++ != kind)
        return -1;
    unsigned digit = (unsigned char)*at - '0';
    if (digit > 9)
        return -1;
    long number = digit;
    while ((digit = (unsigned char)*++at - '0') <= 9) {
        if (number == 0)
            return -1; /* a leading zero */
        number = number * 10 + digit;
        if (number > most)
            return -1;
    }
    if (at[0] != '\r' || at[1] != '\n')
        return -1;
    *position = at + 2;
    return number;
}

PyObject *shared_numbers[SHARED_NUMBERS];

PyObject *new_text(const char *text, Py_ssize_t length)
{
    PyObject **shared = NULL;
    if (length > 0 && length <= SHARED_DIGITS && (*text != '0' || length == 1)) {
        unsigned number = 0, digit = 0;
        for (Py_ssize_t place = 0; place < length && digit <= 9; place++) {
            digit = (unsigned char)text[place] - '0';
            number = number * 10 + digit;
        }
        if (digit <= 9)
            shared = &shared_numbers[number];
    }
    if (shared != NULL && *shared != NULL)
        return Py_NewRef(*shared);
    PyObject *made = PyBytes_FromStringAndSize(text, length);
    if (shared != NULL)
        *shared = Py_XNewRef(made);
    return made;
}

static PyObject *names[NAMES]; /* of commands, by place_of_name() */

static inline PyObject **place_of_name(const char *name, long length)
{
    uint32_t hash = 0;
    while (length-- > 0)
        hash = hash * 33 + (unsigned char)*name++;
    return &names[hash % NAMES];
}

PyObject *share_names(PyObject *module, PyObject *shared)
{
    if (!PyList_Check(shared))
        return misused("share_names() takes a list");
    for (Py_ssize_t index = 0; index < PyList_GET_SIZE(shared); index++) {
        PyObject *name = PyList_GET_ITEM(shared, index);
        if (!PyBytes_Check(name) || PyObject_Hash(name) == -1)
            return misused("share_names() takes names in bytes");
        PyObject **place = place_of_name(PyBytes_AS_STRING(name), (long)PyBytes_GET_SIZE(name)), *before = *place;
        *place = Py_NewRef(name);
        Py_XDECREF(before);
    }
    Py_RETURN_NONE;
}

PyObject *shared_name(const char *text, size_t length)
{
    PyObject *name = length <= NAME_LENGTH_MAX ? *place_of_name(text, (long)length) : NULL;
    if (name != NULL && (size_t)PyBytes_GET_SIZE(name) == length && memcmp(PyBytes_AS_STRING(name), text, length) == 0)
        return Py_NewRef(name);
    return NULL;
}

/* Return a new reference to an argument: to the one at the same position in the request before, if they are equal. The
 * name of a command is a shared one if possible.
 */
static inline PyObject *make_argument(const char *text, long length, PyObject *previous, long place)
{
    if (previous != NULL && place < PyList_GET_SIZE(previous)) {
        PyObject *earlier = PyList_GET_ITEM(previous, place);
        if (PyBytes_GET_SIZE(earlier) == length && memcmp(PyBytes_AS_STRING(earlier), text, length) == 0) {
            Py_INCREF(earlier);
            return earlier;
        }
    }
    PyObject *name = place == 0 ? shared_name(text, (size_t)length) : NULL;
    return name != NULL ? name : new_text(text, length);
}

/* Read one request and move *position past it. Return a new list, or NULL: with an exception if memory is short,
 * without one if the request is not complete and usual. */
static PyObject *read_request(const char **position, const char *end, PyObject *previous)
{
    const char *at = *position;
    long count = read_header(&at, '*', COUNT_MAX);
    if (count < 1)
        return NULL;
    PyObject *arguments = PyList_New(count);
    if (arguments == NULL)
        return NULL;
    for (long place = 0; place < count; place++) {
        long length = read_header(&at, '$', LENGTH_MAX);
        if (length < 0 || end - at < length + 2 || at[length] != '\r' || at[length + 1] != '\n')
            goto stop;
        PyObject *argument = make_argument(at, length, previous, place);
        if (argument == NULL)
            goto stop;
        PyList_SET_ITEM(arguments, place, argument);
        at += length + 2;
    }
    *position = at;
    return arguments;
stop:
    Py_DECREF(arguments);
    return NULL;
}

PyObject *scan(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs < 2 || nargs > 3 || !PyBytes_Check(args[0]) || !PyList_Check(args[1])
        || (nargs == 3 && args[2] != Py_None && !PyList_Check(args[2])))
        return misused("scan(data: bytes, requests: list, ends: list | None = None)");
    PyObject *requests = args[1];
    PyObject *ends = nargs == 3 && args[2] != Py_None ? args[2] : NULL;
    const char *start = PyBytes_AS_STRING(args[0]);
    const char *end = start + PyBytes_GET_SIZE(args[0]);
    const char *at = start;
    PyObject *previous = NULL; /* borrowed from requests */
    PyObject *request;
    while ((request = read_request(&at, end, previous)) != NULL) {
        if (!append_new(requests, request) || (ends != NULL && !append_new(ends, PyLong_FromSsize_t(at - start))))
            return NULL;
        previous = request;
    }
    return PyErr_Occurred() ? NULL : PyLong_FromSsize_t(at - start);
}

static inline size_t digits_of(uint64_t number)
{
    size_t digits = 1;
    for (; number >= 10; number /= 10)
        digits++;
    return digits;
}

static inline size_t bulk_size(size_t length)
{
    return 1 + digits_of(length) + 2 + length + 2;
}

/* Write a header such as "$5\r\n" and return the position after it. */
static inline char *write_header(char *to, char kind, uint64_t number)
{
    *to++ = kind;
    to += digits_of(number);
    char *digit = to;
    for (; number >= 10; number /= 10)
        *--digit = '0' + number % 10;
    *--digit = '0' + number;
    *to++ = '\r';
    *to++ = '\n';
    return to;
}

static inline char *write_bulk(char *to, const char *text, size_t length)
{
    to = write_header(to, '$', length);
    memcpy(to, text, length);
    to += length;
    *to++ = '\r';
    *to++ = '\n';
    return to;
}

PyObject *bulk(PyObject *module, PyObject *value)
{
    const char *text;
    size_t length;
    if (read_buffer(value, &text, &length) < 0)
        return NULL;
    PyObject *reply = PyBytes_FromStringAndSize(NULL, bulk_size(length));
    if (reply != NULL)
        write_bulk(PyBytes_AS_STRING(reply), text, length);
    return reply;
}

static inline size_t header_size(size_t total)
{
    return total > 0 ? 1 + digits_of(total) + 2 : 0;
}

/* Encode texts as the first ones of an array with `total` elements, or without the array's header if `total` is 0. */
static PyObject *encode(PyObject *const *items, Py_ssize_t count, Py_ssize_t total)
{
    const char *text;
    size_t length, size = header_size(total);
    for (Py_ssize_t index = 0; index < count; index++) {
        if (read_buffer(items[index], &text, &length) < 0)
            return NULL;
        size += bulk_size(length);
    }
    PyObject *reply = PyBytes_FromStringAndSize(NULL, size);
    if (reply == NULL)
        return NULL;
    char *to = PyBytes_AS_STRING(reply);
    if (total > 0)
        to = write_header(to, '*', total);
    for (Py_ssize_t index = 0; index < count; index++) {
        read_buffer(items[index], &text, &length);
        to = write_bulk(to, text, length);
    }
    return reply;
}

PyObject *bulk_array(PyObject *module, PyObject *values)
{
    PyObject *elements = PySequence_Fast(values, "bulk_array() takes an iterable");
    if (elements == NULL)
        return NULL;
    Py_ssize_t count = PySequence_Fast_GET_SIZE(elements);
    PyObject *reply = count ? encode(PySequence_Fast_ITEMS(elements), count, count) : PyBytes_FromString("*0\r\n");
    Py_DECREF(elements);
    return reply;
}

/* Return the size of a write in encode_writes(), or 0 if it is not plain. */
static uint64_t write_size(PyObject *write, PyObject *first)
{
    if (!PyTuple_Check(write) || PyTuple_GET_SIZE(write) != 2 || !PyList_CheckExact(PyTuple_GET_ITEM(write, 1))
        || PyObject_RichCompareBool(PyTuple_GET_ITEM(write, 0), PyTuple_GET_ITEM(first, 0), Py_EQ) != 1)
        return 0;
    PyObject *argv = PyTuple_GET_ITEM(write, 1);
    uint64_t size = header_size(PyList_GET_SIZE(argv));
    for (Py_ssize_t place = 0; place < PyList_GET_SIZE(argv); place++) {
        PyObject *word = PyList_GET_ITEM(argv, place);
        if (!PyBytes_Check(word) || PyBytes_GET_SIZE(word) > WORD_MAX)
            return 0;
        size += bulk_size(PyBytes_GET_SIZE(word));
    }
    return size;
}

PyObject *encode_writes(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    static const char MULTI[] = "*1\r\n$5\r\nMULTI\r\n", EXEC[] = "*1\r\n$4\r\nEXEC\r\n";
    if (nargs != 2 || !PyList_Check(args[0]) || !PyBool_Check(args[1]))
        return misused("encode_writes(writes: list[tuple[int, list[bytes]]], is_unit: bool)");
    PyObject **writes = PySequence_Fast_ITEMS(args[0]);
    Py_ssize_t count = PyList_GET_SIZE(args[0]);
    int is_transaction = args[1] == Py_True && count > 1;
    uint64_t size = is_transaction ? strlen(MULTI) + strlen(EXEC) : 0;
    for (Py_ssize_t index = 0; index < count; index++) {
        uint64_t more = write_size(writes[index], writes[0]);
        if (more == 0)
            return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
        size += more;
    }
    if (count == 0)
        Py_RETURN_NONE;
    PyObject *encoded = size > PY_SSIZE_T_MAX ? PyErr_NoMemory() : PyBytes_FromStringAndSize(NULL, (Py_ssize_t)size);
    if (encoded == NULL)
        return NULL;
    char *to = PyBytes_AS_STRING(encoded);
    if (is_transaction)
        to = stpcpy(to, MULTI);
    for (Py_ssize_t index = 0; index < count; index++) {
        PyObject *argv = PyTuple_GET_ITEM(writes[index], 1);
        to = write_header(to, '*', PyList_GET_SIZE(argv));
        for (Py_ssize_t place = 0; place < PyList_GET_SIZE(argv); place++) {
            PyObject *word = PyList_GET_ITEM(argv, place);
            to = write_bulk(to, PyBytes_AS_STRING(word), PyBytes_GET_SIZE(word));
        }
    }
    if (is_transaction)
        strcpy(to, EXEC);
    return encoded;
}

/* Read the length of a text that marshal has packed: a tag and four bytes. */
static inline size_t packed_length(const unsigned char *at)
{
    return at[1] | at[2] << 8 | at[3] << 16 | (size_t)at[4] << 24;
}

static PyObject *packed_bulk_strings(PyObject *elements, Py_ssize_t first, Py_ssize_t stop, Py_ssize_t total)
{
    const unsigned char *start = (const unsigned char *)PyBytes_AS_STRING(elements);
    if (*start != '[' || stop > (Py_ssize_t)packed_length(start)) {
        PyErr_SetString(PyExc_ValueError, "no packed list with so many elements");
        return NULL;
    }
    start += 5;
    for (Py_ssize_t index = 0; index < first; index++)
        start += 5 + packed_length(start);
    size_t size = header_size(total);
    const unsigned char *at = start;
    for (Py_ssize_t index = first; index < stop; index++) {
        size_t length = packed_length(at);
        size += bulk_size(length);
        at += 5 + length;
    }
    PyObject *reply = PyBytes_FromStringAndSize(NULL, size);
    if (reply == NULL)
        return NULL;
    char *to = PyBytes_AS_STRING(reply);
    if (total > 0)
        to = write_header(to, '*', total);
    for (at = start; first < stop; first++) {
        size_t length = packed_length(at);
        to = write_bulk(to, (const char *)at + 5, length);
        at += 5 + length;
    }
    return reply;
}

PyObject *bulk_strings(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 4 || !(PyBytes_Check(args[0]) || PyList_Check(args[0])))
        return misused("bulk_strings(elements: bytes | list[bytes], first: int, stop: int, total: int)");
    Py_ssize_t first = PyLong_AsSsize_t(args[1]), stop = PyLong_AsSsize_t(args[2]), total = PyLong_AsSsize_t(args[3]);
    if (PyErr_Occurred())
        return NULL;
    if (first < 0 || stop < first || total < 0) {
        PyErr_SetString(PyExc_ValueError, "bulk_strings() takes 0 <= first <= stop, and no negative total");
        return NULL;
    }
    if (PyBytes_Check(args[0]))
        return packed_bulk_strings(args[0], first, stop, total);
    if (stop > PyList_GET_SIZE(args[0]))
        stop = PyList_GET_SIZE(args[0]);
    return encode(PySequence_Fast_ITEMS(args[0]) + first, stop > first ? stop - first : 0, total);
}

PyObject *integer(PyObject *module, PyObject *number)
{
    long long value = PyLong_AsLongLong(number);
    if (value == -1 && PyErr_Occurred())
        return NULL;
    uint64_t magnitude = value < 0 ? 0 - (uint64_t)value : (uint64_t)value;
    PyObject *reply = PyBytes_FromStringAndSize(NULL, 1 + (value < 0) + digits_of(magnitude) + 2);
    if (reply == NULL)
        return NULL;
    char *to = PyBytes_AS_STRING(reply);
    if (value < 0)
        *to++ = ':';
    write_header(to, value < 0 ? '-' : ':', magnitude);
    return reply;
}

PyObject *format_double(PyObject *module, PyObject *number)
{
    double value = PyFloat_AsDouble(number);
    if (value == -1 && PyErr_Occurred())
        return NULL;
    /* %.17g prints an integer of up to 17 digits as it is. */
    if (value > -1e17 && value < 1e17 && value == (double)(long long)value && (value != 0 || !signbit(value)))
        return integer_text((int64_t)value);
    return double_text(value);
}

/* crc_table[n][b] is the CRC of the byte b and n zero bytes. With it, four bytes are processed in parallel. */
static uint16_t crc_table[4][256];

void prepare_requests(void)
{
    for (unsigned byte = 0; byte < 256; byte++) {
        unsigned crc = byte << 8;
        for (int bit = 0; bit < 8; bit++)
            crc = crc & 0x8000 ? crc << 1 ^ 0x1021 : crc << 1;
        crc_table[0][byte] = crc;
    }
    for (int zeros = 1; zeros < 4; zeros++) {
        for (int byte = 0; byte < 256; byte++) {
            uint16_t crc = crc_table[zeros - 1][byte];
            crc_table[zeros][byte] = crc << 8 ^ crc_table[0][crc >> 8];
        }
    }
}

static inline uint16_t crc16(const char *text, size_t size)
{
    const unsigned char *at = (const unsigned char *)text, *end = at + size;
    uint16_t crc = 0;
    for (; end - at >= 4; at += 4)
        crc = crc_table[3][crc >> 8 ^ at[0]] ^ crc_table[2][(crc & 255) ^ at[1]] ^ crc_table[1][at[2]] ^ crc_table[0][at[3]];
    while (at < end)
        crc = crc << 8 ^ crc_table[0][crc >> 8 ^ *at++];
    return crc;
}

unsigned slot_of(const char *key, size_t size)
{
    const char *end = key + size, *tag = memchr(key, '{', size);
    if (tag != NULL) {
        tag++;
        const char *tag_end = memchr(tag, '}', (size_t)(end - tag));
        if (tag_end != NULL && tag_end > tag) { /* The closing brace exists, and the tag is not empty. */
            key = tag;
            size = (size_t)(tag_end - tag);
        }
    }
    return crc16(key, size) % SLOTS;
}

PyObject *key_slot(PyObject *module, PyObject *key)
{
    if (!PyBytes_Check(key))
        return misused("key_slot() takes bytes");
    return PyLong_FromLong(slot_of(PyBytes_AS_STRING(key), (size_t)PyBytes_GET_SIZE(key)));
}
