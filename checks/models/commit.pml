/* Commits in a durable shard of three members, for Spin (cluster/extensions/durability/commits.py).
 *
 *     spin -a [-D...] commit.pml && cc -O2 -DSAFETY -o pan pan.c && ./pan -m100000
 *
 * The master runs a write, sends it, and syncs it, in separate steps. A replica receives, syncs and acknowledges in
 * separate steps too. A power cut can come between any two: the node returns with what it has synced, and without a role.
 * An election is one step of a candidate and a voter, which both save the term. A new master's first write stands for the
 * first log marker of its term. Any step can wait without limit, which covers partitions. A replica takes the master's
 * whole log, so partial syncs are left out, and so are leases and changes of members.
 *
 * The search checks that each elected master has every write that a client was told of.
 * Each of these options takes a rule out, and the search must then fail:
 *   -DCOUNT_UNSYNCED  the master counts itself before its sync    -DACK_UNSYNCED  a replica acknowledges before its sync
 *   -DKEEP_TERM       a master leads again after a power cut, without an election
 */
#define N 3
#ifndef WRITES
#define WRITES 3
#endif
#ifndef TERMS
#define TERMS 3
#endif
#ifndef CUTS
#define CUTS 2
#endif
#define NONE 9
#ifdef COUNT_UNSYNCED
#define OWN(m) at[m]
#else
#define OWN(m) synced_at[m]
#endif
#ifdef ACK_UNSYNCED
#define MAY_ACK(r) true
#else
#define MAY_ACK(r) (synced_at[r] == at[r] && synced[r] == data[r])
#endif
#define AT(t, index) ((t) * 8 + (index))
#define HAS_STORED(m, r) (r != m && acked[m * N + r] >= at[m])
#define COPIES(m) ((OWN(m) >= at[m]) + HAS_STORED(m, 0) + HAS_STORED(m, 1) + HAS_STORED(m, 2))

/* A data set is a set of writes, and a position is a term and an index. */
byte data[N], at[N], synced[N], synced_at[N], term[N], follows[N], acked[N * N];
byte told, written, cuts;
bit leads[N];
hidden byte k;

inline resign(x) { leads[x] = 0; follows[x] = NONE; for (k : 0 .. N - 1) { acked[x * N + k] = 0 } }

inline elect(c, v) {
    term[c] = (term[v] > term[c] -> term[v] : term[c]) + 1;
    term[v] = term[c];
    resign(c); resign(v);
    leads[c] = 1;
    assert(!(told & ~data[c]))
}

#define MAY_ELECT(c, v) (!leads[c] && at[c] >= at[v] && term[c] < TERMS && term[v] < TERMS)

#define WITH_PEER(i, p) \
    :: d_step { leads[p] && term[i] <= term[p] && (follows[i] != p || at[i] < at[p]) && at[p] / 8 == term[p] -> \
        resign(i); follows[i] = p; term[i] = term[p]; \
        if :: at[i] / 8 != term[p] || at[i] < at[p] -> data[i] = data[p]; at[i] = at[p] :: else fi } \
    :: d_step { follows[i] == p && leads[p] && term[i] == term[p] && MAY_ACK(i) && acked[p * N + i] < at[i] -> \
        acked[p * N + i] = at[i] } \
    :: d_step { MAY_ELECT(i, p) -> elect(i, p) }

#ifdef KEEP_TERM
#define RETURN(i) follows[i] = NONE
#else
#define RETURN(i) resign(i); skip
#endif

#define NODE(i, p, q) \
    :: d_step { leads[i] && written < WRITES -> \
        data[i] = data[i] | (1 << written); written++; \
        at[i] = (at[i] / 8 == term[i] -> at[i] + 1 : AT(term[i], 1)) } \
    :: d_step { synced_at[i] != at[i] || synced[i] != data[i] -> synced[i] = data[i]; synced_at[i] = at[i] } \
    :: d_step { leads[i] && at[i] / 8 == term[i] && COPIES(i) >= 2 && (data[i] & ~told) -> told = told | data[i] } \
    :: d_step { cuts < CUTS -> cuts++; data[i] = synced[i]; at[i] = synced_at[i]; RETURN(i) } \
    WITH_PEER(i, p) \
    WITH_PEER(i, q)

active proctype shard() {
    d_step { leads[0] = 1; for (k : 0 .. N - 1) { term[k] = 1; follows[k] = NONE }; skip }
end:
    do
    NODE(0, 1, 2)
    NODE(1, 0, 2)
    NODE(2, 0, 1)
    od
}
