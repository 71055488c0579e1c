"""A case for each command that can be repeated, in the notation of everyday_cases.py.

All cases run on the same small values. A command that would use them up comes with one that restores them.
`@s` stands for one of a hundred keys `s{00}` to `s{99}`.
"""

from __future__ import annotations

import hashlib
import json
import re
from typing import Final

from benchmarks.support.everyday_cases import Case

_TEN: Final = "a b c d e f g h i j"
_SCORED: Final = " ".join(f"{score} {member}" for score, member in enumerate(_TEN.split()))
_DATA: Final = (
    f"SET @s 'a short text'; SET @n 1 EX 600; HSET @h {_TEN}; RPUSH @l {_TEN}; SADD @t {_TEN}; "
    f"SADD @u a b x; ZADD @z {_SCORED}; ZADD @y 0 a 0 b 0 x; PFADD @p {_TEN}; "
    "GEOADD @g 13.1 52.1 a 13.2 52.2 b; XADD @x 1-1 a 1; XADD @x 2-1 a 2; XGROUP CREATE @x g 0; "
    "XREADGROUP GROUP g c STREAMS @x >"
)
_SCRIPT: Final = "return redis.call('get', KEYS[1])"
_DIGEST: Final = hashlib.sha1(_SCRIPT.encode()).hexdigest()
_LIBRARY: Final = (
    "#!lua name=l\nredis.register_function{function_name='f', flags={'no-writes'}, "
    "callback=function(keys) return redis.call('get', keys[1]) end}"
)
_GREETING: Final = f'SCRIPT LOAD "{_SCRIPT}"; FUNCTION LOAD REPLACE "{_LIBRARY}"'
_REQUESTS: Final = f"""
    APPEND @k x; DEL @k | DECR @n | DECRBY @n 2 | GET @s | SET @k v; GETDEL @k
    GETEX @s EX 600 | GETRANGE @s 0 4 | GETSET @s v | INCR @n | INCRBY @n 2 | INCRBYFLOAT @n 0.1
    LCS @s @s | MGET @s @n | MSET @s v @n 1 | MSETNX @s v @n 1 | PSETEX @s 600000 v
    SET @s v XX GET | SETEX @s 600 v | SETNX @s v | SETRANGE @s 2 v | STRLEN @s | SUBSTR @s 0 4
    BITCOUNT @s | BITFIELD @s SET u8 8 7 | BITFIELD_RO @s GET u8 8 | BITOP AND @k @s @s
    BITPOS @s 1 | GETBIT @s 9 | SETBIT @s 9 1 | PFADD @p # | PFCOUNT @p | PFMERGE @k @p
    COPY @h @k REPLACE | DBSIZE | DUMP @h | EXISTS @h | EXPIRE @h 600 | EXPIREAT @h 4000000000
    EXPIRETIME @n | KEYS s*7* | PERSIST @n | PEXPIRE @h 600000 | PEXPIREAT @h 4000000000000
    PEXPIRETIME @n | PTTL @n | RANDOMKEY | RENAME @h @k; RENAME @k @h | RENAMENX @h @s
    SCAN 0 | SORT @l ALPHA | SORT_RO @l BY nosort LIMIT 0 2 | TOUCH @h | TTL @n | TYPE @t
    SET @k v; UNLINK @k | OBJECT ENCODING @t | OBJECT IDLETIME @t | OBJECT REFCOUNT @t
    HSET @h x 1; HDEL @h x | HEXISTS @h e | HGET @h e | HGETALL @h | HINCRBY @h x 1
    HINCRBYFLOAT @h x 0.1 | HKEYS @h | HLEN @h | HMGET @h a e | HMSET @h a 1 c 2
    HRANDFIELD @h 2 | HSCAN @h 0 | HSETNX @h a 1 | HSTRLEN @h a | HVALS @h
    HEXPIRE @h 600 FIELDS 1 a | HPEXPIRE @h 600000 FIELDS 1 a | HEXPIREAT @h 4000000000 FIELDS 1 a
    HPEXPIREAT @h 4000000000000 FIELDS 1 a | HEXPIRETIME @h FIELDS 1 a | HPEXPIRETIME @h FIELDS 1 a
    HTTL @h FIELDS 1 a | HPTTL @h FIELDS 1 a | HPERSIST @h FIELDS 1 a | HGETEX @h EX 600 FIELDS 1 a
    HSETEX @h EX 600 FIELDS 1 a 1 | HSET @h x 1; HGETDEL @h FIELDS 1 x
    BLMOVE @l @l LEFT RIGHT 1 | RPUSH @l x; BLMPOP 1 1 @l LEFT | RPUSH @l x; BLPOP @l 1
    LPUSH @l x; BRPOP @l 1 | BRPOPLPUSH @l @l 1 | LINDEX @l 4 | LLEN @l | LPOS @l e
    LINSERT @l BEFORE e x; LREM @l 1 x | LMOVE @l @l LEFT RIGHT | RPUSHX @l x; LMPOP 1 @l LEFT
    RPUSH @l x; LPOP @l | LPUSHX @l x; RPOP @l | LRANGE @l 0 -1 | LSET @l 4 x
    LTRIM @l 0 9 | RPOPLPUSH @l @l
    SADD @t x; SREM @t x | SCARD @t | SDIFF @t @u | SDIFFSTORE @k @t @u
    SINTER @t @u | SINTERCARD 2 @t @u | SINTERSTORE @k @t @u | SISMEMBER @t e
    SMEMBERS @t | SMISMEMBER @t a x | SMOVE @t @u e; SMOVE @u @t e | SADD @t #; SPOP @t
    SRANDMEMBER @t | SSCAN @t 0 | SUNION @t @u | SUNIONSTORE @k @t @u
    ZADD @z GT # e | ZADD @z 0 #; BZMPOP 1 1 @z MIN | ZADD @z 99 #; BZPOPMAX @z 1
    ZADD @z -1 #; BZPOPMIN @z 1 | ZCARD @z | ZCOUNT @z 2 5 | ZDIFF 2 @z @y
    ZDIFFSTORE @k 2 @z @y | ZINCRBY @z 1 e | ZINTER 2 @z @y | ZINTERCARD 2 @z @y
    ZINTERSTORE @k 2 @z @y | ZLEXCOUNT @y [a [c | ZADD @z -1 #; ZMPOP 1 @z MIN
    ZMSCORE @z a e | ZADD @z 99 #; ZPOPMAX @z | ZADD @z -1 #; ZPOPMIN @z | ZRANDMEMBER @z
    ZRANGE @z 0 -1 WITHSCORES | ZRANGEBYLEX @y [a [c | ZRANGEBYSCORE @z 2 5 | ZRANK @z e
    ZRANGESTORE @k @z 0 4 | ZADD @z 5 x; ZREM @z x | ZADD @y 0 y; ZREMRANGEBYLEX @y [y +
    ZADD @z -1 x; ZREMRANGEBYRANK @z 0 0 | ZADD @z -1 x; ZREMRANGEBYSCORE @z -1 -1
    ZREVRANGE @z 0 4 | ZREVRANGEBYLEX @y [c [a | ZREVRANGEBYSCORE @z 5 2 | ZREVRANK @z e
    ZSCAN @z 0 | ZSCORE @z e | ZUNION 2 @z @y | ZUNIONSTORE @k 2 @z @y
    GEOADD @g 13.# 52.# c | GEODIST @g a b | GEOHASH @g a | GEOPOS @g a | GEORADIUS @g 13 52 50 km
    GEORADIUS_RO @g 13 52 50 km | GEORADIUSBYMEMBER @g a 50 km | GEORADIUSBYMEMBER_RO @g a 50 km
    GEOSEARCH @g FROMMEMBER a BYBOX 50 50 km | GEOSEARCHSTORE @k @g FROMMEMBER a BYRADIUS 50 km
    XACK @x g 9-9 | XADD @x * a 1; XTRIM @x MAXLEN 2 | XAUTOCLAIM @x g c 0 0 | XCLAIM @x g c 0 1-1
    XDEL @x 9-9 | XGROUP CREATE @x f 0; XGROUP DESTROY @x f | XGROUP SETID @x g 0 | XLEN @x
    XGROUP CREATECONSUMER @x g d; XGROUP DELCONSUMER @x g d | XINFO CONSUMERS @x g | XINFO GROUPS @x
    XINFO STREAM @x | XPENDING @x g - + 10 | XRANGE @x - + | XREAD STREAMS @x 0 | XREVRANGE @x + -
    XREADGROUP GROUP g c STREAMS @x 0 | XSETID @x 9-9
    EVAL "{_SCRIPT}" 1 @s | EVAL_RO "{_SCRIPT}" 1 @s | EVALSHA {_DIGEST} 1 @s | FCALL f 1 @s
    EVALSHA_RO {_DIGEST} 1 @s | FCALL_RO f 1 @s | SCRIPT EXISTS {_DIGEST} | SCRIPT LOAD "{_SCRIPT}"
    FUNCTION LIST | FUNCTION STATS | FUNCTION DUMP | MULTI; EXEC | MULTI; DISCARD | WATCH @s; UNWATCH
    PUBLISH c m | SPUBLISH c m | PUBSUB CHANNELS | PUBSUB NUMPAT | PUBSUB NUMSUB c | PUBSUB SHARDCHANNELS
    PUBSUB SHARDNUMSUB c | SUBSCRIBE c; UNSUBSCRIBE c | PSUBSCRIBE c*; PUNSUBSCRIBE c* | SSUBSCRIBE c; SUNSUBSCRIBE c
    ASKING | AUTH default x | ECHO x | HELLO 2 | PING | READONLY | READWRITE | RESET | SELECT 0 | TIME | LASTSAVE
    ROLE | WAIT 0 0 | WAITAOF 0 0 0 | INFO | CLIENT GETNAME | CLIENT GETREDIR | CLIENT ID | CLIENT INFO | CLIENT LIST
    CLIENT NO-EVICT OFF | CLIENT NO-TOUCH OFF | CLIENT SETINFO lib-name x | CLIENT SETNAME x | CLIENT TRACKINGINFO
    CLIENT TRACKING OFF | CLUSTER COUNTKEYSINSLOT 1 | CLUSTER GETKEYSINSLOT 1 10 | CLUSTER INFO | CLUSTER KEYSLOT k
    CLUSTER LINKS | CLUSTER MYID | CLUSTER NODES | CLUSTER SHARDS | CLUSTER SLOTS | COMMAND COUNT | COMMAND DOCS get
    COMMAND GETKEYS GET k | COMMAND GETKEYSANDFLAGS GET k | COMMAND INFO get | COMMAND LIST | CONFIG GET maxmemory
    CONFIG SET hz 10 | ACL CAT | ACL DRYRUN default GET k | ACL GENPASS | ACL GETUSER default | ACL LIST | ACL LOG
    ACL USERS | ACL WHOAMI | LATENCY LATEST | MEMORY STATS | MEMORY USAGE @h | SLOWLOG GET | SLOWLOG LEN
"""


