"""The work in which the tests inject exceptions.

Each line of a script is a pipeline of one client, except for ``wait MS``, ``expire`` (one cycle of active expiry) and
``another REQUESTS``, which a new client sends. A key in ``DATA`` exists if the case names it.
"""

from __future__ import annotations

import re
from typing import Any, Final, NamedTuple

_LIBRARY: Final = (
    '\'#!lua name=lib\\nredis.register_function("%s", function(k) '
    'redis.call("incr", k[1]) return redis.call("mset", k[1], 1, k[2], 2) end)\''
)
_DOCUMENT: Final = '{"n":2,"t":true,"s":"a","a":[1,2,3],"o":{"x":1,"y":2},"pad":"%s"}'
DATA: Final = {
    "str": "SET str text EX 600",
    "num": "SET num 10",
    "hash": "HSET hash a 1 b 2",
    "fields": "HSET fields a 1 b 2 c 3; HEXPIRE fields 600 FIELDS 2 a b",
    "list": "RPUSH list a b c b",
    "set": "SADD set a b c",
    "set2": "SADD set2 b x",
    "zset": "ZADD zset 1 a 2 b 3 c",
    "zset2": "ZADD zset2 0 a 0 b 0 x",
    "geo": "GEOADD geo 13.1 52.1 a 13.2 52.2 b",
    "hll": "PFADD hll a b",
    "stream": "XADD stream 1-1 f 1; XADD stream 2-1 f 2; XADD stream 3-1 f 3; XGROUP CREATE stream g 0; "
    "XREADGROUP GROUP g c COUNT 2 STREAMS stream >",
    "vectors": "VADD vectors VALUES 2 1 2 a; VADD vectors VALUES 2 2 1 b",
    "doc": f"JSON.SET doc $ '{_DOCUMENT % ''}'",
    "opendoc": f"JSON.SET opendoc $ '{_DOCUMENT % ('x' * 5000)}'; JSON.SET opendoc $.n 3",
    "index": "FT.CREATE index PREFIX 1 item SCHEMA t TEXT; HSET item1 t word; HSET item2 t other; "
    "FT.ALIASADD alias index",
    "lib": f"FUNCTION LOAD {_LIBRARY % 'f'}",
    "old": "SET old v PX 10; SET old2 v PX 10; HSET oldfields a 1 b 2; HPEXPIRE oldfields 10 FIELDS 1 a\nwait 20",
}


class Case(NamedTuple):
    """``script`` runs with the exception, after ``before`` has run without."""

    script: str
    before: str = ""
    settings: tuple[tuple[str, Any], ...] = ()

    @property
    def preparation(self) -> str:
        words = set(re.findall(r"\w+", f"{self.script} {self.before}"))
        return "\n".join([*(script for key, script in DATA.items() if key in words), self.before])


def _cases(text: str) -> dict[str, Case]:
    return {script: Case(script) for part in re.split(r"[|\n]", text) if (script := part.strip())}


