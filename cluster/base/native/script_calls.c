/* redis.call and redis.pcall in C, for the compiled build.
 *
 * `call` runs the command itself if the arguments are strings and numbers. It converts short replies that consist of
 * strings, integers, statuses and arrays. Everything else it leaves to the functions in engine.py, which also serve the
 * Python build: calls with other arguments, calls from coroutines, calls while memory is short, errors and other replies.
 *
 * Lua reports errors by longjmp. While this module owns Python objects, it therefore calls only those functions of Lua
 * that cannot fail.
 */

#include "lua_api.h"

struct lua_functions lua;

/* What every call needs. */
struct context {
    lua_State *main;   /* the interpreter's main thread */
    PyObject *run;     /* the Python function that runs a command */
    double memory_max; /* in kB; Python frees memory before calls that begin with more */
    int has_short_doubles;
};

/* The upvalues of `call`. */
#define CONTEXT UPVALUE(1)
#define RUN_ANY UPVALUE(2) /* the Lua function for any call */
#define FINISH UPVALUE(3)  /* the Lua function that converts the reply in `left`, or raises the exception there */
#define UPVALUES 4         /* The last one keeps the Python function alive. */

#define ARGUMENTS_MAX 64
#define WHOLE_MAX 1e17 /* as in conversion.py */
#define REPLY_MAX 4096 /* Lua always has memory for the value of such a reply. */
#define DEPTH_MAX 3
#define TEXT_MAX 64
#define TEXTS 64

/* The result of the last call: a reply and two NULLs, or an exception as its type, value and traceback. The next call
 * frees it, so that a call takes the GIL only once. */
static PyObject *left[3];

/* Return NULL without an exception for a number that conversion.py must format. */
static PyObject *text_of_number(double value, int has_short_doubles)
{
    if (value <= -WHOLE_MAX || value >= WHOLE_MAX || value != (double)(long long)value) {
        return has_short_doubles || value <= -WHOLE_MAX || value >= WHOLE_MAX ? NULL : double_text(value);
    }
    return integer_text((int64_t)value);
}

/* Return a new reference to a string as bytes. Scripts repeat the names of keys and fields: each is created once, and
 * Python computes its hash once. */
static PyObject *bytes_of(const char *text, size_t length)
{
    static PyObject *recent[TEXTS]; /* by the address of Lua's string */
    if (length > TEXT_MAX)
        return PyBytes_FromStringAndSize(text, length);
    PyObject **place = &recent[(uintptr_t)text / 32 % TEXTS];
    PyObject *earlier = *place;
    if (earlier != NULL && PyBytes_GET_SIZE(earlier) == (Py_ssize_t)length
        && memcmp(PyBytes_AS_STRING(earlier), text, length) == 0)
        return Py_NewRef(earlier);
    PyObject *made = PyBytes_FromStringAndSize(text, length);
    *place = Py_XNewRef(made);
    Py_XDECREF(earlier);
    return made;
}

/* Return the command, or NULL: without an exception if an argument has another type. NaN counts as another type. */
static PyObject *command_of(lua_State *L, int count, int has_short_doubles)
{
    PyObject *argv = PyList_New(count);
    for (int place = 1; argv != NULL && place <= count; place++) {
        PyObject *argument = NULL;
        int type = lua.type(L, place);
        if (type == STRING) {
            size_t length;
            const char *text = lua.tolstring(L, place, &length);
            argument = place == 1 ? shared_name(text, length) : NULL;
            argument = argument ? argument : bytes_of(text, length);
        } else if (type == NUMBER) {
            double number = lua.tonumber(L, place);
            if (number == number)
                argument = text_of_number(number, has_short_doubles);
        }
        if (argument == NULL)
            Py_CLEAR(argv);
        else
            PyList_SET_ITEM(argv, place - 1, argument);
    }
    return argv;
}

/* Run a command and store its result in `left`. Return False if the arguments need the slow path. */
static int run(lua_State *L, const struct context *context, int count)
{
    PyGILState_STATE gil = PyGILState_Ensure();
    for (int part = 0; part < 3; part++)
        Py_CLEAR(left[part]);
    PyObject *argv = command_of(L, count, context->has_short_doubles);
    if (argv != NULL) {
        left[0] = PyObject_CallOneArg(context->run, argv);
        Py_DECREF(argv);
    }
    if (left[0] == NULL)
        PyErr_Fetch(&left[0], &left[1], &left[2]);
    int has_run = left[0] != NULL;
    PyGILState_Release(gil);
    return has_run;
}

