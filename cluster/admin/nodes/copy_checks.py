"""The check before the first change, and the account at the end, of every command that copies keys between nodes.

``import``, ``restore``, ``hand-over`` and the slot migrations survey their nodes, and pass :func:`require_fit`. They
enter the surveys into an :class:`Account`, and report success only if it has no doubt at the end. ``compare`` uses the
account to tell whether its scan was complete.
"""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import attrs

from cluster.admin.address import Address
from cluster.admin.connection import Link, call_optional, info_fields
from cluster.admin.errors import Refused
from cluster.admin.nodes.clocks import Clock, read_with_clock
from cluster.admin.nodes.durable_shards import rules_in
from cluster.admin.nodes.failing_replicas import failure_of
from cluster.admin.nodes.plain_shards import has_plain_port
from cluster.admin.nodes.versions import is_hashslot

_EXPIRING_KEYS: Final = re.compile(r"expires=[1-9]")
_EXPIRING_HASHES: Final = re.compile(r"(?:subexpiry|keys_with_volatile_items)=(\d{1,20})")
_EMPTYING_CALLS: Final = re.compile(rb"^cmdstat_(?:flushall|flushdb|swapdb):calls=(\d{1,20})", re.MULTILINE)
SET_THE_CLOCKS: Final = "Nothing was changed. Synchronise the clocks, for example with NTP, and repeat the command."


class Survey(NamedTuple):
    """What a node has reported about itself at one moment."""

    address: Address
    info: Mapping[str, str]
    clock: Clock | None = None
    flushes: int = 0  # Its calls of FLUSHALL, FLUSHDB and SWAPDB.
    is_durable: bool = False

    @property
    def may_have_ttls(self) -> bool:
        return bool(_EXPIRING_KEYS.search(_keyspace(self.info))) or may_have_expiring_fields(self.info)


def may_have_expiring_fields(info: Mapping[str, str]) -> bool:
    """Return whether a node may have a hash with expiring fields. Hashslot does not count them under redis-7.0."""
    counts = _EXPIRING_HASHES.findall(keyspace := _keyspace(info))
    return any(map(int, counts)) if counts else bool(keyspace) and is_hashslot(info)


def _keyspace(info: Mapping[str, str]) -> str:
    return " ".join(text for name, text in info.items() if name.startswith("db"))


def survey(link: Link) -> Survey:
    info, clock = read_with_clock(link)
    statistics = call_optional(link, "INFO", "commandstats")
    flushes = sum(map(int, _EMPTYING_CALLS.findall(statistics))) if isinstance(statistics, bytes) else 0
    is_durable = has_plain_port(info)
    if "hashslot_version" in info and info.get("cluster_enabled") == "1" and info.get("loading") != "1":
        if isinstance(state := call_optional(link, "CLUSTER", "INFO"), bytes):
            is_durable = rules_in(info_fields(state.decode(errors="replace")).get).is_durable
    return Survey(link.address, info, clock, flushes, is_durable)


def require_fit(sources: Sequence[Survey], targets: Sequence[Survey], *, copies_deadlines: bool = True) -> None:
    """Raise Refused unless the keys of ``sources`` can be copied to ``targets`` and stay there.

    ``copies_deadlines`` is False for MIGRATE, which sends the time that a key has left.
    """
    for node in (*sources, *targets):
        require_data_server(node)
    require_apart(sources, targets)
    if copies_deadlines and (hazard := clock_hazard(sources, targets)):
        raise Refused(f"[ERR] Keys could expire early, because {hazard}.", SET_THE_CLOCKS)


def require_data_server(node: Survey) -> None:
    """Raise Refused for a node whose INFO does not count all of its keys. An absent count does not mean zero."""
    if "sentinel_masters" in node.info:
        raise Refused(f"[ERR] {node.address} is a Sentinel, which has no keys.", "Give the address of its master.")
    if node.info.get("loading") == "1":
        raise Refused(f"[ERR] {node.address} is loading its data.", "Nothing was changed. Repeat the command later.")
    if "replica_failed_command" in node.info:
        raise Refused(f"[ERR] The replica {node.address} {failure_of(node.info)}.", "Give the address of its master.")
    if "role" not in node.info and node.info.get("cluster_enabled") != "1":
        raise Refused(
            f"[ERR] {node.address} does not report a role in INFO, so it may be a proxy that shows only some keys.",
            "Give the address of a server.",
        )


def require_apart(sources: Iterable[Survey], targets: Iterable[Survey]) -> None:
    """Raise Refused if one process is on both sides, perhaps under two addresses."""
    run_ids = {node.info.get("run_id") for node in targets}
    for node in sources:
        if node.info.get("run_id", "") in run_ids:
            raise Refused(f"[ERR] {node.address} belongs to the source and to the target.")


def clock_hazard(sources: Iterable[Survey], targets: Sequence[Survey]) -> str:
    """Return the end of a sentence about a target that would drop keys early, or nothing.

    For example, a key has 100 seconds left on A, and the clock of B is two minutes ahead. B acknowledges the key and
    drops it.
    """
    for source in filter(lambda node: node.may_have_ttls, sources):
        for target in targets:
            if source.clock and target.clock and (lead_ms := target.clock.lead_ms(source.clock)):
                return f"the clock of {target.address} is {lead_ms / 1000:.0f} seconds ahead of {source.address}"
    return ""


@attrs.define
class Account:
    """The last survey of each node of one side, and the reasons to doubt that the nodes still have their keys."""

    is_target: bool = False
    """A durable shard keeps acknowledged writes through a restart, but a source also needs its cursor of SCAN."""
    doubts: list[str] = attrs.field(factory=list)
    """Sentences without their full stop."""
    evicted_keys: int = 0
    _last: dict[Hashable, Survey] = attrs.field(factory=dict)

    def review(self, name: Hashable, now: Survey) -> None:
        """Compare a node with its previous survey, if it has one. ``name`` must outlast a restart."""
        before, self._last[name] = self._last.get(name, now), now
        self.evicted_keys += max(int(now.info.get("evicted_keys", 0)) - int(before.info.get("evicted_keys", 0)), 0)
        if now.info.get("run_id") != before.info.get("run_id"):
            event = "" if self.is_target and now.is_durable else "has restarted"
        elif now.flushes > before.flushes:
            event = "has run FLUSHALL, FLUSHDB or SWAPDB"
        elif now.info.get("role") == before.info.get("role") == "slave" and _history(now) != _history(before):
            event = "" if self.is_target else "has loaded other data"
        else:
            event = ""
        if event:
            self.doubts.append(f"{now.address} {event} meanwhile, so keys may be missing")


def _history(node: Survey) -> str | None:
    return node.info.get("master_replid")
