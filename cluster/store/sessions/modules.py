"""The modules that a node names in MODULE LIST and INFO, so that libraries find JSON and search."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.node.server import Server

MODULES: Final = {"ReJSON": "json", "search": "search"}
"""The name of each module in Redis 8, and the ACL category of its commands."""
MODULE_VERSION: Final = 80000


def listed_modules(server: Server) -> list[str]:
    """Return the names of the modules whose commands the clients have."""
    return [] if server.settings.strict_compatibility or server.config.sentinel_mode else list(MODULES)
