/* The type StreamNode: consecutive entries of a stream, stored as in a file. stream_nodes.py is the reference and
 * describes the methods.
 *
 * `bytes` is the node's listpack without its frame and its first two items, which are the numbers of live and of
 * deleted entries. It begins with the number of the master entry's fields, their names and a zero. Each entry then has
 * its flags, its id as two differences to the master's, its values, and the number of these items. An entry with other
 * fields than the master's has their number and names, too. A position is the place of an entry in `bytes`. See
 * t_stream.c.
 */

#include "snapshots.h"
#include "structmember.h"

enum { DELETED = 1, SAME_FIELDS = 2 };
#define ID_ITEMS 3 /* the flags and the id */
#define DIGITS_MAX 20
#define BYTES_MAX ((size_t)1 << 30) /* STREAM_LISTPACK_MAX_SIZE: of a node, and of an entry's texts */

typedef struct {
    uint64_t milliseconds, sequence;
} Id;

typedef struct {
    PyObject_HEAD
    PyObject *master_id; /* the same as `master` */
    Id master, last;
    uint8_t *bytes;
    size_t size, room;
    size_t head;  /* the size of the header before the first entry */
    size_t items; /* of the listpack, without the two numbers */
    size_t field_count;
    Py_ssize_t count, dead_count;
    uint32_t last_place; /* of the last entry */
    char is_sorted;
} Node;

typedef struct {
    unsigned flags;
    Id id;
    size_t field_count, texts, next; /* the positions of the first text and of the next entry */
} Row;

static PyTypeObject NodeType;

/* Ids ---------------------------------------------------------------------------------------------------------------- */

static PyObject *part_bits; /* 64 */

static int read_id(PyObject *number, Id *id)
{
    PyObject *upper = PyNumber_Rshift(number, part_bits);
    if (!upper)
        return 0;
    int is_long;
    long long usual = PyLong_AsLongLongAndOverflow(upper, &is_long); /* The next function is slower. */
    id->milliseconds = usual >= 0 ? (uint64_t)usual : PyLong_AsUnsignedLongLong(upper); /* Fails beyond 128 bits. */
    id->sequence = PyLong_AsUnsignedLongLongMask(number);
    Py_DECREF(upper);
    return !PyErr_Occurred();
}

static PyObject *new_id(Id id)
{
    PyObject *upper = PyLong_FromUnsignedLongLong(id.milliseconds), *lower = PyLong_FromUnsignedLongLong(id.sequence);
    PyObject *shifted = upper && lower ? PyNumber_Lshift(upper, part_bits) : NULL;
    PyObject *number = shifted ? PyNumber_Or(shifted, lower) : NULL;
    Py_XDECREF(upper);
    Py_XDECREF(lower);
    Py_XDECREF(shifted);
    return number;
}

static int compare(Id one, Id other)
{
    if (one.milliseconds != other.milliseconds)
        return one.milliseconds < other.milliseconds ? -1 : 1;
    return one.sequence < other.sequence ? -1 : one.sequence > other.sequence;
}

static size_t put_id(uint8_t *to, Id id)
{
    size_t size = put_digits(to, id.milliseconds);
    to[size++] = '-';
    return size + put_digits(to + size, id.sequence);
}

PyObject *id_text(PyObject *Py_UNUSED(module), PyObject *number)
{
    Id id;
    uint8_t text[2 * DIGITS_MAX + 1];
    if (!read_id(number, &id))
        return NULL;
    return PyBytes_FromStringAndSize((char *)text, (Py_ssize_t)put_id(text, id));
}

PyObject *simple_id(PyObject *Py_UNUSED(module), PyObject *value)
{
    const char *text;
    size_t size, part = 0, digits = 0;
    uint64_t parts[2] = {0, 0};
    if (read_buffer(value, &text, &size) < 0)
        return NULL;
    for (; size; size--, text++) {
        if (*text == '-' && digits && !part)
            part = 1, digits = 0;
        else if (*text >= '0' && *text <= '9' && ++digits < DIGITS_MAX)
            parts[part] = parts[part] * 10 + (uint64_t)(*text - '0');
        else
            Py_RETURN_NONE;
    }
    return part && digits ? new_id((Id){parts[0], parts[1]}) : Py_NewRef(Py_None);
}

/* Reading ------------------------------------------------------------------------------------------------------------ */

