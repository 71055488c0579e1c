/* Writes keys and values in RDB format. See RdbWriter.table in rdb_writer.py.
 *
 * Keys, strings and the elements of small collections are only read. Their reference counts stay unchanged, so that a
 * child process copies no page because of them. Large collections are left to the encoders in Python.
 */

#include "snapshots.h"

/* Parameters shared by all keys. */
typedef struct {
    PyObject *expires, *encoders, *settings, *compress_up_to;
    Py_ssize_t enough; /* Longer keys and values are left to the caller, who does not copy them. */
    int compresses;
} Context;

/* Write what precedes a value: the expiry, the type and the key. */
static int append_head(Output *out, int code, PyObject *key, const Context *context)
{
    PyObject *expire_ms = PyDict_GET_SIZE(context->expires) ? PyDict_GetItemWithError(context->expires, key) : NULL;
    if ((!expire_ms && PyErr_Occurred()) || !reserve(out, 10))
        return 0;
    if (expire_ms) {
        long long when = PyLong_AsLongLong(expire_ms);
        if (when == -1 && PyErr_Occurred())
            return 0;
        out->bytes[out->size] = EXPIRETIME_MS;
        put_little_endian(out->bytes + out->size + 1, (uint64_t)when, 8);
        out->size += 9;
    }
    out->bytes[out->size++] = (uint8_t)code;
    return append_text(out, key, context->compresses);
}

/* Copy `count` strings from a packed value, and compress them if the file has to be compressed. */
static Outcome copy_strings(Output *out, Input *in, uint64_t count, int compresses)
{
    for (int done = 1; count; count--) {
        const uint8_t *start = in->at;
        uint64_t length = 0;
        if (start < in->end && *start >= 0xC0)
            in->at += 1 + ((size_t)1 << (*start & 3)); /* an integer */
        else if (!read_length(in, &length))
            return LEFT;
        if (length > (uint64_t)(in->end - in->at))
            return LEFT;
        done = length ? append_string(out, in->at, length, compresses) : append_bytes(out, start, (size_t)(in->at - start));
        in->at += length;
        if (!done)
            return FAILED;
    }
    return WRITTEN;
}

/* Write a packed value, and compress its texts if necessary. */
static Outcome write_packed(Output *out, PyObject *key, PyObject *value, const Context *context)
{
    const uint8_t *bytes = (uint8_t *)PyBytes_AS_STRING(value);
    Input in = {bytes + 1, bytes + PyBytes_GET_SIZE(value)};
    int code = bytes[0] & CODE_MASK, has_strings = code == SET || code == HASH;
    uint64_t count = 1;
    if (!append_head(out, code, key, context))
        return FAILED;
    if (has_strings && !(bytes[0] & HAS_LONG_TEXTS))
        return append_bytes(out, in.at, (size_t)(in.end - in.at)) ? WRITTEN : FAILED;
    if (code == LIST_QUICKLIST_2) {
        if (!append_bytes(out, in.at, 2)) /* one node, which is a listpack */
            return FAILED;
        in.at += 2;
    }
    if (has_strings && (!read_length(&in, &count) || !append_length(out, count)))
        return FAILED;
    return copy_strings(out, &in, code == HASH ? 2 * count : count, context->compresses);
}

/* Return the size of the pieces that an encoder in Python has returned, or `most` if they are not all small. */
static Py_ssize_t size_of(PyObject *pieces, Py_ssize_t most)
{
    Py_ssize_t size = 0;
    if (!PyTuple_CheckExact(pieces))
        return most;
    for (Py_ssize_t index = 0; index < PyTuple_GET_SIZE(pieces) && size < most; index++) {
        PyObject *piece = PyTuple_GET_ITEM(pieces, index);
        size = PyBytes_CheckExact(piece) && PyBytes_GET_SIZE(piece) < most ? size + PyBytes_GET_SIZE(piece) : most;
    }
    return size;
}

