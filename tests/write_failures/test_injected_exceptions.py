"""Tests of the fail-stop rule (base/unexpected_exceptions.py), with an exception at each step of each case in turn.

Afterwards the master, its replica and the reloaded append-only file must have the same data, or the node must have
logged the cause and exited without letting anything of an incomplete write out.
"""

from __future__ import annotations

import contextlib
import random
import re
from collections.abc import Callable, Iterator
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

import pytest

from cluster.base import clock
from cluster.base.compat.table import COMPAT_MODES
from cluster.base.machine import MACHINE
from cluster.store.sessions.registry import load_command_table
from tests.support.fake_clock import FakeClock
from tests.support.sessions import NodeExited
from tests.write_failures.cases import READS, SCENARIOS, WITHOUT_CASE, WRITES, Case
from tests.write_failures.injection import InjectedError, Step, run_traced
from tests.write_failures.nodes import (
    Master,
    Node,
    Replica,
    requests_of,
    state_after_restart,
    state_after_stream,
    state_of,
)

_IN_HANDLER: Final = "Handlers.call"
_IN_REQUEST: Final = "Dispatcher.run_requests"


class Trial:
    """The runs of one case. Each has a new node, with the same clock and the same random numbers."""

    def __init__(self, case: Case, directory: Path, patch: pytest.MonkeyPatch) -> None:
        self._case, self._directory, self._patch = case, directory, patch
        self._settings = dict(case.settings)
        patch.setattr(MACHINE.process, "new_random", lambda: random.Random(0))
        # Building the command table would take most of a run's time, and the nodes change only its statistics.
        patch.setattr("cluster.node.server.load_command_table", cache(load_command_table))
        self._state_after_stream = cache(partial(state_after_stream, directory, **self._settings))
        self._state_after_restart = cache(partial(state_after_restart, directory, **self._settings))
        with self._master() as master:
            self._earlier_stream, self._before = master.stream, state_of(master)
        with self._master() as master:  # Reading the state may have evicted the first master's keys.
            reply = master.perform(case.script)
            assert not re.search(rb"(^|\n)-", reply), reply
            master.note_output()
            self._stream, self._aof, self._after = master.stream, master.aof, state_of(master)
            assert master.server.statistics.internal_errors == 0

    @property
    def writes(self) -> bool:
        return self._stream != self._earlier_stream

    @contextlib.contextmanager
    def _master(self) -> Iterator[Master]:
        time = FakeClock()
        self._patch.setattr(clock.SOURCE, "monotonic_ns", time.monotonic_ns)
        self._patch.setattr(clock.SOURCE, "unix_ns", time.time_ns)
        random.seed(0)
        with Master(self._directory, time, **self._settings) as master:
            master.perform(self._case.preparation)
            master.note_output()
            yield master

    def on_master(self, below: str, stride: int, *, is_atomic: bool = False, may_exit: bool = True) -> list[str]:
        """Fail the steps of the case on the master. Return the violations."""
        with self._master() as master:
            steps = run_traced(partial(master.perform, self._case.script), below=below)
        return _violations(partial(self._fail_master, below, is_atomic, may_exit), steps, stride)

    def _fail_master(self, below: str, is_atomic: bool, may_exit: bool, step: Step) -> str | None:
        with self._master() as master:
            if _exits(master, partial(master.perform, self._case.script), below, step):
                if not may_exit:
                    return "the node exited"
                is_whole = self._stream.startswith(master.stream) and self._aof.startswith(master.aof)
                return None if is_whole else "an incomplete write has left the node"
            if is_atomic and state_of(master) not in (self._before, self._after):
                return "the master serves half a write"
            master.perform("another CONFIG SET maxmemory 0; SET last 1")
            master.note_output()
            state = state_of(master)
            if state != self._state_after_stream(master.stream):
                return "the replica differs"
            return None if state == self._state_after_restart(master.aof) else "the append-only file differs"

    def on_replica(self, below: str, stride: int) -> list[str]:
        """Fail the steps with which a replica applies the case. Return the violations."""
        with self._replica() as (_, apply):
            apply()  # A handler's first call has more steps, and the stream may have other commands than the case.
        with self._replica() as (_, apply):
            steps = run_traced(apply, below=below)
        return _violations(partial(self._fail_replica, below), steps, stride)

    @contextlib.contextmanager
    def _replica(self) -> Iterator[tuple[Replica, Callable[[], None]]]:
        with Replica(self._directory, **self._settings) as replica:
            replica.apply(self._earlier_stream)
            replica.run()
            yield replica, partial(replica.apply, self._stream[len(self._earlier_stream) :])

    def _fail_replica(self, below: str, step: Step) -> str | None:
        with self._replica() as (replica, apply):
            offset = replica.server.replication.state.master_repl_offset
            try:
                run_traced(apply, below=below, failing=step)
            except InjectedError:
                pass  # The link ends, and the replica later continues from its offset.
            except NodeExited:
                pass
            if replica.has_exited:
                is_whole = self._state_after_restart(replica.aof) == self._before
                return None if is_whole and _has_logged(replica) else "the exit was not clean"
            applied = replica.server.replication.state.master_repl_offset - offset
            replica.run()
            replica.note_output()
            state = state_of(replica)
            if state != self._state_after_stream(self._stream[: len(self._earlier_stream) + applied]):
                return "the data does not match the replica's offset"
            return None if state == self._state_after_restart(replica.aof) else "the append-only file differs"


