"""The costs of a master's slots: their keys, their memory, and the CPU time of their requests."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final, NamedTuple

from cluster.admin.amounts import short_bytes, short_count
from cluster.admin.cli_context import Context
from cluster.admin.connection import ErrorReply, call_each, raise_error
from cluster.admin.errors import Refused, UnexpectedReply
from cluster.admin.nodes.databases import selected, used_databases
from cluster.admin.nodes.view import ClusterNode
from cluster.admin.printable import printable_name
from cluster.base.shell_commands import cli_command
from cluster.slots.hashing import SLOT_COUNT

SAMPLED_KEYS: Final = 32
"""The number of keys of each slot and database whose memory is measured."""
SAMPLE_S: Final = 5
"""The time for which requests are measured."""
_SLOTS_AT_ONCE: Final = 256
_LARGE_SHARE: Final = 0.25
"""A slot is large if it exceeds this part of the average master's memory."""
_KEYS_OF_A_LARGE_SLOT: Final = 10_000


def count_keys(node: ClusterNode, slots: Sequence[int]) -> dict[int, dict[int, int]]:
    """Return the number of keys that ``node`` holds, by slot and database. Zeros are left out."""
    counts: dict[int, dict[int, int]] = {}
    for index in used_databases(node):
        with selected(node, index):
            for slot, count in _count_in_database(node, slots).items():
                counts.setdefault(slot, {})[index] = count
    return counts


def keys_by_slot(node: ClusterNode, slots: Collection[int]) -> dict[int, int]:
    """Return the number of keys in each of these slots, in all databases."""
    counts = count_keys(node, list(slots))
    return dict.fromkeys(slots, 0) | {slot: sum(by_database.values()) for slot, by_database in counts.items()}


def _count_in_database(node: ClusterNode, slots: Sequence[int]) -> dict[int, int]:
    """Return the number of keys in each slot of the selected database. Zeros are left out."""
    replies = call_each(node.link, [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots])
    if not all(isinstance(raise_error(node.link, reply), int) for reply in replies):
        raise UnexpectedReply(node.address, "CLUSTER COUNTKEYSINSLOT")
    return {slot: count for slot, count in zip(slots, replies, strict=True) if count}


def _keys(_context: Context, masters: Sequence[ClusterNode]) -> dict[int, int]:
    return {slot: count for node in masters for slot, count in keys_by_slot(node, node.slots).items()}


def _memory(context: Context, masters: Sequence[ClusterNode]) -> dict[int, int]:
    """Measure all slots, and name each that is large enough to distort a plan."""
    tracked = context.console.track("Measuring slots", masters)
    costs = {slot: size for node in tracked for slot, size in memory_by_slot(node, node.slots).items()}
    part = _LARGE_SHARE / max(sum(bool(node.slots) for node in masters), 1)
    limit, warnings = sum(costs.values()) * part, {}
    for node in masters:
        # In a small sample, one large key counts many times.
        large = sorted(slot for slot in node.slots if costs[slot] > limit)
        for slot, sample in _sample_memory(node, large, _KEYS_OF_A_LARGE_SLOT).items():
            costs[slot], key = sample.total(), max(sample, key=sample.__getitem__, default=b"")
            text = f"Slot {slot} of {node.address} has {short_bytes(costs[slot])}, and cannot be split"
            warnings[slot] = f"*** WARNING: {text}. The largest key found there: {printable_name(key)}"
    for slot, warning in warnings.items():
        if costs[slot] > sum(costs.values()) * part:
            context.console.warn(warning)
    return costs


def memory_by_slot(node: ClusterNode, slots: Iterable[int]) -> dict[int, int]:
    """Return the bytes of each of these slots: from the node's statistics, or else from a sample of the keys."""
    known, wanted = _statistic(node, b"memory-bytes") or {}, sorted(slots)
    costs = {slot: known[slot] for slot in wanted if slot in known}
    rest = [slot for slot in wanted if slot not in known]
    for start in range(0, len(rest), _SLOTS_AT_ONCE):
        samples = _sample_memory(node, rest[start : start + _SLOTS_AT_ONCE], SAMPLED_KEYS)
        costs |= {slot: sample.total() for slot, sample in samples.items()}
    return costs


