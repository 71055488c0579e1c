"""Checks the keys that nodes derive from passwords.

Two members that have proved a key to each other always share one, whatever happens to their passwords, unless a key
file was edited or could not be saved. Once all nodes have the same password, they all remember its key and no other.
"""

from __future__ import annotations

import re
from typing import Final

from cluster.gossip.transport.auth_failures import OTHER_PASSWORD
from cluster.gossip.transport.member_keys import SUFFIX, MemberKeys
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import NODES_CONF, Node

_REFUSAL: Final = re.compile(rf"bus to ([\d.]+):\d+: {re.escape(OTHER_PASSWORD)}")


class BusKeys(Rule):
    def _init_state(self) -> None:
        self._edited: set[Node] = set()

    def before_start(self, node: Node) -> None:
        if node.log and {NODES_CONF, NODES_CONF + SUFFIX} & node.disk.edited:
            self._edited.add(node)

    def on_log(self, node: Node, text: str) -> None:
        found = _REFUSAL.search(text)
        peer = self.world.node_at(found[1]) if found else None
        if peer is None or not peer.in_cluster or any(one.bad_disk_ms or one in self._edited for one in (node, peer)):
            return
        if peer.node_id in _keys(node).proven and node.node_id in _keys(peer).proven:
            self.world.fail(f"the members {node} and {peer} share no key")

    def why_not_converged(self) -> str:
        nodes = [node for node in self.world.present if node.is_ready and node.in_cluster]
        currents = {_keys(node).current for node in nodes}
        if len(currents) != 1 or not (current := currents.pop()):
            return ""
        for node in nodes:
            for peer in nodes:
                is_linked = peer is not node and peer.node_id in node.state.nodes and node.node_id in peer.state.nodes
                if is_linked and _keys(node).proven.get(peer.node_id) not in current:
                    return f"{peer} has not proved the present password to {node}"
        return ""


def _keys(node: Node) -> MemberKeys:
    assert node.server.bus is not None
    return node.server.bus.keys
