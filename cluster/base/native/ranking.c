/* The order of a sorted set: by score, and by member where scores are equal. members.py describes the methods.
 *
 * Chunks of up to MOST_PLACES places replace Redis's skip list. Each `Place` points to an entry and has a copy of the
 * score, because a search reads that faster than the entry. `sizes` has the number of places in each chunk. It is an
 * array of its own, because computing a rank adds many of them up.
 */

#include "members.h"

#define MOST_PLACES 512
#define MERGED_BELOW 64 /* A chunk with fewer places joins the next one, if there is room. */

#define CHUNKS(order) ((Chunk *)(order)->chunks.items)
#define SIZES(order) ((uint32_t *)(order)->sizes.items)
#define PLACES(chunk) ((Place *)(chunk)->places.items)

/* What is searched for: the places before a score or, if `member` has bytes, before this member with this score. With
 * `or_equal`, equal places count as well. */
typedef struct {
    double score;
    Text member;
    int or_equal;
} Bound;

typedef struct {
    size_t chunk;
    uint32_t place;
} Position;

static int compare_texts(Text one, Text other)
{
    int order = memcmp(one.bytes, other.bytes, one.size < other.size ? one.size : other.size);
    return order ? order : (one.size > other.size) - (one.size < other.size);
}

static int is_below(const Members *table, const Place *place, const Bound *bound)
{
    int order = (place->score > bound->score) - (place->score < bound->score);
    if (!order && bound->member.bytes)
        order = compare_texts(member_of(table, place->entry), bound->member);
    return order < 0 || (!order && bound->or_equal);
}

/* Return the first position that is not below the bound. It can be after the last chunk. */
static Position position_of(const Members *table, const Bound *bound)
{
    const Order *order = &table->order;
    size_t low = 0, high = order->count;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (is_below(table, &CHUNKS(order)[middle].last, bound))
            low = middle + 1;
        else
            high = middle;
    }
    Position position = {low, 0};
    for (uint32_t stop = low < order->count ? SIZES(order)[low] : 0; position.place < stop;) {
        uint32_t middle = (position.place + stop) / 2;
        if (is_below(table, &PLACES(&CHUNKS(order)[low])[middle], bound))
            position.place = middle + 1;
        else
            stop = middle;
    }
    return position;
}

static size_t rank_of(const Order *order, Position position)
{
    size_t rank = position.place;
    for (size_t chunk = 0; chunk < position.chunk; chunk++)
        rank += SIZES(order)[chunk];
    return rank;
}

/* Return the position of a rank, which must exist. */
static Position position_at(const Order *order, size_t rank)
{
    size_t chunk = 0;
    while (rank >= SIZES(order)[chunk])
        rank -= SIZES(order)[chunk++];
    return (Position){chunk, (uint32_t)rank};
}

const Place *place_at(const Order *order, size_t rank, size_t *before)
{
    Position at = position_at(order, rank);
    *before = at.place;
    return &PLACES(&CHUNKS(order)[at.chunk])[at.place];
}

/* Chunks ------------------------------------------------------------------------------------------------------------- */

/* Insert an empty chunk. Return 0 if there is no memory. */
static int insert_chunk(Order *order, size_t at)
{
    if (!fit(&order->chunks, order->count + 1, sizeof(Chunk)) || !fit(&order->sizes, order->count + 1, sizeof(uint32_t)))
        return 0;
    memmove(CHUNKS(order) + at + 1, CHUNKS(order) + at, (order->count - at) * sizeof(Chunk));
    memmove(SIZES(order) + at + 1, SIZES(order) + at, (order->count - at) * sizeof(uint32_t));
    CHUNKS(order)[at] = (Chunk){.places = {0}};
    SIZES(order)[at] = 0;
    order->count++;
    return 1;
}

static void remove_chunk(Order *order, size_t at)
{
    free_array(&CHUNKS(order)[at].places);
    order->count--;
    memmove(CHUNKS(order) + at, CHUNKS(order) + at + 1, (order->count - at) * sizeof(Chunk));
    memmove(SIZES(order) + at, SIZES(order) + at + 1, (order->count - at) * sizeof(uint32_t));
    fit(&order->chunks, order->count, sizeof(Chunk));
    fit(&order->sizes, order->count, sizeof(uint32_t));
}

