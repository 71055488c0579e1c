/* The RDB encoding of strings. See rdb_strings.py. */

#include "snapshots.h"

#define INT32_TEXT_MAX_BYTES 11
#define LENGTH_MAX_BYTES 9

size_t put_length(uint8_t *to, uint64_t length)
{
    if (length < 64) {
        to[0] = (uint8_t)length;
        return 1;
    }
    if (length < 16384) {
        to[0] = (uint8_t)(0x40 | length >> 8);
        to[1] = (uint8_t)length;
        return 2;
    }
    int width = length <= UINT32_MAX ? 4 : 8;
    to[0] = width == 4 ? 0x80 : 0x81;
    for (int place = 0; place < width; place++)
        to[1 + place] = (uint8_t)(length >> 8 * (width - 1 - place));
    return 1 + (size_t)width;
}

int append_length(Output *out, uint64_t length)
{
    if (!reserve(out, LENGTH_MAX_BYTES))
        return 0;
    out->size += put_length(out->bytes + out->size, length);
    return 1;
}

int append_string(Output *out, const uint8_t *text, size_t size, int compresses)
{
    int64_t number;
    if (!reserve(out, size + LENGTH_MAX_BYTES))
        return 0;
    uint8_t *to = out->bytes + out->size;
    if (size <= INT32_TEXT_MAX_BYTES) {
        if (parse_integer(text, size, &number) && number >= INT32_MIN && number <= INT32_MAX) {
            int form = number >= INT8_MIN && number <= INT8_MAX ? 0 : number >= INT16_MIN && number <= INT16_MAX ? 1 : 2;
            to[0] = (uint8_t)(0xC0 | form);
            put_little_endian(to + 1, (uint64_t)number, 1 << form);
            out->size += 1 + ((size_t)1 << form);
            return 1;
        }
    } else if (compresses && size >= COMPRESS_MIN_BYTES) {
        /* The header of a compressed string has two lengths. It must therefore save at least four bytes. The result is
         * written after the longest possible header, and then moved. */
        if (!reserve(out, size + 1 + 2 * LENGTH_MAX_BYTES))
            return 0;
        to = out->bytes + out->size;
        uint8_t *body = to + 1 + 2 * LENGTH_MAX_BYTES;
        size_t packed = lzf_compress(body, size - 4, text, size);
        if (packed) {
            to[0] = COMPRESSED;
            size_t header = 1 + put_length(to + 1, packed);
            header += put_length(to + header, size);
            memmove(to + header, body, packed);
            out->size += header + packed;
            return 1;
        }
    }
    size_t header = put_length(to, size);
    memcpy(to + header, text, size);
    out->size += header + size;
    return 1;
}

static int append_text(Output *out, PyObject *text, int compresses)
{
    if (PyBytes_Check(text))
        return append_string(out, (uint8_t *)PyBytes_AS_STRING(text), (size_t)PyBytes_GET_SIZE(text), compresses);
    PyErr_SetString(PyExc_TypeError, "a text must be bytes");
    return 0;
}

PyObject *encode_strings(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2)
        return misused("encode_strings(texts: Iterable[bytes], compresses: bool)");
    int compresses = PyObject_IsTrue(arguments[1]);
    PyObject *texts = compresses < 0 ? NULL : PySequence_Fast(arguments[0], "texts must be iterable");
    if (!texts)
        return NULL;
    int done = 1;
    Output out;
    begin(&out);
    for (Py_ssize_t index = 0; done && index < PySequence_Fast_GET_SIZE(texts); index++)
        done = append_text(&out, PySequence_Fast_GET_ITEM(texts, index), compresses);
    Py_DECREF(texts);
    return finish(&out, done);
}

PyObject *encode_members(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 3 || !PyDict_CheckExact(arguments[0]))
        return misused("encode_members(members: dict, longest: int, compresses: bool)");
    Py_ssize_t position = 0;
    long long longest = PyLong_AsLongLong(arguments[1]);
    int compresses = PyObject_IsTrue(arguments[2]);
    if (PyErr_Occurred())
        return NULL;
    int done = 1;
    Output out;
    begin(&out);
    for (PyObject *member; done && PyDict_Next(arguments[0], &position, &member, NULL);) {
        if (PyBytes_GET_SIZE(member) > longest) {
            end(&out);
            Py_RETURN_NONE;
        }
        done = append_text(&out, member, compresses);
    }
    return finish(&out, done);
}