_DOCUMENT: Final = json.dumps({
    "id": 12345, "name": "Ada Lovelace", "active": True, "score": 12.5, "tags": ["new", "paid"],
    "address": {"street": "1 Main Street", "city": "London"},
    "items": [{"sku": f"sku-{number}", "count": number, "price": 9.99} for number in range(5)],
})  # fmt: skip
_UPDATE: Final = (
    "local d = cjson.decode(redis.call('get', KEYS[1])) d.score = d.score + 1 "
    "redis.call('set', KEYS[1], cjson.encode(d)) return d.id"
)
_UNPACK: Final = "return cmsgpack.unpack(redis.call('get', KEYS[1])).id"
_PACK: Final = "redis.call('set', KEYS[1], cmsgpack.pack(cjson.decode(ARGV[1])))"
_BUCKET: Final = (
    "local b = redis.call('hmget', KEYS[1], 'tokens', 'at') local left = math.min(10, (tonumber(b[1]) or 10) + 1) - 1 "
    "redis.call('hset', KEYS[1], 'tokens', left, 'at', ARGV[1]) redis.call('pexpire', KEYS[1], 9000) return {1, left}"
)
_SCRIPT_CASES: Final = {
    "a script that changes a document with cjson": Case(f'EVAL "{_UPDATE}" 1 d%', f"SET d% '{_DOCUMENT}'"),
    "a script that reads a document with cmsgpack": Case(
        f'EVAL "{_UNPACK}" 1 d%', f"EVAL \"{_PACK}\" 1 d% '{_DOCUMENT}'"
    ),
    "a token bucket in a script": Case(f'EVAL "{_BUCKET}" 1 b% #'),
}


def _with_keys(text: str) -> str:
    return re.sub("@(.)", r"\1{%}", text)


COMMAND_CASES: Final = {
    name: Case(_with_keys(name), _with_keys(_DATA), _GREETING)
    for part in _REQUESTS.replace("\n", "|").split("|")
    if (name := part.strip())
} | _SCRIPT_CASES
