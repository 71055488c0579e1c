/* Partial sorting with Redis's order of equal elements. partial_sort.py describes the functions. */

#include "kernel.h"

#define INSERTION_BELOW 7
#define NINTHER_ABOVE 40

typedef struct {
    double key;
    Py_ssize_t position;
} Pair;

static inline void exchange(Pair *one, Pair *other, Py_ssize_t count)
{
    for (; count > 0; count--, one++, other++) {
        Pair kept = *one;
        *one = *other;
        *other = kept;
    }
}

static Pair *median(Pair *a, Pair *b, Pair *c)
{
    if (a->key < b->key)
        return b->key < c->key ? b : a->key < c->key ? c : a;
    return b->key > c->key ? b : a->key < c->key ? a : c;
}

static Pair *pivot_of(Pair *start, Py_ssize_t count)
{
    Pair *middle = start + count / 2, *right = start + count - 1;
    Py_ssize_t step = count / 8;
    if (count <= NINTHER_ABOVE)
        return count == INSERTION_BELOW ? middle : median(start, middle, right);
    return median(median(start, start + step, start + 2 * step), median(middle - step, middle, middle + step),
                  median(right - 2 * step, right - step, right));
}

/* Move the pairs before `wanted` to their final positions. Only the smaller part recurses, so the stack stays small.
 * NaN equals every key, so the scans cannot cross. */
static void sort(Pair *start, Pair *stop, const Pair *wanted)
{
    while (start < wanted && stop - start >= INSERTION_BELOW) {
        exchange(start, pivot_of(start, stop - start), 1);
        Pair *low = start + 1, *equal_end = low, *high = stop - 1, *equal_begin = high;
        for (;; exchange(low++, high--, 1)) {
            for (; low <= high && !(low->key > start->key); low++)
                if (!(low->key < start->key))
                    exchange(equal_end++, low, 1);
            for (; low <= high && !(high->key < start->key); high--)
                if (!(high->key > start->key))
                    exchange(equal_begin--, high, 1);
            if (low > high)
                break;
        }
        Py_ssize_t less = low - equal_end, greater = equal_begin - high;
        Py_ssize_t front = Py_MIN(equal_end - start, less), back = Py_MIN(stop - equal_begin - 1, greater);
        exchange(start, low - front, front);
        exchange(low, stop - back, back);
        if (less < greater) {
            sort(start, start + less, wanted);
            start = stop - greater;
        } else {
            sort(stop - greater, stop, wanted);
            stop = start + less;
        }
    }
    for (Pair *next = start; start < wanted && next < stop; next++)
        for (Pair *at = next; at > start && at[-1].key > at->key; at--)
            exchange(at - 1, at, 1);
}

PyObject *first_of(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    Py_ssize_t wanted;
    if (nargs != 2 || !PyList_Check(args[0]) || (wanted = PyNumber_AsSsize_t(args[1], NULL)) < 0)
        return misused("first_of() takes a list of numbers and a count");
    Py_ssize_t count = PyList_GET_SIZE(args[0]);
    Pair *pairs = PyMem_New(Pair, count);
    if (pairs == NULL)
        return PyErr_NoMemory();
    for (Py_ssize_t index = 0; index < count; index++)
        pairs[index] = (Pair){PyFloat_AsDouble(PyList_GET_ITEM(args[0], index)), index};
    wanted = Py_MIN(wanted, count);
    sort(pairs, pairs + count, pairs + wanted);
    PyObject *order = PyErr_Occurred() ? NULL : PyList_New(wanted);
    for (Py_ssize_t index = 0; order != NULL && index < wanted; index++)
        if (PyList_SetItem(order, index, PyLong_FromSsize_t(pairs[index].position)) < 0 || PyErr_Occurred())
            Py_CLEAR(order);
    PyMem_Free(pairs);
    return order;
}