_JSON: Final = """
    JSON.SET doc $ 1 | JSON.SET doc $.o.z 3 | JSON.MERGE doc $.o '{"x":null,"z":3}' | JSON.MSET doc $.n 5 new $ 1
    JSON.DEL doc $.o.x | JSON.FORGET doc $.a[0] | JSON.CLEAR doc $.a | JSON.TOGGLE doc $.t | JSON.DEL doc
    JSON.NUMINCRBY doc $.n 2 | JSON.NUMMULTBY doc $.n 2 | JSON.NUMPOWBY doc $.n 2 | JSON.STRAPPEND doc $.s '"b"'
    JSON.ARRAPPEND doc $.a 4 | JSON.ARRINSERT doc $.a 0 4 | JSON.ARRPOP doc $.a | JSON.ARRTRIM doc $.a 1 1
"""
_PAYLOAD: Final = r"'\x00\x01v\x0a\x00\x91\x08\xce\xb2\x19\x38\x8a\xce'"
WRITES: Final = _cases(rf"""
    SET str v | SET new v EX 9 | SETNX new v | SETEX str 9 v | PSETEX str 9 v | GETSET str v | GETDEL str
    GETEX str PERSIST | GETEX str EX 9 | APPEND str x | SETRANGE str 9 x | SETRANGE new 9 x | DELEX str IFEQ text
    INCR num | DECR num | INCRBY num 2 | DECRBY num 2 | INCRBYFLOAT num 0.5 | INCREX num EX 9
    MSET str 1 new 2 new2 3 | MSETNX new 1 new2 2 | MSETEX 2 str 1 new 2 EX 9
    SETBIT str 99 1 | SETBIT num 1 1 | BITFIELD str SET u8 0 7 INCRBY u8 80 1 | BITOP OR new str num
    PFADD hll c d | PFADD new a | PFMERGE new hll | PFCOUNT hll | PFDEBUG TODENSE hll
    DEL str num | UNLINK str hash | RENAME str num | RENAMENX fields new | COPY fields new | MOVE str 1 | PERSIST str
    EXPIRE num 9 | PEXPIRE num 9 | EXPIREAT num 4000000000 | PEXPIREAT num 1 | SORT list ALPHA STORE str
    RESTORE str 9000 {_PAYLOAD} REPLACE | RESTORE-ASKING new 0 {_PAYLOAD}
    HSET hash a 3 c 4 | HSET new a 1 | HMSET hash a 3 c 4 | HSETNX hash c 1 | HDEL hash a b | HINCRBY hash a 1
    HINCRBYFLOAT fields a 0.5 | HEXPIRE hash 9 FIELDS 2 a b | HPEXPIRE fields 9 FIELDS 1 c | HPERSIST fields FIELDS 1 a
    HEXPIREAT fields 1 FIELDS 1 a | HPEXPIREAT hash 4000000000000 FIELDS 1 a | HGETEX hash EX 9 FIELDS 1 a
    HSETEX fields EX 9 FIELDS 2 a 5 d 6 | HGETDEL fields FIELDS 2 a c
    LPUSH list x y | RPUSH new x | LPUSHX list x | RPUSHX list x | LPOP list 2 | RPOP list | LINSERT list BEFORE b x
    LSET list 0 x | LREM list 0 b | LTRIM list 1 2 | LMOVE list new LEFT RIGHT | RPOPLPUSH list list | LMPOP 1 list LEFT
    BLPOP list 0 | BRPOP list 0 | BLMOVE list new LEFT LEFT 0 | BRPOPLPUSH list new 0 | BLMPOP 0 1 list LEFT COUNT 9
    SADD set x y | SREM set a b | SPOP set | SPOP set 2 | SMOVE set set2 a | SINTERSTORE set set set2
    SUNIONSTORE new set set2 | SDIFFSTORE str set set2
    ZADD zset 5 a 6 x | ZINCRBY zset 1 a | ZREM zset a b | ZPOPMIN zset 2 | ZPOPMAX zset | ZMPOP 1 zset MIN
    BZPOPMIN zset 0 | BZPOPMAX zset 0 | BZMPOP 0 1 zset MAX | ZREMRANGEBYRANK zset 0 1 | ZREMRANGEBYSCORE zset 1 2
    ZREMRANGEBYLEX zset2 [a [b | ZRANGESTORE new zset 0 1 | ZUNIONSTORE zset 2 zset zset2 | ZINTERSTORE new 2 zset zset2
    ZDIFFSTORE new 2 zset zset2 | GEOADD geo 13 52 c | GEORADIUS geo 13 52 50 km STORE new
    GEORADIUSBYMEMBER geo a 50 km STOREDIST new | GEOSEARCHSTORE new geo FROMMEMBER a BYRADIUS 50 km
    XADD stream MAXLEN 2 * f 4 | XADD new * f 1 | XDEL stream 1-1 2-1 | XTRIM stream MAXLEN 1 | XSETID stream 9-9
    XGROUP CREATE new g $ MKSTREAM | XGROUP SETID stream g 0 | XGROUP DESTROY stream g | XACK stream g 1-1 2-1
    XGROUP CREATECONSUMER stream g d | XGROUP DELCONSUMER stream g c | XREADGROUP GROUP g d STREAMS stream >
    XCLAIM stream g d 0 1-1 2-1 | XAUTOCLAIM stream g d 0 0 | XACKDEL stream g IDS 2 1-1 2-1
    XDELEX stream DELREF IDS 1 1-1 | XNACK stream g FAIL IDS 1 1-1 | XCFGSET stream IDMP-MAXSIZE 9
    XIDMPRECORD stream p i 1-1 | VADD vectors VALUES 2 3 3 c | VREM vectors a | VSETATTR vectors a '{{"x":1}}'
    JSON.SET new $ 1 {_JSON} {_JSON.replace(" doc", " opendoc")}
    FT.CREATE new SCHEMA t TAG | FT._CREATEIFNX new SCHEMA t TAG | FT.ALTER index SCHEMA ADD u TAG
    FT._ALTERIFNX index SCHEMA ADD u TAG | FT.DROPINDEX index | FT._DROPINDEXIFX index | FT.DROP index KEEPDOCS
    FT._DROPIFX index KEEPDOCS | FT.DROPINDEX index DD | FT.ALIASADD new index | FT._ALIASADDIFNX new index
    FT.ALIASUPDATE new index | FUNCTION DELETE lib
""") | {
    "DELIFEQ": Case("DELIFEQ str text", settings=(("compatible_with", "valkey-9.1"),)),
    "FLUSHALL": Case("FLUSHALL", "EXISTS str index"),
    "FLUSHDB": Case("FLUSHDB ASYNC", "EXISTS str"),
    "SWAPDB": Case("SWAPDB 0 1", "EXISTS str"),
    "FT.ALIASDEL": Case("FT.ALIASDEL alias", "EXISTS index"),
    "FT._ALIASDELIFX": Case("FT._ALIASDELIFX alias", "EXISTS index"),
    "FUNCTION LOAD": Case(f"FUNCTION LOAD REPLACE {_LIBRARY % 'g'}"),
    "FUNCTION FLUSH": Case("FUNCTION FLUSH", "EXISTS lib"),
    "FUNCTION RESTORE": Case(r"FUNCTION RESTORE '\x0a\x00\x5d\x9b\x5c\x40\x0f\x7f\xa2\xda' FLUSH", "EXISTS lib"),
}  # fmt: skip
"""One command each, which either changes everything or nothing. Exceptions are injected in its handler."""

