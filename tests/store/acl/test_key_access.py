"""The keys that a handler uses are those that were checked, routed and propagated.

Each random request first runs without restrictions, and tests/support/key_access records the keys that its handler
reads and changes. It then runs again without the permission for each of these keys, and on a node that lacks their
slot, where the handler must not reach them. Finally, its propagated commands must produce the same data.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from random import Random
from typing import Final

import pytest

from cluster.base.compat.table import COMPAT_MODES
from cluster.slots.hashing import key_slot
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.registry import Command, Flag
from tests.support.key_access.requests import Grammar
from tests.support.key_access.trials import Outcome, Trials, Way, all_keys_but, secret_of
from tests.support.sessions import ServerHarness

pytestmark = pytest.mark.usefixtures("still_time")

EXCEPTIONS: Final = {
    # These show names but no values. As in Redis, the permission for the command is all that they need.
    "listing": "keys scan randomkey",
    # BY and GET reach keys that the request does not name. They need the permission for all keys, and one slot.
    "named keys": "sort sort_ro",
    # An index is no key. Its commands need the permission for all its prefixes, and each shard reads its own keys.
    "slots": "ft.*",
    # As in Redis, these need no write permission: they change a consumer group, a cached count or an encoding.
    "write permission": "xreadgroup pfcount pfdebug sort sort_ro",
    # As in Redis, a new encoding and the delivery counts of a repeated read are not propagated.
    "propagation": "xreadgroup sort sort_ro",
}
"""All legitimate exceptions: each rule, with the commands that it does not apply to."""

_KINDS: Final = {
    "ft.": "search",
    "json.": "json",
    "v": "vector",
    "sort": "sortable",
    "incr": "number",
    "decr": "number",
    "delifeq": "compared",
}
"""The data for the commands whose group in COMMAND DOCS does not tell it, by the beginning of their names."""
_ATTEMPTS_MAX: Final = 400


def is_exempt(row: Command, rule: str) -> bool:
    names = EXCEPTIONS[rule].split()
    return row.name.decode() in names or ("ft.*" in names and row.name.startswith(b"ft."))


def is_tried(row: Command) -> bool:
    """Leave out @admin commands without keys. They stop or reconfigure the node, and their users are trusted fully."""
    return row.handler is not None and (row.has_keys or not row.flags & Flag.ADMIN)


def violations(trials: Trials, row: Command, argv: list[bytes], way: Way, free: Outcome) -> Iterator[str]:
    """Yield the rules that a request breaks. ``free`` is its run without restrictions, which has just ended."""
    if b"internal error" in free.reply:
        yield "fails with an internal error"
    if not (free.used or free.effects or free.has_listed):
        return
    yield from _of_propagation(trials, row, free)
    if is_exempt(row, "listing"):
        return
    if free.has_listed and not row.name.startswith(b"ft."):
        yield "lists keys"
    yield from _of_permissions(trials, row, argv, way, free)
    if not is_exempt(row, "slots"):
        yield from _of_slots(trials, row, argv, way, free)


def _of_propagation(trials: Trials, row: Command, free: Outcome) -> Iterator[str]:
    rows = [(trials.server.commands.resolve_replicated(argv), argv) for _, argv in free.effects]
    named = {key for each, argv in rows for key in keys_of(each, argv)}
    if not (is_exempt(row, "propagation") or is_exempt(row, "slots")):
        yield from (f"changes {key!r}, but does not propagate that" for _, key in free.changed if key not in named)
    on_master = trials.digests()
    trials.replay(free.effects)
    if trials.digests() != on_master:
        yield f"leaves other data than its propagated commands {free.effects}"


def _of_permissions(trials: Trials, row: Command, argv: list[bytes], way: Way, free: Outcome) -> Iterator[str]:
    for index, key in sorted(free.used):
        others = all_keys_but(key)
        own = b"~" + b"".join(b"\\%c" % byte for byte in key) + b"*"
        if (index, key) in trials.run(argv, way, trials.user(*others)).used:
            yield f"uses {key!r} without any permission"
        if _reveals(free, key) and _reveals(trials.run(argv, way, trials.user(*others, b"%W" + own)), key):
            yield f"reveals {key!r} without read permission"
        if (index, key) in free.changed and not (is_exempt(row, "write permission") and _is_source(row, argv, key)):
            if (index, key) in trials.run(argv, way, trials.user(*others, b"%R" + own)).changed:
                yield f"changes {key!r} without write permission"
        if index and trials.server.settings.compat_mode.acl_has_database_rules:
            allowed = b"db=" + b",".join(b"%d" % each for each in range(16) if each != index)
            if (index, key) in trials.run(argv, way, trials.user(b"~*", allowed)).used:
                yield f"uses the database {index} without permission"


def _is_source(row: Command, argv: list[bytes], key: bytes) -> bool:
    return row.name != b"sort" or key == argv[1]


def _reveals(outcome: Outcome, key: bytes) -> bool:
    copies = [payload for (_, other), payload in outcome.changed.items() if other != key]
    return any(secret_of(key) in text for text in (outcome.reply, *copies))


def _of_slots(trials: Trials, row: Command, argv: list[bytes], way: Way, free: Outcome) -> Iterator[str]:
    used = {key for _, key in free.used}
    if is_exempt(row, "named keys"):
        used = {argv[1], *(key for _, key in free.changed)}
    yield from (f"uses {key!r}, which routing does not see" for key in used.difference(keys_of(row, argv)))
    if any(key_slot(key) % 2 for _, key in free.used):
        reached = trials.run(argv, way, in_cluster=True).used
        yield from (f"uses {key!r} of another node" for _, key in reached if key_slot(key) % 2)


def check_command(trials: Trials, row: Command, mode: str, seed: int, count: int) -> Iterator[str]:
    """Try at least ``count`` requests, and go on until one has reached a key or, for a write, has changed one."""
    name = row.name.decode()
    rng, grammar = Random(f"{seed} {name}"), Grammar(row, mode, trials.script_sha1)
    kind = next((kind for start, kind in _KINDS.items() if name.startswith(start)), grammar.group)
    ways = [Way.DIRECT, Way.SCRIPT, Way.TRANSACTION] + [Way.BLOCKED] * 2 * bool(row.flags & Flag.BLOCKING)
    has_worked = all("not_key" in spec["flags"] for spec in row.record[8])
    has_woken = not (row.has_keys and row.flags & Flag.BLOCKING)
    for number in range(count + _ATTEMPTS_MAX):
        if number >= count and has_worked and has_woken:
            return
        request, way = grammar.draw(rng), rng.choice(ways)
        if row.runs_script:
            trials.load_code()
        request.keys = list(dict.fromkeys(request.keys or ["a"]))
        trials.prepare(kind, request, [key for key in request.keys if rng.random() < 0.85], way)
        free = trials.run(request.argv, way)
        has_worked |= bool(free.changed if row.is_write else free.used)
        has_woken |= way is Way.BLOCKED and bool(free.reply and free.used)
        shown = b" ".join(request.argv).decode("latin-1")
        yield from (f"{shown} ({way.name}) {text}" for text in violations(trials, row, request.argv, way, free))
    yield f"No request for {name} has worked. Describe its arguments in tests/support/key_access/requests.py"


def check_all(mode: str, monkeypatch: pytest.MonkeyPatch, seed: int, count: int, count_if_keywords: int) -> None:
    """Try each command. Those whose keys follow keywords get more requests; a count of 0 stands for every third one."""
    with ServerHarness(compatible_with=mode, save=[]) as bench:
        trials = Trials(bench, monkeypatch)
        found = []
        for row in filter(is_tried, list(bench.server.commands.all_rows())):
            if row.flags & Flag.MOVABLEKEYS and not row.key_count_at:
                found += list(check_command(trials, row, mode, seed, count_if_keywords))[:3]
            elif count or zlib.crc32(row.name) % 3 == seed:
                found += list(check_command(trials, row, mode, seed, count or 1))[:3]
    assert not found, "\n".join(found)


@pytest.mark.ci
@pytest.mark.parametrize("mode", COMPAT_MODES)
def test_each_command_uses_only_keys_that_were_checked_routed_and_propagated(
    mode: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    check_all(mode, monkeypatch, list(COMPAT_MODES).index(mode), count=0, count_if_keywords=30)


@pytest.mark.release
@pytest.mark.parametrize("seed", range(10, 13))
@pytest.mark.parametrize("mode", COMPAT_MODES)
def test_many_requests_of_each_command(mode: str, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    check_all(mode, monkeypatch, seed, count=12, count_if_keywords=400)
