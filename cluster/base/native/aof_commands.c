/* The commands that create keys with their values, as an AOF base without RDB preamble has them. aof_base_writer.py is
 * the reference.
 *
 * As in rdb_writing.c, objects are only read. Large values and rare types are left to Python.
 */

#include "snapshots.h"
#include <math.h>

#define ITEMS_PER_COMMAND 64 /* as in aof_base_writer.py */
#define LEAST_WITH_EXPONENT 1e17 /* A smaller integer is printed without exponent by %.17g. */

/* Commands that add the words of one collection to a key. */
typedef struct {
    Output *out;
    PyObject *key;
    const char *name;
    size_t per_command; /* the maximum number of words that a command may add */
    size_t words;       /* the words that are still to come */
    size_t room;        /* those that belong to the command that was begun last */
    size_t limit;       /* Output of this size is too large. */
} Commands;

static int append_object(Output *out, PyObject *text)
{
    return append_bulk(out, PyBytes_AS_STRING(text), (size_t)PyBytes_GET_SIZE(text));
}

static int append_integer(Output *out, int64_t number)
{
    uint8_t text[INT64_TEXT_MAX_BYTES];
    return append_bulk(out, text, put_signed(text, number));
}

/* Begin a command of `words` words with its name and the key. */
static int begin_command(Output *out, const char *name, PyObject *key, size_t words)
{
    return append_header(out, '*', words, 0) && append_bulk(out, name, strlen(name)) && append_object(out, key);
}

/* Add a word of a collection. Like the next functions, return 0 without an exception if the collection has to be left to
 * Python. */
static int add(Commands *commands, const void *text, size_t size)
{
    Output *out = commands->out;
    if (!commands->words || out->size + size > commands->limit)
        return 0;
    if (!commands->room) {
        commands->room = commands->words < commands->per_command ? commands->words : commands->per_command;
        if (!begin_command(out, commands->name, commands->key, 2 + commands->room))
            return 0;
    }
    commands->room--;
    commands->words--;
    return append_bulk(out, text, size);
}

static int add_text(Commands *commands, PyObject *text)
{
    return add(commands, PyBytes_AS_STRING(text), (size_t)PyBytes_GET_SIZE(text));
}

static int add_integer(Commands *commands, int64_t number)
{
    uint8_t text[INT64_TEXT_MAX_BYTES];
    return add(commands, text, put_signed(text, number));
}

/* Add a score as %.17g prints it. */
static int add_score(Commands *commands, double score)
{
    if (score == floor(score) && fabs(score) < LEAST_WITH_EXPONENT && (score != 0 || !signbit(score)))
        return add_integer(commands, (int64_t)score);
    char *text = PyOS_double_to_string(score, 'g', 17, 0, NULL);
    int done = text && add(commands, text, strlen(text));
    PyMem_Free(text);
    return done;
}

static int add_integers(Commands *commands, const uint8_t *items, size_t width, size_t count)
{
    for (; count; count--, items += width)
        if (!add_integer(commands, read_little_endian(items, width)))
            return 0;
    return 1;
}

/* Begin commands with `items` items of `words_each` words. */
static void begin_commands(Commands *commands, const char *name, size_t items, size_t words_each)
{
    commands->name = name;
    commands->words = items * words_each;
    commands->per_command = ITEMS_PER_COMMAND * words_each;
}

/* Add `count` strings from a packed value. */
static int add_strings(Commands *commands, Input *in, uint64_t count)
{
    for (; count; count--) {
        uint64_t length;
        if (in->at < in->end && *in->at < 0xC0) { /* The usual case: the text itself. */
            if (!read_length(in, &length) || length > (uint64_t)(in->end - in->at) || !add(commands, in->at, length))
                return 0;
            in->at += length;
            continue;
        }
        PyObject *text = read_string(in);
        int done = text && add_text(commands, text);
        Py_XDECREF(text);
        if (!done)
            return 0;
    }
    return 1;
}

/* Add a score from a listpack. If it is a text, its spelling may differ from that of %.17g. What only C's strtod
 * understands, such as 0x10, is left to Python. */
static int add_score_entry(Commands *commands, const Entry *entry)
{
    double score;
    return read_usual_score(entry, &score) && add_score(commands, score);
}

