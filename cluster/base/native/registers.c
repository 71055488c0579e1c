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

/* Write the opcode of a run, and return the address after it. */
static inline uint8_t *put_run(uint8_t *at, long rank, long length)
{
    if (length > 64)
        *at++ = (uint8_t)(0x40 | (length - 1) >> 8);
    if (length)
        *at++ = (uint8_t)((rank ? 0x80 | (rank - 1) << 2 : 0) | (length - 1));
    return at;
}

/* Join runs of the same value, within five opcodes from `place` on. Return the new size. */
static size_t merge_neighbours(uint8_t *content, size_t size, size_t place)
{
    for (int scanned = 0; scanned < 5 && place + 1 < size; scanned++) {
        uint8_t code = content[place], following = content[place + 1];
        if (code & 0x80 && code >> 2 == following >> 2 && (code & 3) + (following & 3) + 2 <= 4) {
            content[place + 1] += (code & 3) + 1;
            memmove(content + place, content + place + 1, --size - place);
        } else {
            place += code >> 6 == 1 ? 2 : 1;
        }
    }
    return size;
}

PyObject *raise_sparse(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    long index, rank, first = 0, length = 0;
    if (nargs != 4 || !PyByteArray_Check(args[0]) || (index = PyLong_AsLong(args[1])) < 0 || (rank = PyLong_AsLong(args[2])) < 0)
        return misused("raise_sparse() takes a bytearray, an index, a rank and a size");
    Py_ssize_t most_bytes = PyNumber_AsSsize_t(args[3], NULL);
    if (PyErr_Occurred())
        return NULL;
    const char *old = PyByteArray_AS_STRING(args[0]);
    size_t size = (size_t)PyByteArray_GET_SIZE(args[0]), before = HEADER_BYTES, place = before, next = before;
    while (first + length <= index && next < size) {
        first += length;
        before = place;
        place = next;
        length = next_run(old, &next);
    }
    if (first + length <= index || rank > 32)
        Py_RETURN_NONE;
    long current = old[place] & 0x80 ? (old[place] >> 2 & 31) + 1 : 0;
    if (current >= rank)
        Py_RETURN_FALSE;
    uint8_t runs[5], *end = put_run(put_run(put_run(runs, current, index - first), rank, 1), current, first + length - 1 - index);
    size_t added = (size_t)(end - runs), tail = size - Py_MIN(next, size), new_size = place + added + tail;
    if (place + added > next && (Py_ssize_t)(size + place + added - next) > most_bytes)
        Py_RETURN_NONE;
    if (new_size > size && PyByteArray_Resize(args[0], (Py_ssize_t)new_size) < 0)
        return NULL;
    uint8_t *content = (uint8_t *)PyByteArray_AS_STRING(args[0]);
    memmove(content + place + added, content + size - tail, tail);
    memcpy(content + place, runs, added);
    return PyByteArray_Resize(args[0], (Py_ssize_t)merge_neighbours(content, new_size, before)) < 0 ? NULL : Py_NewRef(Py_True);
}

PyObject *merge_registers(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    const char *content;
    size_t size;
    if (nargs != 2 || !ARE_REGISTERS(args[0]) || read_buffer(args[1], &content, &size) < 0)
        return misused("merge_registers() takes registers and a string");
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
        return misused("pack_registers() takes registers");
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
        return misused("count_ranks() takes registers");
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