/* Write what an encoder in Python returns, if that is small. */
static Outcome write_encoded(Output *out, PyObject *key, PyObject *value, const Context *context)
{
    PyObject *encoder = PyDict_GetItemWithError(context->encoders, (PyObject *)Py_TYPE(value)), *pieces;
    int code;
    if (!encoder)
        return PyErr_Occurred() ? FAILED : LEFT;
    PyObject *encoded = PyObject_CallFunctionObjArgs(encoder, value, context->compress_up_to, context->settings, NULL);
    if (!encoded || !PyArg_ParseTuple(encoded, "iO", &code, &pieces)) {
        Py_XDECREF(encoded);
        return FAILED;
    }
    Outcome outcome = LEFT;
    if (size_of(pieces, context->enough) < context->enough) {
        outcome = append_head(out, code, key, context) ? WRITTEN : FAILED;
        for (Py_ssize_t index = 0; outcome == WRITTEN && index < PyTuple_GET_SIZE(pieces); index++) {
            PyObject *piece = PyTuple_GET_ITEM(pieces, index);
            if (!append_bytes(out, PyBytes_AS_STRING(piece), (size_t)PyBytes_GET_SIZE(piece)))
                outcome = FAILED;
        }
    }
    Py_DECREF(encoded);
    return outcome;
}

static Outcome write_entry(Output *out, PyObject *key, PyObject *value, const void *shared)
{
    const Context *context = shared;
    if (PyBytes_GET_SIZE(key) >= context->enough)
        return LEFT;
    if (PyLong_CheckExact(value))
        return append_head(out, STRING, key, context) && append_number(out, value) ? WRITTEN : FAILED;
    if (PyBytes_Check(value) && PyBytes_GET_SIZE(value) >= context->enough)
        return LEFT;
    if (PyBytes_CheckExact(value))
        return append_head(out, STRING, key, context) && append_text(out, value, context->compresses) ? WRITTEN : FAILED;
    Outcome outcome = (PyObject *)Py_TYPE(value) == PackedValue ? write_packed(out, key, value, context) : LEFT;
    return outcome == LEFT ? write_encoded(out, key, value, context) : outcome;
}

PyObject *encode_table(PyObject *table, Py_ssize_t position, size_t enough, Writer *write, const void *context)
{
    PyObject *key = NULL, *value = NULL, *result = NULL;
    Py_ssize_t written = 0;
    Outcome outcome = WRITTEN;
    Output out;
    begin(&out);
    while (outcome == WRITTEN && out.size < enough) {
        if (!PyDict_Next(table, &position, &key, &value)) {
            position = -1;
            break;
        }
        size_t before = out.size;
        outcome = write(&out, key, value, context);
        if (outcome == WRITTEN)
            written++;
        else
            out.size = before;
    }
    if (outcome != FAILED)
        result = Py_BuildValue("(y#nnOO)", out.bytes, (Py_ssize_t)out.size, written, position,
                               outcome == LEFT ? key : Py_None, outcome == LEFT ? value : Py_None);
    end(&out);
    return result;
}

PyObject *encode_entries(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 7 || !PyDict_CheckExact(arguments[0]) || !PyDict_CheckExact(arguments[2]) ||
        !PyDict_CheckExact(arguments[5])) {
        PyErr_SetString(PyExc_TypeError, "encode_entries(table: dict, position: int, expires: dict, enough: int, "
                                         "compress_up_to: int, encoders: dict, settings: Settings)");
        return NULL;
    }
    Py_ssize_t position = PyLong_AsSsize_t(arguments[1]);
    Context context = {.expires = arguments[2],
                       .encoders = arguments[5],
                       .settings = arguments[6],
                       .compress_up_to = arguments[4],
                       .enough = PyLong_AsSsize_t(arguments[3]),
                       .compresses = PyObject_IsTrue(arguments[4])};
    if (PyErr_Occurred())
        return NULL;
    return encode_table(arguments[0], position, (size_t)context.enough, write_entry, &context);
}
