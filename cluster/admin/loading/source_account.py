"""Tells whether a scan of a cluster or a server has seen every key. ``import`` and ``compare`` share this."""

from __future__ import annotations

from cluster.admin.address import Address
from cluster.admin.connection import call_optional
from cluster.admin.errors import Refused
from cluster.admin.loading.key_router import KeyRouter
from cluster.admin.nodes.copy_checks import Account, Survey, require_data_server, survey
from cluster.admin.nodes.node_table import ownership


class SourceAccount:
    """The masters of a source and their slots, from before the scan."""

    def __init__(self, router: KeyRouter) -> None:
        """Raises Refused if the source cannot show all of its keys."""
        self._router = router
        self._account = Account()
        self.surveys: list[Survey] = []
        router.require_all_slots()
        for address in router.masters:
            self.include(address)
            if router.is_cluster and self._is_down(address):
                raise Refused(f"[ERR] {address} reports that its cluster is down, so it may lack keys.")
        self._layout = self._read_layout()

    def include(self, address: Address) -> None:
        """Add a node that is going to be scanned."""
        self.surveys.append(node := survey(self._router.link(address, may_load=True)))
        require_data_server(node)
        self._account.review(address, node)

    def _is_down(self, address: Address) -> bool:
        """Return whether a master serves no keys. SCAN answers even then, also while the master waits for its data."""
        reply = call_optional(self._router.link(address), "CLUSTER", "INFO")
        return isinstance(reply, bytes) and b"cluster_state:fail" in reply

    def have_slots_moved(self) -> bool:
        """Return whether a slot has been open, or has another master. A scan can miss the keys of such a slot."""
        return self._layout != self._read_layout()

    def _read_layout(self) -> object:
        """Return the owners of the slots. While a slot is open, the result equals no other."""
        router, rows = self._router, []
        for address in router.masters if router.is_cluster else ():
            router.refresh(address)
            rows += [row for row in router.rows.values() if row.is_myself]
        return object() if any(row.migrating or row.importing for row in rows) else ownership(rows)

    def doubts(self) -> list[str]:
        """Return the reasons for which the scan may have missed keys, as sentences without their full stop."""
        moved = (
            f"Slots of {self._router.contact} were being migrated or have changed their master, so keys may be missing"
        )
        doubts = [moved] if self.have_slots_moved() else []
        for first in self.surveys:
            self._account.review(first.address, survey(self._router.link(first.address, may_load=True)))
        return doubts + self._account.doubts
