"""The conditions for shared users and functions.

In the end  All nodes that share users have equal users, and all that share functions have equal libraries. No node
            accepts the password of a user whose deletion was acknowledged, unless the only disk with it was lost.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.acl.file import users_text
from cluster.sharing.notes import decode_file
from cluster.simulation.machines.server import DIR

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.machines.server import SimulatedServer

USERS_FILE: Final = f"{DIR}/nodes.conf.users"
FUNCTIONS_FILE: Final = f"{DIR}/nodes.conf.functions"
PASSWORD: Final = b"first"
"""The password of the users that scenarios delete. Only their creation names it."""
EQUAL_MS: Final = 5000


class SharingJudge:
    """The judge of one simulation."""

    def __init__(self, world: AnySimulation) -> None:
        self._world = world
        self.deleted: set[bytes] = set()

    def disk_was_lost(self) -> None:
        """Forget the deletions that no disk has."""
        files = [decode_file(node.disk.read(USERS_FILE) or b"[]") for node in self._world.nodes]
        self.deleted &= {name for file in files for name, record in file.items() if record.version.generation > 1}

    def check_end(self) -> None:
        """Check a cluster that has healed."""
        nodes = [node for node in self._world.nodes if node.is_running and node.server.sharing is not None]

        def users_and_libraries_are_equal() -> bool:
            users = {users_text(node.server.acl.users()) for node in nodes if node.settings.shares_users}
            libraries = {_libraries_of(node) for node in nodes if node.settings.shares_functions}
            return len(users) <= 1 and len(libraries) <= 1 and not any(map(_has_news, nodes))

        self._world.run_until(users_and_libraries_are_equal, EQUAL_MS)
        for name in sorted(self.deleted):
            if any(node.server.acl.authenticate(name, PASSWORD) for node in nodes):
                self._world.checker.fail(f"the deleted user {name.decode()} is back")


def _libraries_of(node: SimulatedServer) -> frozenset[bytes]:
    return frozenset(node.server.scripting.functions.sources())


def _has_news(node: SimulatedServer) -> bool:
    """Return whether a node still catches up, or has records that are not on its disk."""
    sharing = node.server.sharing
    assert sharing is not None
    engines = [kind.engine for kind in sharing.kinds.values()]
    return sharing.is_behind or any(engine.stored_revision != engine.records.revision for engine in engines)