static inline int next_item(const Node *node, size_t *place, Entry *item)
{
    return *place < node->size && next_entry(node->bytes, node->size, place, item);
}

static inline int next_number(const Node *node, size_t *place, int64_t *number)
{
    Entry item;
    if (!next_item(node, place, &item) || item.text)
        return 0;
    *number = item.number;
    return 1;
}

/* Read the entry at `place`. Return 0 if there is none. */
static int read_row(const Node *node, size_t place, Row *row)
{
    Entry item;
    int64_t milliseconds, sequence, count = (int64_t)node->field_count, items;
    size_t start = place;
    if (place < node->head || place + 1 >= node->size || node->bytes[place] > (DELETED | SAME_FIELDS))
        return 0;
    row->flags = node->bytes[start];
    place += 2; /* The flags are a single byte, followed by its size. */
    if (node->bytes[start + 1] != 1 || !next_number(node, &place, &milliseconds) ||
        !next_number(node, &place, &sequence) ||
        (!(row->flags & SAME_FIELDS) && !next_number(node, &place, &count)))
        return 0;
    row->id = (Id){node->master.milliseconds + (uint64_t)milliseconds, node->master.sequence + (uint64_t)sequence};
    row->texts = place;
    int64_t texts = row->flags & SAME_FIELDS ? count : 2 * count;
    if (count < 0 || count > (int64_t)(node->size / 2))
        return 0;
    row->field_count = (size_t)count;
    for (int64_t index = 0; index < texts; index++)
        if (!next_item(node, &place, &item))
            return 0;
    if (!next_number(node, &place, &items) || items != texts + ID_ITEMS + !(row->flags & SAME_FIELDS))
        return 0;
    row->next = place;
    return 1;
}

/* Read the entry at a position that a caller has given, or set an exception. */
static int row_at(const Node *node, PyObject *position, Row *row)
{
    Py_ssize_t place = PyLong_AsSsize_t(position);
    if (place == -1 && PyErr_Occurred())
        return 0;
    if (read_row(node, (size_t)place, row))
        return 1;
    PyErr_SetString(PyExc_IndexError, "the node has no entry at this position");
    return 0;
}

static PyObject *span(Node *node, PyObject *const *arguments, Py_ssize_t count)
{
    Id start, end;
    if (count != 4)
        return misused("span(start: int, end: int, most: int, backwards: bool)");
    Py_ssize_t most = PyLong_AsSsize_t(arguments[2]);
    int backwards = PyObject_IsTrue(arguments[3]);
    if (PyErr_Occurred() || !read_id(arguments[0], &start) || !read_id(arguments[1], &end))
        return NULL;
    PyObject *positions = PyList_New(0);
    Row row;
    size_t first = node->head; /* Most readers want only the last entry. */
    if (read_row(node, node->last_place, &row) && !(row.flags & DELETED) &&
        (compare(start, row.id) >= 0 || (backwards && most == 1 && compare(row.id, end) <= 0)))
        first = node->last_place;
    for (size_t place = first; positions && place < node->size; place = row.next) {
        if (!read_row(node, place, &row))
            break;
        if (row.flags & DELETED || compare(row.id, start) < 0)
            continue;
        if (compare(row.id, end) > 0)
            break; /* The ids of live entries ascend. */
        if (!append_new(positions, PyLong_FromSize_t(place)))
            Py_CLEAR(positions);
        if (most && !backwards && positions && PyList_GET_SIZE(positions) == most)
            break;
    }
    if (positions && backwards) {
        Py_ssize_t found = PyList_GET_SIZE(positions);
        if (PyList_Reverse(positions) < 0 || (most && found > most && PyList_SetSlice(positions, most, found, NULL) < 0))
            Py_CLEAR(positions);
    }
    return positions;
}

static PyObject *id_at(Node *node, PyObject *position)
{
    Row row;
    return row_at(node, position, &row) ? new_id(row.id) : NULL;
}

/* Give the texts of an entry to `take`, fields and values in turn. */
typedef int Taker(void *to, const Entry *text);

static int take_pairs(const Node *node, const Row *row, Taker *take, void *to)
{
    size_t field_place = 0, place = row->texts;
    int shares_fields = row->flags & SAME_FIELDS;
    Entry text;
    if (shares_fields)
        next_item(node, &field_place, &text); /* the number of the fields */
    for (size_t index = 0; index < 2 * row->field_count; index++)
        if (!next_item(node, shares_fields && index % 2 == 0 ? &field_place : &place, &text) || !take(to, &text))
            return 0;
    return 1;
}

