"""The one check of source and target that every command passes before it moves a slot.

It adds durability, memory and functions to nodes/copy_checks.py. migration_checks.py covers databases and versions.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Final

import attrs

from cluster.admin.cli_context import Context
from cluster.admin.connection import read_info
from cluster.admin.errors import Refused, ReplyError
from cluster.admin.inspection.copy_config import copy_command
from cluster.admin.nodes.copy_checks import SET_THE_CLOCKS, clock_hazard, require_fit, survey
from cluster.admin.nodes.databases import require_databases
from cluster.admin.nodes.durable_shards import rules_of
from cluster.admin.nodes.memory import may_evict_for, used_bytes
from cluster.admin.nodes.node_config import read_libraries_if_any, read_setting, redis_cli
from cluster.admin.nodes.versions import is_hashslot, is_valkey, release
from cluster.admin.nodes.view import ClusterNode
from cluster.admin.printable import printable_name
from cluster.admin.slots.atomic_migration import Shard
from cluster.admin.slots.migration_checks import hash_with_expiring_fields, require_readable
from cluster.admin.slots.slot_costs import keys_by_slot, memory_by_slot

_NOTHING, _SNAPSHOTS, _AOF = range(3)
"""The persistence of a node, from the weakest."""
_BUFFER_BYTES: Final = 4 << 20
"""The most that is allowed for the keys on their way, which are in the target's buffers."""
_UNCHANGED: Final = "These slots have not moved."


@attrs.define
class Route:
    """Some slots, their two shards, and the way in which they move."""

    source: Shard
    target: Shard
    slots: Sequence[int]
    is_atomic: bool = True
    is_open: bool = False
    """True for a key-by-key migration that ``fix`` finishes. It has checked the databases of these slots."""


def require_safe(
    context: Context, routes: Sequence[Route], keepers: Mapping[str, Sequence[ClusterNode]] | None = None
) -> None:
    """Raise Refused if these migrations together could lose keys or writes, or change which function code runs.

    ``keepers`` names, by the id of a target, the nodes that need memory for its keys. The default is its shard.
    """
    arrivals: dict[Shard, list[Route]] = defaultdict(list)
    for route in context.console.track("Checking the plan", routes):
        source, target = route.source.master, route.target.master
        if not route.is_open:
            _require_fit_nodes(route)
        for member in () if route.is_open else route.target.members:  # A Redis replica would use database 0 instead.
            require_databases(source, member)
        require_readable(source, target, set(route.slots), is_key_by_key=not route.is_atomic)
        _require_durability(source, target)
        _require_persistence(route)
        if drops_msetex(source):
            raise Refused(
                f"[ERR] Clients use MSETEX on {source.address}, which Valkey loses while slots move. {_UNCHANGED}",
                hint="Replace that node with hand-over first. Or stop these clients, and reset its statistics:\n"
                f"  {redis_cli(source.address, 'CONFIG', 'RESETSTAT')}",
            )
        arrivals[route.target].append(route)
    for shard, its_routes in arrivals.items():
        missing_libraries(context, [route.source.master for route in its_routes], shard.master)
        _require_memory(its_routes, (keepers or {}).get(shard.master.node_id, shard.members))


def _require_fit_nodes(route: Route) -> None:
    """MIGRATE sends the time that a key has left, but the expiry times of a hash's fields stay absolute."""
    source, target = survey(route.source.master.link), survey(route.target.master.link)
    require_fit([source], [target], copies_deadlines=route.is_atomic)
    if hazard := clock_hazard([source], [target]):
        if (key := hash_with_expiring_fields(route.source.master, source.info, set(route.slots))) is not None:
            raise Refused(
                f"[ERR] Fields of the hash {printable_name(key)} would expire early, because {hazard}.", SET_THE_CLOCKS
            )


def _require_durability(source: ClusterNode, target: ClusterNode) -> None:
    if rules_of(source).is_durable and not rules_of(target).is_durable:
        raise Refused(
            f"[ERR] The shard of {target.address} is not durable, unlike that of {source.address}. {_UNCHANGED}",
            hint="Give it two replicas with add-node, and make it durable:\n"
            f"  {redis_cli(target.address, 'CONFIG', 'SET', 'durable-writes', 'yes')}",
        )