static void set_size(Order *order, size_t at, uint32_t size)
{
    Chunk *chunk = &CHUNKS(order)[at];
    SIZES(order)[at] = size;
    chunk->last = PLACES(chunk)[size - 1];
    fit(&chunk->places, size, sizeof(Place));
}

/* Move the places of a chunk from `first` on to the end of another. Return 0 if there is no memory. */
static int move_places(Order *order, size_t from, uint32_t first, size_t to)
{
    uint32_t count = SIZES(order)[from] - first, before = SIZES(order)[to];
    if (!fit(&CHUNKS(order)[to].places, before + count, sizeof(Place)))
        return 0;
    memcpy(PLACES(&CHUNKS(order)[to]) + before, PLACES(&CHUNKS(order)[from]) + first, count * sizeof(Place));
    set_size(order, to, before + count);
    return 1;
}

/* Make room in a full chunk, or before the first or after the last one if the position is there: members often come in
 * their order. Return 0 if there is no memory. */
static int split(Order *order, Position *at)
{
    int is_first = !at->chunk && !at->place, is_last = at->chunk + 1 == order->count && at->place == SIZES(order)[at->chunk];
    if (!insert_chunk(order, at->chunk + !is_first))
        return 0;
    if (is_last && !is_first) {
        *at = (Position){at->chunk + 1, 0};
    } else if (!is_first) {
        uint32_t half = SIZES(order)[at->chunk] / 2;
        if (!move_places(order, at->chunk, half, at->chunk + 1)) {
            remove_chunk(order, at->chunk + 1);
            return 0;
        }
        set_size(order, at->chunk, half);
        if (at->place > half)
            *at = (Position){at->chunk + 1, at->place - half};
    }
    return 1;
}

int add_to_order(Members *table, Item *entry, double score)
{
    Order *order = &table->order;
    Position at = position_of(table, &(Bound){score, member_of(table, entry), 0});
    if (at.chunk == order->count && order->count)
        at = (Position){order->count - 1, SIZES(order)[order->count - 1]};
    if (!order->count ? !insert_chunk(order, 0) : SIZES(order)[at.chunk] == MOST_PLACES && !split(order, &at))
        return 0;
    Chunk *chunk = &CHUNKS(order)[at.chunk];
    uint32_t size = SIZES(order)[at.chunk];
    if (!fit(&chunk->places, size + 1, sizeof(Place))) {
        if (!size)
            remove_chunk(order, at.chunk);
        return 0;
    }
    memmove(PLACES(chunk) + at.place + 1, PLACES(chunk) + at.place, (size - at.place) * sizeof(Place));
    PLACES(chunk)[at.place] = (Place){score, entry};
    set_size(order, at.chunk, size + 1);
    return 1;
}

/* Remove some places of one chunk. */
static void remove_places(Order *order, Position at, uint32_t count)
{
    Place *places = PLACES(&CHUNKS(order)[at.chunk]);
    uint32_t left = SIZES(order)[at.chunk] - count;
    memmove(places + at.place, places + at.place + count, (left - at.place) * sizeof(Place));
    if (!left) {
        remove_chunk(order, at.chunk);
        return;
    }
    set_size(order, at.chunk, left);
    if (left < MERGED_BELOW && at.chunk + 1 < order->count && left + SIZES(order)[at.chunk + 1] <= MOST_PLACES / 2 &&
        move_places(order, at.chunk + 1, 0, at.chunk))
        remove_chunk(order, at.chunk + 1);
}

void remove_from_order(Members *table, const Item *entry)
{
    remove_places(&table->order, position_of(table, &(Bound){score_of(entry), member_of(table, entry), 0}), 1);
}

void free_order(Order *order)
{
    for (size_t chunk = 0; chunk < order->count; chunk++)
        free_array(&CHUNKS(order)[chunk].places);
    free_array(&order->chunks);
    free_array(&order->sizes);
    order->count = 0;
}

size_t order_bytes(const Order *order)
{
    size_t bytes = order->chunks.room * sizeof(Chunk) + order->sizes.room * sizeof(uint32_t);
    for (size_t chunk = 0; chunk < order->count; chunk++)
        bytes += CHUNKS(order)[chunk].places.room * sizeof(Place);
    return bytes;
}

/* Methods ------------------------------------------------------------------------------------------------------------ */

