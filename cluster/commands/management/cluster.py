"""CLUSTER and its subcommands; READONLY and READWRITE.

This module parses arguments and builds replies; reports are in cluster_reports.py. cluster.failover.operations decides
whether a subcommand is allowed and what it changes. Its effects are performed at once. Work for disk and cluster bus is
done before the reply is sent.

Source: clusterCommand in cluster.c of Redis 7.0.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, array, bulk, bulk_array, integer, simple
from cluster.base.resp.integers import atoll
from cluster.commands.management.cluster_reports import info_lines, links, replicas_of, topology
from cluster.commands.management.cluster_shared import (
    carry_out,
    cluster_operations,
    cluster_state,
    not_saved,
    parse_slot,
    parse_slots,
    refuse_during_migration,
)
from cluster.commands.management.debug import subcommand
from cluster.failover.operations import PORT_MAX, FailoverMode
from cluster.gossip.extensions import duplicates
from cluster.gossip.extensions.causes import Cause, Trigger
from cluster.gossip.nodes import BUS_PORT_INCREMENT
from cluster.gossip.nodes_conf.checkpoint import Scope, scope_of_removal, scope_of_slots
from cluster.gossip.nodes_conf.serializer import describe_nodes, node_line
from cluster.slots.hashing import SLOT_COUNT, key_slot
from cluster.slots.ledger import Phase
from cluster.slots.ranges import bits_to_slots, ranges_to_bits
from cluster.store.keyspace.database import Database
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.metadata import Metadata
from cluster.store.sessions.redirections import as_told_to
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.gossip.effects import LocalEffect


# --- session state ---------------------------------------------------------------------------------------------------


@command("readonly")
def readonly(client: Session, argv: list[bytes]) -> bytes:
    """Allow this client to read the slots of this replica's master."""
    if not client.server.settings.compat_mode.has_readonly_without_cluster:
        cluster_state(client)
    client.readonly = True
    return OK


@command("readwrite")
def readwrite(client: Session, argv: list[bytes]) -> bytes:
    """Undo READONLY."""
    if not client.server.settings.compat_mode.has_readonly_without_cluster:
        cluster_state(client)
    client.readonly = False
    return OK


# --- reports ---------------------------------------------------------------------------------------------------------


@command("cluster|info")
def cluster_info(client: Session, argv: list[bytes]) -> bytes:
    server = client.server
    text = "\r\n".join(info_lines(cluster_state(client), server.settings.compat_mode)) + "\r\n" + server.shard.info()
    text += "" if server.bootstrap is None else server.bootstrap.info()
    text += "" if server.sharing is None or server.sharing.users is None else server.sharing.users.info()
    text += "" if server.events is None else server.events.info()
    text += "" if server.bus is None else server.bus.token_info()
    text += duplicates.info(cluster_state(client), clock.monotonic_ms())
    text += "cluster_config_save_status:err\r\n" if server.bus is not None and server.bus.cannot_save else ""
    return client.encoder.verbatim(text.encode())


@command("cluster|nodes")
def cluster_nodes(client: Session, argv: list[bytes]) -> bytes:
    state = cluster_state(client)
    text = describe_nodes(
        state,
        uses_second_port=client.uses_second_port(),
        as_told=partial(as_told_to, client),
        shows_open=state.myself.is_master or client.server.settings.compat_mode.replicas_show_open_slots,
    )
    return client.encoder.verbatim(text.encode("latin-1", "replace"))


@command("cluster|slots")
def cluster_slots(client: Session, argv: list[bytes]) -> bytes:
    return topology(client, cluster_state(client), as_shards=False)


@command("cluster|shards")
def cluster_shards(client: Session, argv: list[bytes]) -> bytes:
    return topology(client, cluster_state(client), as_shards=True)


@command("cluster|links")
def cluster_links(client: Session, argv: list[bytes]) -> bytes:
    return links(cluster_state(client), client.encoder)


@command("cluster|myid")
def cluster_myid(client: Session, argv: list[bytes]) -> bytes:
    return bulk(cluster_state(client).myself.node_id.encode())


