"""Single system calls of a simulated machine that fail, are short or are late."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterator
from random import Random
from typing import Any

import pytest

from cluster.base import clock
from cluster.base.files.atomic_files import Replacement, sync_directory
from cluster.base.machine import MACHINE
from cluster.gossip.transport.sockets import listen_on
from cluster.simulation.system.failing_calls import Call, Outcome
from cluster.simulation.system.host import Host
from cluster.simulation.system.network import Network
from cluster.simulation.system.scheduler import Scheduler


@pytest.fixture
def host() -> Iterator[Host]:
    network = Network(Scheduler(), Random(1))
    host = Host(network, "one", "10.0.0.1")
    host.disk.write("/log", b"")
    host.disk.page_bytes = 2
    yield host
    for one in network.hosts.values():
        one.kill()


def run(host: Host, *calls: Callable[[], object]) -> list[Any]:
    """Make the calls in a new process. Return their results, and the name of the code for each error."""
    results: list[Any] = []

    def main() -> int:
        for call in calls:
            try:
                results.append(call())
            except OSError as failure:
                results.append(errno.errorcode[failure.errno or 0])
        return 0

    host.run(main)
    host.scheduler.run_until(host.scheduler.now_ms + 10_000, lambda: not host.is_running)
    return results


def log(flags: int = 0) -> int:
    return MACHINE.files.open("/log", os.O_WRONLY | flags)


def append(data: bytes) -> Callable[[], int]:
    return lambda: MACHINE.files.write(log(os.O_APPEND), data)


def sync() -> None:
    MACHINE.files.fsync(log())


def rename() -> None:
    MACHINE.files.rename("/log", "/other")


# -- the plan ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("call", "outcome", "after"),
    [("sync", "short", 0), ("rename", "short", 0), ("read", "error", 0), ("write", "lost", 0), ("write", "error", -1)],
)
def test_a_failure_that_no_kernel_has_is_refused(host: Host, call: Call, outcome: Outcome, after: int) -> None:
    with pytest.raises(ValueError, match=r"cannot have|at least"):
        host.fail_call(call, outcome, after)
    assert not host.failing_calls.planned


def test_one_call_fails_after_so_many_of_its_kind_also_in_a_later_process(host: Host) -> None:
    failure = host.fail_call("write", "error", after=2)
    assert run(host, append(b"a"), sync, lambda: MACHINE.files.write(MACHINE.files.pipe()[1], b"x")) == [1, None, 1]
    assert failure.happened_ms is None
    assert run(host, append(b"b"), append(b"c"), append(b"d")) == [1, "EIO", 1]
    assert host.disk.read("/log") == b"abd"
    assert failure.happened_ms == host.started_ms


def test_two_failures_that_are_due_take_two_calls(host: Host) -> None:
    host.fail_call("write", "error")
    host.fail_call("write", "error")
    assert run(host, append(b"a"), lambda: MACHINE.files.pwrite(log(), b"b", 0), append(b"c")) == ["EIO", "EIO", 1]


# -- files ------------------------------------------------------------------------------------------------


def test_a_short_write_waits_for_two_bytes_and_takes_a_first_part(host: Host) -> None:
    host.fail_call("write", "short")
    assert run(host, append(b"a"), append(b"bc"), append(b"de")) == [1, 1, 2]
    assert host.disk.read("/log") == b"abde"


def test_a_failed_rename_changes_no_name(host: Host) -> None:
    host.fail_call("rename", "error")
    assert run(host, rename, lambda: MACHINE.files.listdir("/"), rename) == ["EIO", ["log"], None]


@pytest.mark.parametrize(("call", "step"), [("write", append(b"b")), ("sync", sync), ("rename", rename)])
def test_a_late_call_blocks_and_has_its_effect_at_the_end(host: Host, call: Call, step: Callable[[], object]) -> None:
    def state() -> object:
        return host.disk.read("/log"), host.disk.read("/log", is_synced=True)

    run(host, append(b"a"))
    states = [state()]
    host.fail_call(call, "late", late_ms=500)
    host.scheduler.after(499, lambda: states.append(state()))
    run(host, step)
    assert host.ended_ms - host.started_ms == 500
    assert states[0] == states[1] != state()


@pytest.mark.parametrize("call", ["write", "sync", "rename"])
def test_a_forked_child_sees_the_error_of_its_call(host: Host, call: Call) -> None:
    def save() -> int:
        try:
            with Replacement("/log", "/temporary") as file:
                file.write(b"new")
        except OSError:
            return 7
        return 0

    host.fail_call(call, "error")
    assert run(host, lambda: MACHINE.process.wait(MACHINE.process.fork(save, (), "child"), blocks=True)) == [7]
    assert host.disk.files("") == {"/log": b""}


@pytest.mark.parametrize(
    ("step", "kept"),
    [
        pytest.param(lambda: None, b"abc\0\0\0\0", id="a second sync writes nothing"),
        pytest.param(append(b"hi"), b"abc\0\0\0ghi", id="an append saves the last page"),
        pytest.param(lambda: MACHINE.files.pwrite(log(), b"defg", 3), b"abcdefg", id="a second write saves all"),
        pytest.param(lambda: MACHINE.files.ftruncate(log(), 5), b"abc\0e", id="a cut saves its page"),
    ],
)
def test_a_failed_sync_loses_its_pages_although_the_next_one_succeeds(
    host: Host, step: Callable[[], object], kept: bytes
) -> None:
    host.fail_call("sync", "error", after=1)
    results = run(host, append(b"abc"), sync, append(b"defg"), sync, step, sync)
    assert (results[3], results[5]) == ("EIO", None)
    assert host.disk.read("/log") == b"abcdefghi"[: len(kept)]
    host.cut_power()
    assert host.disk.read("/log") == kept


def test_neither_a_power_cut_nor_a_rename_writes_the_pages_of_a_failed_sync(host: Host) -> None:
    kept = set()
    for _ in range(20):
        host.disk.write("/log", b"")
        host.fail_call("sync", "error")
        run(host, append(b"ab"), sync)
        host.cut_power()
        kept.add(host.disk.read("/log"))
    assert kept == {b"", b"\0", b"\0\0"}
    host.disk.replace_files("", {"/log": b"", "/other": b"old"})
    host.fail_call("sync", "error")
    run(host, append(b"ab"), sync, rename, lambda: sync_directory("/"))
    assert host.disk.read("/other", is_synced=True) == b"\0\0"


@pytest.mark.parametrize(("syncs", "kept"), [(1, "/log"), (2, "/other")])
def test_a_new_name_outlasts_a_failed_sync_of_its_directory_only_with_a_second_sync(
    host: Host, syncs: int, kept: str
) -> None:
    host.fail_call("sync", "error")
    assert run(host, rename, *[lambda: MACHINE.files.fsync(MACHINE.files.open("/", os.O_RDONLY))] * syncs)[1] == "EIO"
    host.disk.lose_power()
    assert list(host.disk.files("")) == [kept]


# -- sockets ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("outcome", "result", "early", "finally_"),
    [("error", "ENOBUFS", b"abef", b"abef"), ("short", 1, b"abcef", b"abcef"), ("late", 2, b"ab", b"abcdef")],
)
def test_one_send_to_another_machine_has_its_outcome_and_the_connection_stays(
    host: Host, outcome: Outcome, result: object, early: bytes, finally_: bytes
) -> None:
    def listen() -> int:
        listen_on("*", 7, 1)
        clock.stand_still(60)
        return 0

    def received_after(seconds: float) -> bytes:
        clock.stand_still(seconds)
        return bytes(next(iter(other.endpoints)).received)

    other, sockets = Host(host.network, "other", "10.0.0.2"), []
    other.run(listen)
    host.fail_call("send", outcome, after=1, late_ms=500)
    results = run(
        host,
        lambda: sockets.append(MACHINE.network.connect(other.ip, 7, 1)),
        lambda: MACHINE.network.socketpair()[0].send(b"local"),
        lambda: sockets[0].send(b"ab"),
        lambda: MACHINE.network.send(sockets[0].fileno(), b"cd"),
        lambda: sockets[0].send(b"ef"),
        lambda: received_after(0.49),
        lambda: received_after(0.02),
    )
    assert results[1:] == [5, 2, result, 2, early, finally_]
