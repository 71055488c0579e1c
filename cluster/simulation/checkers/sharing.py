"""Checks the users, functions and indexes that are shared cluster-wide.

After convergence, all participating nodes have equal records on disk, and the same users and libraries in effect. No
node accepts the password of a user whose deletion was acknowledged, unless every disk that recorded it was lost.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from cluster.extensions.sharing.messages import decode_file
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import NODES_CONF, Node
from cluster.store.acl.file import users_text

USERS_FILE: Final = f"{NODES_CONF}.users"
PASSWORD: Final = b"first"
"""The password of the users that scripts delete. Only the configuration names it."""


class Sharing(Rule):
    def _init_state(self) -> None:
        self.deleted: set[bytes] = set()
        """The users whose deletion a node of the cluster has acknowledged."""

    def before_start(self, node: Node) -> None:
        if self.deleted and USERS_FILE in node.disk.edited:
            files = [decode_file(other.disk.read(USERS_FILE) or b"[]") for other in self.world.nodes]
            self.deleted &= {name for file in files for name, record in file.items() if record.version.generation > 1}

    def why_not_converged(self) -> str:
        states: dict[str, set[object]] = defaultdict(set)
        for node in self.world.present:
            if not node.is_ready or (sharing := node.server.sharing) is None:
                continue
            for kind in sharing.kinds.values():
                if sharing.is_behind or kind.engine.stored_revision != kind.engine.records.revision:
                    return f"{node} has not stored the latest shared {kind.name}"
                states[f"records of {kind.name}"].add(kind.engine.records.digest)
            if node.settings.shares_users:
                # As in Redis, a start from a rewritten file adds this flag, which changes nothing.
                states["users"].add(users_text(node.server.acl.users()).replace(b" sanitize-payload", b""))
            if node.master.settings.shares_functions:  # A replica gets the libraries in the stream.
                states["libraries"].add(frozenset(node.server.scripting.functions.sources()))
        return next((f"the nodes have different {name}" for name, found in states.items() if len(found) > 1), "")

    def at_rest(self) -> None:
        for name in sorted(self.deleted):
            for node in self.world.present:
                if node.settings.shares_users and node.server.acl.authenticate(name, PASSWORD):
                    self.world.fail(f"the deleted user {name.decode()} is back on {node}")
