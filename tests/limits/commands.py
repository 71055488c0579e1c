"""The limits of commands and of Lua scripts."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.commands.streams import xadd
from cluster.store.scripting import engine
from tests.limits.rows import MIB, error_in, refused, row
from tests.support.sessions import ServerHarness

refused("string after `APPEND`, `SETRANGE`", "SETRANGE", "k", 536870912, "x")
refused("offset of `SETBIT`, `GETBIT`, `BITFIELD`", "SETBIT", "k", 4294967296, 1)
refused("field of `BITFIELD`", "BITFIELD", "k", "GET", "u64", 0)
refused(
    "working memory of `LCS`, which is 4 bytes times the product of the two strings' lengths",
    "LCS", "{k}1", "{k}2", before=("MSET", "{k}1", b"x" * 12000, "{k}2", b"x" * 12000),
)  # fmt: skip
refused("repeated random members (`SRANDMEMBER key -n`)", "SRANDMEMBER", "k", -10_000_001, before=("SADD", "k", "m"))
refused("id of a stream entry", "XADD", "k", "18446744073709551616-1", "f", "v")
refused("dimensions of a vector", "VADD", "k", "FP32", bytes(4 * 65537), "m")
refused("`FILTER` of `VSIM`", "VSIM", "k", "ELE", 1, "FILTER", "1" * 65537, before=("VADD", "k", "VALUES", 1, 1, 1))
refused("`GEOADD` coordinates", "GEOADD", "k", 0, 86, "m")
refused("password of `ACL GENPASS`", "ACL", "GENPASS", 4097)
refused("value of `CONFIG SET`", "CONFIG", "SET", "hash-max-listpack-entries", "99999999999999999999")
refused("time of `EXPIRE`", "EXPIRE", "k", 1 << 62, before=("SET", "k", "v"))
refused("timeout of `BLPOP`", "BLPOP", "k", 1 << 62)


@row("entry of a stream")
def _entry_of_a_stream() -> None:
    """Only the check of the length matters here, so the argument reports a false one."""

    class Long(bytes):
        def __len__(self) -> int:
            return (1 << 30) + 1

    with ServerHarness() as bench:
        session = bench.connect().session
        with pytest.raises(CommandError, match=error_in("entry of a stream")):
            xadd(session, [b"XADD", b"k", b"*", b"f", Long()])


def script_fails(name: str, body: str) -> None:
    """Register a row that a script exceeds. Lua allocates its memory itself, so the server only counts calls."""

    @row(name)
    def run() -> None:
        with ServerHarness() as bench:
            reply = bench.connect().ask("EVAL", body, 0)
        assert error_in(name).encode() in reply, reply[-200:]


@row("memory of all scripts")
def _memory_of_all_scripts() -> None:
    """The limit is lowered, because a gigabyte takes long to fill."""
    with pytest.MonkeyPatch.context() as patch, ServerHarness() as bench:
        patch.setattr(engine, "MEMORY_MAX_BYTES", 16 * MIB)
        reply = bench.connect().ask("EVAL", "return #(('x'):rep(2^20)):rep(17)", 0)
    assert error_in("memory of all scripts").encode() in reply


script_fails("arguments of `redis.call`", "return redis.call('ECHO', unpack({}, 1, 1e8))")
script_fails("nesting of a script's syntax", "return " + "(" * 300 + "1" + ")" * 300)
script_fails("nesting of a reply", "local a = {} a[1] = a return a")
script_fails("nesting of `cjson`", "local t = {} for i = 1, 1001 do t = {t} end return cjson.encode(t)")


@row("nesting of `cmsgpack.pack`")
def _nesting_of_cmsgpack() -> None:
    body = "local t = 7 for i = 1, 17 do t = {t} end return cmsgpack.pack(t)"
    with ServerHarness() as bench:
        assert bench.connect().ask("EVAL", body, 0) == b"$17\r\n" + b"\x91" * 16 + b"\xc0\r\n"
