"""``lost-writes`` and ``restore`` with safety snapshots and running nodes. The tests write the files, and list them."""

from __future__ import annotations

import json
import shlex
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cluster.admin.address import Address
from cluster.admin.errors import Refused
from cluster.admin.recovery import lost_writes
from cluster.admin.recovery.safety_snapshot_search import Listing, find_here
from cluster.base.native.rdb_strings import encode_string
from cluster.slots.ledger import Entry, Peer, Phase, format_entry
from cluster.store.persistence.snapshot import LEDGER_FIELD
from cluster.store.recovery.safety_snapshots import Reason, SafetySnapshot, State
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.every_type import FAR_MS, LIBRARIES, run
from tests.support.loading import saved, tool
from tests.support.servers import OurNode, Server
from tools.redis_cluster_cli import main

pytestmark = pytest.mark.slow

NAME = "lost-writes-20270131-030000.000-7000.rdb"
NOTHING = "adds nothing to the current data and can be deleted"
Cli = Callable[..., tuple[int, str]]


@pytest.fixture(scope="module")
def running() -> Iterator[tuple[Server, Server, ClusterFixture]]:
    with OurNode(rdbcompression="no") as source, OurNode() as single, ClusterFixture(masters=2) as cluster:
        yield source, single, cluster.prevent_failovers()


@pytest.fixture
def source(running: tuple[Server, Server, ClusterFixture]) -> Server:
    for server in (*running[:2], *running[2].nodes):
        run(server, [("FLUSHALL",), ("FUNCTION", "FLUSH")])
    return running[0]


@pytest.fixture
def single(running: tuple[Server, Server, ClusterFixture], source: Server) -> Server:
    return running[1]


@pytest.fixture
def cli(capsys: pytest.CaptureFixture[str]) -> Cli:
    return lambda *words: (main(list(map(str, words))), "".join(capsys.readouterr()))


def follow(output: str) -> None:
    """Run the commands that the CLI has printed."""
    for line in output.splitlines():
        if line.startswith("  redis-cluster-cli "):
            tool(*shlex.split(line)[1:])


def listing(path: Path, state: State, host: str = "10.0.0.1", size: int = 0) -> Listing:
    return Listing(Address(host, 7000), str(path), SafetySnapshot(path.name, Reason.FULL_SYNC, state, 1, 1, size))


def test_lost_writes_never_advises_deleting_a_file_of_a_backup(source: Server, single: Server, tmp_path: Path) -> None:
    run(source, [("SET", "key", 1)])
    file = saved(source, tmp_path / "shard-1.rdb")
    assert "delete it" not in tool("lost-writes", single.address, file)

    run(single, [("SET", "key", 1)])
    assert "adds nothing to the current data.\n" in tool("lost-writes", single.address, file)


def test_the_printed_commands_bring_back_what_is_missing_or_differs(
    source: Server, single: Server, tmp_path: Path
) -> None:
    run(source, [("MSET", "-a*", "old", "\x1b[2J\n", 1), ("SADD", "set", *"abc"), ("HSET", "hash", "a", 1, "b", 2)])
    run(source, [("FUNCTION", "LOAD", LIBRARIES[0]), ("SELECT", 3), ("SET", "far", 1), ("SELECT", 0)])
    run(single, [("MSET", "-a*", "new", "-ab", "other"), ("SADD", "set", *"cba"), ("HSET", "hash", "b", 2, "a", 1)])
    run(single, [("HSET", "hash", "long", "x" * 100), ("HDEL", "hash", "long")])
    file, digest = saved(source, tmp_path / NAME), single.call("DEBUG", "DIGEST")

    output = tool("lost-writes", single.address, file)
    assert single.call("DEBUG", "DIGEST") == digest
    assert "missing: 2, that differ: 1, that are equal: 2" in output and "on purpose" in output
    for line in ('"\\x1b[2J\\n": missing', '"far" in database 3: missing', '"-a*": differs', "library first: missing"):
        assert f"  {line}\n" in output
    follow(output)
    assert single.call("MGET", "-a*", "-ab") == [b"old", b"other"]
    assert NOTHING in tool("lost-writes", single.address, file)


