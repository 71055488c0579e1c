/* LZF in C. lzf.py describes the format. */

#include "snapshots.h"

#define MAX_LITERALS 32
#define MAX_DISTANCE 8192
#define MAX_COPY 264
#define MAX_EXPANSION (MAX_COPY / 3)
#define STEP_SHIFT 6
#define TRUSTED_BYTES 65536 /* A longer result is only allocated when the input is known to have it. */
#define PLACES 4096
#define WORD_BYTES 8

/* The last position of each sequence of three bytes, by its hash. `used` is added to every position. Each call uses
 * higher positions than the one before, so old entries are before the beginning, and the table needs no clearing. */
static uint32_t places[PLACES];
static uint32_t used = 1;

static inline unsigned place_of(const uint8_t *bytes)
{
    uint32_t trigram = (uint32_t)bytes[0] << 16 | (uint32_t)bytes[1] << 8 | bytes[2];
    return (uint32_t)((uint64_t)trigram * 40543 >> 9) % PLACES;
}

/* Write literal bytes with their control bytes. Return the position after them, or NULL if they do not fit. */
static uint8_t *put_literals(uint8_t *to, const uint8_t *limit, const uint8_t *from, size_t count)
{
    while (count) {
        size_t run = count < MAX_LITERALS ? count : MAX_LITERALS;
        if ((size_t)(limit - to) < run + 1)
            return NULL;
        *to++ = (uint8_t)(run - 1);
        memcpy(to, from, run);
        to += run;
        from += run;
        count -= run;
    }
    return to;
}

/* Return the number of equal bytes at the start of two texts, up to `most`. */
static inline size_t common_prefix(const uint8_t *one, const uint8_t *other, size_t most)
{
    size_t count = 0;
    for (uint64_t a, b; PY_LITTLE_ENDIAN && count + WORD_BYTES <= most; count += WORD_BYTES) {
        memcpy(&a, one + count, WORD_BYTES);
        memcpy(&b, other + count, WORD_BYTES);
        if (a != b)
            return count + (size_t)__builtin_ctzll(a ^ b) / 8;
    }
    while (count < most && one[count] == other[count])
        count++;
    return count;
}

/* Compress `length` bytes. Return the size of the result, or 0 if it does not fit into `room` bytes. */
size_t lzf_compress(uint8_t *to, size_t room, const uint8_t *in, size_t length)
{
    if (length >= UINT32_MAX - 1 || !room)
        return 0;
    if (length > UINT32_MAX - used) {
        memset(places, 0, sizeof places);
        used = 1;
    }
    const uint32_t base = used;
    used += (uint32_t)length;
    uint8_t *out = to;
    const uint8_t *limit = to + room;
    size_t literals_from = 0, position = 0, misses = 0;
    while (position + 3 <= length) {
        uint32_t *place = &places[place_of(in + position)];
        int64_t candidate = (int64_t)*place - base;
        *place = base + (uint32_t)position;
        size_t distance = position - (size_t)candidate;
        if (candidate < 0 || distance > MAX_DISTANCE || memcmp(in + candidate, in + position, 3)) {
            misses++;
            position += 1 + (misses >> STEP_SHIFT);
            continue;
        }
        misses = 0;
        size_t run = position - literals_from;
        if (run <= MAX_LITERALS && limit - out > MAX_LITERALS && length - literals_from >= MAX_LITERALS) {
            *out = (uint8_t)(run - 1);
            memcpy(out + 1, in + literals_from, MAX_LITERALS); /* A fixed size needs no call. */
            out += run + (run != 0);
        } else {
            out = put_literals(out, limit, in + literals_from, run);
        }
        if (!out || limit - out < 3)
            return 0;
        size_t most = length - position < MAX_COPY ? length - position : MAX_COPY;
        size_t count = 3 + common_prefix(in + candidate + 3, in + position + 3, most - 3);
        size_t offset = distance - 1;
        if (count < 9) {
            *out++ = (uint8_t)((count - 2) << 5 | offset >> 8);
        } else {
            *out++ = (uint8_t)(0xE0 | offset >> 8);
            *out++ = (uint8_t)(count - 9);
        }
        *out++ = (uint8_t)offset;
        position += count;
        literals_from = position;
        if (position + 3 <= length) {
            places[place_of(in + position - 2)] = base + (uint32_t)position - 2;
            places[place_of(in + position - 1)] = base + (uint32_t)position - 1;
        }
    }
    out = put_literals(out, limit, in + literals_from, length - literals_from);
    return out ? (size_t)(out - to) : 0;
}