/* Return the number in a line such as ":-5\r\n" and move *position past the line. */
static long long read_number(const char **position)
{
    const char *at = *position + 1;
    int is_negative = *at == '-';
    unsigned long long number = 0;
    for (at += is_negative; *at != '\r'; at++)
        number = number * 10 + (*at - '0');
    *position = at + 2;
    return is_negative ? 0 - number : number;
}

/* Push the value of the reply at this position. Return the position after it, or NULL for types of RESP3, errors and
 * deep arrays. */
static const char *push_value(lua_State *L, const char *at, int depth)
{
    char kind = *at;
    if (kind == '+') {
        const char *end = ++at;
        while (*end != '\r')
            end++;
        lua.createtable(L, 0, 1);
        lua.pushlstring(L, "ok", 2);
        lua.pushlstring(L, at, end - at);
        lua.rawset(L, -3);
        return end + 2;
    }
    if ((kind != ':' && kind != '$' && kind != '*') || depth > DEPTH_MAX)
        return NULL;
    long long number = read_number(&at);
    if (kind == ':') {
        lua.pushnumber(L, (double)number);
    } else if (number < 0) {
        lua.pushboolean(L, 0);
    } else if (kind == '$') {
        lua.pushlstring(L, at, number);
        at += number + 2;
    } else {
        lua.createtable(L, number, 0);
        for (int place = 1; place <= number; place++) {
            at = push_value(L, at, depth + 1);
            if (at == NULL)
                return NULL;
            lua.rawseti(L, -2, place);
        }
    }
    return at;
}

static int call(lua_State *L)
{
    const struct context *context = lua.touserdata(L, CONTEXT);
    int count = lua.gettop(L);
    if (count == 0 || count > ARGUMENTS_MAX || L != context->main || lua.gc(L, MEMORY_IN_KB, 0) >= context->memory_max
        || !run(L, context, count)) {
        lua.pushvalue(L, RUN_ANY);
        lua.insert(L, 1);
        lua.call(L, count, 1);
        return 1;
    }
    PyObject *reply = left[0];
    if (!PyBytes_Check(reply) || PyBytes_GET_SIZE(reply) > REPLY_MAX
        || push_value(L, PyBytes_AS_STRING(reply), 0) == NULL) {
        lua.settop(L, 0);
        lua.pushvalue(L, FINISH);
        lua.call(L, 0, 1);
    }
    return 1;
}

/* Return `call`. The arguments: the address of the Python function that runs commands, the limit of memory, the
 * upvalues from RUN_ANY on, and 1 for short doubles. */
FOR_LUA int quicken(lua_State *L)
{
    struct context *context = lua.newuserdata(L, sizeof *context);
    context->main = L;
    context->run = (PyObject *)(uintptr_t)lua.tonumber(L, 1);
    context->memory_max = lua.tonumber(L, 2);
    context->has_short_doubles = lua.tonumber(L, 6) != 0;
    lua.replace(L, 2);
    lua.pushvalue(L, 2);
    lua.pushvalue(L, 3);
    lua.pushvalue(L, 4);
    lua.pushvalue(L, 5);
    lua.pushcclosure(L, call, UPVALUES);
    return 1;
}

/* Python looks the functions up. dlsym() here would need a newer glibc on the user's machine than the rest of the package. */
PyObject *connect_lua(PyObject *module, PyObject *address_of)
{
    PyObject *address;
#define LOOK_UP(result, name, parameters) \
    if ((address = PyObject_CallFunction(address_of, "s", "lua_" #name)) == NULL) \
        return NULL; \
    lua.name = (result(*) parameters)PyLong_AsVoidPtr(address); \
    Py_DECREF(address);
    FUNCTIONS(LOOK_UP)
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

PyObject *take_outcome(PyObject *module, PyObject *unused)
{
    PyObject *first = left[0], *value = left[1], *traceback = left[2];
    left[0] = left[1] = left[2] = NULL;
    if (first == NULL) {
        PyErr_SetString(PyExc_LookupError, "no call has left an outcome");
        return NULL;
    }
    if (!PyExceptionClass_Check(first))
        return first;
    PyErr_Restore(first, value, traceback);
    return NULL;
}
