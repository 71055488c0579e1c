/* Splits an RDB file into keys without decoding their values, for programs that forward them. See rdb_entries.py. */

#include "snapshots.h"

#define SCORE_BYTES 8
#define LENGTH_MAX_BYTES 9
#define EXPIRY_BYTES 9
#define ID_BYTES 16
#define TIME_BYTES 8
#define CHUNK_TYPE 255 /* These three are as in chunks.py. */
#define CHUNK_BYTES (32 << 10)
#define SMALL_KEY_BYTES (16 << 10)

/* A chunk that is being filled. `key` is its first key, and NULL while it is empty. */
typedef struct {
    PyObject *key, *body;
    uint64_t used, size, keys;
} Chunk;

typedef struct {
    Input in;
    uint64_t missing;       /* the minimum number of missing bytes, if the input ends inside a key */
    uint64_t size, members; /* as in the key's Entry */
    PyObject *entries, *database, *version;
    uint8_t *routes, *chunked_slots; /* as in EntryParser; NULL if no chunks are made */
    long long now_ms;
    Chunk chunks[256]; /* by route */
} Cut;

static int skip_bytes(Cut *cut, uint64_t count)
{
    uint64_t left = (uint64_t)(cut->in.end - cut->in.at);
    cut->missing = count > left ? count - left : 0;
    cut->in.at += cut->missing ? 0 : count;
    return !cut->missing;
}

static int take_length(Cut *cut, uint64_t *length)
{
    int is_read = read_length(&cut->in, length);
    cut->missing = !is_read && cut->in.end - cut->in.at < LENGTH_MAX_BYTES;
    return is_read;
}

/* Skip a string, and add its size without compression. */
static int skip_string(Cut *cut)
{
    uint64_t stored, size;
    unsigned first = cut->in.at < cut->in.end ? *cut->in.at : 0;
    cut->in.at += first >= 0xC0;
    if (first >= 0xC0 && first < COMPRESSED) {
        uint8_t digits[INT64_TEXT_MAX_BYTES];
        if (!skip_bytes(cut, stored = 1u << (first & 3)))
            return 0;
        int64_t number = read_little_endian(cut->in.at - stored, stored);
        cut->size += (number < 0) + put_digits(digits, (uint64_t)(number < 0 ? -number : number));
        return 1;
    }
    if (first > COMPRESSED || !take_length(cut, &stored) || (first == COMPRESSED && !take_length(cut, &size)))
        return 0;
    return !__builtin_add_overflow(cut->size, first == COMPRESSED ? size : stored, &cut->size) && skip_bytes(cut, stored);
}

static int skip_lengths(Cut *cut, int count)
{
    uint64_t length;
    while (count && take_length(cut, &length))
        count--;
    return !count;
}

/* As skip_stream in stream_extent.py. */
static int skip_stream(Cut *cut, int code)
{
    uint64_t nodes, groups, count, ids;
    int is_read = take_length(cut, &nodes);
    while (is_read && nodes--)
        is_read = skip_string(cut) && skip_string(cut);
    is_read = is_read && skip_lengths(cut, code == STREAM_1 ? 3 : 8) && take_length(cut, &groups);
    while (is_read && groups--) {
        is_read = skip_string(cut) && skip_lengths(cut, code == STREAM_1 ? 2 : 3) && take_length(cut, &count);
        while (is_read && count--)
            is_read = skip_bytes(cut, ID_BYTES + TIME_BYTES) && skip_lengths(cut, 1);
        is_read = is_read && take_length(cut, &count);
        while (is_read && count--)
            is_read = skip_string(cut) && skip_bytes(cut, code == STREAM_3 ? 2 * TIME_BYTES : TIME_BYTES) &&
                      take_length(cut, &ids) && ids <= UINT32_MAX && skip_bytes(cut, ids * ID_BYTES);
    }
    return is_read;
}

static int skip_value(Cut *cut, int code)
{
    uint64_t count, kind;
    int is_list = code == LIST_QUICKLIST_2;
    if (code == STRING || code == SET_INTSET || code == HASH_LISTPACK || code == ZSET_LISTPACK || code == SET_LISTPACK)
        return skip_string(cut);
    if (!(is_list || code == SET || code == HASH || code == ZSET_2) || !take_length(cut, &count) || !count)
        return 0;
    for (cut->members = is_list ? 0 : count; count; count--) {
        if ((is_list && !take_length(cut, &kind)) || !skip_string(cut) || (code == HASH && !skip_string(cut)) ||
            (code == ZSET_2 && !skip_bytes(cut, SCORE_BYTES)))
            return 0;
        cut->size += code == ZSET_2 ? SCORE_BYTES : 0;
    }
    return 1;
}

static int takes_opcode(Input *in, int opcode)
{
    return in->at < in->end && *in->at == opcode && in->at++;
}

/* Add the fields of an Entry to the result. This takes the references to the key and the body. */
static int add_entry(Cut *cut, PyObject *key, PyObject *body, int64_t expire_ms, uint64_t size, uint64_t members)
{
    PyObject *time = expire_ms == -1 ? Py_NewRef(Py_None) : PyLong_FromLongLong(expire_ms);
    PyObject *entry = Py_BuildValue("(ONNONKK)", cut->database, key, body, cut->version, time, (unsigned long long)size,
                                    (unsigned long long)members);
    return append_new(cut->entries, entry);
}

