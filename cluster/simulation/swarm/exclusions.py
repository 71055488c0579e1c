"""The combinations of rows that no seed draws. A story that names them still runs."""

from __future__ import annotations

from typing import Final, NamedTuple


class Exclusion(NamedTuple):
    """A combination. It applies if each of its groups has a row in an episode, or in the story's set-up."""

    reason: str
    groups: tuple[str, ...]
    """The names in a group have spaces between them."""

    def applies(self, rows: set[str]) -> bool:
        return all(rows.intersection(group.split()) for group in self.groups)


ORDINARY_SHARDS: Final = {
    "reshard-key-by-key": (2, 3),
    "fix": (2, 3),
    "ordinary-takeover": (2, 3),
    "durable-takeover": (1, 2),
    "away-then-takeover": (1, 2),
}
"""The rows that need certain shards, each with the numbers of ordinary shards that suit it."""

UNDECIDED: Final = {
    "waitaof-without-a-file": Exclusion("WAITAOF needs an append-only file.", ("waitaof", "snapshots no-files")),
    "expiry-key-by-key": Exclusion(
        "MIGRATE sends the remaining time, so the expiry time shifts.", ("counters", "reshard-key-by-key fix")
    ),
    "shard-without-files": Exclusion("Nothing remains of the shard.", ("shard-power-cut", "no-files")),
    "durable-shard-with-weak-files": Exclusion(
        "No window says what remains.", ("shard-power-cut", "durable on-request", "aof-everysec snapshots")
    ),
}
"""The combinations for which the judge cannot say what must remain."""

KNOWN_FAULTS: Final = {
    "wait-at-offset-zero": Exclusion(
        "A master that has started from its append-only file stays at the offset 0 until a replica asks for a copy. "
        "WAIT then counts that replica as soon as the copy is sent, although the replica has not loaded it.",
        (
            "wait",
            "aof-always aof-everysec",
            "kill power-cut shard-power-cut failed-call failed-sync older-folder-at-once",
        ),
    ),
}
"""The combinations that show a fault of the node or the tool. The mend of a fault deletes its entry."""


def may_draw(rows: list[str]) -> bool:
    """Return whether a seed may draw these rows together: a set-up, and at most one episode."""
    if any(rows.count("ordinary") not in ORDINARY_SHARDS[name] for name in rows if name in ORDINARY_SHARDS):
        return False
    return not any(exclusion.applies(set(rows)) for exclusion in (UNDECIDED | KNOWN_FAULTS).values())
