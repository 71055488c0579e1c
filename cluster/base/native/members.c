/* The members of large collections: sets, hashes with a text for each member, sorted sets with a score. members.py
 * describes the methods and is the reference.
 *
 * An entry is one block of memory with all its texts, so nothing here refers to a Python object. index.h finds entries
 * and lists them.
 *
 * The entries of a large collection pass to a new table in the list `abandoned`. reclaim.py frees them in steps.
 */

#include "members.h"
#include "snapshots.h"
#include <stddef.h>

#define PIECE_BYTES 65536
#define LARGE 8192 /* as in reclaim.py */

PyObject *abandoned;
static PyTypeObject members_type, ranked_type;

static inline size_t stored_size(PyObject *text)
{
    size_t size = (size_t)PyBytes_GET_SIZE(text);
    return 1 + (size < LONG_TEXT ? 0 : sizeof size) + size;
}

static char *write_text(char *at, PyObject *text)
{
    size_t size = (size_t)PyBytes_GET_SIZE(text);
    *at++ = (char)(size < LONG_TEXT ? size : LONG_TEXT);
    if (size >= LONG_TEXT) {
        memcpy(at, &size, sizeof size);
        at += sizeof size;
    }
    memcpy(at, PyBytes_AS_STRING(text), size);
    return at + size;
}

/* Return the text of a member, which follows it. */
static inline Text text_of(const Members *table, const Item *entry)
{
    Text member = member_of(table, entry);
    return read_text(member.bytes + member.size);
}

static size_t size_of(const Members *table, const Item *entry)
{
    Text last = table->kind == TEXTS ? text_of(table, entry) : member_of(table, entry);
    return rounded((size_t)(last.bytes + last.size - (const char *)entry));
}

static PyObject *value_of(const Members *table, const Item *entry)
{
    return table->kind == TEXTS    ? new_object(text_of(table, entry))
           : table->kind == RANKED ? PyFloat_FromDouble(score_of(entry))
                                   : Py_NewRef(Py_None);
}

/* Return a member and its value. */
static PyObject *item_of(const Members *table, const Item *entry)
{
    PyObject *member = new_object(member_of(table, entry)), *value = value_of(table, entry);
    PyObject *item = member && value ? PyTuple_New(2) : NULL;
    if (!item) {
        Py_XDECREF(member);
        Py_XDECREF(value);
        return NULL;
    }
    PyTuple_SET_ITEM(item, 0, member);
    PyTuple_SET_ITEM(item, 1, value);
    return item;
}

/* Changes ------------------------------------------------------------------------------------------------------------ */

Item **find_entry(const Members *table, PyObject *member)
{
    uint32_t hash = (uint32_t)PyObject_Hash(member);
    size_t size = (size_t)PyBytes_GET_SIZE(member);
    if (table->index.count)
        for (Item **at = bucket_of(&table->index, hash); *at; at = &(*at)->next)
            if ((*at)->hash == hash) {
                Text text = member_of(table, *at);
                if (text.size == size && !memcmp(text.bytes, PyBytes_AS_STRING(member), size))
                    return at;
            }
    return NULL;
}

/* Put an entry into the table. Return 0 if there is no memory: the entry is freed then. */
static int add_entry(Members *table, Item *entry)
{
    if (!has_room(&table->index) || (table->kind == RANKED && !add_to_order(table, entry, score_of(entry)))) {
        PyMem_Free(entry);
        return 0;
    }
    add_to_index(&table->index, entry);
    table->index.bytes += size_of(table, entry);
    return 1;
}

/* Add a member, which must be new. Return 0 if there is no memory. */
static int add_member(Members *table, PyObject *member, PyObject *text, double score)
{
    size_t size = offsetof(Item, bytes) + (table->kind == RANKED ? sizeof score : 0) + stored_size(member) +
                  (table->kind == TEXTS ? stored_size(text) : 0);
    Item *entry = PyMem_Malloc(rounded(size));
    if (!entry)
        return 0;
    entry->hash = (uint32_t)PyObject_Hash(member);
    char *at = entry->bytes;
    if (table->kind == RANKED) {
        memcpy(at, &score, sizeof score);
        at += sizeof score;
    }
    at = write_text(at, member);
    if (table->kind == TEXTS)
        write_text(at, text);
    return add_entry(table, entry);
}

