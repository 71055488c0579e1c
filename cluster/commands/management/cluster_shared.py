"""The helpers that the handlers of CLUSTER's subcommands share."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import ranges_to_bits
from cluster.store.sessions.arguments import parse_bounded
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.failover.operations import ClusterOperations
    from cluster.gossip.effects import LocalEffect
    from cluster.gossip.nodes_conf.checkpoint import Scope
    from cluster.gossip.state import ClusterState

_INVALID_SLOT: Final = b"ERR Invalid or out of range slot"


def cluster_state(client: Session) -> ClusterState:
    """Return the cluster's state. Raises CommandError if cluster mode is off."""
    state = client.server.cluster
    if state is None or client.is_plain:
        raise CommandError(errors.CLUSTER_DISABLED)
    return state


def cluster_operations(client: Session) -> ClusterOperations:
    engine = client.server.engine
    if engine is None or client.is_plain:
        raise CommandError(errors.CLUSTER_DISABLED)
    return engine.operations


def carry_out(client: Session, operation: Callable[[], list[LocalEffect]], scope: Scope | None = None) -> bytes:
    """Execute a cluster operation, save nodes.conf, then perform the effects.

    Raises CommandError if the operation is refused or nodes.conf cannot be saved. ``scope``: see Checkpoint.
    """
    bus = client.server.bus
    if bus is None or client.is_plain:
        raise CommandError(errors.CLUSTER_DISABLED)
    try:
        effects = bus.apply_and_save(operation, scope)
    except OSError as failure:
        raise not_saved(failure) from failure
    bus.perform(effects)
    return OK


def refuse_during_migration(client: Session, ranges: Iterable[tuple[int, int]] = ((0, SLOT_COUNT - 1),)) -> None:
    """Raise CommandError on a master if an open atomic slot migration has one of the slots in these inclusive
    ranges.
    """
    migrations = client.server.migrations
    if migrations is None or not (migrations.engine.ledger.open or migrations.engine.unfilled):
        return
    if not cluster_state(client).myself.is_master:
        return
    slots = ranges_to_bits(ranges)
    if migrations.engine.unfilled & slots:  # The source would see a third owner, and delete the only copy.
        raise CommandError(b"ERR Slot import in progress.")
    for entry in migrations.engine.ledger.open.values():
        if entry.slots & slots:
            raise CommandError(b"ERR Slot %b in progress." % (b"export" if entry.is_export else b"import"))


def not_saved(failure: OSError) -> CommandError:
    return CommandError(b"ERR error saving the cluster node config: " + (failure.strerror or str(failure)).encode())


def parse_slot(text: bytes) -> int:
    return parse_bounded(text, 0, SLOT_COUNT - 1, _INVALID_SLOT)


def parse_slots(text: bytes) -> list[int]:
    """Return the slots of a text such as ``7`` or ``0-99,120``."""
    if text.isdigit():
        return [parse_slot(text)]
    slots: list[int] = []
    for piece in text.split(b","):
        first, dash, last = piece.partition(b"-")
        if not first:  # A negative number, for example.
            raise CommandError(_INVALID_SLOT)
        slots += range(parse_slot(first), parse_slot(last if dash else first) + 1)
        if not 0 < len(slots) <= SLOT_COUNT:
            raise CommandError(_INVALID_SLOT)
    return slots


def check_plain_database(client: Session, index: int) -> None:
    """Raise CommandError if a client of the plain port names a database that a replica may lack."""
    if client.is_plain and index != 0 and client.server.plain is not None:
        client.server.plain.require_databases_on_replicas()


def forbids_other_databases(client: Session) -> bool:
    """Return whether SELECT, MOVE and COPY refuse other databases than 0 with Redis's errors for cluster mode."""
    server = client.server
    return (
        server.cluster is not None
        and server.plain is None
        and server.settings.cluster_databases == 1
        and not server.settings.compat_mode.has_cluster_databases
    )
