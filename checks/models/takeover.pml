/* TAKEOVER and removal in a durable shard, for Spin (cluster/extensions/durability/takeover.py and lineage.py).
 *
 *     spin -a [-D...] takeover.pml && cc -O2 -DSAFETY -o pan pan.c && ./pan -m100000
 *
 * Nodes 0 to 2 are the members of shard 0, and node 3 is a spare. Each takeover founds a child of shard 0. Raft is taken
 * for granted: a write reaches any of the master's peers, and an election is one step. Any step can be left out at any
 * time, which stands for crashes and partitions. The search checks that
 *   - no node drops an acknowledged write that its new master lacks, unless the operator tells it to,
 *   - a taker has every acknowledged write of the members whose ports accept connections,
 *   - no member leaves or stops in shard 0 while it follows a master with a majority,
 *   - a node that was told of its removal founds no shard.
 * Each of these options takes a rule out, and the search must then fail:
 *   -DJOIN_ALWAYS    a member with later data joins        -DIGNORE_MORE   the taker ignores a member with more data
 *   -DIGNORE_BUSY    the taker ignores a silent port       -DLEAVE_LIVING  a member leaves a living master
 *   -DRETURN_ALWAYS  a child that has served returns       -DFORGET        a removal is not remembered
 */
#define N 4
#ifndef WRITES
#define WRITES 2
#endif
#ifndef SHARDS
#define SHARDS 2
#endif
#define NONE 9
#define HAS(set, i) (((set) >> (i)) & 1)
#define SIZE(s) (HAS(s, 0) + HAS(s, 1) + HAS(s, 2) + HAS(s, 3))
#define MAJORITY(s) (SIZE(members[s]) < 2 -> 2 : SIZE(members[s]) / 2 + 1)
#define ACTIVE(i, s) (shard[i] == s && !stopped[i])
#define ONE(i, s) ((ACTIVE(i, s) && HAS(members[s], i)) << i)
#define PRESENT(s) (ONE(0, s) | ONE(1, s) | ONE(2, s) | ONE(3, s))
#define LEADS(i) (shard[i] != NONE && master[shard[i]] == i)
#define LIVES(s) (master[s] != NONE && SIZE(PRESENT(s) & following) >= MAJORITY(s))
#define SERVED(s) (SIZE(members[s]) > 1)
#define RANK(s) (SERVED(s) * 64 + origin[s] * 4 + s)

/* A data set is a set of writes. Later writes have greater bits, so the set also serves as the position. */
byte data[N], shard[N], master[SHARDS], members[SHARDS], origin[SHARDS];
byte acknowledged, written, founded = 1, following = 7, told;
bit stopped[N];
hidden byte k, ok, to, count;

inline quit(x) {
    if :: LEADS(x) -> master[shard[x]] = NONE :: else fi;
    following = following & ~(1 << x)
}
inline spare_the_living(x) { assert(!(shard[x] == 0 && HAS(following, x) && LIVES(0))) }
inline stop(x) { spare_the_living(x); quit(x); stopped[x] = 1 }
inline join(x, s) {
    spare_the_living(x);
    assert(!(data[x] & acknowledged & ~data[master[s]]));
    quit(x); shard[x] = s; data[x] = data[master[s]]; stopped[x] = 0
}
inline write(x, peers) {
    to = (peers & PRESENT(shard[x]) & following) | (1 << x);
    data[x] = data[x] | (1 << written);
    for (k : 0 .. N - 1) { if :: HAS(to, k) -> data[k] = data[x] :: else fi };
    if :: SIZE(to) >= MAJORITY(shard[x]) -> acknowledged = acknowledged | data[x] :: else fi;
    written++
}
inline elect(x) {
    count = 0;
    for (k : 0 .. N - 1) { count = count + (HAS(PRESENT(shard[x]), k) && data[k] <= data[x]) };
    if :: count > SIZE(members[shard[x]]) / 2 -> master[shard[x]] = x; following = following | (1 << x) :: else fi
}
inline take_over(x, answering, busy) {
    ok = !HAS(following, x) || !LIVES(0);
#ifndef FORGET
    ok = ok && !HAS(told, x);
#endif
    for (k : 0 .. N - 1) {
#ifndef IGNORE_MORE
        ok = ok && !(HAS(answering, k) && shard[k] == 0 && data[k] > data[x]);
#endif
#ifndef IGNORE_BUSY
        ok = ok && !HAS(busy, k);
#endif
    };
    if
    :: ok ->
        assert(!HAS(told, x));
        for (k : 0 .. N - 1) {
            assert(!(HAS(answering | busy, k) && shard[k] == 0 && (data[k] & acknowledged & ~data[x])))
        };
        quit(x); shard[x] = founded; stopped[x] = 0; following = following | (1 << x);
        master[founded] = x; members[founded] = 1 << x; origin[founded] = data[x]; founded++
    :: else
    fi
}
inline hear(x, s) {   /* x hears the master of the related shard s */
    if
    :: shard[x] == 0 ->
#ifdef LEAVE_LIVING
        ok = 1;
#else
        ok = !HAS(following, x);
#endif
        if
#ifdef JOIN_ALWAYS
        :: ok -> join(x, s)
#else
        :: ok && data[x] <= origin[s] -> join(x, s)
        :: ok && data[x] > origin[s] && SERVED(s) -> stop(x)
#endif
        :: else
        fi
    :: shard[x] != 0 && s == 0 && LIVES(0) ->
        if
#ifdef RETURN_ALWAYS
        :: join(x, 0)
#else
        :: !SERVED(shard[x]) -> join(x, 0)
        :: else -> stop(x)
#endif
        fi
    :: shard[x] != 0 && s != 0 && RANK(s) > RANK(shard[x]) ->
        if :: !SERVED(shard[x]) && origin[shard[x]] <= origin[s] -> join(x, s) :: else -> stop(x) fi
    :: else
    fi
}

init {
    byte x, y;
    shard[3] = NONE; members[0] = 7; for (k : 1 .. SHARDS - 1) { master[k] = NONE };
end:
    do
    :: atomic {
        select (x : 0 .. 3); select (y : 0 .. 3);
        if
        :: LEADS(x) && written < WRITES -> d_step { write(x, (x == y -> 15 : 1 << y)) }
        :: HAS(following, x) && !y -> quit(x)
        :: shard[x] != NONE && master[shard[x]] == NONE && HAS(PRESENT(shard[x]), x) && !y -> d_step { elect(x) }
        :: LEADS(y) && x != y && ACTIVE(x, shard[y]) ->   /* x synchronises, and becomes a member */
            data[x] = data[y]; following = following | (1 << x); members[shard[y]] = members[shard[y]] | (1 << x)
        :: LEADS(y) && shard[y] != 0 && (shard[x] == NONE || stopped[x]) ->   /* the operator adds x */
            shard[x] = shard[y]; data[x] = data[y]; stopped[x] = 0
        :: shard[x] == 0 && founded < SHARDS ->
            if :: d_step { take_over(x, 1 << y, 0); skip } :: d_step { take_over(x, 0, 1 << y); skip } fi
        :: LEADS(y) && shard[x] != NONE && shard[x] != shard[y] -> d_step { to = shard[y]; hear(x, to); skip }
        :: !y && !told && shard[x] == 0 && !HAS(following, x) && LIVES(0) ->   /* x is removed, and calls */
            members[0] = members[0] & ~(1 << x); told = 1 << x; stop(x)
        :: else
        fi;
        x = 0; y = 0
    }
    od
}