_SCRIPT: Final = (
    "\"redis.call('incr', KEYS[1]) redis.pcall('mset', KEYS[2], 1, KEYS[3], 2) return redis.call('get', 'x')\""
)
_FULL: Final = "CONFIG SET maxmemory-policy allkeys-lru maxmemory 1 maxmemory-eviction-tenacity 100"
SCENARIOS: Final = {
    "pipeline": Case("INCR num; EXPIRE num 9; GET num; MSET new 1 new2 2"),
    "observed write": Case(
        "HSET item1 t changed",
        "CONFIG SET notify-keyspace-events KEA\nanother HELLO 3; CLIENT TRACKING ON; HGET item1 t; WATCH item1 index",
    ),
    "transaction": Case("MULTI; INCR num; GET num; MSET new 1 new2 2; EXEC"),
    "script": Case(f"EVAL {_SCRIPT} 3 num new new2", "EVAL 'return 1' 0"),
    "function": Case("FCALL f 2 num new", "EXISTS lib"),
    "script in a transaction": Case(f"MULTI; EVAL {_SCRIPT} 3 num new new2; INCR num; EXEC", "EVAL 'return 1' 0"),
    "blocked BLMOVE": Case("RPUSH new a b", "another BLMOVE new list LEFT LEFT 0\nanother BLPOP new 0"),
    "blocked BZPOPMIN": Case("ZADD new 1 a 2 b", "another BZPOPMIN new 0"),
    "blocked XREADGROUP": Case(
        "XADD stream 4-1 f 4",
        "XGROUP SETID stream g $\nanother XREADGROUP GROUP g d BLOCK 0 STREAMS stream >\n"
        "another XREAD BLOCK 0 STREAMS stream $",
    ),
    "expiry in a read": Case("GET old; HGETALL oldfields"),
    "expiry in a write": Case("SET old new; HINCRBY oldfields a 1"),
    "active expiry": Case("expire", "ECHO old"),
    "eviction": Case("DEL missing", f"EXISTS str hash\nMULTI; {_FULL}; SET new 1; EXEC"),
}
"""Exceptions are injected in the whole iteration of the event loop, from reading the request to sending the reply."""

READS: Final = _cases("""
    GET str | MGET str num | GETRANGE str 0 2 | HGETALL fields | LRANGE list 0 -1 | SINTER set set2 | SORT list ALPHA
    ZUNION 2 zset zset2 | GEORADIUS geo 13 52 50 km | XRANGE stream - + | XPENDING stream g | DUMP hash | SCAN 0
    JSON.GET opendoc $.o | VSIM vectors ELE a | FT.SEARCH index word | INFO keyspace
    MULTI; GET str; EXEC | EVAL "return redis.call('get', 'str')" 0
""")
"""Requests that change no data, although some are flagged as writes."""

WITHOUT_CASE: Final = {
    "cluster|cancelslotmigrations": "changes no keys",
    "cluster|flushslot": "needs cluster mode, and deletes like DEL",
    "cluster|migrateslots": "changes no keys",
    "evalsha": "runs like EVAL",
    "ft._purge": "runs like FT.DROPINDEX DD",
    "migrate": "needs a target, and deletes its keys in one guarded loop",
    "publish": "changes no data",
    "spublish": "changes no data",
}
