/* Starts a script and returns its result, for the compiled build. The reference is `run_with` in sandbox/running.lua,
 * called through lupa.
 *
 * The GIL stays with the script, because releasing it would cost as much as a short command for each redis.call. Other
 * threads get their turn in the hook of a long script (sandbox/hooks.lua).
 *
 * Lua reports errors by longjmp. All its functions that can fail therefore run in `enter`, which is a protected call and
 * owns no Python object.
 */

#include "lua_api.h"

#define ENTER (-1) /* the key of `enter` in Lua's registry, where lupa uses only positive numbers */
#define RUN UPVALUE(1)
#define NUMBERED UPVALUE(2) /* the scripts by number */
#define MEMORY_MAX UPVALUE(3) /* in kB */

#define STRING_BYTES 64 /* the memory of an argument besides its text, as in engine.py */
#define BROKE_OFF 4     /* the kind of outcome for an error outside the script, as in engine.py */
#define OUT_OF_MEMORY 4 /* LUA_ERRMEM */

struct request {
    double number;
    PyObject **arguments;
    int count, key_count;
    size_t size;
};

static void push_strings(lua_State *L, PyObject **strings, int count)
{
    lua.createtable(L, count, 0);
    for (int index = 0; index < count; index++) {
        lua.pushlstring(L, PyBytes_AS_STRING(strings[index]), (size_t)PyBytes_GET_SIZE(strings[index]));
        lua.rawseti(L, -2, index + 1);
    }
}

/* Return the results of `run`, or none if memory is short or the script is no function of Lua. */
static int enter(lua_State *L)
{
    const struct request *request = lua.touserdata(L, 1);
    lua.pushvalue(L, RUN);
    lua.pushnumber(L, request->number);
    lua.rawget(L, NUMBERED);
    double needed_kb = lua.gc(L, MEMORY_IN_KB, 0) + (double)request->size / 1024;
    if (lua.type(L, -1) != FUNCTION || needed_kb >= lua.tonumber(L, MEMORY_MAX))
        return 0;
    push_strings(L, request->arguments, request->key_count);
    push_strings(L, request->arguments + request->key_count, request->count - request->key_count);
    lua.call(L, 3, ALL_RESULTS);
    return lua.gettop(L) - 1;
}

/* Take the upvalues of `enter`, and return the interpreter's address for run_script(). */
FOR_LUA int prepare_runs(lua_State *L)
{
    lua.pushcclosure(L, enter, 3);
    lua.rawseti(L, REGISTRY, ENTER);
    lua.pushnumber(L, (double)(uintptr_t)L);
    return 1;
}

/* Convert a string, a number or a boolean as lupa does. Other values become None. */
static PyObject *value_at(lua_State *L, int index)
{
    int type = lua.type(L, index);
    if (type == STRING) {
        size_t size;
        const char *text = lua.tolstring(L, index, &size);
        return PyBytes_FromStringAndSize(text, (Py_ssize_t)size);
    }
    if (type == NUMBER) {
        double number = lua.tonumber(L, index);
        int is_whole = number >= -TWO_63 && number < TWO_63 && (double)(long long)number == number;
        return is_whole ? PyLong_FromLongLong((long long)number) : PyFloat_FromDouble(number);
    }
    return type == BOOLEAN ? PyBool_FromLong(lua.toboolean(L, index)) : Py_NewRef(Py_None);
}

static PyObject *results_above(lua_State *L, int top)
{
    int count = lua.gettop(L) - top;
    if (count <= 1)
        return count ? value_at(L, -1) : Py_NewRef(Py_NotImplemented);
    PyObject *results = PyTuple_New(count);
    for (int index = 0; results != NULL && index < count; index++) {
        PyObject *value = value_at(L, top + 1 + index);
        if (value == NULL)
            Py_CLEAR(results);
        else
            PyTuple_SET_ITEM(results, index, value);
    }
    return results;
}

PyObject *run_script(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 4 || !PyList_Check(args[3]) || PyList_GET_SIZE(args[3]) > INT_MAX)
        return misused("run_script(address, number, key_count: int, arguments: list[bytes])");
    lua_State *L = (lua_State *)(uintptr_t)PyFloat_AsDouble(args[0]);
    long key_count = PyLong_AsLong(args[2]);
    struct request request = {
        PyFloat_AsDouble(args[1]), PySequence_Fast_ITEMS(args[3]), (int)PyList_GET_SIZE(args[3]), (int)key_count, 0,
    };
    if (PyErr_Occurred())
        return NULL;
    if (key_count < 0 || key_count > request.count)
        return PyErr_Format(PyExc_ValueError, "run_script() got more keys than arguments");
    for (int index = 0; index < request.count; index++) {
        if (!PyBytes_Check(request.arguments[index]))
            return misused("run_script() takes arguments in bytes");
        request.size += STRING_BYTES + (size_t)PyBytes_GET_SIZE(request.arguments[index]);
    }
    int top = lua.gettop(L);
    lua.rawgeti(L, REGISTRY, ENTER);
    lua.pushlightuserdata(L, &request);
    int status = lua.pcall(L, 1, ALL_RESULTS, 0);
    PyObject *outcome = status == 0                 ? results_above(L, top)
                        : status == OUT_OF_MEMORY   ? Py_BuildValue("iO", BROKE_OFF, Py_None)
                        : lua.type(L, -1) == STRING ? Py_BuildValue("iN", BROKE_OFF, value_at(L, -1))
                                                    : Py_BuildValue("iy", BROKE_OFF, "");
    lua.settop(L, top);
    return outcome;
}