@command("cluster|myshardid")
def cluster_myshardid(client: Session, argv: list[bytes]) -> bytes:
    return bulk(cluster_state(client).myself.shard_id.encode())


@command("cluster|slaves")  # the former name
@command("cluster|replicas")
def cluster_replicas(client: Session, argv: list[bytes]) -> bytes:
    """Handle CLUSTER REPLICAS <node-id>: reply with a line of CLUSTER NODES for each replica."""
    state = cluster_state(client)
    node = state.find(_node_id(argv[2]))
    if node is None:
        raise CommandError(b"ERR Unknown node " + argv[2])
    if node.is_replica:
        raise CommandError(b"ERR The specified node is not a master")
    lines = [
        node_line(state, as_told_to(client, replica), uses_second_port=client.uses_second_port())
        for replica in replicas_of(node, client.server.settings.compat_mode)
    ]
    return array([bulk(line.encode("latin-1", "replace")) for line in lines])


@command("cluster|count-failure-reports")
def cluster_count_failure_reports(client: Session, argv: list[bytes]) -> bytes:
    return integer(cluster_operations(client).count_failure_reports(_node_id(argv[2]), clock.monotonic_ms()))


# --- keys and slots --------------------------------------------------------------------------------------------------


@command("cluster|keyslot")
def cluster_keyslot(client: Session, argv: list[bytes]) -> bytes:
    if not client.server.settings.compat_mode.has_keyslot_without_cluster:
        cluster_state(client)
    return integer(key_slot(argv[2]))


@command("cluster|countkeysinslot")
def cluster_countkeysinslot(client: Session, argv: list[bytes]) -> bytes:
    cluster_state(client)
    slot = parse_integer(argv[2])
    if not 0 <= slot < SLOT_COUNT:
        raise CommandError(b"ERR Invalid slot")
    migrations = client.server.migrations
    if (
        client.db.keyspace.hides_slots
        and client.server.settings.compat_mode.counts_imported_keys
        and migrations is not None
    ):
        if migrations.engine.ledger.slots_in(Phase.IMPORTING, Phase.COMPLETE) >> slot & 1:
            return integer(client.db.stored_slot_size(slot))
    return integer(client.db.visible_slot_size(slot) + len(_deleted_keys_in_doubt(client, client.db, slot)))


@command("cluster|getkeysinslot")
def cluster_getkeysinslot(client: Session, argv: list[bytes]) -> bytes:
    """Handle CLUSTER GETKEYSINSLOT <slot> <count>.

    Unlike in Redis, there may be several slots, as in ``0-99,120``. ``count`` then limits the keys of all together.
    """
    state = cluster_state(client)
    if b"," in argv[2] or b"-" in argv[2][1:]:  # -1 is a single, invalid slot.
        limit = parse_integer(argv[3])
        if limit < 0:
            raise CommandError(b"ERR Invalid slot or number of keys")
        several = chain.from_iterable(_keys_to_move(client, client.db, slot, limit) for slot in parse_slots(argv[2]))
        return bulk_array(list(islice(several, limit)))
    slot, limit = parse_integer(argv[2]), parse_integer(argv[3])
    if not 0 <= slot < SLOT_COUNT or limit < 0:
        raise CommandError(b"ERR Invalid slot or number of keys")
    if client.listed_database is None:
        return bulk_array(_keys_to_move(client, client.db, slot, limit))
    # redis-cli knows only database 0, and the slot's other keys would be deleted once it has assigned the slot.
    client.listed_database, server = 0, client.server
    for database in server.keyspace.databases if slot in state.migrating else [client.db]:
        if keys := _keys_to_move(client, database, slot, limit):
            select = [b"SELECT", b"%d" % database.index]
            row = server.commands.resolve(select)
            if database.index and row is not None and (denial := server.acl.check(client.user, row, select)):
                raise CommandError(denial.reply_text())
            client.listed_database = database.index
            break
    return bulk_array(keys)


def _keys_to_move(client: Session, database: Database, slot: int, limit: int) -> list[bytes]:
    keys = database.visible_slot_keys(slot, limit)
    return keys if len(keys) == limit else (keys + _deleted_keys_in_doubt(client, database, slot))[:limit]


