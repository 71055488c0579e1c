"""Detects a master that has been replaced without knowing it, and therefore accepts writes that it will lose.

- If replica B disconnects from master A, A no longer waits for B, although B may have been promoted. Writes therefore
  count as safe only once A has as many replicas as before, or the cluster considers the missing ones failed.
- A partitioned durable master marks its replicas as failed while they elect a successor, so its view of them is trusted
  only while it serves.
- A former replica that continues the master's replication history as a master has replaced it.
- A master outside a cluster may have been replaced before the CLI started, so its Sentinels must still name it. The
  master is asked for its own address, because the user may reach it through a port forward.
"""

from __future__ import annotations

import contextlib
import re
from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from cluster.admin.address import Address, parse_address, parse_port
from cluster.admin.connection import call_optional, exchange, info_fields, read_info
from cluster.admin.errors import ConnectionLost, NodeError, Refused
from cluster.admin.nodes.durable_shards import lacks_majority
from cluster.admin.nodes.node_config import HELLO_CHANNEL, followers, is_watched_by_sentinels, read_setting
from cluster.admin.nodes.plain_shards import has_plain_port

if TYPE_CHECKING:
    from cluster.admin.loading.key_router import KeyRouter

NAME_THE_MASTER: Final = "Sentinels may have replaced it, so give the current master when you repeat the command."
_REACH_THE_MASTER: Final = (
    "If it is the target, repeat the command with this address, from a machine that reaches it.\n"
    "Otherwise give the current master when you repeat the command."
)
_HELLO_TIMEOUT_S: Final = 5.0
"""Each Sentinel sends a hello every two seconds."""


class StaleMasterCheck:
    """The replicas that the masters of a target have had during one command."""

    def __init__(self, router: KeyRouter) -> None:
        self._router = router
        self._replicas: dict[Address, set[Address]] = defaultdict(set)
        self._linked: Counter[Address] = Counter()  # The greatest number of replicas that each master has listed.

    def note(self, master: Address, info: Mapping[str, str]) -> None:
        """Remember the replicas of a master with this INFO."""
        router, listed = self._router, followers(info)
        if not router.is_cluster and has_plain_port(info):  # The port itself leads to the present master.
            return
        self._replicas[master].update(self._in_cluster(master) if router.is_cluster else listed)
        self._linked[master] = max(self._linked[master], len(listed))

    def is_replaced(self, master: Address, info: Mapping[str, str]) -> bool:
        """Return whether a cluster's master has stepped down, or names a replica with slots. Drop failed replicas."""
        router, replicas = self._router, self._replicas[master]
        if not router.is_cluster or len(followers(info)) >= max(len(replicas), self._linked[master]):
            return False
        if self._has_stepped_down(master):
            return True
        router.refresh(master)
        has_successor = any(router.rows[address].slot_ranges for address in replicas & router.rows.keys())
        self._replicas[master] = self._in_cluster(master)
        self._linked[master] = min(self._linked[master], len(self._replicas[master]))
        return has_successor

    def reason_to_wait(self, master: Address, info: Mapping[str, str], online: int) -> str:
        """Return the reason to wait for a master with ``online`` replicas, or nothing. Raises Refused."""
        router, replicas, listed = self._router, self._replicas[master], followers(info)
        for address in sorted(replicas, key=str) if online < len(replicas) else ():
            if self._is_promoted(address, info):
                text = f"{address} was a replica of the target {master}, and is a master now. It may lack the keys."
                if not router.is_cluster:
                    raise Refused(f"[ERR] {text}", NAME_THE_MASTER)
                return text
        if len(listed) < self._linked[master]:
            # Two links from one address may be a replica before and after a power cut, or two replicas behind NAT.
            names = ", ".join(sorted(map(str, replicas.difference(listed) or replicas)))
            return f"A replica has left {master}, may lack keys, and may replace its master: {names}"
        return ""

    def _has_stepped_down(self, master: Address) -> bool:
        reply = call_optional(self._router.link(master), "CLUSTER", "INFO")
        return isinstance(reply, bytes) and lacks_majority(info_fields(reply.decode("utf-8", "replace")))

    def _in_cluster(self, master: Address) -> set[Address]:
        """Return the replicas of a master that have not failed. A sole master with slots may only suspect them."""
        rows = self._router.rows
        if master not in rows:
            return set()
        is_sole = sum(bool(row.slot_ranges) for row in rows.values()) == 1
        failed = {"fail", "fail?"} if is_sole else {"fail"}
        master_id = rows[master].node_id
        return {address for address, row in rows.items() if row.master_id == master_id and failed.isdisjoint(row.flags)}

    def _is_promoted(self, replica: Address, master_info: Mapping[str, str]) -> bool:
        try:
            info = self._router.info(replica, "replication")
        except NodeError:
            self._router.forget(replica)
            return False
        return info.get("role") == "master" and info.get("master_replid2", "") == master_info.get("master_replid")

    def require_confirmation(self) -> None:
        """Raise Refused if Sentinels may watch the target, unless they name it as their master."""
        router = self._router
        if router.is_cluster or has_plain_port(router.contact_info):
            return
        if is_watched_by_sentinels(router.link(router.contact)):
            self._require_target_at(self._master_in_next_hello())

    def _master_in_next_hello(self) -> Address:
        """Return the master that a Sentinel announces. Raises Refused."""
        target = self._router.contact
        with contextlib.closing(self._router.new_link(target)) as link, contextlib.suppress(ConnectionLost):
            if isinstance(exchange(link, "SUBSCRIBE", HELLO_CHANNEL), list):
                match link.receive(_HELLO_TIMEOUT_S):
                    case [b"message", _, bytes(hello)] if hello.count(b",") == 7:
                        host, port_text = hello.decode("utf-8", "replace").split(",")[5:7]
                        if (port := parse_port(port_text)) is not None:
                            return Address(host, port)
        raise Refused(
            f"[ERR] Sentinels may watch the target {target}, and none has confirmed that it is their master.",
            f"{NAME_THE_MASTER}\nThe user needs PUBSUB NUMSUB, and SUBSCRIBE to {HELLO_CHANNEL}.",
        )

    def _require_target_at(self, named: Address) -> None:
        """Raise Refused unless the target has this address. The user may have named it by another one.

        That address gets no password, because any client of a Redis server can publish a hello message.
        """
        router = self._router
        if named == router.contact or named in self._own_addresses():
            return
        text = f"[ERR] The Sentinels of the target {router.contact} name {named} as the master."
        try:
            with contextlib.closing(router.anonymous_link(named)) as link:
                run_id = read_info(link, "server").get("run_id")
        except NodeError as error:
            text += f" It is unclear whether that is the target. {str(error).removeprefix('[ERR] ')}"
            raise Refused(text, _REACH_THE_MASTER) from None
        if run_id != router.contact_info.get("run_id"):
            raise Refused(f"{text} That server may lack the keys.", NAME_THE_MASTER)

    def _own_addresses(self) -> set[Address | None]:
        """Return the addresses at which subscribers such as Sentinels reach the target, and the one it announces."""
        router = self._router
        link = router.link(router.contact)
        clients = exchange(link, "CLIENT", "LIST", "TYPE", "pubsub")
        texts = re.findall(r" laddr=(\S+)", clients.decode("utf-8", "replace")) if isinstance(clients, bytes) else []
        if host := read_setting(link, "replica-announce-ip"):
            port = parse_port(read_setting(link, "replica-announce-port") or "") or router.contact_info.get("tcp_port")
            texts.append(f"{host}:{port}")
        return set(map(parse_address, texts))