PyObject *compress(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2 || !PyBytes_Check(arguments[0]))
        return misused("compress(data: bytes, max_size: int)");
    Py_ssize_t length = PyBytes_GET_SIZE(arguments[0]), room = PyLong_AsSsize_t(arguments[1]);
    if (room == -1 && PyErr_Occurred())
        return NULL;
    if (room > length + length / MAX_LITERALS + 1)
        room = length + length / MAX_LITERALS + 1; /* No result is longer. */
    Output out;
    begin(&out);
    if (room <= 0)
        Py_RETURN_NONE;
    if (!reserve(&out, (size_t)room))
        return NULL;
    size_t size = lzf_compress(out.bytes, (size_t)room, (uint8_t *)PyBytes_AS_STRING(arguments[0]), (size_t)length);
    PyObject *result = size ? PyBytes_FromStringAndSize((char *)out.bytes, (Py_ssize_t)size) : Py_NewRef(Py_None);
    end(&out);
    return result;
}

/* Decompress into exactly `length` bytes. Return NULL, or what is wrong with the input. */
static const char *decompress_into(uint8_t *out, size_t length, const uint8_t *in, size_t size)
{
    size_t position = 0, filled = 0;
    while (position < size) {
        size_t control = in[position++];
        if (control < MAX_LITERALS) {
            size_t run = control + 1;
            if (run > size - position || run > length - filled)
                return "literal run leaves the buffer";
            if (size - position >= MAX_LITERALS && length - filled >= MAX_LITERALS)
                memcpy(out + filled, in + position, MAX_LITERALS); /* A fixed size needs no call. */
            else
                memcpy(out + filled, in + position, run);
            position += run;
            filled += run;
            continue;
        }
        size_t count = (control >> 5) + 2;
        if (size - position < (count == 9 ? 2u : 1u))
            return "compressed bytes end inside a copy";
        if (count == 9)
            count += in[position++];
        size_t distance = ((control & 0x1F) << 8 | in[position++]) + 1;
        if (distance > filled)
            return "copy from before the beginning";
        if (count > length - filled)
            return "copy leaves the buffer";
        if (distance >= WORD_BYTES && length - filled >= count + WORD_BYTES)
            for (size_t index = 0; index < count; index += WORD_BYTES)
                memcpy(out + filled + index, out + filled + index - distance, WORD_BYTES);
        else /* The copy may overlap its own output, so that the last bytes repeat. */
            for (size_t index = 0; index < count; index++)
                out[filled + index] = out[filled + index - distance];
        filled += count;
    }
    return filled == length ? NULL : "shorter than stated";
}

/* Return how many bytes the input represents, or `most` + 1 if they are more than `most`. */
static size_t decompressed_size(const uint8_t *in, size_t size, size_t most)
{
    size_t position = 0, filled = 0;
    while (position < size && filled <= most) {
        size_t control = in[position++];
        if (control < MAX_LITERALS) {
            filled += control + 1;
            position += control + 1;
            continue;
        }
        if (control >> 5 == 7 && position < size)
            filled += in[position++];
        filled += (control >> 5) + 2;
        position++;
    }
    return filled <= most ? filled : most + 1;
}

PyObject *decompressed(const uint8_t *in, size_t size, uint64_t length)
{
    if (length > (uint64_t)size * MAX_EXPANSION || length > PY_SSIZE_T_MAX) {
        PyErr_SetString(RdbError, "stated length is out of reach");
        return NULL;
    }
    if (length > TRUSTED_BYTES && decompressed_size(in, size, length) != length) {
        PyErr_SetString(RdbError, "other length than stated");
        return NULL;
    }
    PyObject *result = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)length);
    if (!result)
        return NULL;
    const char *problem = decompress_into((uint8_t *)PyBytes_AS_STRING(result), length, in, size);
    if (problem) {
        Py_DECREF(result);
        PyErr_SetString(RdbError, problem);
        return NULL;
    }
    return result;
}

PyObject *decompress(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2 || !PyBytes_Check(arguments[0]) || !PyLong_Check(arguments[1]))
        return misused("decompress(data: bytes, length: int)");
    int beyond;
    long long length = PyLong_AsLongLongAndOverflow(arguments[1], &beyond);
    /* Numbers that are too great or negative are rejected as well. */
    uint64_t stated = beyond || length < 0 ? UINT64_MAX : (uint64_t)length;
    return decompressed((uint8_t *)PyBytes_AS_STRING(arguments[0]), (size_t)PyBytes_GET_SIZE(arguments[0]), stated);
}