def _deleted_keys_in_doubt(client: Session, database: Database, slot: int) -> list[bytes]:
    doubts = client.server.keys_in_doubt.in_slot(slot)
    return sorted(key for index, key in doubts if index == database.index and database.peek(key) is None)


def _set_slots(client: Session, slots: list[int], operation: Callable[[], list[LocalEffect]]) -> bytes:
    """Add or delete slots. In a durable shard, the reply waits for a majority."""
    reply = carry_out(client, operation, scope_of_slots(cluster_state(client), slots))
    client.server.shard.slots_were_set()
    return reply


def _set_listed_slots(
    client: Session, argv: list[bytes], change: Callable[[Iterator[tuple[int, int]], int], list[LocalEffect]]
) -> bytes:
    slots = [parse_slot(text) for text in argv[2:]]
    refuse_during_migration(client, zip(slots, slots, strict=True))
    return _set_slots(client, slots, lambda: change(zip(slots, slots, strict=True), clock.monotonic_ms()))


@command("cluster|addslots")
def cluster_addslots(client: Session, argv: list[bytes]) -> bytes:
    return _set_listed_slots(client, argv, cluster_operations(client).add_slots)


@command("cluster|delslots")
def cluster_delslots(client: Session, argv: list[bytes]) -> bytes:
    return _set_listed_slots(client, argv, cluster_operations(client).delete_slots)


@command("cluster|addslotsrange")
def cluster_addslotsrange(client: Session, argv: list[bytes]) -> bytes:
    refuse_during_migration(client, _ranges(argv))
    operations = cluster_operations(client)
    return _set_slots(client, _slots_in(argv), lambda: operations.add_slots(_ranges(argv), clock.monotonic_ms()))


@command("cluster|delslotsrange")
def cluster_delslotsrange(client: Session, argv: list[bytes]) -> bytes:
    refuse_during_migration(client, _ranges(argv))
    operations = cluster_operations(client)
    return _set_slots(client, _slots_in(argv), lambda: operations.delete_slots(_ranges(argv), clock.monotonic_ms()))


def _slots_in(argv: list[bytes]) -> list[int]:
    """Return the slots of all ranges, or none if one is invalid. The operation reports that in Redis's order."""
    with suppress(CommandError):
        return list(bits_to_slots(ranges_to_bits(_ranges(argv))))
    return []


def _ranges(argv: list[bytes]) -> Iterator[tuple[int, int]]:
    """Parse pairs of start and end slots.

    As in Redis, a pair is parsed only after the previous one was accepted.
    """
    if len(argv) % 2:
        raise errors.wrong_arity(b"cluster|" + argv[1].lower())
    for index in range(2, len(argv), 2):
        start, end = parse_slot(argv[index]), parse_slot(argv[index + 1])
        if start > end:
            raise CommandError(b"ERR start slot number %d is greater than end slot number %d" % (start, end))
        yield start, end


@command("cluster|flushslots")
def cluster_flushslots(client: Session, argv: list[bytes]) -> bytes:
    refuse_during_migration(client)
    slots = list(bits_to_slots(cluster_state(client).myself.slot_bits))
    return _set_slots(client, slots, lambda: cluster_operations(client).flush_slots(clock.monotonic_ms()))


@command("cluster|flushslot")
def cluster_flushslot(client: Session, argv: list[bytes]) -> bytes:
    """Handle CLUSTER FLUSHSLOT <slot> [ASYNC|SYNC]. Replicas get UNLINK, which those of Redis can run too."""
    cluster_state(client)
    if len(argv) > 4:
        raise errors.subcommand_syntax_error(argv[0], argv[1])
    slot, modes = parse_slot(argv[2]), [word.lower() for word in argv[3:]]
    if modes not in ([], [b"async"], [b"sync"]):
        raise CommandError(errors.SYNTAX)
    refuse_during_migration(client, [(slot, slot)])
    lazily = modes == [b"async"] if modes else client.server.settings.lazyfree_lazy_user_flush
    _delete_keys(client, {slot}, lazily)
    return OK


