"""The interface through which automatic bootstrap (extensions/bootstrap/) inspects and resets a durable shard."""

from __future__ import annotations

from cluster.extensions.durability.engine import Durability
from cluster.slots.placement import needs_durable_shards


def least_mode(node_count: int, replicas_per_master: int) -> str:
    """Return the value of ``durable-writes`` that a new cluster needs to elect its masters."""
    return "yes" if needs_durable_shards(node_count, replicas_per_master) else "no"


class OwnShard:
    """The shard of one node, as the bootstrap engine sees it."""

    def __init__(self, durability: Durability) -> None:
        self._durability = durability
        self.shard = durability.shard

    @property
    def voters(self) -> tuple[str, ...]:
        """The members of the durable shard; none in an ordinary one."""
        return self.shard.ctx.state.durable_members

    @property
    def must_begin(self) -> bool:
        """True if the shard is meant to be durable, and is not yet. It refuses queries by itself then."""
        return self._durability.is_wanted and not self.shard.is_active

    def give_up(self) -> None:
        """Leave a durable shard that has promised nothing, and return to the mode of the configuration."""
        self.shard.ctx.state.durable_members = ()
        self.shard.want_mode(self._durability.configured_mode)