/* Store another text. The entry may move. Return 0 if there is no memory. */
static int change_text(Members *table, Item **at, PyObject *text)
{
    Item *entry = *at;
    Text member = member_of(table, entry);
    size_t before = size_of(table, entry), start = (size_t)(member.bytes + member.size - (char *)entry);
    size_t size = rounded(start + stored_size(text));
    if (size != before) {
        entry = PyMem_Realloc(entry, size);
        if (!entry)
            return 0;
        *at = ENTRIES(&table->index)[entry->place] = entry;
        table->index.bytes += size - before; /* The difference may be negative: unsigned arithmetic wraps. */
    }
    write_text((char *)entry + start, text);
    return 1;
}

/* Store another score. Return 0 if there is no memory. */
static int change_score(Members *table, Item *entry, double score)
{
    if (score == score_of(entry))
        return 1;
    if (!add_to_order(table, entry, score))
        return 0;
    remove_from_order(table, entry);
    memcpy(entry->bytes, &score, sizeof score);
    return 1;
}

void free_entry(Members *table, Item **at)
{
    Item *entry = *at;
    table->index.bytes -= size_of(table, entry);
    remove_from_index(&table->index, at);
    PyMem_Free(entry);
}

static void remove_entry(Members *table, Item **at)
{
    if (table->order.count)
        remove_from_order(table, *at);
    free_entry(table, at);
}

/* Methods ------------------------------------------------------------------------------------------------------------ */

static int is_member(PyObject *member)
{
    if (PyBytes_Check(member))
        return 1;
    PyErr_SetString(PyExc_TypeError, "members are bytes");
    return 0;
}

static PyObject *get(Members *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs < 1 || nargs > 2)
        return misused("get(member: bytes, default: object = None)");
    if (!is_member(args[0]))
        return NULL;
    Item **at = find_entry(table, args[0]);
    return at ? value_of(table, *at) : Py_NewRef(nargs == 2 ? args[1] : Py_None);
}

static PyObject *set(Members *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 2 || !PyBytes_Check(args[0]) || (table->kind == TEXTS && !PyBytes_Check(args[1])))
        return misused("set(member: bytes, value: bytes | float | None)");
    double score = table->kind == RANKED ? PyFloat_AsDouble(args[1]) : 0;
    if (score == -1 && PyErr_Occurred())
        return NULL;
    Item **at = find_entry(table, args[0]);
    int is_stored = !at                      ? add_member(table, args[0], args[1], score)
                    : table->kind == TEXTS  ? change_text(table, at, args[1])
                    : table->kind == RANKED ? change_score(table, *at, score)
                                            : 1;
    return is_stored ? PyBool_FromLong(!at) : PyErr_NoMemory();
}

static PyObject *discard(Members *table, PyObject *member)
{
    if (!is_member(member))
        return NULL;
    Item **at = find_entry(table, member);
    if (at)
        remove_entry(table, at);
    return PyBool_FromLong(at != NULL);
}

/* Return the entry at a position, or NULL with an exception set. */
static Item *entry_at(const Members *table, PyObject *number)
{
    Py_ssize_t place = PyLong_AsSsize_t(number);
    if (place >= 0 && (size_t)place < table->index.count)
        return ENTRIES(&table->index)[place];
    if (!PyErr_Occurred())
        PyErr_SetString(PyExc_IndexError, "the table has no such place");
    return NULL;
}

static PyObject *member_at_place(Members *table, PyObject *place)
{
    const Item *entry = entry_at(table, place);
    return entry ? new_object(member_of(table, entry)) : NULL;
}

static PyObject *pop_at(Members *table, PyObject *place)
{
    const Item *entry = entry_at(table, place);
    PyObject *member = entry ? new_object(member_of(table, entry)) : NULL;
    if (member)
        remove_entry(table, reference_to(&table->index, entry));
    return member;
}