static int add_to_list(void *list, const Entry *entry)
{
    return append_new(list, object_of(entry));
}

static PyObject *pairs_at(Node *node, PyObject *position)
{
    Row row;
    if (!row_at(node, position, &row))
        return NULL;
    PyObject *pairs = PyList_New(0);
    if (pairs && !take_pairs(node, &row, add_to_list, pairs))
        Py_CLEAR(pairs);
    return pairs;
}

static int add_bulk(void *out, const Entry *entry)
{
    uint8_t digits[DIGITS_MAX];
    return entry->text ? append_bulk(out, entry->text, entry->length)
                       : append_bulk(out, digits, put_signed(digits, entry->number));
}

/* Encode entries for a client: for each an array of its id, and an array of its fields and values. */
static PyObject *encode(Node *node, PyObject *positions)
{
    if (!PyList_CheckExact(positions))
        return misused("encode(positions: list)");
    Py_ssize_t count = PyList_GET_SIZE(positions);
    PyObject *replies = PyList_New(count);
    Output out;
    begin(&out);
    for (Py_ssize_t index = 0; replies && index < count; index++) {
        Row row;
        uint8_t id[2 * DIGITS_MAX + 1];
        PyObject *reply = NULL;
        out.size = 0;
        if (row_at(node, PyList_GET_ITEM(positions, index), &row) && append_header(&out, '*', 2, 0) &&
            append_bulk(&out, id, put_id(id, row.id)) && append_header(&out, '*', 2 * (size_t)row.field_count, 0) &&
            take_pairs(node, &row, add_bulk, &out))
            reply = PyBytes_FromStringAndSize((char *)out.bytes, (Py_ssize_t)out.size);
        if (reply)
            PyList_SET_ITEM(replies, index, reply);
        else
            Py_CLEAR(replies);
    }
    end(&out);
    return replies;
}

/* Changing ----------------------------------------------------------------------------------------------------------- */

static size_t number_bytes(Py_ssize_t number)
{
    return number < 128 ? 2 : number < 4096 ? 3 : number <= INT16_MAX ? 4 : number < 1 << 23 ? 5 : 6;
}

/* Return the size of the node's listpack. */
static size_t listpack_bytes(const Node *node)
{
    return LISTPACK_HEADER_BYTES + number_bytes(node->count - node->dead_count) + number_bytes(node->dead_count) +
           node->size + 1;
}

static int resize(Node *node, size_t room)
{
    uint8_t *bytes = PyMem_Realloc(node->bytes, room);
    if (!bytes)
        return room <= node->room; /* Shrinking may fail. */
    node->bytes = bytes;
    node->room = room;
    return 1;
}

static int add_items(Node *node, const uint8_t *items, size_t size)
{
    size_t needed = node->size + size;
    if (needed > node->room && !resize(node, needed + needed / 4)) {
        PyErr_NoMemory();
        return 0;
    }
    memcpy(node->bytes + node->size, items, size);
    node->size = needed;
    return 1;
}

/* Add the lengths of fields and values. Return 0, with an exception set, if they are no bytes. */
static int measure_words(PyObject *words, size_t *total)
{
    *total = 0;
    for (Py_ssize_t index = 0; index < PyList_GET_SIZE(words); index++) {
        PyObject *word = PyList_GET_ITEM(words, index);
        if (!PyBytes_Check(word)) {
            PyErr_SetString(PyExc_TypeError, "fields and values must be bytes");
            return 0;
        }
        *total += (size_t)PyBytes_GET_SIZE(word);
    }
    return 1;
}

static int append_word(Output *out, PyObject *word)
{
    return append_entry(out, (uint8_t *)PyBytes_AS_STRING(word), (size_t)PyBytes_GET_SIZE(word));
}

