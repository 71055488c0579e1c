/* Splits an RDB file into keys without decoding their values, for programs that forward them. See rdb_entries.py. */

#include "snapshots.h"

#define SCORE_BYTES 8
#define LENGTH_MAX_BYTES 9

typedef struct {
    Input in;
    uint64_t missing;       /* the minimum number of missing bytes, if the input ends inside a key */
    uint64_t size, members; /* as in the key's Entry */
} Cut;

static int skip_bytes(Cut *cut, uint64_t count)
{
    uint64_t left = (uint64_t)(cut->in.end - cut->in.at);
    cut->missing = count > left ? count - left : 0;
    cut->in.at += cut->missing ? 0 : count;
    return !cut->missing;
}

static int take_length(Cut *cut, uint64_t *length)
{
    int is_read = read_length(&cut->in, length);
    cut->missing = !is_read && cut->in.end - cut->in.at < LENGTH_MAX_BYTES;
    return is_read;
}

/* Skip a string, and add its size without compression. */
static int skip_string(Cut *cut)
{
    uint64_t stored, size;
    unsigned first = cut->in.at < cut->in.end ? *cut->in.at : 0;
    cut->in.at += first >= 0xC0;
    if (first >= 0xC0 && first < COMPRESSED) {
        uint8_t digits[INT64_TEXT_MAX_BYTES];
        if (!skip_bytes(cut, stored = 1u << (first & 3)))
            return 0;
        int64_t number = read_little_endian(cut->in.at - stored, stored);
        cut->size += (number < 0) + put_digits(digits, (uint64_t)(number < 0 ? -number : number));
        return 1;
    }
    if (first > COMPRESSED || !take_length(cut, &stored) || (first == COMPRESSED && !take_length(cut, &size)))
        return 0;
    return !__builtin_add_overflow(cut->size, first == COMPRESSED ? size : stored, &cut->size) && skip_bytes(cut, stored);
}

static int skip_value(Cut *cut, int code)
{
    uint64_t count, kind;
    int is_list = code == LIST_QUICKLIST_2;
    if (code == STRING || code == SET_INTSET || code == HASH_LISTPACK || code == ZSET_LISTPACK || code == SET_LISTPACK)
        return skip_string(cut);
    if (!(is_list || code == SET || code == HASH || code == ZSET_2) || !take_length(cut, &count) || !count)
        return 0;
    for (cut->members = is_list ? 0 : count; count; count--) {
        if ((is_list && !take_length(cut, &kind)) || !skip_string(cut) || (code == HASH && !skip_string(cut)) ||
            (code == ZSET_2 && !skip_bytes(cut, SCORE_BYTES)))
            return 0;
        cut->size += code == ZSET_2 ? SCORE_BYTES : 0;
    }
    return 1;
}

static int takes_opcode(Input *in, int opcode)
{
    return in->at < in->end && *in->at == opcode && in->at++;
}

/* Return the fields of the next key's Entry. Return NULL if the key is incomplete, corrupt or of a rare type. */
static PyObject *cut_entry(Cut *cut, PyObject *database, PyObject *version)
{
    Input *in = &cut->in;
    uint64_t idle_s;
    int expires = takes_opcode(in, EXPIRETIME_MS);
    if (expires && !skip_bytes(cut, 8))
        return NULL;
    int64_t expire_ms = expires ? read_little_endian(in->at - 8, 8) : -1;
    if ((takes_opcode(in, IDLE) && !take_length(cut, &idle_s)) || (takes_opcode(in, FREQ) && !skip_bytes(cut, 1)) ||
        in->at == in->end)
        return NULL;
    int code = *in->at++;
    PyObject *key = code <= SET_LISTPACK ? read_string(in) : NULL, *body = NULL;
    const uint8_t *start = in->at;
    cut->size = cut->members = 0;
    if (!key || !skip_value(cut, code) || !(body = PyBytes_FromStringAndSize(NULL, 1 + in->at - start))) {
        Py_XDECREF(key);
        return NULL;
    }
    PyBytes_AS_STRING(body)[0] = (char)code;
    memcpy(PyBytes_AS_STRING(body) + 1, start, (size_t)(in->at - start));
    PyObject *time = expire_ms == -1 ? Py_NewRef(Py_None) : PyLong_FromLongLong(expire_ms);
    return Py_BuildValue("(ONNONKK)", database, key, body, version, time, (unsigned long long)cut->size,
                         (unsigned long long)cut->members);
}

PyObject *cut_entries(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *data, *database, *version, *entries, *entry;
    Py_ssize_t position, most;
    if (!PyArg_ParseTuple(arguments, "SnnOO", &data, &position, &most, &database, &version) || !(entries = PyList_New(0)))
        return NULL;
    const uint8_t *first = (uint8_t *)PyBytes_AS_STRING(data), *last = first + PyBytes_GET_SIZE(data);
    Cut cut = {.in = {position < 0 || position > last - first ? last : first + position, last}};
    while (PyList_GET_SIZE(entries) != most && !PyErr_Occurred() && (entry = cut_entry(&cut, database, version))) {
        PyList_Append(entries, entry);
        Py_DECREF(entry);
        position = cut.in.at - first;
    }
    if (PyErr_Occurred() && !PyErr_ExceptionMatches(RdbError)) {
        Py_DECREF(entries);
        return NULL;
    }
    PyErr_Clear(); /* The caller parses a corrupt key again, and reports the offset. */
    return Py_BuildValue("(NnK)", entries, position, (unsigned long long)cut.missing);
}