@command("trimslots", metadata=Metadata(-5, "write", "keyspace dangerous"))
def trimslots(client: Session, argv: list[bytes]) -> bytes:
    """Handle TRIMSLOTS RANGES <count> <first> <last> …, which a Redis 8.8 master sends after a slot migration."""
    if argv[1].upper() != b"RANGES" or 2 * parse_integer(argv[2]) != len(argv) - 3:
        raise CommandError(errors.SYNTAX)
    bounds = [parse_slot(word) for word in argv[3:]]
    client.server.replication.note_command_of_redis_8_8(client)
    slots = {slot for first, last in zip(bounds[::2], bounds[1::2], strict=True) for slot in range(first, last + 1)}
    _delete_keys(client, slots, lazily=True)
    return OK


def _delete_keys(client: Session, slots: set[int], lazily: bool) -> None:
    """Delete the keys of some slots in all databases, and propagate UNLINK instead of the request."""
    keyspace = client.server.keyspace
    keyspace.begin_write()
    for database in keyspace.databases:
        if client.server.cluster is None:  # The replay of a continuous backup, which has no index of the slots.
            keys = [key for key, _ in database.items() if key_slot(key) in slots]
        else:
            keys = [key for slot in sorted(slots) for key in database.slot_keys(slot)]
        for key in keys:
            keyspace.propagate(database.index, [b"UNLINK", key])
            database.delete(key, lazily=lazily)
            database.notify("g", b"del", key)
    client.propagated_commands = []


# --- nodes -----------------------------------------------------------------------------------------------------------


@command("cluster|meet")
def cluster_meet(client: Session, argv: list[bytes]) -> bytes:
    """Handle CLUSTER MEET <ip> <port> [<bus-port>]."""
    operations = cluster_operations(client)
    if len(argv) > 5:
        raise errors.subcommand_syntax_error(argv[0], argv[1])
    invalid = client.server.settings.compat_mode.invalid_meet_port
    checks_range = client.server.settings.compat_mode.names_port_out_of_range
    port = parse_integer(argv[3], invalid % (b"base", argv[3]))
    if checks_range and not 0 < port <= PORT_MAX:
        raise CommandError(b"ERR Port number is out of range")
    bus_port = parse_integer(argv[4], invalid % (b"bus", argv[4])) if len(argv) == 5 else port + BUS_PORT_INCREMENT
    if checks_range and not 0 < bus_port <= PORT_MAX:
        raise CommandError(b"ERR Cluster bus port number is out of range")
    ip = argv[2].decode("latin-1")
    return carry_out(client, lambda: operations.meet(ip, port, bus_port, clock.monotonic_ms()), Scope((), ()))


@command("cluster|forget")
def cluster_forget(client: Session, argv: list[bytes]) -> bytes:
    scope = scope_of_removal(cluster_state(client), _node_id(argv[2]))
    return carry_out(client, lambda: cluster_operations(client).forget(_node_id(argv[2]), clock.monotonic_ms()), scope)


@command("cluster|replicate")
def cluster_replicate(client: Session, argv: list[bytes]) -> bytes:
    """Handle CLUSTER REPLICATE <node-id> | NO ONE. Only the arity of Valkey allows the second form."""
    operations = cluster_operations(client)
    refuse_during_migration(client)
    if len(argv) > 3:
        if [word.lower() for word in argv[2:]] != [b"no", b"one"]:
            raise errors.subcommand_syntax_error(argv[0], argv[1])
        return carry_out(client, lambda: operations.replicate_no_one(clock.monotonic_ms()))
    return carry_out(client, lambda: operations.replicate(_node_id(argv[2]), clock.monotonic_ms()))


