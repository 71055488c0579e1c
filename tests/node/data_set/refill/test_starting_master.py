"""The start of a master whose replicas the test plays: whom it asks, how long it waits, and what it keeps."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence

import pytest
import trio

from cluster.base.errors import RdbError
from cluster.node.data_set import start
from cluster.node.data_set.refill.download import STATUS, SilentSourceError, download
from cluster.node.data_set.refill.starting_master import CALLERS_S, OTHERS_AFTER_S, RETRY_S
from cluster.store.persistence.snapshot import HISTORY_FIELD
from cluster.store.recovery import sidecars
from cluster.store.recovery.safety_snapshots import Reason
from cluster.store.recovery.start_plan import UNFINISHED_MAX, Ignored, Plan, Source
from cluster.store.replication.data_files import DataFiles, Provenance
from cluster.store.replication.link import PING_WITH_DATA
from tests.node.data_set.harness import LIKE_REDIS, REPLICA, A, Home, Link, history, keys_in, snapshot
from tests.support.situations import Facts, calls_of, given, rows

NEWER = snapshot("new1 new2", {HISTORY_FIELD: history((A, 9)), b"repl-id": A, b"repl-offset": 9})
Answer = Callable[[Sequence[bytes]], object]


def replica(parts: Sequence[object] = (NEWER[:20], NEWER[20:]), **changes: object) -> Answer:
    """Return the answers of a replica with newer data. Each download gets the same parts."""
    fields = {"role": "slave", "replica_history": history((A, 9)), "offer": 1, "has_keys": 1} | changes
    left: list[object] = []

    def answer(command: Sequence[bytes]) -> object:
        if command == STATUS:
            return "".join(f"{name}:{value}\r\n" for name, value in fields.items()).encode()
        if command[-1] == b"BEGIN":
            left[:] = [b"OK", *parts]
        return left.pop(0) if left else b""

    return answer


def list_replicas(home: Home, *ports: int, is_monitored: bool = False, unfinished: int = 0) -> None:
    words = [int(is_monitored), f"{A}:0:0", *(f"masterauth@h:{port}" for port in ports), *["unfinished"] * unfinished]
    sidecars.REPLICAS.write(f"{home.path}/node-6379", words)


def run(home: Home, *, may_refill: bool = True, files: DataFiles | None = None) -> bool:
    refill = home.server.data.refill
    refill.replicas.read()
    return home.run(refill.run, Plan(Source.SNAPSHOT, files or DataFiles(), may_refill, Ignored.NOTED), lambda: None)


def unfinished(home: Home) -> int:
    return sidecars.REPLICAS.read(f"{home.path}/node-6379").count("unfinished")


@pytest.fixture(autouse=True)
def _without_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    async def at_once(work: Callable[[], None]) -> None:
        work()

    monkeypatch.setattr("cluster.node.replication.snapshot_receiver.in_thread", at_once)


# The download


@pytest.mark.parametrize("settings", [{}, {"appendonly": True}, {"save": ()}], ids=["snapshot", "aof", "cache"])
def test_refill_replaces_the_files_so_that_the_next_start_finds_the_data_as_its_own(
    home: Home, settings: Facts
) -> None:
    is_cache = "save" in settings
    list_replicas(home, 2)
    home.peers[2] = replica()

    server = home.start(**settings)

    assert home.loaded.is_refilled and not server.loader.is_loading and server.keyspace.dirty == is_cache
    assert server.data.history_tracker.present().position == history((A, 9)).position
    assert server.data.refill.info() == [("refill", "ip=h,port=2,kept=")] and not unfinished(home)
    assert home.logged("Refilled with 2 keys from replica h:2") and home.logged("FLUSHALL")
    assert any(name.startswith("temp-") for name in home.synced) is not is_cache
    assert (server.aof.rewrite_base_size == len(NEWER)) is server.settings.appendonly

    server = home.start(**settings)
    assert len(server.keyspace.databases[0]) == 2 and home.loaded.is_refilled is is_cache
    assert home.loaded.plan.files.provenance is Provenance.OWN


def fetch(home: Home, answer: Answer, files: DataFiles | None = None, *, is_source: bool = True) -> str:
    return home.run(download, home.server, Link(answer), files or DataFiles(), "h:2", lambda _status: is_source)


@pytest.mark.parametrize(
    ("files", "reason"), [(DataFiles(), None), (DataFiles(history=history((A, 1))), Reason.YIELDED)]
)
def test_refill_keeps_the_old_snapshot_if_it_has_had_data(home: Home, files: DataFiles, reason: Reason | None) -> None:
    (home.path / "dump.rdb").write_bytes(snapshot("old"))
    guard = home.create().data.erase_guard

    kept = fetch(home, replica(), files)

    assert keys_in(home.path / "dump.rdb") == {"new1", "new2"}
    assert [(file.reason, keys_in(kept)) for file in guard.files.all()] == [(reason, {"old"})] * bool(reason)
    assert home.logged("Its own data is kept in") == home.logged("To go back to what it had") == bool(reason)


@pytest.mark.parametrize(
    ("parts", "facts", "error", "took_s"),
    [
        ([NEWER[:-9]], {}, RdbError, 0),
        ([NEWER[:-9], Exception("ERR")], {}, ConnectionAbortedError, 0),
        ([NEWER[:-9], None], {}, SilentSourceError, 10),
        ([NEWER], {"loader.index_failure()": "no numpy"}, RdbError, 0),
        ([NEWER], {"settings.appendonly": True, "aof.directory.save()": False}, OSError, 0),
    ],
    ids=["truncated", "refused", "silent", "indexes", "manifest"],
)
def test_failed_refill_leaves_no_key_and_no_temporary_file(home: Home, parts, facts: Facts, error, took_s: int) -> None:
    server = home.create(facts)

    with pytest.raises(error):
        fetch(home, replica(parts))

    assert not server.replication.has_keys() and not list(home.path.glob("*.rdb")) and home.took_s == took_s


def test_refill_is_given_up_if_the_replica_no_longer_offers_newer_data(home: Home) -> None:
    home.create()

    with pytest.raises(ConnectionAbortedError, match="no longer"):
        fetch(home, replica(), is_source=False)


@pytest.mark.parametrize("call", ["open", "write", "fsync", "rename"])
@pytest.mark.parametrize("appendonly", [False, True])
def test_disk_error_ends_a_refill_only_for_a_master_with_an_aof(home: Home, call: str, appendonly: bool) -> None:
    server = home.create(appendonly=appendonly)

    with home.failing(call), pytest.raises(OSError) if appendonly else contextlib.nullcontext():
        fetch(home, replica())

    assert server.replication.has_keys() is not appendonly and not list(home.path.glob("*.rdb"))
    assert appendonly or server.keyspace.dirty == 1


# The search


@pytest.mark.parametrize(
    ("facts", "is_monitored", "has_successor"),
    [({}, True, True), ({}, False, False), (REPLICA, True, False), (LIKE_REDIS, True, False)],
    ids=rows,
)
def test_master_that_may_not_refill_asks_for_a_successor_only_under_sentinel(home, facts, is_monitored, has_successor):
    list_replicas(home, 2, 3, is_monitored=is_monitored)
    home.peers |= {2: replica(), 3: replica(role="master")}
    server = home.create(facts)

    assert not run(home, may_refill=False)
    assert server.data.refill.successor == (("h", 3) if has_successor else None) and not server.loader.is_loading


@pytest.mark.parametrize("count", [UNFINISHED_MAX - 1, UNFINISHED_MAX, UNFINISHED_MAX + 1])
def test_start_skips_the_refill_once_after_three_that_were_interrupted(home: Home, count: int) -> None:
    list_replicas(home, 2, unfinished=count)
    home.peers[2] = replica()
    skips = count >= UNFINISHED_MAX

    refill = home.start().data.refill

    assert (home.loaded.is_refilled, refill.has_missed_data, unfinished(home)) == (not skips, skips, 0)
    assert home.logged("Skipping the refill") == skips


@pytest.mark.parametrize(
    ("answer", "files", "is_reported", "has_missed"),
    [
        (None, DataFiles(), True, True),
        (None, DataFiles(history=history((A, 1))), True, False),
        (None, DataFiles(history=history((A, 1)), is_current=True), False, False),
        (lambda _command: Exception("NOAUTH"), DataFiles(), True, True),
        (replica(has_keys=0), DataFiles(), False, False),
        (replica(data_bytes=1 << 40), DataFiles(), False, True),
    ],
    ids=["absent", "files", "stopped", "refused", "empty", "too large"],
)
def test_master_that_serves_without_a_refill_notes_what_it_may_have_missed(
    home, answer, files, is_reported, has_missed
):
    list_replicas(home, 2)
    home.peers |= {2: answer} if answer else {}
    refill = home.create({"settings.maxmemory": 1 << 39}).data.refill
    home.patch.setattr("cluster.node.data_set.refill.starting_master.POLL_S", 5)

    assert not run(home, files=files)
    assert (home.logged("refuse the login: h:2"), refill.has_missed_data) == (is_reported, has_missed)


def test_refill_is_counted_as_unfinished_while_it_runs_and_repeated_a_second_after_a_failure(home: Home) -> None:
    list_replicas(home, 2)
    broken, counts = replica([NEWER[:-9]]), []
    good = replica()

    def answer(command: Sequence[bytes]) -> object:
        counts.extend([unfinished(home)] * (command[-1] == b"BEGIN"))
        return (good if len(counts) > 1 else broken)(command)

    home.peers[2] = answer
    home.create()

    assert run(home) and (counts, home.took_s) == ([1, 1], RETRY_S)
    assert home.logged("The refill from replica h:2 has failed") == 1 and all(link.is_closed for *_, link in home.links)


def test_replica_that_falls_silent_in_a_refill_is_not_asked_again(home: Home) -> None:
    list_replicas(home, 2, 3)
    home.peers |= {2: replica([None]), 3: replica()}
    refill = home.create().data.refill

    assert run(home) and (refill.source, home.took_s) == (("h", 3), 10)
    assert [port for port, *_ in home.links].count(2) == 2


@pytest.mark.parametrize("status", [b"offer:0\r\nhas_keys:1\r\n", b"offer:1\r\ndata_bytes:x\r\n"])
def test_refill_checks_the_replica_again_on_the_connection_that_brings_the_data(home: Home, status: bytes) -> None:
    list_replicas(home, 2)
    good = replica()
    home.peers[2] = lambda command: status if len(home.links) == 2 and command == STATUS else good(command)
    home.create({"settings.maxmemory": 1 << 39})

    assert run(home) and home.logged("no longer offers newer data") == 1


def test_replica_whose_first_connection_is_reset_is_asked_once_more(home: Home) -> None:
    list_replicas(home, 2)
    good = replica()

    def answer(command: Sequence[bytes]) -> object:
        if len(home.links) == 1:
            raise ConnectionResetError
        return good(command)

    home.peers[2] = answer
    home.create()

    assert run(home) and (len(home.links), home.took_s) == (3, 0)


@pytest.mark.parametrize(("is_monitored", "logins"), [(False, []), (True, [(b"AUTH", b"secret")])])
def test_password_goes_to_a_listed_address_only_under_sentinel(home: Home, is_monitored: bool, logins: list) -> None:
    list_replicas(home, 2, is_monitored=is_monitored)
    home.peers[2] = replica()
    home.create(masterauth="secret")

    assert run(home) and [each for _port, each, _link in home.links] == [logins] * 2


@pytest.mark.parametrize("is_monitored", [False, True])
def test_waiting_master_delays_ping_only_so_that_sentinels_promote_a_replica_until_a_shutdown(
    home, is_monitored
) -> None:
    list_replicas(home, 2, is_monitored=is_monitored)
    home.peers[2] = replica(data_bytes=1 << 40, loading=int(not is_monitored))
    server = home.create({"settings.maxmemory": 1 << 39})
    refill, seen = server.data.refill, []
    calls = calls_of(server, "pauses.retry_postponed")

    async def shut_down() -> None:
        await trio.sleep(0.15)
        seen.extend(refill.delays(name, [name]) for name in (b"ping", b"get", b"set"))
        server.exit_requested.set()

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(shut_down)
            await start.load(server, lambda: None)

    home.run(main)

    assert seen == [is_monitored, False, False] and len(calls) == is_monitored and not refill.delays(b"ping", [b"PING"])
    assert server.loader.is_loading and home.took_s == 0.15 and home.logged("Waiting until it delivers") == 1


@pytest.mark.parametrize("greets", [False, True])
def test_master_without_a_list_delays_its_clients_and_refills_from_a_replica_that_calls(
    home: Home, greets: bool
) -> None:
    home.peers[2] = replica()
    server = home.create(masterauth="secret")
    refill, caller, seen = server.data.refill, home.connect(), []
    caller.say(b"\r\n")
    server.replication.feed.announcement(caller.session.id).listening_port = 2
    given(server.replication.feed.announcement(caller.session.id), {"is_reader": False})
    refill.note_caller(caller.session)
    assert not refill.replicas.addresses

    async def call() -> None:
        caller.session.last_command = b"replconf" if greets else b"get"
        await trio.sleep(CALLERS_S + 0.005)
        refill.note_caller(caller.session)
        caller.session.last_command = b"psync"
        seen.extend(refill.delays(*each) for each in REQUESTS)

    async def main() -> bool:
        async with trio.open_nursery() as nursery:
            plan = Plan(Source.SNAPSHOT, DataFiles(), True, Ignored.NOTED)
            return await refill.run(plan, lambda: nursery.start_soon(call))

    assert home.run(main) is greets
    assert seen == [greets, False, False, False] and not refill.delays(b"get", [b"GET"])
    assert [logins for _port, logins, _link in home.links] == [[(b"AUTH", b"secret")]] * 2 * greets


REQUESTS = [(b"get", [b"GET", b"k"]), (b"ping", [PING_WITH_DATA]), (b"auth", [b"AUTH"]), (b"replconf", [b"REPLCONF"])]


@pytest.mark.parametrize(("may_refill", "is_current"), [(False, False), (True, True)])
def test_master_without_a_list_awaits_no_call_if_its_files_are_final(home: Home, may_refill, is_current) -> None:
    home.create()
    home.connect().say(b"\r\n")

    assert not run(home, may_refill=may_refill, files=DataFiles(is_current=is_current)) and home.took_s == 0


@pytest.mark.parametrize(("port", "took_s"), [(6379, 0), (2, OTHERS_AFTER_S), (3, OTHERS_AFTER_S)])
def test_cluster_master_finds_its_replica_by_its_id_at_a_listed_or_a_member_address(home: Home, port, took_s) -> None:
    list_replicas(home, 2)
    server = home.create(cluster_members=("h:3", "h:4"))
    cluster = home.join()
    node = cluster.peer("r", of=cluster.myself)
    home.peers |= {port: replica(node_id=node.node_id)}
    home.peers.setdefault(4, lambda _command: None)
    given(server, {"ledger_records.snapshot_loaded()": None, "data.erase_guard.files.restore_command()": ""})

    assert not run(home, may_refill=False) and not home.links
    assert run(home) and home.took_s == took_s
    assert (server.data.refill.source[1], server.data.refill.source_id) == (port, node.node_id)


def test_cluster_master_takes_no_data_from_a_listed_address_that_another_node_has_now(home: Home) -> None:
    list_replicas(home, 2)
    home.create(cluster_node_timeout=400)
    cluster = home.join()
    home.peers[2] = replica(node_id="x" * 40)
    assert not run(home) and not home.links

    node = cluster.peer("r", of=cluster.myself)
    assert not run(home) and home.logged(f"refuse the login: {node.node_id}")
