"""What a master accepts, its replicas and its files accept: the replay invariant under random writes.

To try other seeds, for example 1000 to 1999:

    HASHSLOT_SEEDS=1000:2000 .venv/bin/python -m pytest tests/commands/test_random_writes.py
"""

from __future__ import annotations

import os
import random
from pathlib import Path
from typing import Any, Final

import pytest

from cluster.base.compat.table import COMPAT_MODES
from cluster.store.persistence.aof_base_writer import write_commands
from cluster.store.persistence.snapshot import SnapshotOptions, write_snapshot
from tests.commands.random_writes import PREPARATION, RandomWrites
from tests.support.examples import scaled
from tests.support.fake_clock import FakeClock
from tests.support.replay import LaggingReplica, complete_state, differences, later
from tests.support.wire import decode
from tests.write_failures.nodes import Master, state_after_restart

pytestmark = pytest.mark.usefixtures("without_replay")

_CHECKS: Final = 25
_STEPS: Final = 8
"""The steps between two comparisons with the replica, which take longer than the steps."""
_SMALL_ENCODINGS: Final = {
    "stream_node_max_entries": 2,
    "hash_max_listpack_entries": 1,
    "set_max_intset_entries": 1,
    "zset_max_listpack_entries": 1,
    "list_max_listpack_size": 1,
}
_RESTRICTIVE: Final = {
    "strict_compatibility": True,
    "maxmemory": 1,
    "replica_ignore_maxmemory": False,
    "sanitize_dump_payload": "yes",
    "min_replicas_to_write": 1,
}
"""Settings with which a server refuses requests of its clients. They must not apply to its master."""
_CALL: Final = b"return redis.pcall(unpack(ARGV))"


class Run:
    """A master and its replica, each in any compatibility mode, and the requests of one seed."""

    def __init__(self, seed: int, master: Master, replica: LaggingReplica, time: FakeClock) -> None:
        self._random, self._master, self._replica = random.Random(seed), master, replica
        self.writes = RandomWrites(self._random, master.server.commands, time.unix_ms, self._ask)
        self._applied = 0
        self._history: list[Any] = []
        master.perform(PREPARATION)

    def _ask(self, *request: Any) -> Any:
        reply = self._master.client.ask(*request)
        return decode(reply) if reply.startswith(b"$") else None

    def send(self, *requests: list[bytes]) -> None:
        self._history += requests
        master = self._master
        master.client.pipeline(*requests)
        if master.client.session.blocked is not None:  # It stays blocked, so that later writes serve it.
            master.client = master.connect()

    def _perform(self, script: str) -> None:
        self._history.append(script)
        self._master.perform(script)

    def step(self) -> None:
        request, chance = self.writes.request, self._random.random()
        if chance < 0.08:
            self.send([b"MULTI"], request(), request(), [b"EXEC"])
        elif chance < 0.13:
            self.send([b"EVAL", _CALL, b"0", *request()])
        elif chance < 0.18:
            self.send(request(), request(), request())
        elif chance < 0.26:
            self._perform(self._random.choice(("wait 1", "wait 7", "wait 2000", "wait 11000", "expire")))
        elif chance < 0.4:
            self._perform(self.writes.ordinary_work())
        else:
            self.send(request())

    def check_replica(self) -> None:
        master = self._master
        self._assert_none(master.log if master.server.statistics.internal_errors else [], "the master")
        master.note_output()
        self._replica.apply(master.stream[self._applied :])
        self._applied = len(master.stream)
        self._assert_none(self._replica.problems(master.server), "the replica")

    def check_files(self, directory: Path, settings: dict[str, Any]) -> None:
        server = self._master.server
        options = SnapshotOptions(
            functions=[library.code for library in server.scripting.functions.current.libraries.values()],
            indexes=[] if server.search is None else server.search.commands(),
        )
        rewritten, snapshot = bytearray(), bytearray()
        write_commands(server.keyspace, rewritten.extend, options)
        write_snapshot(server.keyspace, snapshot.extend, options, 0)
        state = complete_state(server)
        for name, data in {"the AOF": self._master.aof, "a rewritten AOF": rewritten, "an RDB base": snapshot}.items():
            with later():
                self._assert_none(differences(state, state_after_restart(directory, data, **settings)), name)

    def _assert_none(self, problems: list[str], where: str) -> None:
        assert not problems, "\n".join([f"In {where}:", *problems, "after", *map(str, self._history[-2 * _STEPS :])])


def _seeds() -> range:
    chosen = os.environ.get("HASHSLOT_SEEDS")
    return range(*map(int, chosen.split(":"))) if chosen else range(scaled(60))


@pytest.mark.ci
@pytest.mark.scaled
@pytest.mark.parametrize("seed", _seeds())
def test_replica_and_files_have_the_state_of_the_master(seed: int, tmp_path: Path, still_time: FakeClock) -> None:
    random.seed(seed)
    modes = list(COMPAT_MODES)
    ours = {"compatible_with": modes[seed % len(modes)], **random.choice(({}, _SMALL_ENCODINGS))}
    theirs = {"compatible_with": random.choice(modes), **random.choice(({}, _SMALL_ENCODINGS, _RESTRICTIVE))}
    ours["proto_max_bulk_len"] = 1 << 20  # It keeps SETRANGE and SETBIT from allocating gigabytes.
    with Master(tmp_path, still_time, **ours) as master, LaggingReplica(**theirs) as replica:
        run = Run(seed, master, replica, still_time)
        for _ in range(_CHECKS):
            for _ in range(_STEPS):
                run.step()
            run.check_replica()
        run.check_files(tmp_path, theirs)


@pytest.mark.parametrize("mode", COMPAT_MODES)
def test_every_write_command_is_drawn(mode: str, tmp_path: Path, still_time: FakeClock) -> None:
    with Master(tmp_path, still_time, compatible_with=mode) as master:
        writes = RandomWrites(random.Random(0), master.server.commands, 0, lambda *_request: None)
        assert len(writes.rows) > 140
        for row in writes.rows:
            assert master.server.commands.resolve(writes.request(row)) is row