/* Return whether an entry has the same fields as the node's master entry. */
static int shares_fields(const Node *node, PyObject *pairs)
{
    size_t place = 0, count = (size_t)PyList_GET_SIZE(pairs) / 2;
    Entry field;
    if (count != node->field_count || !next_item(node, &place, &field))
        return 0;
    for (size_t index = 0; index < count; index++) {
        PyObject *word = PyList_GET_ITEM(pairs, 2 * (Py_ssize_t)index);
        if (!next_item(node, &place, &field))
            return 0;
        const uint8_t *text = (uint8_t *)PyBytes_AS_STRING(word);
        size_t size = (size_t)PyBytes_GET_SIZE(word);
        int64_t number;
        if (field.text ? field.length != size || memcmp(field.text, text, size)
                       : !parse_integer(text, size, &number) || number != field.number)
            return 0;
    }
    return 1;
}

/* Write the items of an entry. */
static int write_row(const Node *node, Output *out, Id id, PyObject *pairs, int same)
{
    Py_ssize_t count = PyList_GET_SIZE(pairs), texts = same ? count / 2 : count;
    if (!append_integer_entry(out, same ? SAME_FIELDS : 0) ||
        !append_integer_entry(out, (int64_t)(id.milliseconds - node->master.milliseconds)) ||
        !append_integer_entry(out, (int64_t)(id.sequence - node->master.sequence)) ||
        (!same && !append_integer_entry(out, count / 2)))
        return 0;
    for (Py_ssize_t index = same; index < count; index += 1 + same)
        if (!append_word(out, PyList_GET_ITEM(pairs, index)))
            return 0;
    return append_integer_entry(out, texts + ID_ITEMS + !same);
}

static PyObject *append(Node *node, PyObject *const *arguments, Py_ssize_t count)
{
    Id id;
    if (count != 4 || !PyList_CheckExact(arguments[1]) || PyList_GET_SIZE(arguments[1]) % 2)
        return misused("append(entry_id: int, pairs: list, node_bytes: int, node_entries: int)");
    PyObject *pairs = arguments[1];
    Py_ssize_t node_bytes = PyLong_AsSsize_t(arguments[2]), node_entries = PyLong_AsSsize_t(arguments[3]);
    size_t added;
    if (PyErr_Occurred() || !read_id(arguments[0], &id) || !measure_words(pairs, &added))
        return NULL;
    if (added > BYTES_MAX) {
        PyErr_SetString(PyExc_OverflowError, "the entry is too large");
        return NULL;
    }
    size_t limit = node_bytes > 0 && (size_t)node_bytes < BYTES_MAX ? (size_t)node_bytes : BYTES_MAX;
    if (node->count &&
        ((node_entries > 0 && node->count >= node_entries) || listpack_bytes(node) + added >= limit)) {
        resize(node, node->size); /* Usually nothing is added any more. */
        Py_RETURN_FALSE;
    }
    Output out;
    begin(&out);
    int same = shares_fields(node, pairs);
    int done = write_row(node, &out, id, pairs, same) && add_items(node, out.bytes, out.size);
    end(&out);
    if (!done)
        return NULL;
    node->items += (size_t)(same ? PyList_GET_SIZE(pairs) / 2 : PyList_GET_SIZE(pairs) + 1) + ID_ITEMS + 1;
    if (node->count && compare(id, node->last) <= 0)
        node->is_sorted = 0;
    node->last = id;
    node->last_place = (uint32_t)(node->size - out.size);
    node->count++;
    Py_RETURN_TRUE;
}

static PyObject *delete(Node *node, PyObject *positions)
{
    if (!PyList_CheckExact(positions))
        return misused("delete(positions: list)");
    for (Py_ssize_t index = 0; index < PyList_GET_SIZE(positions); index++) {
        PyObject *position = PyList_GET_ITEM(positions, index);
        Row row;
        if (!row_at(node, position, &row))
            return NULL;
        node->dead_count += !(row.flags & DELETED);
        node->bytes[PyLong_AsSize_t(position)] |= DELETED;
    }
    Py_RETURN_NONE;
}

/* As a whole --------------------------------------------------------------------------------------------------------- */

static Node *new_node(PyObject *master_id)
{
    Id master;
    if (!read_id(master_id, &master))
        return NULL;
    Node *node = PyObject_New(Node, &NodeType);
    if (!node)
        return NULL;
    memset((char *)node + sizeof(PyObject), 0, sizeof *node - sizeof(PyObject));
    node->master_id = Py_NewRef(master_id);
    node->master = node->last = master;
    node->is_sorted = 1;
    return node;
}

