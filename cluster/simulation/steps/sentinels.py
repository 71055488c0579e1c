"""The steps of an operator who looks after masters and their replicas by hand, with or without Sentinels."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from cluster.simulation.checkers.operator_acts import RESTORE
from cluster.simulation.checkers.syncs import LOG_DIRECTORY, MANIFEST
from cluster.simulation.clients.items import with_absence
from cluster.simulation.machines.node import DIR, PORT, Node
from cluster.simulation.steps.flow import Steps, Wait
from cluster.simulation.steps.processes import for_each, stop
from cluster.simulation.world import WAIT_MS_MAX, World
from cluster.store.replication.state import FailoverState

_REPEAT_MS: Final = 100
_SNAPSHOT: Final = f"{DIR}/dump.rdb"
_BASE: Final = "appendonly.aof.1.base.rdb"


def _insist(node: Node, *words: str | int) -> None:
    """Send a command and CONFIG REWRITE, and repeat that in the background until the node accepts both."""
    if not (node.try_command(*words) and node.try_command("CONFIG", "REWRITE")):
        node.scheduler.after(_REPEAT_MS, lambda: _insist(node, *words))


def lock_out(replica: Node) -> None:
    """Give a replica a wrong ``masterauth``, and disconnect it. Unlike a partition, that leaves the bus alone."""
    replica.try_command("CONFIG", "SET", "masterauth", "wrong")
    replica.try_command("CLIENT", "KILL", "TYPE", "master")


def let_in(replica: Node) -> None:
    """Give a replica its right ``masterauth`` again."""
    password = (replica.world.settings | replica.directives).get("masterauth", "")
    _insist(replica, "CONFIG", "SET", "masterauth", password)


def follow_latest(world: World, _nodes: list[Node]) -> Iterator[Wait]:
    """Make all servers without cluster mode follow the one that was promoted last, also after a restart."""
    yield Wait(
        WAIT_MS_MAX, lambda: all(node.replication.state.failover is FailoverState.NONE for node in world.present)
    )
    master = world.checker.owners.of[world.slots[0]].node
    _insist(master, "REPLICAOF", "NO", "ONE")
    for node in world.present:
        if node is not master:
            _insist(node, "REPLICAOF", master.ip, PORT)


def expect_lossless_failover(world: World, nodes: list[Node]) -> None:
    """Wait for the end of a master's FAILOVER, and fail if it then follows a server that lacks one of its strings.

    No client may write meanwhile.
    """
    sender = nodes[0]
    held = {item: item.value_on(sender) for item in world.clients.items}
    world.run_while(lambda: sender.replication.state.failover is not FailoverState.NONE, "FAILOVER has not ended")
    for item, value in held.items():
        if type(value) is bytes and item.value_on(sender.master) != value:
            world.fail(f"{sender} has handed over to {sender.master}, which lacks a write of {item}")


def restore_snapshot(world: World, masters: list[Node], pause_ms: int, *options: str) -> Iterator[Wait]:
    """Copy a master's dump.rdb, stop the master later, and start it from the copy. Expect the content of the copy.

    The options are those of SHUTDOWN. A data set without keys is never a backup, so the step ends early then. After a
    promotion, or if the master has not saved since the copy, only a declared restore wins.
    """
    yield from _restore(world, masters[0], pause_ms, options, is_declared=False)


def declare_restore(world: World, masters: list[Node], pause_ms: int, *options: str) -> Iterator[Wait]:
    """Do the same as ``restore-snapshot``, and declare the restore."""
    yield from _restore(world, masters[0], pause_ms, options, is_declared=True)


def _restore(world: World, master: Node, pause_ms: int, options: Sequence[str], *, is_declared: bool) -> Iterator[Wait]:
    world.run_until(lambda: master.try_command("SAVE"))
    backup = master.disk.read(_SNAPSHOT)
    values = {item: item.value_on(master) for item in world.clients.items if master.claims(item.slot)}
    if backup is None or all(None in with_absence([value]) for value in values.values()):
        return
    world.clients.hurry(300)
    yield Wait(400)
    with world.clients.stopped():
        yield from stop(world, [master], *options)
        is_own = not master.settings.appendonly and master.disk.read(_SNAPSHOT) == backup
        _put_in_place(master, backup)
        if is_declared:
            master.disk.write(master.record_path, RESTORE)
        yield Wait(pause_ms)
        master.start()
        world.converge()
        if not is_declared and (is_own or world.checker.roles[master].links):
            return  # No file has changed, or the master has been replaced.
        for item, value in values.items():
            world.checker.replies.expect(item, [value])


def _put_in_place(node: Node, snapshot: bytes) -> None:
    """Make a snapshot the node's dump.rdb, and its whole append-only file."""
    node.disk.write(_SNAPSHOT, snapshot)
    if node.settings.appendonly:
        files = {f"{LOG_DIRECTORY}/{_BASE}": snapshot, MANIFEST: f"file {_BASE} seq 1 type b\n".encode()}
        node.disk.replace_files(LOG_DIRECTORY, files)


STEPS: Final[Steps] = {
    "lock-out": for_each(lock_out),
    "let-in": for_each(let_in),
    "follow-latest": follow_latest,
    "expect-lossless-failover": expect_lossless_failover,
    "restore-snapshot": restore_snapshot,
    "declare-restore": declare_restore,
}
