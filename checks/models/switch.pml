/* The switch durable-writes in a shard of three nodes, for Spin. Run it in an empty folder:
 *
 *     spin -a [-D...] switch.pml && cc -O2 -DSAFETY -o pan pan.c && ./pan
 *
 * Messages are left out: a node reads the state of another one, and an election is one step. Any step can wait without
 * limit, which covers partitions. A crash keeps the files, and loses the role and the acknowledgements. A write reaches
 * a majority in one step. Changes of members, TAKEOVER and slots are not modelled.
 *
 * Asserted: no new master lacks a write that was acknowledged under the promise, also after "no"; no election of
 * Redis's kind happens under the promise; after the OK of "yes", any two nodes can elect a master; when nothing more
 * happens, one master is left. Each option takes a rule out, and must fail:
 *   -DNO_CALL       the charter with all nodes does not wait until all replicas have joined
 *   -DEARLY_OK      "yes" is answered before the members have stored that charter
 *   -DMAJORITY_END  "no" takes effect when a majority has stored it
 *   -DNO_RETREAT    a master that was replaced while it called its replicas keeps its new shard
 */
#ifndef ORDERS
#define ORDERS 3
#endif
#ifndef FAULTS
#define FAULTS 3   /* crashes and needless elections */
#endif
#define WRITES 2
#define ALL 7
#define BIT(i) (1 << (i))
#define IS_MASTER(i) (master[i] == i)
#define SAME(x, y) (id[x] && id[x] == id[y])
#define IS_BOUND(i) (id[i] && whole[i] && !ending[i])
#define ORDINARY_REPLICA(i, m) (!id[i] && master[i] == m)
#define MAY_VOTE(v, c) (SAME(v, c) && whole[c] && term[v] <= term[c] && charter[v] <= charter[c] && data[v] <= data[c])
#define CAN_ELECT(x, y) (SAME(x, y) && (whole[x] || whole[y]))
#ifdef NO_CALL
#define HAVE_JOINED(m) (acks[m] != BIT(m))
#else
#define HAVE_JOINED(m) (acks[m] == ALL)
#endif
#ifdef EARLY_OK
#define MAY_ANSWER(m) true
#else
#define MAY_ANSWER(m) (acks[m] == ALL)
#endif
#ifdef MAJORITY_END
#define MAY_END(m) (acks[m] != BIT(m))
#else
#define MAY_END(m) (acks[m] == ALL)
#endif
#ifdef NO_RETREAT
#define MAY_RETREAT(m) false
#else
#define MAY_RETREAT(m) (!whole[m])
#endif

byte id[3], ended[3];          /* the node's durable shard or 0, and the last one whose end it knows */
byte term[3], charter[3];      /* a charter's position is 8 * term + its number in that term */
bit whole[3], ending[3];        /* the charter has all nodes; it has the mode "no" */
byte master[3], epoch[3], data[3];
bit leads[3], asked[3], owes_ok[3];
byte acks[3];                  /* the nodes that have stored this master's charter */
byte ids, epochs, orders, faults, kept;
bit promised;

inline step_down(x) { leads[x] = 0; acks[x] = 0; owes_ok[x] = 0; asked[x] = 0 }
inline issue(x) { charter[x]++; acks[x] = BIT(x) }
inline leave(x) { ended[x] = id[x]; id[x] = 0; term[x] = 0; charter[x] = 0; whole[x] = 0; ending[x] = 0; step_down(x) }
inline promote(x) { assert(data[x] >= kept); master[x] = x; epochs++; epoch[x] = epochs }
inline win(x) { term[x]++; leads[x] = 1; charter[x] = 8 * term[x]; issue(x); promote(x) }
inline follow(x, m) { step_down(x); master[x] = m; epoch[x] = 0; data[x] = data[m] }

/* The steps of node x with the nodes y and z. */
#define ALONE(x, y, z) \
    :: d_step { orders < ORDERS && !id[x] && IS_MASTER(x) && !asked[x] && ORDINARY_REPLICA(y, x) && ORDINARY_REPLICA(z, x) -> \
                orders++; asked[x] = 1 } \
    :: d_step { asked[x] -> asked[x] = 0; ids++; id[x] = ids; term[x] = 1; charter[x] = 8; leads[x] = 1; owes_ok[x] = 1; issue(x) } \
    :: d_step { leads[x] && !whole[x] && HAVE_JOINED(x) -> whole[x] = 1; issue(x) } \
    :: d_step { owes_ok[x] && whole[x] && !ending[x] && MAY_ANSWER(x) -> owes_ok[x] = 0; promised = 1; \
                assert(CAN_ELECT(x, y) && CAN_ELECT(x, z) && CAN_ELECT(y, z)) } \
    :: d_step { orders < ORDERS && leads[x] && whole[x] && !ending[x] && acks[x] == ALL -> \
                orders++; promised = 0; owes_ok[x] = 0; ending[x] = 1; issue(x) } \
    :: d_step { leads[x] && ending[x] && MAY_END(x) -> leave(x) } \
    :: d_step { faults < FAULTS && (leads[x] || asked[x]) -> faults++; step_down(x) } \
    :: d_step { id[x] && !whole[x] && IS_MASTER(x) && !leads[x] -> \
                term[x]++; leads[x] = 1; charter[x] = 8 * term[x]; issue(x) } \
    :: d_step { faults < FAULTS && !id[x] && !IS_MASTER(x) -> faults++; assert(!promised); promote(x) }
#define PAIR(x, y, z) \
    :: d_step { leads[x] && !(acks[x] & BIT(y)) && \
                (SAME(x, y) -> term[y] <= term[x] : master[y] == x && !IS_BOUND(y) && ended[y] != id[x]) -> \
                follow(y, x); id[y] = id[x]; term[y] = term[x]; charter[y] = charter[x]; whole[y] = whole[x]; \
                ending[y] = ending[x]; acks[x] = acks[x] | BIT(y) } \
    :: d_step { data[x] < WRITES && leads[x] && whole[x] && (acks[x] & BIT(y)) && SAME(x, y) && term[y] == term[x] -> \
                data[x]++; data[y] = data[x]; kept = (!ending[x] && data[x] > kept -> data[x] : kept) } \
    :: d_step { !leads[x] && MAY_VOTE(y, x) && (faults < FAULTS || !(leads[y] || leads[z])) -> \
                faults = faults + (leads[y] || leads[z]); step_down(y); win(x); term[y] = term[x] } \
    :: d_step { SAME(x, y) && term[y] > term[x] -> term[x] = term[y]; step_down(x) } \
    :: d_step { id[x] && id[x] == ended[y] && (ending[x] || !whole[x]) -> leave(x) } \
    :: d_step { id[x] && IS_MASTER(x) && MAY_RETREAT(x) && IS_MASTER(y) && epoch[y] > epoch[x] -> leave(x) } \
    :: d_step { !id[x] && IS_MASTER(y) && master[x] != y && (!IS_MASTER(master[x]) || epoch[y] > epoch[master[x]]) -> \
                assert(data[y] >= kept); follow(x, y) }

active proctype shard() {
    do
    ALONE(0, 1, 2) ALONE(1, 2, 0) ALONE(2, 0, 1)
    PAIR(0, 1, 2) PAIR(0, 2, 1) PAIR(1, 0, 2) PAIR(1, 2, 0) PAIR(2, 0, 1) PAIR(2, 1, 0)
    :: else -> assert(master[0] == master[1] && master[1] == master[2] && id[0] == id[1] && id[1] == id[2]); break
    od
}