static PyObject *create(PyTypeObject *Py_UNUSED(type), PyObject *arguments, PyObject *Py_UNUSED(names))
{
    PyObject *master_id, *fields;
    if (!PyArg_ParseTuple(arguments, "O!O!", &PyLong_Type, &master_id, &PyList_Type, &fields))
        return NULL;
    size_t total;
    Node *node = measure_words(fields, &total) ? new_node(master_id) : NULL;
    if (!node)
        return NULL;
    Py_ssize_t count = PyList_GET_SIZE(fields), index = 0;
    Output out;
    begin(&out);
    int done = append_integer_entry(&out, count);
    while (done && index < count)
        done = append_word(&out, PyList_GET_ITEM(fields, index++));
    if (!done || !append_integer_entry(&out, 0) || !add_items(node, out.bytes, out.size))
        Py_CLEAR(node);
    end(&out);
    if (node) {
        node->head = node->size;
        node->field_count = (size_t)count;
        node->items = (size_t)count + 2;
    }
    return (PyObject *)node;
}

static void destroy(Node *node)
{
    Py_XDECREF(node->master_id);
    PyMem_Free(node->bytes);
    PyObject_Free(node);
}

static PyObject *copy(Node *node, PyObject *Py_UNUSED(unused))
{
    Node *other = new_node(node->master_id);
    if (!other)
        return NULL;
    if (!add_items(other, node->bytes, node->size)) {
        Py_DECREF(other);
        return NULL;
    }
    other->last = node->last;
    other->last_place = node->last_place;
    other->head = node->head;
    other->items = node->items;
    other->field_count = node->field_count;
    other->count = node->count;
    other->dead_count = node->dead_count;
    other->is_sorted = node->is_sorted;
    return (PyObject *)other;
}

/* Return the node as a listpack. */
static PyObject *pack(Node *node, PyObject *Py_UNUSED(unused))
{
    Output out;
    begin(&out);
    out.size = LISTPACK_HEADER_BYTES;
    int done = append_integer_entry(&out, node->count - node->dead_count) && append_integer_entry(&out, node->dead_count) &&
               append_bytes(&out, node->bytes, node->size) && close_listpack(&out, node->items + 2);
    return finish(&out, done);
}

/* Fill a new node with the rest of a listpack. Return 0 if it is not as usual, perhaps with an exception set. */
static int fill(Node *node, const uint8_t *data, size_t size, Id least)
{
    Entry live, dead, item;
    size_t place = LISTPACK_HEADER_BYTES, last = size - 1, items, longest;
    int64_t number;
    if (!measure_listpack(data, size, ELEMENTS, &items, &longest) || items < 4 || !next_entry(data, last, &place, &live) ||
        !next_entry(data, last, &place, &dead) || live.text || dead.text)
        return 0;
    if (!add_items(node, data + place, last - place))
        return 0;
    resize(node, node->size);
    node->items = items - 2;
    if (!next_number(node, &node->head, &number) || number < 0 || number > (int64_t)items)
        return 0;
    node->field_count = (size_t)number;
    while (number--)
        if (!next_item(node, &node->head, &item))
            return 0;
    if (!next_number(node, &node->head, &number) || number)
        return 0;
    Row row;
    int has_live = 0;
    for (place = node->head; place < node->size; place = row.next) {
        if (!read_row(node, place, &row))
            return 0;
        if (row.flags & DELETED) {
            node->dead_count++;
        } else {
            if (compare(row.id, least) < has_live)
                return 0; /* The ids of live entries ascend. */
            least = row.id;
            has_live = 1;
        }
        if (node->count++ && compare(row.id, node->last) <= 0)
            node->is_sorted = 0;
        node->last = row.id;
        node->last_place = (uint32_t)place;
    }
    return node->dead_count == dead.number && node->count == live.number + dead.number;
}

