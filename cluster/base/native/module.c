/* The module cluster.base.native.kernel of the compiled build. kernel.py describes its functions. */

#include "snapshots.h"

#define SEVERAL(name) {#name, (PyCFunction)(void (*)(void))name, METH_FASTCALL, "See kernel.py."}
#define ONE(name) {#name, name, METH_O, "See kernel.py."}
#define NONE(name) {#name, name, METH_NOARGS, "See kernel.py."}

/* Classes and functions of the package with the same names. */
PyObject *RdbError, *DeepDamage, *PackedValue;

static PyObject *use_classes(PyObject *module, PyObject *arguments)
{
    PyObject **places[] = {&RdbError, &DeepDamage, &PackedValue};
    if (PyTuple_GET_SIZE(arguments) != sizeof places / sizeof *places)
        return misused("use_classes() takes the classes that choice.py names");
    for (size_t index = 0; index < sizeof places / sizeof *places; index++)
        Py_XSETREF(*places[index], Py_NewRef(PyTuple_GET_ITEM(arguments, (Py_ssize_t)index)));
    Py_RETURN_NONE;
}

static PyMethodDef functions[] = {
    SEVERAL(scan),
    ONE(share_names),
    ONE(bulk),
    ONE(bulk_array),
    SEVERAL(bulk_strings),
    SEVERAL(encode_writes),
    ONE(integer),
    ONE(format_double),
    ONE(simple_double),
    ONE(key_slot),
    ONE(range_edges),
    ONE(ranges_text),
    ONE(parse_int64),
    SEVERAL(add_decimals),
    ONE(register_of),
    SEVERAL(raise_sparse),
    SEVERAL(merge_registers),
    ONE(count_ranks),
    ONE(count_sparse_ranks),
    ONE(pack_registers),
    SEVERAL(count_bits),
    SEVERAL(count_fillers),
    SEVERAL(combine_bits),
    SEVERAL(first_of),
    SEVERAL(glob_matches),
    SEVERAL(matches_any),
    SEVERAL(receive),
    SEVERAL(send_reply),
    SEVERAL(ready_sockets),
    ONE(connect_lua),
    NONE(take_outcome),
    SEVERAL(run_script),
    {"use_classes", use_classes, METH_VARARGS, "See kernel.py."},
    {"cut_entries", cut_entries, METH_VARARGS, "See snapshots.py."},
    SEVERAL(compress),
    SEVERAL(decompress),
    SEVERAL(encode_strings),
    SEVERAL(encode_members),
    SEVERAL(encode_entries),
    SEVERAL(encode_commands),
    ONE(encode_listpack),
    SEVERAL(list_bounds),
    ONE(list_node),
    ONE(packed_nodes),
    ONE(untrack_list),
    SEVERAL(read_entries),
    SEVERAL(read_keys),
    SEVERAL(crc64),
    SEVERAL(pack_entries),
    ONE(unpack_entries),
    ONE(id_text),
    ONE(simple_id),
    {NULL, NULL, 0, NULL},
};

static struct PyModuleDef definition = {
    PyModuleDef_HEAD_INIT, "kernel", "The functions of kernel.py in C.", -1, functions, NULL, NULL, NULL, NULL,
};

PyMODINIT_FUNC PyInit_kernel(void)
{
    prepare_requests();
    PyObject *module = PyModule_Create(&definition);
    if (module != NULL && (!add_table_types(module) || !add_member_types(module) || !add_stream_type(module) ||
                           PyModule_AddObjectRef(module, "IS_COMPILED", Py_True) < 0))
        Py_CLEAR(module);
    return module;
}
