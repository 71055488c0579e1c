"""The causes of a failover or of a stop, as values. The engines name them, and the event history keeps them."""

from __future__ import annotations

import enum
from typing import Final, NamedTuple

CLUSTER_STOPPER: Final = "redis-cluster-cli:shutdown"
"""The name of a client whose SHUTDOWN is a part of a stop of the whole cluster."""


class Cause(enum.Enum):
    """The reason why a master was replaced or a node was away. Files and replies have the values."""

    UNKNOWN = "unknown"
    CRASH = "crash"
    SILENCE = "silence"
    UNRESPONSIVE_MACHINE = "silent-machine"  # Its kernel has not answered either.
    GRACEFUL_SHUTDOWN = "planned-stop"
    SHUTDOWN = "shutdown"  # A stop without a successor.
    COMMAND = "command"
    EMPTY_MASTER = "empty-master"
    RESTORE = "restore"
    EVEN_ZONES = "even-zones"
    RESTART = "restart"
    NO_MAJORITY = "no-majority"
    STEPPED_DOWN = "stepped-down"  # RESTART, NO_MAJORITY or a failing disk. Only the former master knows which.


class Trigger(NamedTuple):
    """A cause, with the command or the signal behind it."""

    cause: Cause = Cause.UNKNOWN
    command: str = ""
    user: str = ""
    client: str = ""
    """The address from which the command came."""


NO_TRIGGER: Final = Trigger()


class Loss(enum.Enum):
    """The writes that a failover can have lost, as far as the new master knows."""

    POSSIBLE = "possible"
    NONE = "none"
    NONE_DURABLE = "none-durable"  # With ``durable-writes on-request``.
    INCOMPLETE_COPY = "incomplete-copy"
    SINCE_BACKUP = "since-backup"


class Promotion(NamedTuple):
    """The details of one failover, as the new master had them when it won."""

    at_ms: int
    """Monotonic."""
    trigger: Trigger
    former_id: str
    """Empty if the master of a durable shard was elected again."""
    voter_ids: tuple[str, ...]
    outage_ms: int | None
    """The longest time for which the slots can have been without a master. None: not known."""
    loss: Loss
    term: int = 0
    epoch: int = 0