static PyObject *rank(Members *table, PyObject *member)
{
    if (!PyBytes_Check(member))
        return misused("rank(member: bytes)");
    Item **at = find_entry(table, member);
    if (!at)
        Py_RETURN_NONE;
    Position position = position_of(table, &(Bound){score_of(*at), member_of(table, *at), 0});
    return PyLong_FromSize_t(rank_of(&table->order, position));
}

static PyObject *below_score(Members *table, PyObject *const *args, Py_ssize_t nargs)
{
    Bound bound = {.score = nargs == 2 ? PyFloat_AsDouble(args[0]) : 0, .or_equal = nargs == 2 && args[1] == Py_True};
    if (nargs != 2 || PyErr_Occurred())
        return misused("below_score(score: float, or_equal: bool)");
    return PyLong_FromSize_t(rank_of(&table->order, position_of(table, &bound)));
}

static PyObject *below_member(Members *table, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 2 || !PyBytes_Check(args[0]))
        return misused("below_member(member: bytes, or_equal: bool)");
    Text member = {PyBytes_AS_STRING(args[0]), (size_t)PyBytes_GET_SIZE(args[0])};
    double score = table->order.count ? CHUNKS(&table->order)[0].last.score : 0;
    return PyLong_FromSize_t(rank_of(&table->order, position_of(table, &(Bound){score, member, args[1] == Py_True})));
}

/* Read the arguments `start` and `stop`. Return the number of ranks, or -1 with an exception set if some do not exist. */
static Py_ssize_t read_span(const Members *table, PyObject *const *args, Py_ssize_t nargs, size_t *start)
{
    Py_ssize_t first = nargs == 2 ? PyLong_AsSsize_t(args[0]) : -1, stop = nargs == 2 ? PyLong_AsSsize_t(args[1]) : 0;
    if (PyErr_Occurred())
        return -1;
    *start = (size_t)first;
    if (first >= stop && nargs == 2)
        return 0;
    if (first >= 0 && (size_t)stop <= table->index.count)
        return stop - first;
    PyErr_SetString(PyExc_IndexError, "the table has no such ranks");
    return -1;
}

static PyObject *window(Members *table, PyObject *const *args, Py_ssize_t nargs)
{
    size_t start;
    Py_ssize_t count = read_span(table, args, nargs, &start);
    if (count < 0)
        return NULL;
    const Order *order = &table->order;
    PyObject *members = PyList_New(count), *scores = PyList_New(count);
    Position at = count ? position_at(order, start) : (Position){0, 0};
    for (Py_ssize_t index = 0; members && scores && index < count; index++, at.place++) {
        if (at.place == SIZES(order)[at.chunk])
            at = (Position){at.chunk + 1, 0};
        const Place *place = &PLACES(&CHUNKS(order)[at.chunk])[at.place];
        PyObject *member = new_object(member_of(table, place->entry)), *score = PyFloat_FromDouble(place->score);
        PyList_SET_ITEM(members, index, member);
        PyList_SET_ITEM(scores, index, score);
        if (!member || !score)
            Py_CLEAR(members);
    }
    PyObject *result = members && scores ? PyTuple_Pack(2, members, scores) : NULL;
    Py_XDECREF(members);
    Py_XDECREF(scores);
    return result;
}

static PyObject *remove_span(Members *table, PyObject *const *args, Py_ssize_t nargs)
{
    size_t start;
    Py_ssize_t left = read_span(table, args, nargs, &start);
    if (left < 0)
        return NULL;
    for (Order *order = &table->order; left;) {
        Position at = position_at(order, start);
        uint32_t there = SIZES(order)[at.chunk] - at.place, count = (size_t)left < there ? (uint32_t)left : there;
        for (uint32_t number = 0; number < count; number++) {
            Item *entry = PLACES(&CHUNKS(order)[at.chunk])[at.place + number].entry;
            free_entry(table, reference_to(&table->index, entry));
        }
        remove_places(order, at, count);
        left -= count;
    }
    Py_RETURN_NONE;
}

#define METHOD(name, function, kind) {name, (PyCFunction)(void (*)(void))function, kind, "See members.py."}

PyMethodDef ranking_methods[] = {
    METHOD("rank", rank, METH_O),
    METHOD("below_score", below_score, METH_FASTCALL),
    METHOD("below_member", below_member, METH_FASTCALL),
    METHOD("window", window, METH_FASTCALL),
    METHOD("remove_span", remove_span, METH_FASTCALL),
    {NULL, NULL, 0, NULL},
};