static PyObject *unpack(PyObject *Py_UNUSED(type), PyObject *arguments)
{
    PyObject *master_id, *listpack, *least_id;
    Id least;
    if (!PyArg_ParseTuple(arguments, "O!O!O!", &PyLong_Type, &master_id, &PyBytes_Type, &listpack, &PyLong_Type,
                          &least_id) ||
        !read_id(least_id, &least))
        return NULL;
    Node *node = new_node(master_id);
    if (!node || fill(node, (uint8_t *)PyBytes_AS_STRING(listpack), (size_t)PyBytes_GET_SIZE(listpack), least))
        return (PyObject *)node;
    Py_DECREF(node);
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

#define ID_BYTES 16

/* Return the position of the first byte in which two ids differ, or ID_BYTES. */
static int fork_of(Id one, Id other)
{
    uint64_t upper = one.milliseconds ^ other.milliseconds, bits = upper ? upper : one.sequence ^ other.sequence;
    int position = upper ? ID_BYTES / 2 : ID_BYTES;
    for (; bits; bits >>= 8)
        position--;
    return position;
}

static PyObject *radix_nodes(PyObject *Py_UNUSED(type), PyObject *nodes)
{
    Py_ssize_t length = PyList_Size(nodes), count = length ? length : 1;
    int open_forks[ID_BYTES + 2] = {-1}, top = 0; /* They ascend. */
    for (Py_ssize_t index = 0; index < length; index++) {
        PyObject *node = PyList_GET_ITEM(nodes, index), *next = index + 1 < length ? PyList_GET_ITEM(nodes, index + 1) : NULL;
        if (!Py_IS_TYPE(node, &NodeType) || (next && !Py_IS_TYPE(next, &NodeType)))
            return misused("radix_nodes(nodes: list[StreamNode])");
        int fork = next ? fork_of(((Node *)node)->master, ((Node *)next)->master) : -1, below = ID_BYTES;
        for (; open_forks[top] > fork; below = open_forks[top--])
            count += below - open_forks[top] > 1;
        count += below - fork > 1;
        if (open_forks[top] != fork) {
            count++;
            open_forks[++top] = fork;
        }
    }
    return length < 0 ? NULL : PyLong_FromSsize_t(count);
}

static PyObject *size_bytes(Node *node, PyObject *Py_UNUSED(unused))
{
    return PyLong_FromSize_t(listpack_bytes(node));
}

static PyObject *size_of(Node *node, PyObject *Py_UNUSED(unused))
{
    return PyLong_FromSize_t(sizeof *node + node->room);
}

static PyObject *get_last_id(Node *node, void *Py_UNUSED(unused))
{
    return new_id(node->last);
}

static PyObject *get_live_count(Node *node, void *Py_UNUSED(unused))
{
    return PyLong_FromSsize_t(node->count - node->dead_count);
}

static PyGetSetDef attributes[] = {
    {"last_id", (getter)get_last_id, NULL, NULL, NULL},
    {"live_count", (getter)get_live_count, NULL, NULL, NULL},
    {NULL, NULL, NULL, NULL, NULL},
};

static PyMemberDef members[] = {
    {"master_id", T_OBJECT, offsetof(Node, master_id), READONLY, NULL},
    {"count", T_PYSSIZET, offsetof(Node, count), READONLY, NULL},
    {"dead_count", T_PYSSIZET, offsetof(Node, dead_count), READONLY, NULL},
    {"is_sorted", T_BOOL, offsetof(Node, is_sorted), READONLY, NULL},
    {NULL, 0, 0, 0, NULL},
};

#define METHOD(function, flags) (PyCFunction)(void (*)(void))function, flags, "See stream_nodes.py."

static PyMethodDef methods[] = {
    {"append", METHOD(append, METH_FASTCALL)},
    {"span", METHOD(span, METH_FASTCALL)},
    {"id_at", METHOD(id_at, METH_O)},
    {"pairs_at", METHOD(pairs_at, METH_O)},
    {"encode", METHOD(encode, METH_O)},
    {"delete", METHOD(delete, METH_O)},
    {"copy", METHOD(copy, METH_NOARGS)},
    {"pack", METHOD(pack, METH_NOARGS)},
    {"unpack", METHOD(unpack, METH_VARARGS | METH_STATIC)},
    {"radix_nodes", METHOD(radix_nodes, METH_O | METH_STATIC)},
    {"size_bytes", METHOD(size_bytes, METH_NOARGS)},
    {"__sizeof__", METHOD(size_of, METH_NOARGS)},
    {NULL, NULL, 0, NULL},
};

static PyTypeObject NodeType = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "cluster.base.native.kernel.StreamNode",
    .tp_basicsize = sizeof(Node),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_new = create,
    .tp_dealloc = (destructor)destroy,
    .tp_methods = methods,
    .tp_members = members,
    .tp_getset = attributes,
};

int add_stream_type(PyObject *module)
{
    part_bits = PyLong_FromLong(64);
    return part_bits && PyModule_AddType(module, &NodeType) == 0;
}
