/* Fast paths for the Lua libraries cmsgpack, struct and bit, and for the replies of scripts. The references are in
 * store/scripting/libraries and in store/scripting/sandbox/replies.lua.
 *
 * A fast path returns the number of its results, or DECLINED for errors and rare input. The reference then gets the
 * same arguments, so all error messages come from there.
 *
 * They use nothing of Python. Lua owns all their memory, so its errors may longjmp past them.
 */

#include "lua_api.h"

#define DECLINED (-1)
#define NESTING_MAX 16 /* as in cmsgpack.lua */
#define VALUES_MAX 64  /* arguments or results of a call */
#define SLOTS_MAX (VALUES_MAX + 3 * NESTING_MAX + 8)

typedef struct {
    const uint8_t *at, *end;
} Bytes;

/* Numbers as bytes --------------------------------------------------------------------------------------------------- */

typedef enum { UNSIGNED, SIGNED, REAL } Form;

static int add_bits(Text *text, uint64_t bits, size_t size, int is_big)
{
    char bytes[8];
    for (size_t index = 0; index < size; index++)
        bytes[is_big ? size - 1 - index : index] = (char)(bits >> 8 * index);
    return add(text, bytes, size);
}

typedef union {
    float number;
    uint32_t bits;
} Float;

typedef union {
    double number;
    uint64_t bits;
} Double;

static uint64_t bits_of_real(double number, size_t size)
{
    return size == 4 ? (Float){(float)number}.bits : (Double){number}.bits;
}

/* Read a number of 1 to 8 bytes. Return 0 if they are missing, or for NaN, whose payload the reference drops. */
static int take_number(Bytes *in, size_t size, int is_big, Form form, double *number)
{
    uint64_t bits = 0;
    size_t unused = 64 - 8 * size;
    if ((size_t)(in->end - in->at) < size)
        return 0;
    for (size_t index = 0; index < size; index++)
        bits = bits << 8 | in->at[is_big ? index : size - 1 - index];
    in->at += size;
    *number = form == UNSIGNED ? (double)bits
              : form == SIGNED ? (double)((int64_t)(bits << unused) >> unused)
              : size == 4      ? (Float){.bits = (uint32_t)bits}.number
                               : (Double){.bits = bits}.number;
    return !isnan(*number);
}

static int push_number(lua_State *L, Bytes *in, size_t size, int is_big, Form form)
{
    double number;
    if (!take_number(in, size, is_big, form, &number))
        return 0;
    lua.pushnumber(L, number);
    return 1;
}

static int push_bytes(lua_State *L, Bytes *in, double size)
{
    if (!(size >= 0 && size <= (double)(in->end - in->at)))
        return 0;
    lua.pushlstring(L, (const char *)in->at, (size_t)size);
    in->at += (size_t)size;
    return 1;
}

/* Arguments and results ---------------------------------------------------------------------------------------------- */

static int string_at(lua_State *L, int index, Bytes *bytes)
{
    size_t size;
    if (lua.type(L, index) != STRING) /* lua_tolstring would replace a number by its text. */
        return 0;
    bytes->at = (const uint8_t *)lua.tolstring(L, index, &size);
    bytes->end = bytes->at + size;
    return 1;
}

static int number_at(lua_State *L, int index, double *number)
{
    *number = lua.tonumber(L, index);
    return *number != 0 ? !isnan(*number) : lua.isnumber(L, index);
}

/* Push the string that `write` makes of the arguments. A long one needs a second pass, when its size is known. */
static int push_written(lua_State *L, int count, int write(lua_State *, int, Text *))
{
    char small[SMALL_BYTES];
    Text text = {small, 0, sizeof small};
    while (lua.checkstack(L, SLOTS_MAX) && write(L, count, &text)) {
        if (text.size <= text.room) {
            lua.pushlstring(L, text.start, text.size);
            return 1;
        }
        text = (Text){lua.newuserdata(L, text.size), 0, text.size};
    }
    return DECLINED;
}

/* cmsgpack ----------------------------------------------------------------------------------------------------------- */

