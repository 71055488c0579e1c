"""The interface through which the cluster engine's local effects act on the node.

Role        The node implements :class:`NodeActions`. :func:`perform_local` calls the method that belongs to each
            effect. The bus uses it after messages and ticks, the CLUSTER commands after an operator's order.
Invariants  Effects are performed at once and in order, because the engine already counts on them.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol, assert_never

from cluster.gossip.effects import (
    DeleteKeysInSlots,
    DropShardChannels,
    EmptyDatabase,
    FinishPass,
    LocalEffect,
    Log,
    LogLevel,
    OrderByCommand,
    PauseClients,
    PublishLocal,
    RefuseReplicas,
    SaveDroppedBackup,
    StartReplication,
    StopReplication,
    UnpauseClients,
)


class NodeActions(Protocol):
    """The actions that the engine asks of the rest of the node. The effect of the same name describes each."""

    def log(self, level: LogLevel, text: str) -> None: ...

    def report_exception(self) -> None:
        """Log the exception that is being handled. The caller then goes on with its next step."""

    def start_replication(self, host: str, port: int) -> None: ...

    def stop_replication(self) -> None: ...

    def pause_clients(self, until_ms: int) -> None:
        """Hold back writes until this monotonic time, for a failover."""

    def unpause_clients(self) -> None: ...

    def delete_keys_in_slots(self, slots: tuple[int, ...]) -> None: ...

    def drop_shard_channels(self, slots: tuple[int, ...]) -> None: ...

    def empty_database(self) -> None: ...

    def finish_pass(self) -> None: ...

    def refuse_replicas(self, everyone: bool, addresses: frozenset[tuple[str, int]]) -> None: ...

    def order_by_command(self, node_id: str) -> None: ...

    def save_dropped_backup(self) -> None: ...

    def publish_local(self, channel: bytes, payload: bytes, *, is_sharded: bool) -> None: ...


def perform_local(actions: NodeActions, effects: Iterable[LocalEffect]) -> None:
    """Perform local effects in the order given."""
    for effect in effects:
        match effect:
            case PublishLocal():  # The most frequent effect comes first.
                actions.publish_local(effect.channel, effect.payload, is_sharded=effect.is_sharded)
            case Log(level, text):
                actions.log(level, text)
            case StartReplication(host, port):
                actions.start_replication(host, port)
            case StopReplication():
                actions.stop_replication()
            case PauseClients(until_ms):
                actions.pause_clients(until_ms)
            case UnpauseClients():
                actions.unpause_clients()
            case DeleteKeysInSlots(slots):
                actions.delete_keys_in_slots(slots)
            case DropShardChannels(slots):
                actions.drop_shard_channels(slots)
            case EmptyDatabase():
                actions.empty_database()
            case FinishPass():
                actions.finish_pass()
            case RefuseReplicas(everyone, addresses):
                actions.refuse_replicas(everyone, addresses)
            case OrderByCommand(node_id):
                actions.order_by_command(node_id)
            case SaveDroppedBackup():
                actions.save_dropped_backup()
            case _:
                assert_never(effect)
