"""Redis and Valkey as two families of servers, whose files and replication streams differ since Redis 7.4."""

from __future__ import annotations

import enum


class Family(enum.Enum):
    """The servers that read each other's data."""

    REDIS = "Redis"
    VALKEY = "Valkey"

    @property
    def other(self) -> Family:
        """The family that this one is not."""
        return Family.VALKEY if self is Family.REDIS else Family.REDIS