def test_a_cluster_gets_the_keys_and_indexes_of_some_slots(
    running: tuple[Server, Server, ClusterFixture], source: Server, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    address = running[2].nodes[0].address
    run(source, [("FT.CREATE", "books", "SCHEMA", "title", "TEXT"), *(("SET", f"{{a}}{n}", n) for n in range(150))])
    file = saved(source, tmp_path / NAME)
    assert main(["lost-writes", address, str(file), "--json"]) == 0
    (result,) = json.loads(capsys.readouterr().out)["kept_files"]
    assert (result["missing"], len(result["first_missing"])) == (150, 100)
    assert result["missing_definitions"] == ["index books"]
    assert "and 50 more keys: missing" in tool("lost-writes", address, file, typed="")
    tool(*shlex.split(result["commands"][0])[1:])
    assert NOTHING in tool("lost-writes", address, file)


def test_expired_keys_do_not_count(source: Server, single: Server, tmp_path: Path) -> None:
    source.call("SET", "a", 1, "PXAT", FAR_MS)
    file = saved(source, tmp_path / NAME)
    file.write_bytes(file.read_bytes()[:-8].replace(FAR_MS.to_bytes(8, "little"), (5).to_bytes(8, "little")) + bytes(8))
    output = tool("lost-writes", single.address, file)
    assert "expired: 1" in output and NOTHING in output


@pytest.mark.parametrize(
    ("phase", "counts"), [(Phase.RELEASED, False), (Phase.IMPORTING, False), (Phase.GRANTED, True)]
)
def test_hidden_keys_count_unless_another_shard_has_them(
    source: Server, single: Server, tmp_path: Path, phase: Phase, counts: bool
) -> None:
    source.call("MSET", "moved", 1, "own", 2)
    file = saved(source, tmp_path / NAME)
    move = format_entry(Entry("a" * 40, phase is not Phase.IMPORTING, phase, 1 << key_slot(b"moved"), Peer(), 0))
    field = b"\xfa" + encode_string(LEDGER_FIELD, compress=False) + encode_string(move.encode(), compress=False)
    file.write_bytes((content := file.read_bytes())[:9] + field + content[9:-8] + bytes(8))

    output = tool("lost-writes", single.address, file)
    assert ('"moved": missing' in output, "hidden leftovers" in output) == (counts, not counts)
    follow(output)
    assert single.call("MGET", "moved", "own") == [b"1" if counts else None, b"2"]
    tool("restore", single.address, file, "--missing", "--slots", key_slot(b"moved"))
    assert single.call("GET", "moved") == b"1"


@pytest.mark.ci
def test_replace_spares_the_slots_that_a_safety_snapshot_lacks(source: Server, single: Server, tmp_path: Path) -> None:
    source.call("SET", "a", 1), single.call("SET", "b", 2)
    with pytest.raises(Refused, match="would lose 1 keys"):
        tool("restore", single.address, saved(source, tmp_path / NAME), "--replace")


@pytest.mark.ci
def test_overwrite_takes_all_values_of_the_file_and_deletes_no_key(
    source: Server, single: Server, tmp_path: Path
) -> None:
    source.call("MSET", "both", "file", "only-file", "file"), single.call("MSET", "both", "own", "only-own", "own")

    tool("restore", single.address, saved(source, tmp_path / NAME), "--overwrite")

    assert single.call("MGET", "both", "only-file", "only-own") == [b"file", b"file", b"own"]


def test_a_kept_append_only_file_is_compared_and_restored(
    single: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory = (tmp_path / NAME).with_suffix(".aof")
    with OurNode(appendonly="yes", appendfilename="my.aof", databases=20) as writer:
        run(writer, [("MSET", "a", 1, "gone", 1), ("INCR", "a"), ("DEL", "gone"), ("SELECT", 19), ("SET", "far", 1)])
        shutil.copytree(Path(writer.call("CONFIG", "GET", "dir")[1].decode(), "appendonlydir"), directory)
    (work := tmp_path / "work").mkdir()
    monkeypatch.setenv("TMPDIR", str(work))

    output = tool("lost-writes", single.address, f"{directory}/")
    assert '"a": missing' in output and '"far" in database 19: missing' in output and "gone" not in output
    tool("restore", single.address, directory, "--missing", "--match", "a")
    assert single.call("GET", "a") == b"2"
    next(directory.glob("*.incr.aof")).write_bytes(b"nonsense\r\n")
    with pytest.raises(Refused, match="Bad file format"):
        tool("lost-writes", single.address, directory)
    assert list(work.iterdir()) == []


@pytest.mark.parametrize("state", State)
@pytest.mark.parametrize("place", ["here", "damaged", "elsewhere", "folder"])
def test_a_search_fails_only_for_a_file_that_may_matter_and_was_not_compared(
    source: Server, single: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cli: Cli, state: State, place: str
) -> None:
    source.call("SET", "a", 1)
    path = saved(source, tmp_path / NAME)
    if place == "damaged":
        path.write_bytes(path.read_bytes()[:-12])
    elif place == "elsewhere":
        path.unlink()
    elif place == "folder":
        (path := path.with_suffix(".aof")).mkdir()
    monkeypatch.setattr(lost_writes, "list_safety_snapshots", lambda _links: [listing(path, state)])

    status, output = cli("lost-writes", single.address)
    assert status == (place != "here" and state is not State.QUIET)
    assert "10.0.0.1:7000" in output and str(path) in output and ('"a": missing' in output) == (place == "here")
    assert single.call("DBSIZE") == 0


def test_a_file_of_another_machine_is_not_taken_for_the_one_with_its_path(tmp_path: Path) -> None:
    (path := tmp_path / NAME).write_bytes(b"12345")
    own, other, twin = (listing(path, State.MISSING, host, size) for host, size in (("a", 5), ("b", 6), ("c", 5)))
    assert find_here([own, other]) == ([str(path)], [other])
    assert find_here([own, twin]) == ([str(path)], [own, twin])
