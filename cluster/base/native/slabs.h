/* The memory of a table's entries. Small blocks of equal size share a slab of up to 4 kB, which comes from malloc.
 *
 * Python's allocator would keep an arena of 1 MB as long as one key is in it, and use its free space only for small
 * objects. A cache whose values grow would then need its memory twice. An empty slab returns to malloc, which joins it
 * with its neighbours. A malloc for each entry would do that too, but costs 8 bytes more per key.
 *
 * Sizes are multiples of 16. The caller remembers the size of each block, and its `position` in the slab.
 */

#include "kernel.h"

/* With its header, a slab stays just below 2, 3 or 4 kB. Just above, allocators with size classes (musl, macOS,
 * jemalloc) would waste up to a quarter. */
#define SLAB_BYTES 4048
#define MOST_BLOCKS 63
#define POSITION_BITS 6
#define MOST_ADDED 128
#ifdef __SANITIZE_ADDRESS__
#define SMALL_BYTES 0 /* The sanitizer sees only the blocks of malloc. */
#else
#define SMALL_BYTES 512
#endif

typedef struct Slab {
    struct Slab *next, **link; /* in `open_slabs`; `link` is the pointer to this slab */
    uint64_t used;             /* a bit for each block */
    char blocks[];
} Slab;

static Slab *open_slabs[SMALL_BYTES / 16 + 1]; /* for each size, the slabs that have a free block */
static size_t slab_counts[SMALL_BYTES / 16 + 1];

static inline unsigned blocks_in_slab(size_t size)
{
    return Py_MIN(SLAB_BYTES / (unsigned)size, MOST_BLOCKS);
}

static inline void open_slab(Slab *slab, size_t size)
{
    slab->link = &open_slabs[size / 16];
    if ((slab->next = *slab->link))
        slab->next->link = &slab->next;
    *slab->link = slab;
}

static inline void close_slab(Slab *slab)
{
    if ((*slab->link = slab->next))
        slab->next->link = slab->link;
    slab->link = NULL;
}

/* Add slabs, several at once for a common size. Slabs fill the gaps that freed buffers leave in the heap, and the rest
 * of each gap is lost. One slab at a time would lose such a rest for every pipeline of new keys. */
static void add_slabs(size_t size)
{
    for (size_t count = Py_MIN(1 + slab_counts[size / 16] / 64, MOST_ADDED); count; count--) {
        Slab *slab = PyMem_RawMalloc(sizeof *slab + blocks_in_slab(size) * size);
        if (!slab)
            return;
        slab->used = 0;
        open_slab(slab, size);
        slab_counts[size / 16]++;
    }
}

/* Return a new block, or NULL if there is no memory. */
static inline char *allocate_block(size_t size, unsigned *position)
{
    if (size > SMALL_BYTES)
        return PyMem_RawMalloc(size);
    if (!open_slabs[size / 16])
        add_slabs(size);
    Slab *slab = open_slabs[size / 16];
    if (!slab)
        return NULL;
    *position = (unsigned)__builtin_ctzll(~slab->used);
    slab->used |= (uint64_t)1 << *position;
    if (slab->used == UINT64_MAX >> (64 - blocks_in_slab(size)))
        close_slab(slab);
    return slab->blocks + *position * size;
}

static inline void free_block(char *block, size_t size, unsigned position)
{
    if (size > SMALL_BYTES) {
        PyMem_RawFree(block);
        return;
    }
    Slab *slab = (Slab *)(block - position * size) - 1;
    slab->used &= ~((uint64_t)1 << position);
    if (!slab->link)
        open_slab(slab, size);
    if (!slab->used && (slab->next || open_slabs[size / 16] != slab)) { /* The only open slab stays for the next key. */
        close_slab(slab);
        PyMem_RawFree(slab);
        slab_counts[size / 16]--;
    }
}

/* Do what realloc does. */
static inline char *resize_block(char *block, size_t size, size_t new_size, unsigned *position)
{
    if (size > SMALL_BYTES && new_size > SMALL_BYTES)
        return PyMem_RawRealloc(block, new_size);
    unsigned old_position = *position;
    char *moved = allocate_block(new_size, position);
    if (moved) {
        memcpy(moved, block, Py_MIN(size, new_size));
        free_block(block, size, old_position);
    }
    return moved;
}
