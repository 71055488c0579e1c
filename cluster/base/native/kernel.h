/* The functions of the module, by file, and what the files share. */

#ifndef HASHSLOT_KERNEL_H
#define HASHSLOT_KERNEL_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdint.h>

/* Functions with several arguments, and those with one or none. module.c gives them to Python. */
typedef PyObject *FastFunction(PyObject *module, PyObject *const *args, Py_ssize_t nargs);
typedef PyObject *Function(PyObject *module, PyObject *argument);

/* requests.c */
extern FastFunction scan, bulk_strings, encode_writes;
extern Function share_names, bulk, bulk_array, integer, format_double, key_slot;
/* numbers.c, registers.c */
extern FastFunction add_decimals, raise_sparse, merge_registers;
extern Function parse_int64, simple_double, register_of, count_ranks, count_sparse_ranks, pack_registers;
/* bit_loops.c */
extern FastFunction count_bits, count_fillers, combine_bits;
/* slot_ranges.c */
extern Function range_edges, ranges_text;
/* partial_sort.c */
extern FastFunction first_of;
/* patterns.c */
extern FastFunction glob_matches, matches_any;
/* sockets.c */
extern FastFunction receive, send_reply, ready_sockets;
/* script_calls.c, script_runs.c */
extern FastFunction run_script;
extern Function connect_lua, take_outcome;
/* lzf.c */
extern FastFunction compress, decompress;
/* listpack.c */
extern FastFunction read_entries;
extern Function encode_listpack;
/* list_nodes.c */
extern FastFunction list_bounds;
extern Function list_node, packed_nodes, untrack_list;
/* rdb_strings.c, rdb_writing.c, rdb_reading.c */
extern FastFunction encode_strings, encode_members, encode_entries, read_keys, crc64;
/* aof_commands.c */
extern FastFunction encode_commands;
/* packed.c */
extern FastFunction pack_entries;
extern Function unpack_entries;
/* stream_nodes.c */
extern Function id_text, simple_id;
/* rdb_cutting.c: it gets a tuple of its arguments. */
extern Function cut_entries;

/* requests.c: compute the tables that its functions need. */
void prepare_requests(void);

/* table.c: add the types Table and KeyClock, and EXPIRED. Return 0 with an exception set if that fails. */
int add_table_types(PyObject *module);
/* members.c: likewise add MemberTable, RankedTable and ABANDONED. */
int add_member_types(PyObject *module);
/* members.c: a list of containers that reclaim.py frees in steps, with their method drain(). */
extern PyObject *abandoned;
/* stream_nodes.c: the same for the type StreamNode. */
int add_stream_type(PyObject *module);

/* Refuse the arguments of a call with a TypeError, and return NULL. */
static inline PyObject *misused(const char *usage)
{
    PyErr_SetString(PyExc_TypeError, usage);
    return NULL;
}

/* Append a new object, which may be NULL, to a list, and release it. Return 0 if it was not added. */
static inline int append_new(PyObject *list, PyObject *object)
{
    int is_added = object && !PyList_Append(list, object);
    Py_XDECREF(object);
    return is_added;
}

/* Read bytes or a bytearray. Return -1 with an exception set for other objects. */
static inline int read_buffer(PyObject *value, const char **text, size_t *length)
{
    if (PyBytes_Check(value)) {
        *text = PyBytes_AS_STRING(value);
        *length = PyBytes_GET_SIZE(value);
    } else if (PyByteArray_Check(value)) {
        *text = PyByteArray_AS_STRING(value);
        *length = PyByteArray_GET_SIZE(value);
    } else {
        PyErr_SetString(PyExc_TypeError, "a string must be bytes or bytearray");
        return -1;
    }
    return 0;
}

/* numbers.c: parse a number whose text ends with a zero byte, and print one with 17 significant digits. Both may set an
 * exception. */
double parse_double(const char *text);
PyObject *double_text(double value);

/* requests.c: the hash slot of a key. */
#define SLOTS 16384
unsigned slot_of(const char *key, size_t size);

/* requests.c: return a new reference to a bytes object for an argument or a value. The texts of small numbers exist once,
 * as in Redis (OBJ_SHARED_INTEGERS), from their first use on. */
#define SHARED_NUMBERS 10000
extern PyObject *shared_numbers[SHARED_NUMBERS];
PyObject *new_text(const char *text, Py_ssize_t length);

/* requests.c: return a new reference to a name that share_names() has got, or NULL without an exception. */
PyObject *shared_name(const char *text, size_t length);

/* rdb_reading.c: return the text of an integer. Small integers share their texts. */
PyObject *integer_text(int64_t number);

#endif
