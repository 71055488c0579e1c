/* The declarations of lua.h that the C code needs. lupa contains Lua 5.1 and exports its C API, but has no headers. */

#include "kernel.h"

#define FOR_LUA __attribute__((visibility("default"))) /* script_calls.py loads these through Lua's package.loadlib. */

typedef struct lua_State lua_State;
#define REGISTRY (-10000)
#define UPVALUE(number) (-10002 - (number))
enum { NIL = 0, BOOLEAN = 1, NUMBER = 3, STRING = 4, TABLE = 5, FUNCTION = 6, MEMORY_IN_KB = 3, ALL_RESULTS = -1 };
#define TWO_63 9223372036854775808.0

#define FUNCTIONS(X) \
    X(void, call, (lua_State *, int, int)) \
    X(int, checkstack, (lua_State *, int)) \
    X(void, createtable, (lua_State *, int, int)) \
    X(int, gc, (lua_State *, int, int)) \
    X(int, getmetatable, (lua_State *, int)) \
    X(int, gettop, (lua_State *)) \
    X(void, insert, (lua_State *, int)) \
    X(int, isnumber, (lua_State *, int)) \
    X(void *, newuserdata, (lua_State *, size_t)) \
    X(int, next, (lua_State *, int)) \
    X(int, pcall, (lua_State *, int, int, int)) \
    X(void, pushboolean, (lua_State *, int)) \
    X(void, pushcclosure, (lua_State *, int (*)(lua_State *), int)) \
    X(void, pushlightuserdata, (lua_State *, void *)) \
    X(void, pushlstring, (lua_State *, const char *, size_t)) \
    X(void, pushnil, (lua_State *)) \
    X(void, pushnumber, (lua_State *, double)) \
    X(void, pushvalue, (lua_State *, int)) \
    X(int, rawequal, (lua_State *, int, int)) \
    X(void, rawget, (lua_State *, int)) \
    X(void, rawgeti, (lua_State *, int, int)) \
    X(void, rawset, (lua_State *, int)) \
    X(void, rawseti, (lua_State *, int, int)) \
    X(void, replace, (lua_State *, int)) \
    X(void, settop, (lua_State *, int)) \
    X(int, toboolean, (lua_State *, int)) \
    X(const char *, tolstring, (lua_State *, int, size_t *)) \
    X(double, tonumber, (lua_State *, int)) \
    X(void *, touserdata, (lua_State *, int)) \
    X(int, type, (lua_State *, int))

#define DECLARE(result, name, parameters) result(*name) parameters;
extern struct lua_functions {
    FUNCTIONS(DECLARE)
} lua;

/* The output of the libraries. */
#define SMALL_BYTES 8192
#define OUTPUT_MAX (16 << 20) /* Shared subtables can make the output huge, and only Lua code is interruptible. */

/* A text that is being written. `size` also counts the bytes for which there is no room. */
typedef struct {
    char *start;
    size_t size, room;
} Text;

/* Append bytes, and return 1. */
static inline int add(Text *text, const char *bytes, size_t length)
{
    if (text->size + length <= text->room)
        memcpy(text->start + text->size, bytes, length);
    text->size += length;
    return 1;
}
