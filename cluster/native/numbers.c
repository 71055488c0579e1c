/* Numbers in strings. kernel.py describes the functions. */

#include "snapshots.h"
#include <float.h>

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
        return PyErr_Format(PyExc_TypeError, "add_decimals() takes two texts");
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
    double value = PyOS_string_to_double(text, NULL, NULL);
    return value == -1 && PyErr_Occurred() ? NULL : PyFloat_FromDouble(value);
}