/* Add the entries of a listpack. Those of a sorted set are members, each followed by its score. */
static int add_listpack(Commands *commands, const uint8_t *data, size_t size, int code)
{
    size_t position = LISTPACK_HEADER_BYTES, last = size - 1;
    if (size <= LISTPACK_HEADER_BYTES)
        return 0;
    size_t entries = data[4] | (size_t)data[5] << 8;
    if (code == LIST_QUICKLIST_2)
        begin_commands(commands, "RPUSH", entries, 1);
    else
        begin_commands(commands, code == HASH_LISTPACK ? "HMSET" : "ZADD", entries / 2, 2);
    while (position < last) {
        Entry entry, score;
        if (!next_entry(data, last, &position, &entry))
            return 0;
        if (code == ZSET_LISTPACK &&
            (position >= last || !next_entry(data, last, &position, &score) || !add_score_entry(commands, &score)))
            return 0;
        if (!(entry.text ? add(commands, entry.text, entry.length) : add_integer(commands, entry.number)))
            return 0;
    }
    return 1;
}

/* Add the elements of a packed value; see store/keyspace/packed.py. */
static int add_packed(Commands *commands, PyObject *value)
{
    const uint8_t *bytes = (uint8_t *)PyBytes_AS_STRING(value);
    Input in = {bytes + 1, bytes + PyBytes_GET_SIZE(value)};
    int code = bytes[0] & CODE_MASK;
    uint64_t count;
    if (code == SET || code == HASH) {
        if (!read_length(&in, &count))
            return 0;
        begin_commands(commands, code == SET ? "SADD" : "HMSET", count, code == SET ? 1 : 2);
        return add_strings(commands, &in, commands->words);
    }
    if (code != SET_INTSET && code != HASH_LISTPACK && code != ZSET_LISTPACK && code != LIST_QUICKLIST_2)
        return 0;
    if (code == LIST_QUICKLIST_2)
        in.at += 2; /* one node, which is a listpack */
    if (!read_length(&in, &count) || count != (uint64_t)(in.end - in.at))
        return 0;
    size_t size = (size_t)(in.end - in.at), width = size > 8 ? in.at[0] : 0;
    if (code != SET_INTSET)
        return add_listpack(commands, in.at, size, code);
    begin_commands(commands, "SADD", width ? (size - 8) / width : 0, 1);
    return add_integers(commands, in.at + 8, width, commands->words);
}

/* Parameters shared by all keys. */
typedef struct {
    PyObject *expires;
    size_t enough; /* Longer keys and values are left to the caller. */
} Context;

static int append_value(Output *out, PyObject *key, PyObject *value, const Context *context)
{
    PyObject *type = (PyObject *)Py_TYPE(value);
    Commands commands = {.out = out, .key = key, .limit = out->size + context->enough};
    if ((size_t)PyBytes_GET_SIZE(key) >= context->enough)
        return 0;
    if (PyLong_CheckExact(value)) {
        long long number = PyLong_AsLongLong(value);
        return (number != -1 || !PyErr_Occurred()) && begin_command(out, "SET", key, 3) && append_integer(out, number);
    }
    if (PyBytes_Check(value) && type != PackedValue)
        return (size_t)PyBytes_GET_SIZE(value) < context->enough && begin_command(out, "SET", key, 3) &&
               append_object(out, value);
    int done = type == PackedValue && add_packed(&commands, value);
    return done && !commands.words;
}

static int append_expiry(Output *out, PyObject *key, const Context *context)
{
    PyObject *expire_ms = PyDict_GET_SIZE(context->expires) ? PyDict_GetItemWithError(context->expires, key) : NULL;
    if (!expire_ms)
        return !PyErr_Occurred();
    long long when = PyLong_AsLongLong(expire_ms);
    return (when != -1 || !PyErr_Occurred()) && begin_command(out, "PEXPIREAT", key, 3) && append_integer(out, when);
}

static Outcome write_key(Output *out, PyObject *key, PyObject *value, const void *context)
{
    if (append_value(out, key, value, context) && append_expiry(out, key, context))
        return WRITTEN;
    return PyErr_Occurred() ? FAILED : LEFT;
}

PyObject *encode_commands(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 4 || !PyDict_CheckExact(arguments[0]) || !PyDict_CheckExact(arguments[2])) {
        PyErr_SetString(PyExc_TypeError, "encode_commands(table: dict, position: int, expires: dict, enough: int)");
        return NULL;
    }
    Py_ssize_t position = PyLong_AsSsize_t(arguments[1]), enough = PyLong_AsSsize_t(arguments[3]);
    const Context context = {arguments[2], (size_t)enough};
    return PyErr_Occurred() ? NULL : encode_table(arguments[0], position, context.enough, write_key, &context);
}