static PyObject *scanned_item(const void *table, const Item *entry)
{
    return item_of(table, entry);
}

static PyObject *scan_members(Members *table, PyObject *const *args, Py_ssize_t nargs)
{
    return scan_index(&table->index, scanned_item, table, args, nargs);
}

/* An iterator over all members, values or items. Without `read`, it yields pieces in RDB format. */
typedef PyObject *Reader(const Members *table, const Item *entry);
typedef struct {
    PyObject_HEAD
    Members *table;
    Reader *read;
    size_t place;
    uint64_t compress_up_to;
} Iterator;

static int append_rdb_text(Output *out, Text text, uint64_t compress_up_to)
{
    return append_string(out, (const uint8_t *)text.bytes, text.size, text.size <= compress_up_to);
}

static int append_rdb_item(Output *out, const Members *table, const Item *entry, uint64_t compress_up_to)
{
    char score[8];
    if (!append_rdb_text(out, member_of(table, entry), compress_up_to))
        return 0;
    if (table->kind == RANKED)
        return !PyFloat_Pack8(score_of(entry), score, 1) && append_bytes(out, score, sizeof score);
    return table->kind == ALONE || append_rdb_text(out, text_of(table, entry), compress_up_to);
}

static PyObject *next_piece(Iterator *iterator)
{
    const Members *table = iterator->table;
    const Place *place = NULL;
    size_t count = table->index.count, before = 0;
    int done = 1;
    Output out;
    begin(&out);
    for (; done && iterator->place < count && out.size < PIECE_BYTES; iterator->place++) {
        if (before) {
            place--;
            if (--before >= 8) /* Neighbours by score lie far apart in memory. */
                __builtin_prefetch(place[-8].entry->bytes);
        } else if (table->order.count) {
            place = place_at(&table->order, count - 1 - iterator->place, &before);
        }
        const Item *entry = place ? place->entry : ENTRIES(&table->index)[iterator->place];
        done = append_rdb_item(&out, table, entry, iterator->compress_up_to);
    }
    return finish(&out, done && out.size);
}

static PyObject *next(Iterator *iterator)
{
    const Index *index = &iterator->table->index;
    if (!iterator->read)
        return next_piece(iterator);
    return iterator->place < index->count ? iterator->read(iterator->table, ENTRIES(index)[iterator->place++]) : NULL;
}

static void free_iterator(Iterator *iterator)
{
    Py_DECREF(iterator->table);
    PyObject_Free(iterator);
}

static PyTypeObject iterator_type = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "cluster.base.native.kernel.MemberIterator",
    .tp_basicsize = sizeof(Iterator),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_dealloc = (destructor)free_iterator,
    .tp_iter = PyObject_SelfIter,
    .tp_iternext = (iternextfunc)next,
};

static PyObject *iterate_with(Members *table, Reader *read)
{
    Iterator *iterator = PyObject_New(Iterator, &iterator_type);
    if (iterator) {
        iterator->table = (Members *)Py_NewRef(table);
        iterator->read = read;
        iterator->place = 0;
    }
    return (PyObject *)iterator;
}

static PyObject *read_member(const Members *table, const Item *entry)
{
    return new_object(member_of(table, entry));
}

static PyObject *iterate(Members *table)
{
    return iterate_with(table, read_member);
}

static PyObject *items(Members *table, PyObject *Py_UNUSED(unused))
{
    return iterate_with(table, item_of);
}

static PyObject *values(Members *table, PyObject *Py_UNUSED(unused))
{
    return iterate_with(table, value_of);
}

static PyObject *rdb_pieces(Members *table, PyObject *limit)
{
    uint64_t compress_up_to = PyLong_AsUnsignedLongLong(limit);
    PyObject *iterator = PyErr_Occurred() ? NULL : iterate_with(table, NULL);
    if (iterator)
        ((Iterator *)iterator)->compress_up_to = compress_up_to;
    return iterator;
}