def _require_persistence(route: Route) -> None:
    """Refuse to leave keys that the source has on disk in the memory of a single node.

    Only in an atomic migration between Hashslot nodes does the source await the target's snapshot. Otherwise it deletes
    its copy at once, so the target must save as soon as the source does. Valkey's deletion of whole slots can trigger a
    save point.
    """
    source, target = route.source.master, route.target.master
    if len(route.target.members) > 1 or not (needed := _persistence(source, unknown=_NOTHING)):
        return
    info = read_info(source.link, "server")
    if is_valkey(info):
        needed = _AOF
    elif route.is_atomic and is_hashslot(info) and is_hashslot(read_info(target.link, "server")):
        needed = _SNAPSHOTS
    if _persistence(target, unknown=_SNAPSHOTS) < needed and any(keys_by_slot(source, route.slots).values()):
        raise Refused(
            f"[ERR] {target.address} has neither a replica nor an AOF, so its crash would lose keys that "
            f"{source.address} has saved. {_UNCHANGED}",
            hint=f"Give it a replica, or an AOF:\n  {redis_cli(target.address, 'CONFIG', 'SET', 'appendonly', 'yes')}",
        )


def _persistence(node: ClusterNode, *, unknown: int) -> int:
    if read_info(node.link, "persistence").get("aof_enabled") == "1":
        return _AOF
    save = read_setting(node.link, "save")
    return unknown if save is None else _SNAPSHOTS if save else _NOTHING


def drops_msetex(source: ClusterNode) -> bool:
    """Return whether a node has run MSETEX and is Valkey, which neither forwards nor redirects it in a migration."""
    info = read_info(source.link, "server")
    return is_valkey(info) and release(info) >= (9, 1) and "cmdstat_msetex" in read_info(source.link, "commandstats")


def missing_libraries(context: Context, sources: Sequence[ClusterNode], target: ClusterNode) -> dict[str, str]:
    """Return the code of the libraries that the target lacks. Raises Refused if two nodes differ in a library."""
    offers = [(node, name, code) for node in sources for name, code in _libraries(context, node).items()]
    present = _libraries(context, target) if offers else {}
    chosen = {name: (target, code) for name, code in present.items()}
    for source, name, code in offers:
        other, its_code = chosen.setdefault(name, (source, code))
        if its_code != code:
            raise Refused(
                f"[ERR] {source.address} and {other.address} have different code in the library "
                f"{printable_name(name)}. {_UNCHANGED}",
                hint=f"If that of {source.address} is right:\n"
                f"  {copy_command(source.address, [other.address], '--library', [name])}",
            )
    return {name: code for name, (_, code) in chosen.items() if name not in present}


def _libraries(context: Context, node: ClusterNode) -> dict[str, str]:
    try:
        return context.read_with_retries(read_libraries_if_any, node.link)
    except ReplyError as error:
        if error.is_temporary:
            raise
        raise Refused(
            f"[ERR] {node.address} does not list its libraries: {error.reason}. {_UNCHANGED}",
            hint="Log in as a user who may run FUNCTION LIST.",
        ) from None


def _require_memory(routes: Sequence[Route], keepers: Sequence[ClusterNode]) -> None:
    """Refuse slots that take a node above ``maxmemory``.

    The slots are measured only if the whole data of their sources would not fit.
    """
    limits = {node: int(read_info(node.link, "memory").get("maxmemory", 0)) for node in keepers}
    limits = {node: limit for node, limit in limits.items() if limit}
    if not limits:
        return
    node = min(limits, key=limits.__getitem__)
    target = read_info(routes[0].target.master.link, "memory")
    sources = [read_info(route.source.master.link, "memory") for route in routes]
    is_cache = all(may_evict_for(target, source) for source in sources)
    if is_cache or _need(target, sum(map(used_bytes, sources))) <= limits[node]:
        return
    gain = sum(sum(memory_by_slot(route.source.master, route.slots).values()) for route in routes)
    if gain and (need := _need(target, gain)) > limits[node]:
        raised = ("CONFIG", "SET", "maxmemory", need + need // 4)
        raise Refused(
            f"[ERR] {node.address} would need about {need} bytes, and its maxmemory is {limits[node]}. "
            f"It would evict keys or refuse writes. {_UNCHANGED}",
            hint="Move fewer slots to its shard, or raise the limit:"
            + "".join(f"\n  {redis_cli(other.address, *raised)}" for other, limit in limits.items() if limit < need),
        )


def _need(target: Mapping[str, str], gain: int) -> int:
    """Return a target's peak memory. It adds an eighth for the error of the estimate, and room for buffers."""
    return used_bytes(target) + gain + gain // 8 + min(gain, _BUFFER_BYTES)
