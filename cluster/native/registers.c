/* The loops over the registers of a HyperLogLog. registers.py describes the functions. */

#include "kernel.h"

#define REGISTERS 16384
#define HEADER_BYTES 16
#define ARE_REGISTERS(object) (PyBytes_Check(object) && PyBytes_GET_SIZE(object) == REGISTERS)
#define MULTIPLIER 0xC6A4A7935BD1E995ULL

PyObject *register_of(PyObject *module, PyObject *element)
{
    const char *text;
    size_t size;
    if (read_buffer(element, &text, &size) < 0)
        return NULL;
    uint64_t hash = 0xADC83B19 ^ size * MULTIPLIER;
    for (size_t at = 0; at < size; at += 8) {
        uint64_t word = 0;
        for (size_t index = 0; index < 8 && at + index < size; index++)
            word |= (uint64_t)(uint8_t)text[at + index] << 8 * index;
        if (at + 8 <= size)
            word = (word * MULTIPLIER ^ word * MULTIPLIER >> 47) * MULTIPLIER;
        hash = (hash ^ word) * MULTIPLIER;
    }
    hash = (hash ^ hash >> 47) * MULTIPLIER;
    hash ^= hash >> 47;
    return PyLong_FromLong((hash & (REGISTERS - 1)) << 6 | (__builtin_ctzll(hash >> 14 | 1ULL << 50) + 1));
}

/* Return the length of the run at `*place`, and move past its opcode. The zero byte after the string may be read. */
static inline long next_run(const char *content, size_t *place)
{
    uint8_t code = content[(*place)++];
    if (code >> 6 == 1)
        return ((code & 63) << 8 | (uint8_t)content[(*place)++]) + 1;
    return (code & (code & 0x80 ? 3 : 63)) + 1;
}

PyObject *find_run(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    const char *content;
    size_t size;
    long index, first = 0, before = -1;
    if (nargs != 2 || read_buffer(args[0], &content, &size) < 0 || (index = PyLong_AsLong(args[1])) < 0)
        return PyErr_Format(PyExc_TypeError, "find_run() takes a string and an index");
    for (size_t next = HEADER_BYTES; next < size;) {
        long place = next, length = next_run(content, &next);
        if (first + length > index)
            return Py_BuildValue("llll", place, first, length, before);
        first += length;
        before = place;
    }
    Py_RETURN_NONE;
}

PyObject *merge_registers(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    const char *content;
    size_t size;
    if (nargs != 2 || !ARE_REGISTERS(args[0]) || read_buffer(args[1], &content, &size) < 0)
        return PyErr_Format(PyExc_TypeError, "merge_registers() takes registers and a string");
    uint8_t ranks[REGISTERS] = {0};
    int is_dense = size == HEADER_BYTES + REGISTERS * 6 / 8 && content[4] == 0;
    long index = 0;
    for (const uint8_t *at = (const uint8_t *)content + HEADER_BYTES; is_dense && index < REGISTERS; at += 6, index += 8) {
        uint64_t eight = (at[0] | at[1] << 8 | at[2] << 16 | (uint32_t)at[3] << 24) | (uint64_t)(at[4] | at[5] << 8) << 32;
        eight = (eight & 0xFFFFFF) | eight >> 24 << 32; /* Each step moves the upper halves of the groups away. */
        eight = (eight & 0x00000FFF00000FFF) | (eight << 4 & 0x0FFF00000FFF0000);
        eight = (eight & 0x003F003F003F003F) | (eight << 2 & 0x3F003F003F003F00);
#pragma GCC unroll 8
        for (int place = 0; place < 8; place++)
            ranks[index + place] = eight >> 8 * place;
    }
    for (size_t next = HEADER_BYTES; !is_dense && next < size && index <= REGISTERS;) {
        uint8_t code = content[next];
        long end = index + next_run(content, &next);
        for (; code & 0x80 && index < end && end <= REGISTERS; index++)
            ranks[index] = (code >> 2 & 31) + 1;
        index = end;
    }
    const uint8_t *floor = (const uint8_t *)PyBytes_AS_STRING(args[0]);
#pragma GCC ivdep /* The arrays do not overlap, so the compiler may compare many registers at once. */
    for (int place = 0; place < REGISTERS; place++)
        ranks[place] = Py_MAX(ranks[place], floor[place]);
    return index == REGISTERS ? PyBytes_FromStringAndSize((char *)ranks, REGISTERS) : Py_NewRef(Py_None);
}

PyObject *pack_registers(PyObject *module, PyObject *registers)
{
    if (!ARE_REGISTERS(registers))
        return PyErr_Format(PyExc_TypeError, "pack_registers() takes registers");
    uint8_t packed[REGISTERS * 6 / 8];
    const uint8_t *at = (const uint8_t *)PyBytes_AS_STRING(registers);
    for (size_t place = 0; place < sizeof packed; place += 3, at += 4) {
        packed[place] = at[0] | at[1] << 6;
        packed[place + 1] = at[1] >> 2 | at[2] << 4;
        packed[place + 2] = at[2] >> 4 | at[3] << 2;
    }
    return PyBytes_FromStringAndSize((char *)packed, sizeof packed);
}

static PyObject *counts_as_list(const uint16_t counts[64])
{
    PyObject *list = PyList_New(64);
    for (int rank = 0; list != NULL && rank < 64; rank++)
        if (PyList_SetItem(list, rank, PyLong_FromLong(counts[rank])) < 0 || PyErr_Occurred())
            Py_CLEAR(list);
    return list;
}

PyObject *count_ranks(PyObject *module, PyObject *registers)
{
    if (!ARE_REGISTERS(registers))
        return PyErr_Format(PyExc_TypeError, "count_ranks() takes registers");
    uint16_t counts[64] = {REGISTERS}, lanes[8][64] = {{0}}; /* Separate lanes avoid data dependencies. */
    for (const char *at = PyBytes_AS_STRING(registers), *end = at + REGISTERS; at < end; at += 8)
        if (memcmp(at, "\0\0\0\0\0\0\0", 8))
#pragma GCC unroll 8
            for (int lane = 0; lane < 8; lane++)
                lanes[lane][at[lane] & 63]++;
    for (int rank = 1; rank < 64; counts[0] -= counts[rank++])
        for (int lane = 0; lane < 8; lane++)
            counts[rank] += lanes[lane][rank];
    return counts_as_list(counts);
}

PyObject *count_sparse_ranks(PyObject *module, PyObject *string)
{
    const char *content;
    size_t size;
    if (read_buffer(string, &content, &size) < 0)
        return NULL;
    uint16_t counts[64] = {0};
    long covered = 0;
    for (size_t next = HEADER_BYTES; next < size && covered <= REGISTERS;) {
        uint8_t code = content[next];
        long length = next_run(content, &next);
        counts[code & 0x80 ? (code >> 2 & 31) + 1 : 0] += length;
        covered += length;
    }
    return covered == REGISTERS ? counts_as_list(counts) : Py_NewRef(Py_None);
}