/* Add the next member of a file. Return 0 if it is incomplete, corrupt or repeated, perhaps with an exception set. */
static int load_member(Members *table, Input *in)
{
    PyObject *member = read_string(in), *text = NULL;
    double score = 0;
    int is_valid = member && !find_entry(table, member) && (table->kind != TEXTS || (text = read_string(in)));
    if (is_valid && table->kind == RANKED) {
        is_valid = in->end - in->at >= 8 && !isnan(score = PyFloat_Unpack8((const char *)in->at, 1));
        in->at += is_valid ? 8 : 0;
    }
    if (is_valid && !(is_valid = add_member(table, member, text, score)))
        PyErr_NoMemory();
    Py_XDECREF(member);
    Py_XDECREF(text);
    return is_valid;
}

static PyObject *load_rdb(Members *table, PyObject *args)
{
    const uint8_t *data;
    Py_ssize_t size, position, count;
    if (!PyArg_ParseTuple(args, "y#nn", &data, &size, &position, &count))
        return NULL;
    Input in = {data + (position < 0 || position > size ? size : position), data + size};
    for (; count > 0 && load_member(table, &in); count--)
        position = in.at - data;
    if (PyErr_Occurred() && !PyErr_ExceptionMatches(RdbError))
        return NULL;
    PyErr_Clear();
    return PyLong_FromSsize_t(position);
}

static Members *new_table(PyTypeObject *type, int kind)
{
    Members *table = (Members *)type->tp_alloc(type, 0);
    if (table)
        table->kind = (uint8_t)kind;
    return table;
}

static int copy_entry(Members *to, const Item *entry)
{
    size_t size = size_of(to, entry);
    Item *copied = PyMem_Malloc(size);
    return copied && add_entry(to, memcpy(copied, entry, size));
}

static PyObject *copy(Members *table, PyObject *Py_UNUSED(unused))
{
    Members *other = new_table(Py_TYPE(table), table->kind);
    int is_complete = other != NULL;
    if (table->kind == RANKED) /* It is fastest in their order. */
        for (size_t chunk = 0; chunk < table->order.count; chunk++)
            for (uint32_t place = 0; is_complete && place < ((uint32_t *)table->order.sizes.items)[chunk]; place++)
                is_complete = copy_entry(other, ((Place *)((Chunk *)table->order.chunks.items)[chunk].places.items)[place].entry);
    else
        for (size_t place = 0; is_complete && place < table->index.count; place++)
            is_complete = copy_entry(other, ENTRIES(&table->index)[place]);
    if (!is_complete) {
        Py_XDECREF(other);
        return PyErr_NoMemory();
    }
    return (PyObject *)other;
}

static PyObject *drain(Members *table, PyObject *limit)
{
    Py_ssize_t count = PyLong_AsSsize_t(limit);
    if (count == -1 && PyErr_Occurred())
        return NULL;
    for (; count > 0 && table->index.count; count--)
        remove_entry(table, reference_to(&table->index, ENTRIES(&table->index)[table->index.count - 1]));
    return PyBool_FromLong(table->index.count != 0);
}

static PyObject *look_ahead(Members *table, PyObject *const *args, Py_ssize_t nargs)
{
    Py_ssize_t first = nargs == 3 ? PyLong_AsSsize_t(args[1]) : -1, place = nargs == 3 ? PyLong_AsSsize_t(args[2]) : -1;
    if (first < 0 || place < 0 || !PyList_Check(args[0]))
        return misused("look_ahead(requests: list, first: int, place: int)");
    load_for_requests(&table->index, args[0], first, place);
    Py_RETURN_NONE;
}

/* The types ---------------------------------------------------------------------------------------------------------- */

#define METHOD(name, function, kind) {name, (PyCFunction)(void (*)(void))function, kind, "See members.py."}

