/* Glob patterns. patterns.py describes the functions. */

#include "kernel.h"

#define STARS_MAX 1000

typedef struct {
    const unsigned char *at, *end;
} Text;

static Text text_of(PyObject *bytes)
{
    const unsigned char *start = (const unsigned char *)PyBytes_AS_STRING(bytes);
    return (Text){start, start + PyBytes_GET_SIZE(bytes)};
}

static int folded(unsigned char byte, int ignore_case)
{
    int character = (signed char)byte;
    if (!ignore_case)
        return character;
    if (character < -1)
        return byte;
    return character >= 'A' && character <= 'Z' ? character + 32 : character;
}

/* Move the pattern past the class whose bracket has been read. Return whether the class contains the byte. */
static int read_class(Text *pattern, unsigned char byte, int ignore_case)
{
    const unsigned char *at = pattern->at, *end = pattern->end;
    int is_negated = at < end && *at == '^', is_found = 0, character = folded(byte, ignore_case);
    for (at += is_negated; at < end && *at != ']'; at++) {
        if (*at == '\\' && end - at > 1) {
            is_found |= *++at == byte;
        } else if (end - at > 2 && at[1] == '-') {
            int is_reversed = (signed char)at[0] > (signed char)at[2];
            int low = folded(at[is_reversed ? 2 : 0], ignore_case), high = folded(at[is_reversed ? 0 : 2], ignore_case);
            is_found |= low <= character && character <= high;
            at += 2;
        } else {
            is_found |= folded(*at, ignore_case) == character;
        }
    }
    pattern->at = at + (at < end);
    return is_found != is_negated;
}

/* Move the pattern past one class or character. Return whether that matches the byte. */
static int step(Text *pattern, unsigned char byte, int ignore_case)
{
    unsigned char wanted = *pattern->at++;
    if (wanted == '?')
        return 1;
    if (wanted == '[')
        return read_class(pattern, byte, ignore_case);
    if (wanted == '\\' && pattern->at < pattern->end)
        wanted = *pattern->at++;
    return wanted == byte || (ignore_case && folded(wanted, 1) == folded(byte, 1));
}

/* Return the length of the text before the next special character. */
static size_t literal_size(Text pattern)
{
    const unsigned char *at = pattern.at;
    while (at < pattern.end && *at != '*' && *at != '?' && *at != '[' && *at != '\\')
        at++;
    return (size_t)(at - pattern.at);
}

static int is_match(Text pattern, Text name, int ignore_case)
{
    if (name.at == name.end)
        return pattern.at == pattern.end || (pattern.end - pattern.at == 1 && *pattern.at == '*');
    const unsigned char *literal = NULL, *retry = NULL; /* The text after the last star, and where it was tried last. */
    size_t size = 0;
    for (int stars = 0;;) {
        int has_name_ended = name.at == name.end;
        if (pattern.at < pattern.end && *pattern.at == '*') {
            while (pattern.at < pattern.end && *pattern.at == '*')
                pattern.at++;
            if (pattern.at == pattern.end || ++stars > STARS_MAX)
                return pattern.at == pattern.end;
            literal = pattern.at;
            size = ignore_case ? 0 : literal_size(pattern); /* memmem knows no case. */
            retry = name.at;
            if (literal + size == pattern.end)
                return (size_t)(name.end - retry) >= size && memcmp(name.end - size, literal, size) == 0;
        } else if (pattern.at < pattern.end && !has_name_ended && step(&pattern, *name.at, ignore_case)) {
            name.at++;
            continue;
        } else if (!stars || has_name_ended) {
            return has_name_ended && pattern.at == pattern.end;
        } else {
            retry++;
        }
        if (size && (retry = memmem(retry, (size_t)(name.end - retry), literal, size)) == NULL)
            return 0;
        pattern.at = literal + size;
        name.at = retry + size;
    }
}

PyObject *glob_matches(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs < 2 || nargs > 3 || !PyBytes_Check(args[0]) || !PyBytes_Check(args[1]) ||
        (nargs == 3 && !PyBool_Check(args[2])))
        return misused("glob_matches(pattern: bytes, name: bytes, ignore_case: bool = False)");
    return PyBool_FromLong(is_match(text_of(args[0]), text_of(args[1]), nargs == 3 && args[2] == Py_True));
}

PyObject *matches_any(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    const char *usage = "matches_any(patterns: list[bytes], name: bytes)";
    if (nargs != 2 || !PyList_Check(args[0]) || !PyBytes_Check(args[1]))
        return misused(usage);
    for (Py_ssize_t index = 0; index < PyList_GET_SIZE(args[0]); index++) {
        PyObject *pattern = PyList_GET_ITEM(args[0], index);
        if (!PyBytes_Check(pattern))
            return misused(usage);
        if (is_match(text_of(pattern), text_of(args[1]), 0))
            Py_RETURN_TRUE;
    }
    Py_RETURN_FALSE;
}
