"""Requests a failover over the client port, for replicas such as Redis that accept no such request on the bus."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from cluster.base import role_gate
from cluster.base.errors import reason_of
from cluster.gossip.extensions import persistence_levels
from cluster.node.peer_commands import PeerConnection, Reply

if TYPE_CHECKING:
    from cluster.gossip.nodes import Node
    from cluster.node.server import Server

ANSWER_S: Final = 2.0
_DIRECTIVES: Final = (b"appendonly", b"appendfsync", b"save")


async def request_handover(server: Server, replica: Node) -> bool:
    """Ask a replica for the settings that the bus lacks. Send CLUSTER FAILOVER, or return False if the gate objects."""
    assert server.engine is not None
    my_persistence_level, replies = server.engine.state.myself.persistence_level, []
    if my_persistence_level != persistence_levels.SAVES_NOTHING:
        replies = [await _ask(server, replica, b"CONFIG", b"GET", name) for name in _DIRECTIVES]
    limit_bytes = _limit_in(await _ask(server, replica, b"CONFIG", b"GET", b"maxmemory"))
    change, facts = server.engine.graceful_shutdown.question_about(replica)
    facts = facts._replace(
        persists_as_well=persistence_levels.persists_as_well(_persistence_level_in(replies), my_persistence_level),
        has_memory=not 0 < limit_bytes < server.memory.needed_bytes(),
    )
    if objection := role_gate.objection(change, facts):
        server.log.notice(f"Replica {replica.node_id} cannot take over: {objection}.")
        return False
    if [b"appendonly", b"no"] in replies:  # Its snapshot can be much older than this master's.
        await _ask(server, replica, b"BGSAVE", b"SCHEDULE")
    await _ask(server, replica, b"CLUSTER", b"FAILOVER")
    return True


def _limit_in(reply: Reply) -> int:
    """Return the value in the reply to CONFIG GET maxmemory, or 0."""
    match reply:
        case [_, bytes(limit)] if limit.isdigit():
            return int(limit[:20])
    return 0


def _persistence_level_in(replies: list[Reply]) -> int:
    """Return the persistence level that the CONFIG GET replies show, or the least safe if one is unexpected."""
    match replies:
        case [[_, bytes(appendonly)], [_, bytes(appendfsync)], [_, bytes(save)]]:
            seconds = [int(word[:20]) for word in save.split()[::2] if word.isdigit()]
            return persistence_levels.persistence_level_of(appendonly == b"yes", appendfsync.decode("latin-1"), seconds)
    return persistence_levels.SAVES_NOTHING


async def _ask(server: Server, replica: Node, *command: bytes) -> Reply:
    """Return the reply to a command; None if there is none. Log errors."""
    reply: Reply = None
    failure: object = "no answer"
    with trio.move_on_after(ANSWER_S):
        try:
            uses_tls = server.settings.tls_cluster
            with await PeerConnection.open(server, replica.ip, replica.port, uses_tls=uses_tls) as link:
                (reply,) = await link.ask(command)
                failure = reply if isinstance(reply, Exception) else None
        except OSError as error:
            failure = reason_of(error)
    if failure is not None:
        server.log.warning(f"Node {replica.node_id} did not accept {b' '.join(command).decode()}: {failure}")
    return reply
