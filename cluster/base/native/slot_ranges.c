/* The ranges in a bitmap of slots. kernel.py describes the functions. */

#include "kernel.h"

#define BITMAP_BYTES 2048
#define EDGES_MAX (8 * BITMAP_BYTES)
#define DIGITS_MAX 5

/* Store the edges of the ranges. Return their number, or -1 with an exception set. */
static Py_ssize_t find_edges(PyObject *bitmap, uint16_t edges[EDGES_MAX])
{
    const char *content;
    size_t size;
    if (read_buffer(bitmap, &content, &size) < 0)
        return -1;
    if (size > BITMAP_BYTES) {
        PyErr_SetString(PyExc_ValueError, "a bitmap of slots has at most 2048 bytes");
        return -1;
    }
    uint64_t words[BITMAP_BYTES / 8 + 1] = {0}, previous_bit = 0; /* The last word ends a range with the last slot. */
    memcpy(words, content, size);
    Py_ssize_t count = 0;
    for (size_t index = 0; index < sizeof words / sizeof *words; index++) {
        uint64_t word = PY_LITTLE_ENDIAN ? words[index] : __builtin_bswap64(words[index]);
        for (uint64_t marks = word ^ (word << 1 | previous_bit); marks; marks &= marks - 1)
            edges[count++] = (uint16_t)(64 * index + (size_t)__builtin_ctzll(marks));
        previous_bit = word >> 63;
    }
    return count;
}

PyObject *range_edges(PyObject *module, PyObject *bitmap)
{
    uint16_t edges[EDGES_MAX];
    Py_ssize_t count = find_edges(bitmap, edges);
    PyObject *result = count < 0 ? NULL : PyList_New(count);
    for (Py_ssize_t index = 0; result && index < count; index++) {
        PyObject *edge = PyLong_FromLong(edges[index]);
        if (edge)
            PyList_SET_ITEM(result, index, edge);
        else
            Py_CLEAR(result);
    }
    return result;
}

/* Write a separator and a slot so that they end before `at`. Return their start. */
static inline char *prepend(char *at, char separator, unsigned slot)
{
    do
        *--at = (char)('0' + slot % 10);
    while (slot /= 10);
    *--at = separator;
    return at;
}

PyObject *ranges_text(PyObject *module, PyObject *bitmap)
{
    uint16_t edges[EDGES_MAX];
    Py_ssize_t count = find_edges(bitmap, edges);
    if (count <= 0)
        return count < 0 ? NULL : PyUnicode_New(0, 0);
    size_t size = (size_t)count * (DIGITS_MAX + 1);
    char *buffer = PyMem_Malloc(size);
    if (!buffer)
        return PyErr_NoMemory();
    char *end = buffer + size, *at = end;
    for (; count; count -= 2) {
        unsigned first = edges[count - 2], last = edges[count - 1] - 1u;
        at = prepend(last > first ? prepend(at, '-', last) : at, ' ', first);
    }
    PyObject *text = PyUnicode_DecodeASCII(at + 1, end - at - 1, NULL);
    PyMem_Free(buffer);
    return text;
}
