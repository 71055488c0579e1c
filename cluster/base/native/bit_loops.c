/* The loops over the bytes of a bitmap. bit_loops.py describes the functions. */

#include "kernel.h"

/* Read the arguments `content`, `start` and `stop`. Return the first byte, or NULL with an exception set. */
static const char *read_part(PyObject *const *args, Py_ssize_t nargs, Py_ssize_t wanted, size_t *count)
{
    const char *content;
    size_t size, start, stop;
    if (nargs == wanted && read_buffer(args[0], &content, &size) == 0 && (stop = PyLong_AsSize_t(args[2])) <= size &&
        (start = PyLong_AsSize_t(args[1])) <= stop) {
        *count = stop - start;
        return content + start;
    }
    PyErr_SetString(PyExc_TypeError, "a string and two places in it are needed");
    return NULL;
}

static inline uint64_t word_at(const char *at)
{
    uint64_t word;
    memcpy(&word, at, sizeof word);
    return word;
}

#if defined __x86_64__ && defined __GLIBC__
__attribute__((target_clones("popcnt", "default"))) /* Early CPUs of this architecture lack the instruction. */
#endif
static size_t ones_in(const char *at, size_t left)
{
    size_t ones = 0;
    for (; left >= 16; at += 16, left -= 16)
        ones += __builtin_popcountll(word_at(at)) + __builtin_popcountll(word_at(at + 8));
    while (left)
        ones += __builtin_popcount((uint8_t)at[--left]);
    return ones;
}

PyObject *count_bits(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    size_t count;
    const char *part = read_part(args, nargs, 3, &count);
    return part ? PyLong_FromSize_t(ones_in(part, count)) : NULL;
}

PyObject *count_fillers(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    size_t count, same = 0;
    const char *part = read_part(args, nargs, 4, &count);
    if (!part)
        return NULL;
    uint64_t filler = args[3] == Py_True ? UINT64_MAX : 0;
    while (same + 8 <= count && word_at(part + same) == filler)
        same += 8;
    while (same < count && part[same] == (char)filler)
        same++;
    return PyLong_FromSize_t(same);
}

typedef uint64_t Block __attribute__((vector_size(16)));
#define COMBINED(one, other) (operator == '&' ? (one) & (other) : operator == '|' ? (one) | (other) : (one) ^ (other))

PyObject *combine_bits(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    const char *from = NULL;
    size_t length = 0, size = 0;
    if (nargs != 2 || !PyBytes_Check(args[0]) || !PyList_Check(args[1]))
        return misused("combine_bits() takes an operator and a list of strings");
    for (Py_ssize_t index = 0; index < PyList_GET_SIZE(args[1]); index++, size = Py_MAX(size, length))
        if (read_buffer(PyList_GET_ITEM(args[1], index), &from, &length) < 0)
            return NULL;
    PyObject *result = PyByteArray_FromStringAndSize(NULL, (Py_ssize_t)size);
    if (!result)
        return NULL;
    char *to = PyByteArray_AS_STRING(result), operator = *PyBytes_AS_STRING(args[0]);
    memset(to, operator == '&' || operator == '~' ? 0xFF : 0, size); /* An inversion is an XOR with ones. */
    for (Py_ssize_t index = 0; index < PyList_GET_SIZE(args[1]); index++) {
        size_t at = 0;
        read_buffer(PyList_GET_ITEM(args[1], index), &from, &length);
        for (Block one, other; at + 16 <= length; at += 16) {
            memcpy(&one, to + at, 16);
            memcpy(&other, from + at, 16);
            one = COMBINED(one, other);
            memcpy(to + at, &one, 16);
        }
        for (; at < length; at++)
            to[at] = COMBINED(to[at], from[at]);
        if (operator == '&')
            memset(to + length, 0, size - length);
    }
    return result;
}