def _sample_memory(node: ClusterNode, slots: Sequence[int], key_count: int) -> dict[int, Counter[bytes]]:
    """Return up to ``key_count`` keys of each slot and database, with the bytes that each stands for."""
    results = {slot: Counter[bytes]() for slot in slots}
    for index in used_databases(node):
        with selected(node, index):
            counts = _count_in_database(node, slots)
            replies = call_each(node.link, [("CLUSTER", "GETKEYSINSLOT", slot, key_count) for slot in counts])
            samples = [raise_error(node.link, reply) for reply in replies]
            sizes = iter(call_each(node.link, [("MEMORY", "USAGE", key) for keys in samples for key in keys]))
        for (slot, count), keys in zip(counts.items(), samples, strict=True):
            found = [next(sizes) or 0 for _ in keys]
            if error := next((size for size in found if isinstance(size, ErrorReply)), None):
                raise Refused(
                    f"[ERR] {node.address} cannot report the memory usage of its slots. MEMORY USAGE: {error}"
                )
            rare_size = 100 * sum(found) / max(len(keys), 1)  # A key so far above the mean stands only for itself.
            for key, size in zip(keys, found, strict=True):
                results[slot][key] += size if size > rare_size else size * count // len(keys)
    return results


def _requests(context: Context, masters: Sequence[ClusterNode]) -> dict[int, int]:
    before = _cpu_time(masters)
    context.console.info(f">>> Measuring requests for {SAMPLE_S} seconds")
    context.console.flush()
    context.sleep_s(SAMPLE_S)
    after = _cpu_time(masters)
    costs = {slot: max(total - before.get(slot, 0), 0) for slot, total in after.items()}
    if any(costs.values()):
        return costs
    context.console.warn("*** No requests arrived in that time. Using the nodes' total counts for their current slots.")
    return after


def _cpu_time(masters: Sequence[ClusterNode]) -> dict[int, int]:
    costs: dict[int, int] = {}
    for node in masters:
        found = _statistic(node, b"cpu-usec") if node.slots else {}
        if found is None:
            raise Refused(
                f"[ERR] {node.address} cannot report requests per slot: CLUSTER SLOT-STATS has no cpu-usec.",
                hint="Hashslot and Valkey 9 count them after:\n"
                f"  {cli_command('call', node.address, 'CONFIG', 'SET', 'cluster-slot-stats-enabled', 'yes')}\n"
                "--by keys and --by memory work with every node.",
            )
        costs |= found
    return costs


def _statistic(node: ClusterNode, metric: bytes) -> dict[int, int] | None:
    """Return a metric of CLUSTER SLOT-STATS by slot, or None if the node lacks it."""
    costs: dict[int, int] = {}
    for first in range(0, SLOT_COUNT, _SLOTS_AT_ONCE):
        node.link.send("CLUSTER", "SLOT-STATS", "SLOTSRANGE", first, first + _SLOTS_AT_ONCE - 1)
        try:
            for slot, words in node.link.receive():
                costs[int(slot)] = int(words[words.index(metric) + 1])
        except (TypeError, ValueError, IndexError):
            return None
    return costs


class Measure(NamedTuple):
    """A kind of cost: the function that reads it for all slots, and its text for users."""

    read: Callable[[Context, Sequence[ClusterNode]], dict[int, int]]
    text: Callable[[int], str]
    least_share: float = 0  # See plan_by_cost. A master with nothing but a large key would waste its CPU.


MEASURES: Final = {
    "keys": Measure(_keys, lambda count: f"{short_count(count)} keys"),
    "memory": Measure(_memory, short_bytes, least_share=0.5),
    "requests": Measure(_requests, lambda microseconds: f"{microseconds / 1000:.1f} ms"),
}
