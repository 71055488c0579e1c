/* Writes keys and values in RDB format. See RdbWriter.table in rdb_writer.py.
 *
 * Keys, strings and the elements of small collections are only read. Their reference counts stay unchanged, so that a
 * child process copies no page because of them. Large collections are left to the encoders in Python.
 */

#include "snapshots.h"
#include <structmember.h>

enum { MODULE_EOF = 0, MODULE_STRING = 5 };

/* Write what precedes a value: the expiry, the last use, the type and the key. */
static int append_head(Output *out, int code, const Record *record, int compresses)
{
    if (!reserve(out, 9 + 10 + 1))
        return 0;
    if (record->expires) {
        out->bytes[out->size] = EXPIRETIME_MS;
        put_little_endian(out->bytes + out->size + 1, (uint64_t)record->expire_ms, 8);
        out->size += 9;
    }
    if (record->usage)
        out->bytes[out->size++] = (uint8_t)record->usage;
    if (record->usage == IDLE)
        out->size += put_length(out->bytes + out->size, record->use);
    else if (record->usage)
        out->bytes[out->size++] = (uint8_t)record->use;
    out->bytes[out->size++] = (uint8_t)code;
    return append_string(out, record->key, record->key_size, compresses);
}

/* Copy `count` strings from a packed value, and compress them if the file has to be compressed. */
static int copy_strings(Output *out, Input *in, uint64_t count, int compresses)
{
    for (Entry entry; count; count--) {
        const uint8_t *start = in->at;
        if (!read_plain(in, &entry))
            return 0;
        if (!(entry.length ? append_string(out, entry.text, entry.length, compresses)
                           : append_bytes(out, start, (size_t)(in->at - start))))
            return 0;
    }
    return 1;
}

/* Write a packed value, and compress its texts if necessary. */
static int write_packed(Output *out, const Record *record, int compresses)
{
    const uint8_t *bytes = record->value;
    Input in = {bytes + 1, bytes + record->value_size};
    int code = bytes[0] & CODE_MASK, has_strings = code == SET || code == HASH;
    uint64_t count = 1;
    if (!append_head(out, code, record, compresses))
        return 0;
    if (has_strings && !(bytes[0] & HAS_LONG_TEXTS))
        return append_bytes(out, in.at, (size_t)(in.end - in.at));
    if (code == LIST_QUICKLIST_2) {
        if (!append_bytes(out, in.at, 2)) /* one node, which is a listpack */
            return 0;
        in.at += 2;
    }
    if (has_strings && (!read_length(&in, &count) || !append_length(out, count)))
        return 0;
    return copy_strings(out, &in, code == HASH ? 2 * count : count, compresses);
}

int append_record(Output *out, const Record *record, int compresses)
{
    if (record->form == AS_STRING)
        return append_head(out, STRING, record, compresses) &&
               append_string(out, record->value, record->value_size, compresses);
    if (record->form == AS_MODULE)
        return append_head(out, MODULE_2, record, compresses) && append_length(out, record->module_id) &&
               append_length(out, MODULE_STRING) && append_string(out, record->value, record->value_size, compresses) &&
               append_length(out, MODULE_EOF);
    if (write_packed(out, record, compresses))
        return 1;
    if (!PyErr_Occurred())
        PyErr_SetString(PyExc_ValueError, "a packed value is corrupt");
    return 0;
}

/* Return a borrowed reference to the text of an object of one of `text_types`, or NULL. PyObject_GetAttr would change
 * the reference count of the text. */
static PyObject *module_text(PyObject *object, PyObject *text_types, uint64_t *module_id)
{
    for (const PyMemberDef *slot = Py_TYPE(object)->tp_members; slot && slot->name; slot++) {
        PyObject *id = slot->type == T_OBJECT_EX ? PyDict_GetItemString(text_types, slot->name) : NULL;
        if (id) {
            *module_id = PyLong_AsUnsignedLongLong(id);
            return PyErr_Occurred() ? NULL : *(PyObject **)((char *)object + slot->offset);
        }
    }
    return NULL;
}

int borrow_value(Record *record, PyObject *object, PyObject *text_types)
{
    const char *text;
    record->form = (PyObject *)Py_TYPE(object) == PackedValue ? AS_PACKED : AS_STRING;
    if (!PyBytes_Check(object) && !PyByteArray_CheckExact(object)) {
        record->form = AS_MODULE;
        object = text_types ? module_text(object, text_types, &record->module_id) : NULL;
        if (!object || !PyBytes_Check(object))
            return 0;
    }
    if (read_buffer(object, &text, &record->value_size) < 0)
        return 0;
    record->value = (const uint8_t *)text;
    return 1;
}

/* Parameters shared by all keys of a dict. */
typedef struct {
    PyObject *expires;
    size_t enough; /* Longer keys and values are left to the caller, who does not copy them. */
    int compresses;
} Context;

static Outcome write_entry(Output *out, PyObject *key, PyObject *value, const void *shared)
{
    const Context *context = shared;
    Record record = {.key = (uint8_t *)PyBytes_AS_STRING(key), .key_size = (size_t)PyBytes_GET_SIZE(key)};
    uint8_t digits[INT64_TEXT_MAX_BYTES];
    if (PyLong_CheckExact(value)) {
        record.value = digits;
        record.value_size = put_signed(digits, PyLong_AsLongLong(value));
    } else if (!borrow_value(&record, value, NULL))
        return LEFT;
    if (record.key_size >= context->enough || record.value_size >= context->enough)
        return LEFT;
    PyObject *expire_ms = PyDict_GET_SIZE(context->expires) ? PyDict_GetItemWithError(context->expires, key) : NULL;
    if ((record.expires = expire_ms != NULL))
        record.expire_ms = PyLong_AsLongLong(expire_ms);
    return !PyErr_Occurred() && append_record(out, &record, context->compresses) ? WRITTEN : FAILED;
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
    if (count != 5 || !PyDict_CheckExact(arguments[0]) || !PyDict_CheckExact(arguments[2]))
        return misused("encode_entries(table: dict, position, expires: dict, enough, compresses)");
    Py_ssize_t position = PyLong_AsSsize_t(arguments[1]);
    const Context context = {arguments[2], PyLong_AsSize_t(arguments[3]), PyObject_IsTrue(arguments[4])};
    return PyErr_Occurred() ? NULL : encode_table(arguments[0], position, context.enough, write_entry, &context);
}