static int add_coded(Text *text, size_t code, uint64_t bits, size_t size)
{
    return add(text, (char[]){(char)code}, 1) && (!size || add_bits(text, bits, size, 1));
}

/* Append the length of a string, an array or a map. The code for 32 bits follows the one for 16 bits. */
static int add_length(Text *text, size_t code_16, size_t length)
{
    return length >> 16 ? add_coded(text, code_16 + 1, length, 4) : add_coded(text, code_16, length, 2);
}

static int add_packed_number(Text *text, double number)
{
    if (!(number >= -TWO_63 && number < TWO_63) || (double)(int64_t)number != number) {
        volatile float rounded = (float)number; /* x87 would keep the precision of a double. */
        size_t size = rounded == number ? 4 : 8;
        return !isnan(number) && add_coded(text, size == 4 ? 0xCA : 0xCB, bits_of_real(number, size), size);
    }
    int64_t whole = (int64_t)number;
    if (whole >= -32 && whole < 128)
        return add_coded(text, (uint8_t)whole, 0, 0);
    uint64_t needed = whole < 0 ? ~(uint64_t)whole << 1 : (uint64_t)whole;
    size_t width = (needed > UINT8_MAX) + (needed > UINT16_MAX) + (needed > UINT32_MAX);
    return add_coded(text, (whole < 0 ? 0xD0 : 0xCC) + width, (uint64_t)whole, (size_t)1 << width);
}

/* Set the number of pairs in a table, and return whether its keys are the numbers from 1 on. */
static int measure_table(lua_State *L, int index, int *count)
{
    double greatest = 0;
    int is_array = 1;
    for (*count = 0, lua.pushnil(L); lua.next(L, index); lua.settop(L, -2), ++*count) {
        double key = is_array && lua.type(L, -2) == NUMBER ? lua.tonumber(L, -2) : 0;
        is_array = key > 0 && key <= INT32_MAX && (int32_t)key == key;
        greatest = key > greatest ? key : greatest;
    }
    return is_array && greatest == *count;
}

static int add_packed(lua_State *L, int index, Text *text, int depth)
{
    int type = lua.type(L, index), count;
    if (text->size > OUTPUT_MAX)
        return 0;
    if (type == STRING) {
        size_t size;
        const char *bytes = lua.tolstring(L, index, &size);
        if (size < 256)
            add_coded(text, size < 32 ? 0xA0 + size : 0xD9, size, size >= 32);
        else
            add_length(text, 0xDA, size);
        return add(text, bytes, size);
    }
    if (type == NUMBER)
        return add_packed_number(text, lua.tonumber(L, index));
    if (type != TABLE || depth == NESTING_MAX)
        return add_coded(text, type != BOOLEAN ? 0xC0 : lua.toboolean(L, index) ? 0xC3 : 0xC2, 0, 0);
    int top = lua.gettop(L), is_array = measure_table(L, index, &count), done = 1;
    if (count < 16)
        add_coded(text, (is_array ? 0x90 : 0x80) + count, 0, 0);
    else
        add_length(text, is_array ? 0xDC : 0xDE, count);
    if (is_array) {
        for (int key = 1; done && key <= count; key++, lua.settop(L, top)) {
            lua.rawgeti(L, index, key);
            done = add_packed(L, top + 1, text, depth + 1);
        }
    } else {
        for (lua.pushnil(L); done && lua.next(L, index); lua.settop(L, top + 1))
            done = add_packed(L, top + 1, text, depth + 1) && add_packed(L, top + 2, text, depth + 1);
    }
    return done;
}

static int write_msgpack(lua_State *L, int count, Text *text)
{
    for (int index = 1; index <= count; index++)
        if (!add_packed(L, index, text, 0))
            return 0;
    return 1;
}

static int msgpack_pack(lua_State *L, int count)
{
    return push_written(L, count, write_msgpack);
}

static int push_unpacked(lua_State *L, Bytes *in, int depth);