@command("cluster|failover")
def cluster_failover(client: Session, argv: list[bytes]) -> bytes:
    """Handle CLUSTER FAILOVER [FORCE|TAKEOVER]."""
    operations = cluster_operations(client)
    # A Valkey master is shutting down, and names the replica that should take over.
    if client.is_master_link and argv[-2].lower() == b"replicaid":
        if _node_id(argv[-1]) != cluster_state(client).myself.node_id:
            return OK
        argv = argv[:-2]
    if len(argv) > 3 and not client.server.settings.compat_mode.takes_several_failover_modes:
        raise errors.subcommand_syntax_error(argv[0], argv[1])
    words = {word.lower() for word in argv[2:]}
    if not words <= {b"force", b"takeover"}:
        raise CommandError(errors.SYNTAX)
    mode = FailoverMode.TAKEOVER if b"takeover" in words else FailoverMode.FORCE if words else FailoverMode.NORMAL
    name = "CLUSTER FAILOVER" if mode is FailoverMode.NORMAL else f"CLUSTER FAILOVER {mode.name}"
    trigger = Trigger(Cause.GRACEFUL_SHUTDOWN) if client.is_master_link else client.trigger(Cause.COMMAND, name)
    return carry_out(client, lambda: operations.failover(mode, clock.monotonic_ms(), trigger))


@command("cluster|reset")
def cluster_reset(client: Session, argv: list[bytes]) -> bytes:
    """Handle CLUSTER RESET [HARD|SOFT|PUBSUB]. The last is for a removed node that still redirects clients."""
    operations = cluster_operations(client)
    match [word.lower() for word in argv[2:]]:
        case [] | [b"soft"]:
            hard = False
        case [b"hard"]:
            hard = True
        case [b"pubsub"]:
            carry_out(client, operations.note_removal)
            _end_subscriptions(client)
            return OK
        case [_]:
            raise CommandError(errors.SYNTAX)
        case _:
            raise errors.subcommand_syntax_error(argv[0], argv[1])
    refuse_during_migration(client)
    had_peers = len(cluster_state(client).nodes) > 1
    carry_out(client, lambda: operations.reset(hard, clock.monotonic_ms()))
    if had_peers:
        _end_subscriptions(client)
    client.server.ledger_records.shard_left()
    if client.server.sharing is not None:
        client.server.sharing.cluster_left()
    if client.server.events is not None:
        client.server.events.clear()
    return OK


def _end_subscriptions(client: Session) -> None:
    """Disconnect the subscribers of a node that has left its cluster, so that they subscribe where messages arrive."""
    for session in list(client.server.sessions.by_id.values()):
        if session.client_type() == "pubsub":
            client.server.sessions.close(session, after_reply=session is client)


# --- epochs and nodes.conf -------------------------------------------------------------------------------------------


@command("cluster|bumpepoch")
def cluster_bumpepoch(client: Session, argv: list[bytes]) -> bytes:
    operations = cluster_operations(client)
    bumped = False

    def operation() -> list[LocalEffect]:
        nonlocal bumped
        bumped, effects = operations.bump_epoch(clock.monotonic_ms())
        return effects

    carry_out(client, operation, Scope([cluster_state(client).myself], ()))
    return simple(b"%b %d" % (b"BUMPED" if bumped else b"STILL", cluster_state(client).myself.config_epoch))


@command("cluster|set-config-epoch")
def cluster_set_config_epoch(client: Session, argv: list[bytes]) -> bytes:
    operations = cluster_operations(client)
    return carry_out(client, lambda: operations.set_config_epoch(parse_integer(argv[2]), clock.monotonic_ms()))


@command("cluster|saveconfig")
def cluster_saveconfig(client: Session, argv: list[bytes]) -> bytes:
    cluster_state(client)
    bus = client.server.bus
    assert bus is not None
    try:
        bus.save_config(fsync=True)
    except OSError as failure:
        raise not_saved(failure) from failure
    return OK


# --- shared helpers --------------------------------------------------------------------------------------------------


def _node_id(text: bytes) -> str:
    return text.decode("latin-1")


@subcommand(b"close-cluster-link-on-packet-drop", 1)
def _debug_close_link_on_packet_drop(client: Session, arguments: list[bytes]) -> bytes:
    if not client.server.settings.compat_mode.closes_links_on_drop:
        raise errors.subcommand_syntax_error(b"DEBUG", b"CLOSE-CLUSTER-LINK-ON-PACKET-DROP")
    if client.server.cluster is not None:
        client.server.cluster.closes_link_on_drop = atoll(arguments[0]) != 0
    return OK
