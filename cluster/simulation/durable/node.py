"""A simulated node with the real durability engine. Its replies wait in the queue that a real node uses."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.durability.engine import Durability
from cluster.durability.held import HeldQueue
from cluster.durability.records import Memory
from cluster.failover.engine import ClusterEngine
from cluster.failover.operations import FailoverMode
from cluster.replication.effects import SendToMaster
from cluster.replication.replica import Replica
from cluster.simulation.machines.data_set import Command, bookmark_of
from cluster.simulation.machines.node import SimulatedNode

POSITION_LOOK_MS: Final = 20
"""As POSITION_LOOK_S in cluster.node.persistence.aof."""


class DurableNode(SimulatedNode):
    """A node of a durable shard."""

    has_truncated_file = False
    """True if the next start finds a part of a command at the end of the append-only file."""
    sends_position = True
    """False for a master of an old 0.1 build, whose snapshots have no bookmark."""
    stops_with_cluster = False
    """True if the next shutdown is a part of a stop of the whole cluster."""

    def _new_durability(self, engine: ClusterEngine) -> Durability:
        self.durability = Durability(engine.context, self.replication, f"{self.index}x{self.incarnation}")
        self.shard = self.durability.shard
        self._new_replies: list[Callable[[], None]] = []
        self._held: HeldQueue[Callable[[], None]] = HeldQueue(self.durability.commits)
        self._bookmark = ""
        self.fails_next_command = False
        return self.durability

    def begin_to_work(self) -> None:
        bookmarks = [command[1].decode() for command in self.disk.log if command[0] == b"BOOKMARK"]
        bookmark, name, snapshot = bookmarks[-1] if bookmarks else "", "", self.disk.snapshot
        if snapshot is not None and not self.disk.log and not self.settings.appendonly:
            bookmark, name = bookmark_of(snapshot.data), f"{snapshot.replid}@{snapshot.offset}"
        is_exact = not self.disk.log or self.disk.log[-1][0] == b"BOOKMARK"
        if self.has_truncated_file:
            self.has_truncated_file = False
            self.durability.storage.file_truncated()
        self.durability.files.data_loaded(bookmark, name, self.now_ms, is_exact=is_exact)
        self.replication_adapter.perform(self.replication.take())
        super().begin_to_work()

    def fail_over(self, mode: FailoverMode) -> None:
        self.order(lambda now_ms: self.engine.operations.failover(mode, now_ms))

    # -- clients --------------------------------------------------------------------------------------

    def admits_clients(self) -> bool:
        """Return whether a command that uses data passes the checks now."""
        return self.is_awake and not self.is_loading and not self.durability.refusal(self.now_ms)

    def refuses_writes(self) -> bytes:
        refusal = super().refuses_writes()
        is_file_postponed = self.durability.is_gathering and not self.disk.is_failing
        return b"" if refusal == b"MISCONF" and is_file_postponed else refusal

    def answer(self, on_reply: Callable[[], None], *writes: Command) -> None:
        """Run the writes of a request, if any. Call ``on_reply`` if and when the reply leaves."""
        self._new_replies.append(on_reply)
        if writes:
            self.execute(*writes)
        else:
            self.sleep()

    # -- the stream -----------------------------------------------------------------------------------

    def run_from_master(self, command: Command) -> None:
        if self.fails_next_command and command[0] in (b"ADD", b"PUT"):
            self.fails_next_command = False
            self.replication_adapter.perform(self.durability.failed_commands.in_stream(command[0], self.now_ms))
        else:
            super().run_from_master(command)

    def run_all_commands(self) -> None:
        """End the fault ``fail-command``."""
        self.fails_next_command = False

    def on_mark(self, text: bytes) -> None:
        if text == b"*":
            super().on_mark(text)
        else:
            self.durability.commits.on_mark(text, self.now_ms)

    def on_durable_ack(self, replica: Replica, text: bytes) -> None:
        self.durability.identities.on_ack(replica, text, self.now_ms)

    # -- files ----------------------------------------------------------------------------------------

    def snapshot_bookmark(self) -> str:
        return self.durability.files.snapshot_bookmark() if self.sends_position else ""

    def snapshot_received(self, bookmark: str) -> None:
        self.durability.files.snapshot_received(bookmark, self.now_ms)

    def data_is_settled(self) -> None:
        was_stopped = not self._saves_log
        if was_stopped and self.durability.files.keeps_old_file:
            self.after(POSITION_LOOK_MS, self._settle_data_later)
            return
        super().data_is_settled()
        if was_stopped and self._saves_log and (bookmark := self.durability.files.bookmark()):
            self.disk.log.append((b"BOOKMARK", self.durability.files.base_bookmark().encode()))
            self.disk.sync_log()
            self.disk.log.append((b"BOOKMARK", bookmark.encode()))
            if self.settings.appendfsync == "always":
                self.disk.sync_log()

    def note_exit(self, *, has_saved: bool) -> None:
        snapshot = self.disk.snapshot if has_saved else None
        if not self.disk.is_failing and (snapshot is not None or self._state_of_file() is Memory.INTACT):
            name = "" if snapshot is None else f"{snapshot.replid}@{snapshot.offset}"
            self.durability.files.process_ends(name, with_cluster=self.stops_with_cluster)
        self.stops_with_cluster = False
        super().note_exit(has_saved=has_saved)

    def save_and_exit(self, save: bool | None) -> None:
        if self.is_running and self.durability.is_gathering:
            self._store_and_send()
        super().save_and_exit(save)

    @property
    def has_load(self) -> bool:
        """True during a load, also one beside the old data. A real node then begins no append-only file."""
        transfer = self.replication.state.transfer
        return self.is_loading or (transfer is not None and transfer.is_loading)

    def _settle_data_later(self) -> None:
        if not self.has_load:
            self.data_is_settled()

    # -- the end of an input --------------------------------------------------------------------------

    def _finish_cluster_pass(self) -> bool:
        if self._new_replies:
            self.durability.commits.hurry(self.now_ms)
        self.durability.before_saving(self.now_ms)
        super()._finish_cluster_pass()
        return True

    def _save_again(self) -> None:
        if self.has_unsaved_config:
            self._save_config(fsync=True)  # A failure plans the next attempt, as in a real node.

    def stop_saving(self) -> None:
        super().stop_saving()
        self._bookmark = ""

    def save_and_send_data(self) -> None:
        if not self.durability.is_gathering:
            self._store_and_send()
        elif self.moves.channels:
            self.moves.flush()
        if self.is_running:
            self._send_replies()

    def _store_and_send(self) -> None:
        bookmark = self.durability.files.bookmark() or ("none" if self._bookmark else "")
        if bookmark and bookmark != self._bookmark and self._saves_log:
            self._bookmark = bookmark
            self._unwritten.append((b"BOOKMARK", bookmark.encode()))
        if self._unwritten and self.goes_on():
            self._write_log()
        is_written = self.durability.storage.note_file(self._state_of_file())
        is_synced = f" {self.state.durable_record}\n" in self.disk.synced_nodes_conf
        self.durability.after_saving(self.now_ms, is_stored=is_written and is_synced)
        self._check_acknowledgements()
        super().save_and_send_data()

    def _state_of_file(self) -> Memory:
        if not self.settings.appendonly or not self._saves_log or self._unwritten:
            return Memory.LOST
        return Memory.INTACT if self.disk.synced_commands == len(self.disk.log) else Memory.WRITTEN

    def switch_file(self, *, is_on: bool, rewrite_ms: int = 0) -> None:
        """Apply CONFIG SET appendonly. The old file stays until the rewrite ends."""
        self.settings.appendonly, self._saves_log, self._bookmark = is_on, False, ""
        self.durability.storage.file_switched()
        if is_on:
            self.after(rewrite_ms, self._settle_data_later)
        self.sleep()

    def _check_acknowledgements(self) -> None:
        for effect in self.replication.effects:
            words = effect.data.split(b" ") if isinstance(effect, SendToMaster) else []
            if len(words) > 1 and int(words[1]) < self.shard.term:
                self.world.checker.fail(f"{self} acknowledges term {int(words[1])} in term {self.shard.term}")

    def _send_replies(self) -> None:
        at_once, self._new_replies = self._new_replies, []
        if not self._held.is_safe(self.now_ms):
            self._held.hold(at_once, self.now_ms)
            at_once = []
        for reply in self._held.release(self.now_ms)[0] + at_once:
            self.world.scheduler.after(0, reply)