/* The table grows as in the reference, because its size decides the order of `pairs`, and `#` if it has holes. */
static int push_table(lua_State *L, Bytes *in, double count, int is_array, int depth)
{
    if (depth == NESTING_MAX)
        return 0;
    lua.createtable(L, 0, 0);
    for (double key = 1; key <= count; key++) {
        if (is_array)
            lua.pushnumber(L, key);
        else if (!push_unpacked(L, in, depth + 1) || lua.type(L, -1) == NIL)
            return 0;
        if (!push_unpacked(L, in, depth + 1))
            return 0;
        lua.rawset(L, -3);
    }
    return 1;
}

static int push_unpacked(lua_State *L, Bytes *in, int depth)
{
    double length;
    if (in->at == in->end)
        return 0;
    unsigned code = *in->at++;
    if (code < 0x80 || code >= 0xE0)
        return lua.pushnumber(L, (int8_t)code), 1;
    if (code < 0xA0)
        return push_table(L, in, code & 15, code >= 0x90, depth);
    if (code < 0xC0)
        return push_bytes(L, in, code & 31);
    if (code == 0xC0)
        return lua.pushnil(L), 1;
    if (code == 0xC2 || code == 0xC3)
        return lua.pushboolean(L, code & 1), 1;
    if (code >= 0xCA && code <= 0xD3) /* As in Redis, uint64 is read as signed. */
        return push_number(L, in, 1u << (code & 3), 1, code < 0xCC ? REAL : code < 0xCF ? UNSIGNED : SIGNED);
    if (code >= 0xDC)
        return take_number(in, code & 1 ? 4 : 2, 1, UNSIGNED, &length) && push_table(L, in, length, code < 0xDE, depth);
    return code >= 0xD9 && take_number(in, 1u << (code - 0xD9), 1, UNSIGNED, &length) && push_bytes(L, in, length);
}

static int msgpack_unpack(lua_State *L, int count)
{
    Bytes in;
    int results = 0;
    if (!lua.checkstack(L, SLOTS_MAX) || !string_at(L, 1, &in) || in.end - in.at > OUTPUT_MAX)
        return DECLINED;
    for (; in.at < in.end; results++)
        if (results == VALUES_MAX || !push_unpacked(L, &in, 0))
            return DECLINED;
    return results;
}

/* struct ------------------------------------------------------------------------------------------------------------- */

typedef struct {
    Bytes format;
    int is_big;
    char letter; /* 'c', 's', 'n' for any number, or 0 at the end */
    size_t size;
    Form form;
} Option;

/* Read the next option. Return 0 at the end, and for padding, alignment, integers above 8 bytes and errors. */
static int next_option(Option *option)
{
    static const char LETTERS[] = "csfdbhilBHILT", SIZES[] = {1, 0, 4, 8, 1, 2, 4, 8, 1, 2, 4, 8, 8};
    const uint8_t *at = option->format.at;
    for (; *at == ' ' || *at == '<' || *at == '>'; at++)
        option->is_big = *at == ' ' ? option->is_big : *at == '>';
    char letter = option->letter = (char)*at++;
    const char *known = memchr(LETTERS, letter, sizeof SIZES);
    if (!known)
        return 0;
    option->size = (size_t)SIZES[known - LETTERS];
    if ((letter == 'c' || letter == 'i' || letter == 'I') && *at >= '0' && *at <= '9')
        for (option->size = 0; *at >= '0' && *at <= '9'; at++)
            if ((option->size = 10 * option->size + (*at - '0')) > OUTPUT_MAX)
                return 0;
    option->format.at = at;
    if (letter == 'c' || letter == 's')
        return 1;
    option->letter = 'n';
    option->form = letter == 'f' || letter == 'd' ? REAL : letter >= 'a' ? SIGNED : UNSIGNED;
    return option->size >= 1 && option->size <= 8;
}

static int add_field(lua_State *L, int index, const Option *option, Text *text)
{
    Bytes bytes;
    double number;
    if (option->letter != 'n') {
        if (!string_at(L, index, &bytes) || option->size > (size_t)(bytes.end - bytes.at))
            return 0;
        size_t size = option->size ? option->size : (size_t)(bytes.end - bytes.at);
        return add(text, (const char *)bytes.at, size + (option->letter == 's')); /* A zero follows Lua's strings. */
    }
    if (!number_at(L, index, &number) || fabs(number) >= TWO_63)
        return 0;
    uint64_t bits = option->form == REAL ? bits_of_real(number, option->size) : (uint64_t)(int64_t)number;
    return add_bits(text, bits, option->size, option->is_big);
}

