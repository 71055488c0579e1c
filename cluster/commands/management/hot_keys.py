"""HOTKEYS, following the documentation and observed replies of Redis 8.8. node/monitoring/hot_keys.py collects."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any, Final

import attrs

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, array, bulk, integer
from cluster.commands.management.cluster_shared import parse_slot
from cluster.commands.management.help_texts import help_of
from cluster.commands.management.top_keys import NAME_BYTES_MAX, TopKeys, is_truncated
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import bitmap_to_slots, compress
from cluster.store.acl.selectors import READ
from cluster.store.sessions.arguments import parse_bounded
from cluster.store.sessions.metadata import Metadata, option
from cluster.store.sessions.registry import command, declare_container
from cluster.store.sessions.session import Session

_NUMERIC_OPTIONS: Final = {
    b"COUNT": ("count", 64, b"ERR COUNT must be between 1 and 64"),
    b"DURATION": ("duration_s", 1_000_000, b"ERR DURATION must be between 1 and 1000000"),
    b"SAMPLE": ("sample_ratio", 2**31 - 1, b"ERR SAMPLE ratio must be positive"),
}
"""The field, maximum and error of each option."""
_COUNT: Final = {"name": "count", "type": "integer"}
_START_ARGUMENTS: Final = [
    {
        "name": "metrics",
        "type": "block",
        "token": "METRICS",
        "arguments": [_COUNT, option("cpu", CPU="pure-token"), option("net", NET="pure-token")],
    },
    option("k", COUNT="integer"),
    option("seconds", DURATION="integer"),
    option("ratio", SAMPLE="integer"),
    {
        **option("slots", SLOTS="block"),
        "arguments": [_COUNT, {"name": "slot", "type": "integer", "flags": ["multiple"]}],
    },
]
_ONE_NODE: Final = ("request_policy:special",)


@attrs.define
class TrackingOptions:
    """The arguments of HOTKEYS START."""

    tracks_cpu: bool
    tracks_net: bool
    count: int = 10
    duration_s: int = 0  # 0: until HOTKEYS STOP.
    sample_ratio: int = 1
    slots: frozenset[int] = frozenset()  # Empty: all.


def _metadata(
    arity: int, summary: str, flags: str = "admin noscript", tips: Sequence[str] = _ONE_NODE, **docs: Any
) -> Metadata:
    return Metadata(arity, flags, tips=tips, docs={"summary": summary, "since": "8.6.0", "group": "server", **docs})


declare_container("hotkeys", _metadata(-2, "Find the keys that use the most CPU time or bandwidth", "", ()))


@command("hotkeys|start", metadata=_metadata(-2, "Start to track hot keys", arguments=_START_ARGUMENTS))
def hotkeys_start(client: Session, argv: list[bytes]) -> bytes:
    if client.server.hot_keys.is_active:
        raise CommandError(b"ERR hotkey tracking session already in progress")
    if len(argv) < 4 or argv[2].upper() != b"METRICS":
        raise CommandError(b"ERR METRICS parameter is required")
    words = iter(argv[4:])
    options = _parse_metrics(argv[3], words)
    for word in words:
        name, value = word.upper(), next(words, None)
        if value is not None and name in _NUMERIC_OPTIONS:
            field, maximum, message = _NUMERIC_OPTIONS[name]
            setattr(options, field, parse_bounded(value, 1, maximum, message))
        elif value is not None and name == b"SLOTS":
            if options.slots:
                raise CommandError(b"ERR SLOTS parameter already specified")
            options.slots = _parse_slots(client, value, words)
        else:
            raise CommandError(errors.SYNTAX)
    client.server.hot_keys.start(options)
    return OK


def _parse_metrics(count_text: bytes, words: Iterator[bytes]) -> TrackingOptions:
    count = parse_bounded(count_text, 1, 2, b"ERR METRICS count must be > 0 and <= 2")
    names = [word.upper() for word in islice(words, count)]
    if len(names) < count:
        raise CommandError(b"ERR METRICS count does not match number of metric types provided")
    known = [name for name in names if name in (b"CPU", b"NET")]
    if not known:
        raise CommandError(b"ERR METRICS no valid metrics passed. Supported: CPU|NET")
    if len(set(known)) < len(known):
        raise CommandError(b"ERR METRICS %b defined more than once!" % known[0])
    return TrackingOptions(tracks_cpu=b"CPU" in known, tracks_net=b"NET" in known)


def _parse_slots(client: Session, count_text: bytes, words: Iterator[bytes]) -> frozenset[int]:
    if client.server.cluster is None or client.is_plain:
        raise CommandError(b"ERR SLOTS parameter cannot be used in non-cluster mode")
    count = parse_bounded(count_text, 1, SLOT_COUNT, b"ERR SLOTS count must be between 1 and 16384")
    texts = list(islice(words, count))
    if len(texts) < count:
        raise CommandError(b"ERR not enough slot numbers provided")
    served = set(_slots_of_shard(client))
    slots: set[int] = set()
    for slot in map(parse_slot, texts):
        if slot not in served:
            raise CommandError(b"ERR slot %d not handled by this node" % slot)
        if slot in slots:
            raise CommandError(b"ERR duplicate slot number")
        slots.add(slot)
    return frozenset(slots)


def _slots_of_shard(client: Session) -> Sequence[int]:
    cluster = client.server.cluster
    return range(SLOT_COUNT) if cluster is None else bitmap_to_slots((cluster.myself.master or cluster.myself).slots)


@command("hotkeys|stop", metadata=_metadata(2, "Stop tracking hot keys, and keep the results"))
def hotkeys_stop(client: Session, argv: list[bytes]) -> bytes:
    if not client.server.hot_keys.is_active:
        return client.encoder.null
    client.server.hot_keys.stop()
    return OK


@command("hotkeys|reset", metadata=_metadata(2, "Discard the results of a stopped tracking"))
def hotkeys_reset(client: Session, argv: list[bytes]) -> bytes:
    if client.server.hot_keys.is_active:
        raise CommandError(b"ERR hotkey tracking session in progress, stop tracking first")
    client.server.hot_keys.discard_results()
    return OK


@command(
    "hotkeys|get",
    metadata=_metadata(
        2, "Return the hottest keys", tips=("nondeterministic_output", *_ONE_NODE, "response_policy:special")
    ),
)
def hotkeys_get(client: Session, argv: list[bytes]) -> bytes:
    found = client.server.hot_keys.collection
    if found is None:
        return client.encoder.null
    options = found.options
    has_slots = bool(options.slots)
    samples_slots = has_slots and options.sample_ratio > 1
    duration_ms, user_ms, system_ms = found.elapsed_ms()
    ranges = [sorted({each.start, each.end}) for each in compress(options.slots or _slots_of_shard(client))]
    by_cpu = [(name, _microseconds(ns)) for name, ns in _hottest(client, found.by_cpu_ns, options.count)]
    fields = [
        (b"tracking-active", True, integer(int(client.server.hot_keys.is_active))),
        (b"sample-ratio", True, integer(options.sample_ratio)),
        (b"selected-slots", True, array([array([integer(slot) for slot in ends]) for ends in ranges])),
        (b"sampled-commands-selected-slots-us", samples_slots, integer(_microseconds(found.sampled.cpu_ns))),
        (b"all-commands-selected-slots-us", has_slots, integer(_microseconds(found.selected_slots.cpu_ns))),
        (b"all-commands-all-slots-us", True, integer(_microseconds(found.all_slots.cpu_ns))),
        (b"net-bytes-sampled-commands-selected-slots", samples_slots, integer(found.sampled.net_bytes)),
        (b"net-bytes-all-commands-selected-slots", has_slots, integer(found.selected_slots.net_bytes)),
        (b"net-bytes-all-commands-all-slots", True, integer(found.all_slots.net_bytes)),
        (b"collection-start-time-unix-ms", True, integer(found.started_unix_ms)),
        (b"collection-duration-ms", True, integer(duration_ms)),
        (b"total-cpu-time-user-ms", options.tracks_cpu, integer(user_ms)),
        (b"total-cpu-time-sys-ms", options.tracks_cpu, integer(system_ms)),
        (b"total-net-bytes", options.tracks_net, integer(found.attributed_bytes)),
        (b"by-cpu-time-us", options.tracks_cpu, _flat(by_cpu)),
        (b"by-net-bytes", options.tracks_net, _flat(_hottest(client, found.by_net_bytes, options.count))),
    ]
    return array([client.encoder.fields({name: value for name, is_shown, value in fields if is_shown})])


def _microseconds(nanoseconds: int) -> int:
    """Round up, so that no listed key has a time of zero."""
    return (nanoseconds + 999) // 1000


def _flat(entries: list[tuple[bytes, int]]) -> bytes:
    return array([part for name, weight in entries for part in (bulk(name), integer(weight))])


def _hottest(client: Session, keys: TopKeys, count: int) -> list[tuple[bytes, int]]:
    return list(islice((entry for entry in keys.ranking() if _may_see(client, entry[0])), count))


def _may_see(client: Session, name: bytes) -> bool:
    """Return whether the user may read the key. For a truncated name, that must hold however the key ends.

    The tracking does not record a key's database, so a selector that is limited to some databases does not count.
    """
    selectors = [each for each in client.user.selectors if each.databases is None]
    if is_truncated(name):
        return any(each.all_keys or each.allows_prefix(name[:NAME_BYTES_MAX], READ) for each in selectors)
    return any(each.all_keys or each.allows_key(name, READ) for each in selectors)


@command("hotkeys|help", metadata=_metadata(2, "Describe the subcommands", "loading stale", (), since="8.6.1"))
def hotkeys_help(client: Session, argv: list[bytes]) -> bytes:
    return help_of(b"HOTKEYS", client, argv)
