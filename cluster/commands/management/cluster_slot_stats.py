"""CLUSTER SLOT-STATS. Source: cluster_slot_stats.c of Valkey 9.1."""

from __future__ import annotations

from collections.abc import Callable

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import array, integer
from cluster.commands.management.cluster_shared import cluster_state, parse_slot
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import bitmap_to_slots
from cluster.store.sessions.arguments import parse_bounded
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_LIMIT = b"ERR Limit has to lie in between 1 and 16384 (maximum number of slots)."


@command("cluster|slot-stats")
def cluster_slot_stats(client: Session, argv: list[bytes]) -> bytes:
    """Handle CLUSTER SLOT-STATS SLOTSRANGE <start> <end> | ORDERBY <metric> [LIMIT <count>] [ASC|DESC]."""
    myself = cluster_state(client).myself
    slots = list(bitmap_to_slots((myself.master or myself).slots))
    metrics = _metrics(client)
    match [word.lower() for word in argv[2:]]:
        case [b"slotsrange", first, last]:
            start, end = parse_slot(first), parse_slot(last)
            if start > end:
                raise CommandError(b"ERR Start slot number %d is greater than end slot number %d" % (start, end))
            slots = [slot for slot in slots if start <= slot <= end]
        case [b"orderby", metric, *options]:
            if metric not in metrics:
                raise CommandError(b"ERR Unrecognized sort metric for ORDERBY.")
            limit, is_descending = _parse_order(options)
            slots = sorted(slots, key=metrics[metric], reverse=is_descending)[:limit]
        case _:
            raise errors.subcommand_syntax_error(argv[0], argv[1])

    def describe(slot: int) -> bytes:
        fields = {name: integer(value(slot)) for name, value in metrics.items()}
        return array([integer(slot), client.encoder.fields(fields)])

    return array([describe(slot) for slot in slots])


def _metrics(client: Session) -> dict[bytes, Callable[[int], int]]:
    """Return the function of each metric that the settings allow."""
    server = client.server
    databases = [database for database in server.keyspace.databases if len(database)]
    metrics: dict[bytes, Callable[[int], int]] = {
        b"key-count": lambda slot: sum(database.visible_slot_size(slot) for database in databases)
    }
    if server.settings.cluster_slot_stats_enabled:
        usage = server.slot_usage
        metrics[b"cpu-usec"] = lambda slot: usage.microseconds[slot]
        metrics[b"network-bytes-in"] = lambda slot: usage.bytes_in[slot]
        metrics[b"network-bytes-out"] = lambda slot: usage.bytes_out[slot]
    return metrics


def _parse_order(options: list[bytes]) -> tuple[int, bool]:
    """Return LIMIT, and whether the order is descending."""
    limits, orders = [], []
    words = iter(options)
    for word in words:
        if word == b"limit" and (text := next(words, None)) is not None:
            limits.append(parse_bounded(text, 1, SLOT_COUNT, _LIMIT))
        elif word in (b"asc", b"desc"):
            orders.append(word)
        else:
            raise CommandError(errors.SYNTAX)
        if len(limits) > 1 or len(orders) > 1:
            raise CommandError(b"ERR Multiple filters of the same type are disallowed.")
    return limits[0] if limits else SLOT_COUNT, orders != [b"asc"]