static int write_struct(lua_State *L, int count, Text *text)
{
    Option option = {.is_big = 0};
    if (!string_at(L, 1, &option.format))
        return 0;
    for (int index = 2; next_option(&option); index++)
        if (index > count || !add_field(L, index, &option, text) || text->size > OUTPUT_MAX)
            return 0;
    return !option.letter;
}

static int struct_pack(lua_State *L, int count)
{
    return push_written(L, count, write_struct);
}

static int push_field(lua_State *L, Bytes *in, const Option *option, int has_previous)
{
    double size = (double)option->size;
    if (option->letter == 'n')
        return push_number(L, in, option->size, option->is_big, option->form);
    if (option->letter == 's')
        return push_bytes(L, in, (double)strlen((const char *)in->at)) && in->at++ < in->end;
    if (!option->size) { /* "c0" takes its size from the previous result, which it replaces. */
        if (!has_previous || !number_at(L, -1, &size))
            return 0;
        lua.settop(L, -2);
    }
    return push_bytes(L, in, size);
}

static int struct_unpack(lua_State *L, int count)
{
    Option option = {.is_big = 0};
    Bytes data;
    double offset = 1;
    if (!lua.checkstack(L, SLOTS_MAX) || !string_at(L, 1, &option.format) || !string_at(L, 2, &data) ||
        (count > 2 && !number_at(L, 3, &offset)) || offset < 1 || offset > (double)(data.end - data.at))
        return DECLINED;
    Bytes in = {data.at + (size_t)offset - 1, data.end};
    for (int fields = 0; next_option(&option); fields++)
        if (fields == VALUES_MAX || !push_field(L, &in, &option, fields > 0))
            return DECLINED;
    lua.pushnumber(L, (double)(in.at - data.at + 1));
    return option.letter ? DECLINED : lua.gettop(L) - count;
}

/* bit ---------------------------------------------------------------------------------------------------------------- */

static int bits_at(lua_State *L, int index, uint32_t *bits)
{
    double number;
    if (!number_at(L, index, &number))
        return 0;
    *bits = (uint32_t)(Double){number + 6755399441055744.0}.bits; /* See MAGIC in bit.lua. */
    return 1;
}

/* Define a function that combines its first `used` arguments from left to right, and applies `finish`. */
#define BIT_FUNCTION(name, used, combine, finish) \
    static int name(lua_State *L, int count) \
    { \
        uint32_t a, b; \
        if (!bits_at(L, 1, &a)) \
            return DECLINED; \
        for (int index = 2; index <= (used); index++, a = (combine)) \
            if (!bits_at(L, index, &b)) \
                return DECLINED; \
        lua.pushnumber(L, (int32_t)(finish)); \
        return 1; \
    }

BIT_FUNCTION(tobit, 1, b, a)
BIT_FUNCTION(bnot, 1, b, ~a)
BIT_FUNCTION(bswap, 1, b, __builtin_bswap32(a))
BIT_FUNCTION(band, count, a & b, a)
BIT_FUNCTION(bor, count, a | b, a)
BIT_FUNCTION(bxor, count, a ^ b, a)
BIT_FUNCTION(lshift, 2, a << (b & 31), a)
BIT_FUNCTION(rshift, 2, a >> (b & 31), a)
BIT_FUNCTION(arshift, 2, (uint32_t)((int32_t)a >> (b & 31)), a)
BIT_FUNCTION(rol, 2, a << (b & 31) | a >> (-b & 31), a)
BIT_FUNCTION(ror, 2, a >> (b & 31) | a << (-b & 31), a)

/* Replies ------------------------------------------------------------------------------------------------------------ */

static int add_line(Text *text, char kind, int64_t number)
{
    char line[24], *end = line + sizeof line - 2, *at = memcpy(end, "\r\n", 2);
    for (int64_t rest = number; at == end || rest != 0; rest /= 10)
        *--at = (char)('0' + llabs(rest % 10));
    if (number < 0)
        *--at = '-';
    *--at = kind;
    return add(text, at, (size_t)(end + 2 - at));
}

