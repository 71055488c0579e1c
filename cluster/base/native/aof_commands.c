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

/* Add a score from a listpack. If it is a text, its spelling may differ from that of %.17g. What only C's strtod
 * understands, such as 0x10, is left to Python. */
static int add_score_entry(Commands *commands, const Entry *entry)
{
    double score;
    return read_usual_score(entry, &score) && add_score(commands, score);
}

/* Add the entries of a packed value. A sorted set has each score after its member, but ZADD takes the score first. */
static int add_packed(Commands *commands, PyObject *value)
{
    Pack pack;
    Entry entry, score;
    if (!open_pack((uint8_t *)PyBytes_AS_STRING(value), (size_t)PyBytes_GET_SIZE(value), &pack))
        return 0;
    int kind = kind_of(&pack);
    commands->name = kind == LIST ? "RPUSH" : kind == SET ? "SADD" : kind == HASH ? "HMSET" : "ZADD";
    commands->words = pack.count;
    commands->per_command = kind == LIST || kind == SET ? ITEMS_PER_COMMAND : 2 * ITEMS_PER_COMMAND;
    for (size_t position = pack.first; next_packed(&pack, &position, &entry);) {
        if (kind == ZSET_2 && !(next_packed(&pack, &position, &score) && add_score_entry(commands, &score)))
            return 0;
        if (!(entry.text ? add(commands, entry.text, entry.length) : add_integer(commands, entry.number)))
            return 0;
    }
    return 1;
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
    if (count != 4 || !PyDict_CheckExact(arguments[0]) || !PyDict_CheckExact(arguments[2]))
        return misused("encode_commands(table: dict, position: int, expires: dict, enough: int)");
    Py_ssize_t position = PyLong_AsSsize_t(arguments[1]), enough = PyLong_AsSsize_t(arguments[3]);
    const Context context = {arguments[2], (size_t)enough};
    return PyErr_Occurred() ? NULL : encode_table(arguments[0], position, context.enough, write_key, &context);
}
