"""The random choices that all dense generators share."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from random import Random
from typing import Final, TypeAlias

from cluster.simulation.script import steps_in
from cluster.simulation.tables.setups import COMMON, DEFAULT_FILES, FILES, default_shares

WRITES: Final = "burst 60 20; wait 15..60"
"""A few writes of each client, some of which are in flight at the next step."""
CRASH: Final = "kill|kill|cut-power|lose-unsynced"
DISKS: Final = ("strict-disk nodes", "strict-disk nodes; unordered-disk nodes", "page-size nodes 16|256")
"""The file systems that lose more at a power cut than the usual one."""
_OTHER_FILES: Final = ("aof-everysec", "aof-everysec", "aof-always", "aof-unsynced", "snapshots", "no-files")
_OTHER_CLIENTS: Final = ("", "", "", "two-writers", "two-writers", "strings", "pairs", "queue", "wait")


class Dice(Random):
    """The choices of one seed. The seed's remainder decides which settings keep their defaults."""

    def __init__(self, seed: int) -> None:
        super().__init__(f"dense {seed}")
        self.has_default_behavior, has_default_files = default_shares(seed)
        self.files = DEFAULT_FILES if has_default_files else self.one(*_OTHER_FILES)
        """The name of a row in the table ``FILES``."""

    @property
    def has_aof(self) -> bool:
        return self.files.startswith("aof")

    def prefer_cache(self, share: float) -> None:
        """Leave out all persistence in this share of the seeds that do not keep its default."""
        if self.files != DEFAULT_FILES and self.random() < share:
            self.files = "no-files"

    def one(self, *texts: str) -> str:
        return self.choice(texts)

    def maybe(self, share: float, *texts: str) -> str:
        """Return one of the texts in this share of the calls, and otherwise no step."""
        return self.choice(texts) if self.random() < share else ""

    def settings(self, other_behavior: str = "hashslot") -> str:
        """Return the steps that configure all servers."""
        behavior = "default" if self.has_default_behavior else other_behavior
        return f"{COMMON}; set failover-behavior {behavior}; {FILES[self.files].steps}; set busy-reply-threshold 30"

    def clients(self) -> str:
        """Return the step that starts the clients. The promises need the append-only workload ``log``."""
        return f"clients log {self.one(*_OTHER_CLIENTS)}"

    def replica_quorum(self, shard: str) -> str:
        """Return the steps that make the nodes of a shard refuse writes without a replica, in some of the calls."""
        directive = "min-replicas-to-write 1"
        return self.maybe(0.15, f"set {shard} {directive}; send {shard} CONFIG SET {directive}")

    def save(self, machines: str) -> str:
        """Return the step that saves a snapshot, or rewrites the append-only file."""
        return f"send {machines} {'BGREWRITEAOF|BGREWRITEAOF|BGSAVE' if self.has_aof else 'SAVE|BGSAVE|BGSAVE'}"


Generator: TypeAlias = Callable[[Dice], Iterator[str]]
"""A function that yields the text of a script, piece by piece."""


def generate(generator: Generator, seed: int) -> tuple[str, ...]:
    """Return the steps of a seed.

    Each ``a|b`` and ``1..5`` is drawn here and not in the run, so that a step stays the same when shrinking removes an
    earlier one.
    """
    dice = Dice(seed)
    text = re.sub(r"[^\s,;]*\|[^\s,;]*", lambda found: dice.choice(found[0].split("|")), "\n".join(generator(dice)))
    return steps_in(re.sub(r"(\d+)\.\.(\d+)", lambda found: str(dice.randint(int(found[1]), int(found[2]))), text))