def _has_logged(node: Node) -> bool:
    return any(InjectedError.__name__ in line for line in node.log)


def _exits(node: Node, action: Callable[[], Any], below: str, step: Step) -> bool:
    """Run an action that fails at ``step``, and return whether the node has exited."""
    try:
        run_traced(action, below=below, failing=step)
    except NodeExited:
        pass
    except InjectedError:  # Nothing has caught it, so it ends the event loop.
        node.note_output()
        return True
    assert not node.has_exited or _has_logged(node), node.log
    return node.has_exited


def _violations(fail: Callable[[Step], str | None], steps: list[Step], stride: int) -> list[str]:
    assert steps
    return [f"{step}: {violation}" for step in steps[::-stride] if (violation := fail(step))]


@pytest.fixture
def trial(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[Case], Trial]:
    return lambda case: Trial(case, tmp_path, monkeypatch)


def _sampled(names: list[str], stride: int, sample: list[str] | None = None) -> pytest.MarkDecorator:
    """Try all steps of all cases before a release, and otherwise every ``stride``-th step of the sample."""
    quick = [pytest.param(name, stride, id=f"{name[:40]} (sample)") for name in sample or names]
    whole = [pytest.param(name, 1, id=name[:40], marks=pytest.mark.release) for name in names]
    return pytest.mark.parametrize(("name", "stride"), quick + whole)


_SAMPLE: Final = ["MSET str 1 new 2 new2 3", "LMOVE list new LEFT RIGHT", "XACK stream g 1-1 2-1", "FUNCTION LOAD"]


@pytest.mark.isolated
@_sampled(list(WRITES), 14, [*_SAMPLE, "JSON.ARRTRIM opendoc $.a 1 1"])
def test_exception_in_a_write_command_never_exposes_half_a_write(
    trial: Callable[[Case], Trial], name: str, stride: int
) -> None:
    runs = trial(WRITES[name])
    assert runs.writes
    assert runs.on_master(_IN_HANDLER, stride, is_atomic=True) == []


@pytest.mark.isolated
@_sampled(list(SCENARIOS), 82, ["transaction", "script", "blocked BLMOVE", "active expiry", "eviction"])
def test_a_whole_iteration(trial: Callable[[Case], Trial], name: str, stride: int) -> None:
    runs = trial(SCENARIOS[name])
    assert runs.writes
    assert runs.on_master("", stride) == []


@pytest.mark.isolated
@_sampled([*SCENARIOS, *WRITES], 46, [_SAMPLE[0], "transaction"])
def test_a_replica(trial: Callable[[Case], Trial], name: str, stride: int) -> None:
    assert trial((SCENARIOS | WRITES)[name]).on_replica(_IN_HANDLER if name in WRITES else "", stride) == []


@pytest.mark.isolated
@_sampled(list(READS), 33, ["GET str", "MULTI; GET str; EXEC", "JSON.GET opendoc $.o"])
def test_exception_in_a_read_command_does_not_end_the_node(
    trial: Callable[[Case], Trial], name: str, stride: int
) -> None:
    runs = trial(READS[name]._replace(before="SET earlier 1; PING"))
    assert runs.on_master(_IN_REQUEST, stride, is_atomic=True, may_exit=False) == []


def test_every_write_command_has_a_case() -> None:
    scripts = [case.script.lower().split() for case in (WRITES | SCENARIOS | READS).values()]
    tried = {name for words in scripts for name in (words[0], "|".join(words[:2]))}
    rows = [row for mode in COMPAT_MODES for row in load_command_table(mode).all_rows()]
    assert {row.name.decode() for row in rows if row.is_may_replicate} - tried == set(WITHOUT_CASE)


_EXTREME_WORDS: Final = (
    *(b"%d" % number for number in (0, -1, 2**31, 2**63 - 1, -(2**63), 2**64, 10**400)),
    *(b"", b"\xff\0", b"nan", b"-inf", b"1e308", b"18446744073709551615-18446744073709551615", b"[" * 5000, b"$..*"),
)


@pytest.mark.ci
@_sampled(list(WRITES), 1, ["SPOP set 2"])
def test_bad_arguments_end_no_node(tmp_path: Path, name: str, stride: int) -> None:
    """A write that raises an exception for some argument would let a client end the node."""
    case = WRITES[name]
    (request,) = requests_of(case.script)
    for position in range(1, len(request), stride):
        with Master(tmp_path, FakeClock(), proto_max_bulk_len=1 << 20, **dict(case.settings)) as master:
            for word in _EXTREME_WORDS:
                master.perform(f"FLUSHALL; FUNCTION FLUSH\n{case.preparation}")
                client = master.connect()
                client.ask(*request[:position], word, *request[position + 1 :])
                master.server.sessions.close(client.session)  # It may be blocked.
                assert master.server.statistics.internal_errors == 0, (position, word, master.log)
