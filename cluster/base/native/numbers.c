/* Numbers in strings. kernel.py describes the functions. */

#include "snapshots.h"
#include <float.h>
#include <math.h>

#define DECIMAL_MAX_BYTES 64

PyObject *parse_int64(PyObject *module, PyObject *text)
{
    const char *bytes;
    size_t size;
    int64_t number;
    if (read_buffer(text, &bytes, &size) < 0)
        return NULL;
    return parse_integer((const uint8_t *)bytes, size, &number) ? PyLong_FromLongLong(number) : Py_NewRef(Py_None);
}

/* Read a short decimal number below 1e30. Return 0 for any other text. */
static int read_decimal(PyObject *bytes, long double *number)
{
    char *text = PyBytes_AS_STRING(bytes), *end;
    size_t size = PyBytes_GET_SIZE(bytes);
    if (size == 0 || size > DECIMAL_MAX_BYTES || strspn(text, "0123456789.+-eE") != size)
        return 0;
    errno = 0;
    *number = strtold(text, &end);
    return errno == 0 && end == text + size && fabsl(*number) < 1e30L;
}

PyObject *add_decimals(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    char text[DECIMAL_MAX_BYTES];
    long double left, right;
    if (nargs != 2 || !PyBytes_Check(args[0]) || !PyBytes_Check(args[1]))
        return misused("add_decimals() takes two texts");
    if (LDBL_MANT_DIG != 64 || !read_decimal(args[0], &left) || !read_decimal(args[1], &right))
        Py_RETURN_NONE;
    int size = snprintf(text, sizeof text, "%.17Lf", left + right);
    if (text[size - 18] != '.') /* The locale has another decimal point. */
        Py_RETURN_NONE;
    while (text[size - 1] == '0')
        size--;
    size -= text[size - 1] == '.';
    int is_minus_zero = size == 2 && text[0] == '-' && text[1] == '0';
    return PyBytes_FromStringAndSize(text + is_minus_zero, size - is_minus_zero);
}

/* Python's conversions of doubles calculate with numbers of any length. For usual scores, 128 bits give the same result. */

double parse_double(const char *text)
{
#ifdef __SIZEOF_INT128__
    uint64_t digits = 0, divisor = 0; /* The divisor is 0 before the point. */
    const char *at = text + (*text == '-');
    for (int count = 0; count < 19 && (Py_ISDIGIT(*at) || (*at == '.' && !divisor)); at++) { /* 19 digits fit. */
        divisor = *at == '.' ? 1 : divisor * 10;
        digits = *at == '.' ? digits : digits * 10 + (uint64_t)(*at - '0');
        count += *at != '.';
    }
    if (!*at && digits) {
        int shift = 64 + __builtin_clzll(digits);
        __uint128_t scaled = (__uint128_t)digits << shift;
        /* The quotient has at least 64 bits. Its last bit notes a remainder, so that it is rounded only once. */
        double size = divisor ? ldexp((double)(scaled / divisor | (scaled % divisor != 0)), -shift) : (double)digits;
        return *text == '-' ? -size : size;
    }
#endif
    return PyOS_string_to_double(text, NULL, NULL);
}

PyObject *double_text(double value)
{
#ifdef __SIZEOF_INT128__
    if (fabs(value) >= 1e-3 && fabs(value) < 1e15) {
        int exponent, decimals = 0;
        __uint128_t scaled = (uint64_t)(frexp(fabs(value), &exponent) * 0x1p53);
        __uint128_t one = (__uint128_t)1 << (53 - exponent);
        for (; scaled < one * 10000000000000000; decimals++)
            scaled *= 10;
        uint64_t digits = (uint64_t)(scaled >> (53 - exponent));
        digits += (scaled & (one - 1)) + (digits & 1) > one / 2; /* A half is rounded to the even digit. */
        for (; decimals && digits % 10 == 0; decimals--)
            digits /= 10;
        char text[32], *at = text + sizeof text;
        for (; digits || decimals >= 0; digits /= 10) {
            *--at = (char)('0' + digits % 10);
            if (--decimals == 0)
                *--at = '.';
        }
        if (value < 0)
            *--at = '-';
        return PyBytes_FromStringAndSize(at, text + sizeof text - at);
    }
#endif
    char *printed = PyOS_double_to_string(value, 'g', 17, 0, NULL);
    PyObject *text = printed ? PyBytes_FromString(printed) : NULL;
    PyMem_Free(printed);
    return text;
}

PyObject *simple_double(PyObject *module, PyObject *word)
{
    char *text;
    Py_ssize_t length;
    if (PyBytes_AsStringAndSize(word, &text, &length) < 0)
        return NULL;
    const char *number = text + (*text == '+' || *text == '-'), *at = number; /* A zero byte follows the text. */
    while (Py_ISDIGIT(*at))
        at++;
    if (at > number && *at == '.')
        while (Py_ISDIGIT(*++at))
            ;
    else if (!strcmp(number, "inf"))
        at += 3;
    if (at == number || at != text + length || length > DECIMAL_MAX_BYTES)
        Py_RETURN_NONE;
    double value = parse_double(text);
    return value == -1 && PyErr_Occurred() ? NULL : PyFloat_FromDouble(value);
}
