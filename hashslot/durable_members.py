"""What the members of a durable shard report about their logs, and whether they can elect a master."""

from __future__ import annotations

import re

from hashslot.cluster_views import views_of
from hashslot.server import Server, fields


def durable_field(node: Server, name: str) -> str:
    return fields(node.call("CLUSTER", "INFO"))[f"durable_{name}"]


def durable_position(node: Server) -> list[int]:
    """Return the term and the index, or nothing."""
    return [int(number) for number in re.findall(r"\d+", durable_field(node, "position"))]


def has_replicated(replica: Server) -> bool:
    """Return whether a replica has been connected to a master since its start."""
    return replica.info("replication").get("master_link_down_since_seconds") != "-1"


def can_elect(voters: list[Server], members: int) -> bool:
    """Return whether these members of a durable shard are a majority, and every majority has one of their intact logs.

    A member that has restarted without its files has no position, and no intact log until it has replicated again.
    """
    intact = sum(has_replicated(node) or bool(durable_position(node)) for node in voters)
    return 2 * len(voters) > members and 2 * intact >= members


def has_lost_its_data(shard: list[Server]) -> bool:
    """Return whether a majority of a durable shard runs without data, and no elected master can send them any."""
    running = [node for node in shard if node.is_reachable]
    empty = [node for node in running if not durable_position(node)]
    if 2 * len(empty) <= len(shard):
        return False
    masters = [node for node, view in views_of(running).items() if "master" in view.flags]
    return all(b"durable_elected:no" in node.call("CLUSTER", "INFO") for node in masters)