static PyMethodDef methods[] = {
    METHOD("get", get, METH_FASTCALL),
    METHOD("set", set, METH_FASTCALL),
    METHOD("discard", discard, METH_O),
    METHOD("member_at", member_at_place, METH_O),
    METHOD("pop_at", pop_at, METH_O),
    METHOD("scan", scan_members, METH_FASTCALL),
    METHOD("items", items, METH_NOARGS),
    METHOD("values", values, METH_NOARGS),
    METHOD("rdb_pieces", rdb_pieces, METH_O),
    METHOD("load_rdb", load_rdb, METH_VARARGS),
    METHOD("copy", copy, METH_NOARGS),
    METHOD("drain", drain, METH_O),
    METHOD("look_ahead", look_ahead, METH_FASTCALL),
    {NULL, NULL, 0, NULL},
};

static PyObject *memory_bytes(Members *table, void *Py_UNUSED(unused))
{
    return PyLong_FromSize_t(sizeof(Members) + index_bytes(&table->index) + order_bytes(&table->order));
}

static PyGetSetDef fields[] = {
    {"memory_bytes", (getter)memory_bytes, NULL, "See members.py.", NULL},
    {NULL, NULL, NULL, NULL, NULL},
};

static Py_ssize_t length(Members *table)
{
    return (Py_ssize_t)table->index.count;
}

static int contains(Members *table, PyObject *member)
{
    return is_member(member) ? find_entry(table, member) != NULL : -1;
}

static PyObject *subscript(Members *table, PyObject *member)
{
    if (!is_member(member))
        return NULL;
    Item **at = find_entry(table, member);
    if (at)
        return value_of(table, *at);
    PyErr_SetObject(PyExc_KeyError, member);
    return NULL;
}

static PyObject *create(PyTypeObject *type, PyObject *args, PyObject *Py_UNUSED(names))
{
    int has_texts = 0;
    if (!PyArg_ParseTuple(args, "|p", &has_texts))
        return NULL;
    return (PyObject *)new_table(type, type == &ranked_type ? RANKED : has_texts ? TEXTS : ALONE);
}

/* Let reclaim.py free the entries. Return 0 if that fails. */
static int abandon(Members *table)
{
    PyObject *type, *value, *traceback;
    PyErr_Fetch(&type, &value, &traceback);
    Members *new_owner = new_table(&members_type, table->kind);
    int is_done = new_owner && !PyList_Append(abandoned, (PyObject *)new_owner);
    if (is_done) {
        new_owner->index = table->index;
        new_owner->is_abandoned = 1;
        table->index = (Index){.count = 0};
    }
    Py_XDECREF(new_owner);
    PyErr_Restore(type, value, traceback);
    return is_done;
}

static void free_table(Members *table)
{
    free_order(&table->order);
    if (table->index.count <= LARGE || table->is_abandoned || !abandon(table))
        for (size_t place = 0; place < table->index.count; place++)
            PyMem_Free(ENTRIES(&table->index)[place]);
    free_index(&table->index);
    Py_TYPE(table)->tp_free((PyObject *)table);
}

static PySequenceMethods as_sequence = {.sq_length = (lenfunc)length, .sq_contains = (objobjproc)contains};
static PyMappingMethods as_mapping = {.mp_length = (lenfunc)length, .mp_subscript = (binaryfunc)subscript};

static PyTypeObject members_type = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "cluster.base.native.kernel.MemberTable",
    .tp_doc = "See members.py.",
    .tp_basicsize = sizeof(Members),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_new = create,
    .tp_dealloc = (destructor)free_table,
    .tp_iter = (getiterfunc)iterate,
    .tp_as_sequence = &as_sequence,
    .tp_as_mapping = &as_mapping,
    .tp_methods = methods,
    .tp_getset = fields,
};

static PyTypeObject ranked_type = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "cluster.base.native.kernel.RankedTable",
    .tp_doc = "See members.py.",
    .tp_basicsize = sizeof(Members),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_base = &members_type,
    .tp_new = create,
    .tp_methods = ranking_methods,
};

int add_member_types(PyObject *module)
{
    abandoned = PyList_New(0);
    return abandoned && !PyModule_AddObjectRef(module, "ABANDONED", abandoned) && !PyType_Ready(&iterator_type) &&
           !PyModule_AddType(module, &members_type) && !PyModule_AddType(module, &ranked_type);
}
