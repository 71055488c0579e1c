"""Gets the snapshot of a paused master, through Hashslot's REPLCONF BACKUP or else through a full sync.

The call sequence is ``prepare``; ``pause`` and ``paused_state``; ``start`` and ``confirm_start``; ``resume`` and
``confirm_resume``; ``chunks``. The first of each pair only sends, so that all masters work in parallel. A confirmed
snapshot has exactly the data of the pause.

Every pause expires by itself. CLIENT UNPAUSE is never sent, because it would also end an operator's pause. Times are
monotonic milliseconds.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.admin.backups.plan import InconsistentState, MasterState
from cluster.admin.backups.sync_reader import IDLE_TIMEOUT_S, SyncReader
from cluster.admin.cli_context import Context
from cluster.admin.connection import (
    Argument,
    Connection,
    ErrorReply,
    Link,
    call,
    call_text,
    exchange,
    info_fields,
    raise_error,
    read_info,
)
from cluster.admin.errors import ReplyError, UnexpectedReply
from cluster.admin.nodes.node_config import read_setting
from cluster.admin.nodes.node_table import parse_nodes
from cluster.admin.nodes.versions import is_hashslot, is_valkey
from cluster.admin.nodes.view import read_myself

PAUSE_MS: Final = 80
"""The time in which all masters must confirm their pause. The rest of 100 ms is for a late timer."""
ANSWER_TIMEOUT_S: Final = 5.0
CHILD_TIMEOUT_MS: Final = 600_000
_READS_UNDER_WAY: Final = 4


class Source:
    """A master that gives its snapshot by the requests of cluster/node/persistence/backups.py."""

    def __init__(self, link: Connection, info: dict[str, str]) -> None:
        self.link = link
        self.address = link.address
        self.info = info
        self._queries: list[tuple[Argument, ...]] = [("INFO",)]
        if info.get("cluster_enabled") == "1":
            self._queries.extend([("CLUSTER", "NODES"), ("CLUSTER", "INFO")])

    def prepare(self, context: Context) -> None:
        """Do all that can be done before the pause."""

    def wanted_pause_ms(self, failures: int) -> int:
        """Return the pause that this master needs, after a number of attempts that took too long."""
        return PAUSE_MS

    def pause(self, pause_ms: int) -> None:
        self.link.send_all([self._pause_command(pause_ms), *self._queries])

    def _pause_command(self, pause_ms: int) -> tuple[Argument, ...]:
        return "REPLCONF", "BACKUP-BEGIN", pause_ms

    def paused_state(self) -> list[bytes]:
        """Wait until the master is paused. Return its answers for :meth:`parse_state`."""
        raise_error(self.link, self.link.receive(ANSWER_TIMEOUT_S))
        answers = []
        for query in self._queries:
            answer = self.link.receive(ANSWER_TIMEOUT_S)
            is_optional = query == ("CLUSTER", "INFO") and str(answer).startswith("NOPERM")
            answers.append(b"" if is_optional else raise_error(self.link, answer))
        return answers

    def parse_state(self, answers: list[bytes]) -> MasterState:
        try:
            info, *nodes = (answer.decode("utf-8", "replace") for answer in answers)
            fields = info_fields("\n".join([*nodes[1:], info]))
            return MasterState(self.address, fields, parse_nodes(nodes[0]) if nodes else ())
        except (AttributeError, ValueError):
            raise UnexpectedReply(self.address, "INFO or CLUSTER NODES") from None

    def start(self) -> None:
        """Request the snapshot. With REPLCONF BACKUP, the pause request has already done so."""

    def confirm_start(self) -> None:
        """Wait until the master has forked."""

    def resume(self) -> None:
        self.link.send("REPLCONF", "BACKUP", "RESUME")

    def confirm_resume(self, state: MasterState, *, has_started_in_pause: bool) -> None:
        """Raise an AdminError unless the snapshot has the data set of the pause."""
        raise_error(self.link, self.link.receive(ANSWER_TIMEOUT_S))

    def chunks(self) -> Iterator[bytes]:
        """Yield the bytes of the RDB file."""
        request = ("REPLCONF", "BACKUP", "READ")
        self.link.send_all([request] * _READS_UNDER_WAY)
        while chunk := raise_error(self.link, self.link.receive(IDLE_TIMEOUT_S)):
            yield chunk
            self.link.send(*request)

    def interrupt(self) -> None:
        """Let :meth:`chunks` fail in another thread."""
        self.link.interrupt()


class SyncSource(Source):
    """A master without REPLCONF BACKUP, such as Redis or Valkey. It gives its snapshot as to a replica."""

    def __init__(self, link: Connection, info: dict[str, str], replica_link: Connection) -> None:
        super().__init__(link, info)
        self._replica_link = replica_link
        self._reader = SyncReader(replica_link)
        self._resync = ""

    def prepare(self, context: Context) -> None:
        options: list[tuple[Argument, Argument]] = [("rdb-only", 1)]
        if is_valkey(self.info):
            options.append(("version", self.info["valkey_version"]))
        if read_setting(self.link, "repl-diskless-sync-delay") == "0":  # Otherwise a save to disk begins sooner.
            options.append(("capa", "eof"))
        for option in options:
            try:
                call(self._replica_link, "REPLCONF", *option)
            except ReplyError as error:
                if "Unrecognized REPLCONF option" not in error.text:
                    raise
        if self._has_child():
            context.console.line(f"Waiting for a save or rewrite to finish on {self.address}")
            if not context.wait_until(lambda: not self._has_child(), CHILD_TIMEOUT_MS, 100):
                raise ReplyError(self.address, "ERR Background save already in progress")

    def _has_child(self) -> bool:
        fields = read_info(self.link, "persistence")
        return any(fields.get(f"{name}_in_progress") == "1" for name in ("rdb_bgsave", "aof_rewrite", "module_fork"))

    def wanted_pause_ms(self, failures: int) -> int:
        fork_us = self.info.get("latest_fork_usec", "")
        return (PAUSE_MS << min(failures, 4)) + (int(fork_us) // 1000 if fork_us.isdecimal() else 0)

    def _pause_command(self, pause_ms: int) -> tuple[Argument, ...]:
        return "CLIENT", "PAUSE", pause_ms, "WRITE"

    def start(self) -> None:
        self._replica_link.send("PSYNC", "?", -1)

    def confirm_start(self) -> None:
        self._resync = self._reader.line(ANSWER_TIMEOUT_S)

    def resume(self) -> None:
        """Leave the pause to end by itself."""

    def confirm_resume(self, state: MasterState, *, has_started_in_pause: bool) -> None:
        match self._resync.split():
            case ["+FULLRESYNC", replid, offset] if offset.isdecimal():
                check_position(state, replid, int(offset), has_started_in_pause=has_started_in_pause)
            case _:
                raise UnexpectedReply(self.address, "PSYNC")
        # A master deletes the keys of slots that it loses. Without a backlog, its offset does not show that.
        if state.rows and state.info.get("repl_backlog_active") != "1":
            if not state.myself.slots <= read_myself(self.link).slots:
                raise InconsistentState(f"{self.address} lost slots during the pause")

    def chunks(self) -> Iterator[bytes]:
        return self._reader.snapshot()

    def interrupt(self) -> None:
        self._replica_link.interrupt()


class TooSlow(InconsistentState):
    """An attempt that has failed because a pause ended too early."""


def check_position(state: MasterState, replid: str, offset: int, *, has_started_in_pause: bool) -> None:
    """Raise InconsistentState unless the snapshot that +FULLRESYNC names has the data set of the pause."""
    info = state.info
    counts_writes = info.get("repl_backlog_active") == "1"  # The first replica creates the backlog, with a new id.
    paused_offset = int(info.get("master_repl_offset", "0"))
    if counts_writes and (replid, offset) == (info.get("master_replid"), paused_offset):
        return
    if offset < paused_offset:
        raise InconsistentState(f"{state.address} offered an earlier snapshot, which it is writing for a replica")
    if not has_started_in_pause:
        raise TooSlow(f"{state.address} did not start its snapshot during the pause")
    # During a pause, Hashslot's stream still grows by log markers and by the deletions of a completed MIGRATE.
    if counts_writes and not (is_hashslot(info) and replid == info.get("master_replid")):
        raise InconsistentState(f"the replication stream of {state.address} advanced during the pause")


def open_source(context: Context, link: Link, node_id: str = "") -> Source:
    """Return the source for the master behind a new connection."""
    assert isinstance(link, Connection)
    info = info_fields(call_text(link, "INFO", timeout_s=ANSWER_TIMEOUT_S))
    reply = exchange(link, "REPLCONF", "BACKUP", "SUPPORTED", timeout_s=ANSWER_TIMEOUT_S)
    if isinstance(reply, ErrorReply) and "Unrecognized REPLCONF option" in str(reply):
        replica_link = context.connect(link.address, node_id)  # A load balancer may choose another node.
        assert isinstance(replica_link, Connection)
        return SyncSource(link, info, replica_link)
    raise_error(link, reply)
    return Source(link, info)