static int end_chunk(Cut *cut, Chunk *chunk)
{
    Chunk full = *chunk;
    *chunk = (Chunk){0};
    _PyBytes_Resize(&full.body, (Py_ssize_t)full.used);
    return add_entry(cut, full.key, full.body, -1, full.size, full.keys);
}

/* Add the key that begins with its type at `start`, and has just been skipped. `size` is at least its stored size. */
static int add_to_chunk(Cut *cut, Chunk *chunk, PyObject *key, const uint8_t *expiry, const uint8_t *start, uint64_t size)
{
    if (!chunk->key) {
        if (!(chunk->body = PyBytes_FromStringAndSize(NULL, 1 + CHUNK_BYTES + SMALL_KEY_BYTES)))
            return 0;
        chunk->key = Py_NewRef(key);
        PyBytes_AS_STRING(chunk->body)[chunk->used++] = (char)CHUNK_TYPE;
    }
    size_t head = expiry ? EXPIRY_BYTES : 0, rest = (size_t)(cut->in.at - start);
    memcpy(PyBytes_AS_STRING(chunk->body) + chunk->used, expiry ? expiry : start, head);
    memcpy(PyBytes_AS_STRING(chunk->body) + chunk->used + head, start, rest);
    chunk->used += head + rest;
    chunk->keys++;
    return (chunk->size += size) < CHUNK_BYTES || end_chunk(cut, chunk);
}

/* Add the next key to a chunk, or else as an Entry. Return 0 if it is incomplete, corrupt or of a rare type. */
static int cut_entry(Cut *cut)
{
    Input *in = &cut->in;
    uint64_t idle_s;
    const uint8_t *expiry = takes_opcode(in, EXPIRETIME_MS) ? in->at - 1 : NULL;
    if (expiry && !skip_bytes(cut, TIME_BYTES))
        return 0;
    int64_t expire_ms = expiry ? read_little_endian(expiry + 1, TIME_BYTES) : -1;
    if ((takes_opcode(in, IDLE) && !take_length(cut, &idle_s)) || (takes_opcode(in, FREQ) && !skip_bytes(cut, 1)) ||
        in->at == in->end)
        return 0;
    const uint8_t *first = in->at++;
    int code = *first, is_stream = cut->routes && (code == STREAM_1 || code == STREAM_2 || code == STREAM_3), is_done = 0;
    PyObject *key = code <= STREAM_3 ? read_string(in) : NULL, *body;
    const uint8_t *start = in->at;
    cut->size = cut->members = 0;
    if (key && (is_stream ? skip_stream(cut, code) : skip_value(cut, code))) {
        size_t key_size = (size_t)PyBytes_GET_SIZE(key), stored = (size_t)(in->at - first);
        uint64_t size = Py_MAX(key_size + Py_MIN(cut->size, SMALL_KEY_BYTES), stored) + EXPIRY_BYTES;
        unsigned slot = cut->routes ? slot_of(PyBytes_AS_STRING(key), key_size) : 0;
        if (cut->routes && cut->routes[slot] && size < SMALL_KEY_BYTES && (expire_ms == -1 || expire_ms >= cut->now_ms)) {
            cut->chunked_slots[slot] = 1;
            is_done = add_to_chunk(cut, &cut->chunks[cut->routes[slot]], key, expiry, first, size);
        } else if (!is_stream && (body = PyBytes_FromStringAndSize(NULL, 1 + in->at - start))) {
            PyBytes_AS_STRING(body)[0] = (char)code;
            memcpy(PyBytes_AS_STRING(body) + 1, start, (size_t)(in->at - start));
            is_done = add_entry(cut, Py_NewRef(key), body, expire_ms, cut->size, cut->members);
        }
    }
    Py_XDECREF(key);
    return is_done;
}

PyObject *cut_entries(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *data, *routes = NULL, *slots = NULL;
    Py_ssize_t position, most;
    Cut cut = {0};
    if (!PyArg_ParseTuple(arguments, "SnnOO|SLY", &data, &position, &most, &cut.database, &cut.version, &routes,
                          &cut.now_ms, &slots) || !(cut.entries = PyList_New(0)))
        return NULL;
    if (slots && PyBytes_GET_SIZE(routes) == SLOTS && PyByteArray_GET_SIZE(slots) == SLOTS) {
        cut.routes = (uint8_t *)PyBytes_AS_STRING(routes);
        cut.chunked_slots = (uint8_t *)PyByteArray_AS_STRING(slots);
    }
    const uint8_t *first = (uint8_t *)PyBytes_AS_STRING(data), *last = first + PyBytes_GET_SIZE(data);
    cut.in = (Input){position < 0 || position > last - first ? last : first + position, last};
    while (PyList_GET_SIZE(cut.entries) != most && cut_entry(&cut))
        position = cut.in.at - first;
    if (PyErr_Occurred() && PyErr_ExceptionMatches(RdbError))
        PyErr_Clear(); /* The caller parses a corrupt key again, and reports the offset. */
    for (size_t route = 0; cut.routes && route < Py_ARRAY_LENGTH(cut.chunks); route++)
        if (cut.chunks[route].key)
            end_chunk(&cut, &cut.chunks[route]);
    if (PyErr_Occurred())
        Py_CLEAR(cut.entries);
    return Py_BuildValue("(NnK)", cut.entries, position, (unsigned long long)cut.missing);
}
