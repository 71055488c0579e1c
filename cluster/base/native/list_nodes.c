/* The nodes of long lists in files, written and read without an object for each element. See list_layout() in
 * store/persistence/rdb_layouts.py. The functions that write take what ListValue.pieces() returns.
 */

#include "snapshots.h"

#define ENTRY_OVERHEAD 8 /* as in snapshots.py */
#define TAG_BYTES 5      /* marshal writes a tag and four bytes of length before a list and before each text */
#define NODE_ELEMENTS 128 /* as in lists.py */
#define NODE_BYTES 8192

/* Return 0 with an exception set to end the walk. */
typedef int Visitor(void *state, const uint8_t *text, size_t size);

static int refuse(void)
{
    PyErr_SetString(PyExc_TypeError, "these are no pieces of a list");
    return 0;
}

static inline int walk(PyObject *pieces, Visitor *visit, void *state)
{
    if (!PyList_Check(pieces))
        return refuse();
    for (Py_ssize_t number = 0; number < PyList_GET_SIZE(pieces); number++) {
        PyObject *piece = PyList_GET_ITEM(pieces, number), *node;
        Py_ssize_t first, stop;
        if (!PyTuple_Check(piece) || !PyArg_ParseTuple(piece, "Onn", &node, &first, &stop) || first < 0)
            return refuse();
        if (!PyBytes_Check(node)) {
            if (!PyList_Check(node) || stop > PyList_GET_SIZE(node))
                return refuse();
            for (; first < stop; first++) {
                PyObject *text = PyList_GET_ITEM(node, first);
                if (!PyBytes_Check(text))
                    return refuse();
                if (!visit(state, (uint8_t *)PyBytes_AS_STRING(text), (size_t)PyBytes_GET_SIZE(text)))
                    return 0;
            }
            continue;
        }
        const uint8_t *bytes = (uint8_t *)PyBytes_AS_STRING(node);
        size_t at = TAG_BYTES, total = (size_t)PyBytes_GET_SIZE(node);
        for (Py_ssize_t index = 0; index < stop; index++) {
            if (at + TAG_BYTES > total)
                return refuse();
            const uint8_t *tag = bytes + at;
            size_t size = tag[1] | tag[2] << 8 | tag[3] << 16 | (size_t)tag[4] << 24;
            if (size > total - at - TAG_BYTES)
                return refuse();
            if (index >= first && !visit(state, tag + TAG_BYTES, size))
                return 0;
            at += TAG_BYTES + size;
        }
    }
    return 1;
}

typedef struct {
    size_t most_bytes, most_entries; /* of a node */
    size_t position, size, count;
    PyObject *bounds;
} Cutting;

static int end_node(Cutting *cutting)
{
    cutting->size = cutting->count = 0;
    return append_new(cutting->bounds, PyLong_FromSize_t(cutting->position));
}

static inline int cut(void *state, const uint8_t *text, size_t size)
{
    Cutting *cutting = state;
    size += ENTRY_OVERHEAD;
    int is_full = cutting->size + size > cutting->most_bytes || cutting->count == cutting->most_entries;
    if (is_full && cutting->count && !end_node(cutting))
        return 0;
    cutting->size += size;
    cutting->count++;
    cutting->position++;
    return 1;
}

/* list_bounds(pieces, node_bytes, node_entries): return the end of each node. An entry limit of 0 means none. */
PyObject *list_bounds(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 3)
        return refuse(), NULL;
    Cutting cutting = {.most_bytes = PyLong_AsSize_t(args[1]), .most_entries = PyLong_AsSize_t(args[2])};
    if (PyErr_Occurred() || !(cutting.bounds = PyList_New(0)))
        return NULL;
    if (!walk(args[0], cut, &cutting) || (cutting.count && !end_node(&cutting)))
        Py_CLEAR(cutting.bounds);
    return cutting.bounds;
}

typedef struct {
    size_t count;
    Output out;
} Packing;

static inline int pack(void *state, const uint8_t *text, size_t size)
{
    Packing *packing = state;
    packing->count++;
    return append_entry(&packing->out, text, size);
}

/* list_node(pieces): return the elements as a listpack. */
PyObject *list_node(PyObject *module, PyObject *pieces)
{
    Packing packing;
    begin(&packing.out);
    packing.count = 0;
    packing.out.size = LISTPACK_HEADER_BYTES;
    return finish(&packing.out, walk(pieces, pack, &packing) && close_listpack(&packing.out, packing.count));
}

static inline int append_tag(Output *out, uint8_t tag, size_t size)
{
    uint8_t bytes[TAG_BYTES] = {tag, (uint8_t)size, (uint8_t)(size >> 8), (uint8_t)(size >> 16), (uint8_t)(size >> 24)};
    return append_bytes(out, bytes, TAG_BYTES);
}

/* Append the next `count` entries of a listpack as a node. Return 0 if they are corrupt, or with an exception set. */
static int append_node(Output *out, const uint8_t *data, size_t last, size_t *position, size_t count)
{
    int done = append_tag(out, '[', count);
    for (Entry entry; done && count; count--) {
        uint8_t digits[INT64_TEXT_MAX_BYTES];
        if (!next_entry(data, last, position, &entry))
            return 0;
        spell(&entry, digits);
        done = append_tag(out, 's', entry.length) && append_bytes(out, entry.text, entry.length);
    }
    return done;
}

PyObject *node_of_pack(const Pack *pack, size_t first, size_t count)
{
    size_t position = pack_offset(pack, first);
    Output out;
    begin(&out);
    int done = kind_of(pack) == LIST && append_node(&out, pack->data, pack->last, &position, count);
    if (!done && !PyErr_Occurred())
        refuse();
    return finish(&out, done);
}

/* packed_nodes(listpack): see snapshots.py. The nodes get equal shares of the elements. */
PyObject *packed_nodes(PyObject *module, PyObject *listpack)
{
    if (!PyBytes_Check(listpack))
        return refuse(), NULL;
    const uint8_t *data = (uint8_t *)PyBytes_AS_STRING(listpack);
    size_t size = (size_t)PyBytes_GET_SIZE(listpack), position = LISTPACK_HEADER_BYTES;
    size_t left = size > position ? data[4] | (size_t)data[5] << 8 : 0;
    if (left < NODE_ELEMENTS / 2 || size > left * (NODE_BYTES / NODE_ELEMENTS) ||
        read_little_endian(data, 4) != (int64_t)size || data[size - 1] != LISTPACK_END)
        Py_RETURN_NONE;
    PyObject *nodes = PyList_New(0);
    int suits = nodes != NULL;
    Output out;
    begin(&out);
    for (size_t count; suits && left; left -= count, out.size = 0) {
        count = left / ((left + NODE_ELEMENTS - 1) / NODE_ELEMENTS);
        suits = append_node(&out, data, size - 1, &position, count) &&
                append_new(nodes, Py_BuildValue("(y#n)", out.bytes, (Py_ssize_t)out.size, (Py_ssize_t)count));
    }
    end(&out);
    if (suits && position == size - 1)
        return nodes;
    Py_XDECREF(nodes);
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

/* untrack_list(elements): see snapshots.py. */
PyObject *untrack_list(PyObject *module, PyObject *elements)
{
    if (!PyList_CheckExact(elements))
        return refuse(), NULL;
    PyObject_GC_UnTrack(elements);
    return Py_NewRef(elements);
}