/* Append the table {ok = text}, which is at `index` and has one pair. */
static int add_status(lua_State *L, int index, Text *text)
{
    Bytes key, status;
    lua.pushnil(L);
    lua.next(L, index);
    if (!string_at(L, -2, &key) || key.end - key.at != 2 || memcmp(key.at, "ok", 2) || !string_at(L, -1, &status))
        return 0;
    size_t size = (size_t)(status.end - status.at);
    return strcspn((const char *)status.at, "\r\n") == size && add(text, "+", 1) &&
           add(text, (const char *)status.at, size) && add(text, "\r\n", 2);
}

/* Append a string, a number, a status or an array of them. They are the same in both versions of RESP. */
static int add_reply(lua_State *L, int index, Text *text, int depth)
{
    Bytes bytes;
    int type = lua.type(L, index), top = lua.gettop(L), count;
    if (string_at(L, index, &bytes))
        return add_line(text, '$', bytes.end - bytes.at) &&
               add(text, (const char *)bytes.at, (size_t)(bytes.end - bytes.at)) && add(text, "\r\n", 2);
    if (type == NUMBER) {
        double number = lua.tonumber(L, index);
        return fabs(number) <= (double)LONG_MAX / 2 && add_line(text, ':', (int64_t)number); /* Lua prints a long. */
    }
    if (type != TABLE || depth == NESTING_MAX || lua.getmetatable(L, index))
        return 0;
    if (!measure_table(L, index, &count))
        return count == 1 && add_status(L, index, text);
    add_line(text, '*', count);
    for (int key = 1; key <= count; key++, lua.settop(L, top)) {
        lua.rawgeti(L, index, key);
        if (!add_reply(L, top + 1, text, depth + 1) || text->size > OUTPUT_MAX)
            return 0;
    }
    return 1;
}

static int write_reply(lua_State *L, int count, Text *text)
{
    return add_reply(L, 1, text, 0);
}

static int encode_reply(lua_State *L, int count)
{
    return push_written(L, count, write_reply);
}

/* Installation ------------------------------------------------------------------------------------------------------- */

typedef int FastPath(lua_State *L, int count);

static const struct {
    const char *name;
    FastPath *run;
} FAST_PATHS[] = {
    {"cmsgpack.pack", msgpack_pack}, {"cmsgpack.unpack", msgpack_unpack},
    {"struct.pack", struct_pack}, {"struct.unpack", struct_unpack},
    {"bit.tobit", tobit}, {"bit.bnot", bnot}, {"bit.bswap", bswap}, {"bit.band", band}, {"bit.bor", bor},
    {"bit.bxor", bxor}, {"bit.lshift", lshift}, {"bit.rshift", rshift}, {"bit.arshift", arshift}, {"bit.rol", rol},
    {"bit.ror", ror},
    {"reply", encode_reply},
};

/* The upvalues are the reference and the fast path. */
static int call_library(lua_State *L)
{
    FastPath **run = lua.touserdata(L, UPVALUE(2));
    int count = lua.gettop(L), results = count && count <= VALUES_MAX ? (*run)(L, count) : DECLINED;
    if (results != DECLINED)
        return results;
    lua.settop(L, count);
    lua.pushvalue(L, UPVALUE(1));
    lua.insert(L, 1);
    lua.call(L, count, ALL_RESULTS);
    return lua.gettop(L);
}

/* accelerate("bit.band", reference): return the function with its fast path, or nothing if it has none. */
FOR_LUA int accelerate(lua_State *L)
{
    for (size_t index = 0; index < sizeof FAST_PATHS / sizeof *FAST_PATHS; index++)
        if (!strcmp(FAST_PATHS[index].name, lua.tolstring(L, 1, NULL))) {
            *(FastPath **)lua.newuserdata(L, sizeof(FastPath *)) = FAST_PATHS[index].run;
            lua.pushcclosure(L, call_library, 2);
            return 1;
        }
    return 0;
}
