/* cjson.encode and cjson.decode in C, for usual documents and the default options.
 *
 * The reference is store/scripting/libraries/cjson.lua. It also does what these functions refuse by returning nothing:
 * errors, deep nesting, sparse arrays, and keys of other types. Their arguments are the value or the text, and
 * cjson.null.
 *
 * They use nothing of Python. Lua owns all their memory, so its errors may longjmp past them.
 */

#include "lua_api.h"

#define DEPTH_MAX 32 /* as in cjson.lua */
#define SLOTS_MAX (3 * DEPTH_MAX + 8)
#define JSON_NULL 2 /* its position on the stack */

static const char ESCAPED[] = "\"\\/\b\t\n\f\r", LETTERS[] = "\"\\/btnfr";

static int add_quoted(lua_State *L, Text *text, int index)
{
    size_t length;
    const char *at = lua.tolstring(L, index, &length), *known;
    char code[8];
    add(text, "\"", 1);
    for (const char *end = at + length; at < end; at++) {
        if ((unsigned char)*at >= ' ' && *at != '"' && *at != '\\' && *at != '/' && *at != 127)
            add(text, at, 1);
        else if ((known = memchr(ESCAPED, *at, sizeof ESCAPED - 1)) != NULL)
            add(text, (char[]){'\\', LETTERS[known - ESCAPED]}, 2);
        else
            add(text, code, sprintf(code, "\\u%04x", (unsigned char)*at));
    }
    return add(text, "\"", 1);
}

/* Append the value on top of the stack. Return 0 if it is unusual. */
static int add_value(lua_State *L, Text *text, int depth)
{
    int type = lua.type(L, -1), count = 0, is_array = 0;
    char digits[32];
    if (type == STRING)
        return add_quoted(L, text, -1);
    if (type == NUMBER)
        return isfinite(lua.tonumber(L, -1)) && add(text, digits, sprintf(digits, "%.14g", lua.tonumber(L, -1)));
    if (type == BOOLEAN)
        return lua.toboolean(L, -1) ? add(text, "true", 4) : add(text, "false", 5);
    if (type != TABLE || depth == DEPTH_MAX)
        return lua.rawequal(L, -1, JSON_NULL) && add(text, "null", 4);
    for (lua.pushnil(L); lua.next(L, -2); lua.settop(L, -2)) {
        int key_type = lua.type(L, -2);
        if (++count == 1)
            is_array = key_type == NUMBER;
        add(text, count > 1 ? "," : is_array ? "[" : "{", 1);
        int has_key = is_array ? key_type == NUMBER && lua.tonumber(L, -2) == count
                               : key_type == STRING && add_quoted(L, text, -2) && add(text, ":", 1);
        if (!has_key || !add_value(L, text, depth + 1) || text->size > OUTPUT_MAX)
            return 0;
    }
    return count == 0 ? add(text, "{}", 2) : add(text, is_array ? "]" : "}", 1);
}

FOR_LUA int to_json(lua_State *L)
{
    char small[SMALL_BYTES];
    Text text = {small, 0, sizeof small};
    while (lua.checkstack(L, SLOTS_MAX) && (lua.pushvalue(L, 1), add_value(L, &text, 0))) {
        if (text.size <= text.room) {
            lua.pushlstring(L, text.start, text.size);
            return 1;
        }
        text = (Text){lua.newuserdata(L, text.size), 0, text.size}; /* The size is known now. */
    }
    return 0;
}

/* The readers return the position after what they have read, or NULL. They stop at the zero that ends a Lua string. */

static inline const char *skip_blanks(const char *at)
{
    while (*at == ' ' || *at == '\n' || *at == '\t' || *at == '\r')
        at++;
    return at;
}

/* Return the number in an escape such as \u00e9, or -1. */
static long code_at(const char *at)
{
    char digits[5] = "";
    if (at[0] != '\\' || at[1] != 'u' || strspn(at + 2, "0123456789abcdefABCDEF") < 4)
        return -1;
    return strtol(memcpy(digits, at + 2, 4), NULL, 16);
}

/* Append the character of such an escape, or of a pair of surrogates, in UTF-8. */
static const char *add_unicode(Text *text, const char *at)
{
    long code = code_at(at), low;
    if (code >= 0xD800 && code < 0xDC00 && (low = code_at(at += 6)) >= 0xDC00 && low < 0xE000)
        code = 0x10000 + (code - 0xD800) * 1024 + (low - 0xDC00);
    if (code < 0 || (code >= 0xD800 && code < 0xE000))
        return NULL;
    int more = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
    add(text, (char[]){"\0\xC0\xE0\xF0"[more] | code >> 6 * more}, 1);
    while (more-- > 0)
        add(text, (char[]){0x80 | (code >> 6 * more & 63)}, 1);
    return at + 6;
}

static const char *push_string(lua_State *L, const char *at, Text *text)
{
    const char *known;
    for (text->size = 0; *at != '"';) {
        if (*at != '\\' && *at != 0)
            add(text, at++, 1);
        else if (*at == '\\' && (known = memchr(LETTERS, at[1], sizeof LETTERS - 1)) != NULL)
            add(text, &ESCAPED[known - LETTERS], 1), at += 2;
        else if ((at = add_unicode(text, at)) == NULL)
            return NULL;
    }
    lua.pushlstring(L, text->start, text->size);
    return at + 1;
}

/* Push the value at this position. `text` has room for any of its strings. */
static const char *push_value(lua_State *L, const char *at, Text *text, int depth)
{
    char first = *(at = skip_blanks(at)), last = first == '{' ? '}' : ']', *end;
    if (first == '"')
        return push_string(L, at + 1, text);
    if (first == '-' || (first >= '0' && first <= '9'))
        return lua.pushnumber(L, strtod(at, &end)), end > at ? end : NULL;
    if (first == 'n')
        return lua.pushvalue(L, JSON_NULL), strncmp(at, "null", 4) ? NULL : at + 4;
    if (first == 't' || first == 'f')
        return lua.pushboolean(L, first == 't'), !strncmp(at, "true", 4) ? at + 4 : !strncmp(at, "false", 5) ? at + 5 : NULL;
    if ((first != '{' && first != '[') || depth == DEPTH_MAX)
        return NULL;
    lua.createtable(L, 0, 0);
    if (*(at = skip_blanks(at + 1)) == last)
        return at + 1;
    for (int count = 1;; count++, at = skip_blanks(at + 1)) {
        if (first == '[')
            lua.pushnumber(L, count);
        else if (*at != '"' || (at = push_string(L, at + 1, text)) == NULL || *(at = skip_blanks(at)) != ':')
            return NULL;
        if ((at = push_value(L, at + (first == '{'), text, depth + 1)) == NULL)
            return NULL;
        lua.rawset(L, -3);
        if (*(at = skip_blanks(at)) != ',')
            return *at == last ? at + 1 : NULL;
    }
}

FOR_LUA int from_json(lua_State *L)
{
    char small[SMALL_BYTES];
    size_t length;
    const char *start = lua.tolstring(L, 1, &length);
    Text text = {length <= sizeof small ? small : lua.newuserdata(L, length), 0, length};
    const char *end = lua.checkstack(L, SLOTS_MAX) ? push_value(L, start, &text, 0) : NULL;
    return end != NULL && skip_blanks(end) == start + length;
}
