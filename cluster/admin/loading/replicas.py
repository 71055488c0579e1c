"""The nodes of a target besides its masters. A replica must hold the data too, because it can become a master."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Final

import attrs

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import exchange
from cluster.admin.errors import NodeError
from cluster.admin.loading.key_router import KeyRouter
from cluster.admin.nodes.node_config import followers
from cluster.admin.nodes.plain_shards import has_plain_port

_CLIENT_PORT_FIELD: Final = "hashslot_client_port"


@attrs.define
class Replica:
    """A node without slots of its own."""

    address: Address
    master: Address | None  # None: a failed master, which returns as a replica.
    info: dict[str, str] = attrs.field(factory=dict)
    unreachable_reason: str = ""  # The reason why it cannot be asked. ``info`` is empty then.


def open_target(context: Context, contact: Address) -> KeyRouter:
    """Connect to a target. Only a cluster and a plain port lead to a new master, so any other must keep its process."""
    router = open_router(context, contact)
    if not (router.is_cluster or has_plain_port(router.contact_info)):
        router.stay_with_process()
    return router


def open_router(context: Context, contact: Address) -> KeyRouter:
    """Connect to a server. A plain port hides the replicas, so prefer the client port of its master."""
    router = KeyRouter(context, contact, context.credentials)
    port = router.contact_info.get(_CLIENT_PORT_FIELD, "")
    if router.is_cluster or not port.isdecimal():
        return router
    for host in dict.fromkeys((*_master_hosts(router), contact.host)):
        with contextlib.suppress(NodeError):
            direct = KeyRouter(context, Address(host, int(port)), context.credentials)
            if direct.contact_info.get("run_id") == router.contact_info.get("run_id"):
                router.close()
                return direct
            direct.close()
    return router


def _master_hosts(router: KeyRouter) -> list[str]:
    """Return the host of a plain port's master. The contact may be a replica or a proxy that passes clients on."""
    match exchange(router.link(router.contact), "SENTINEL", "MASTERS"):
        case [[b"name", _, b"ip", bytes(host), *_]] if host:
            return [host.decode("utf-8", "replace")]
    return []


def find_replicas(router: KeyRouter, infos: Mapping[Address, Mapping[str, str]]) -> list[Replica]:
    """Return all nodes but the masters, whose INFO is in ``infos``."""
    if router.is_cluster:
        by_id = {row.node_id: address for address, row in router.rows.items()}
        others = [(address, row) for address, row in router.rows.items() if address not in infos]
        return [_ask(router, Replica(address, by_id.get(row.master_id or ""))) for address, row in others]
    info = infos[router.contact]
    if has_plain_port(info):
        reason = "It cannot be reached through a plain port. Give the address of a client port."
        return [Replica(address, router.contact, unreachable_reason=reason) for address in followers(info)]
    found: dict[Address, Replica] = {}
    waiting = followers(info)
    while waiting:  # A replica can have replicas.
        if (address := waiting.pop(0)) not in found:
            replica = found[address] = _ask(router, Replica(address, router.contact))
            if replica.info and not _follows(replica.info, info):
                replica.info = {}
                replica.unreachable_reason = "Another server answers at the address that it announces."
            waiting += followers(replica.info)
    return list(found.values())


def _follows(replica: Mapping[str, str], master: Mapping[str, str]) -> bool:
    is_syncing = replica.get("master_link_status") == "down" and replica.get("master_port") == master.get("tcp_port")
    return replica.get("role") == "slave" and (
        is_syncing or replica.get("master_replid") == master.get("master_replid")
    )


def _ask(router: KeyRouter, replica: Replica) -> Replica:
    try:
        replica.info = router.info(replica.address)
    except NodeError as error:
        router.forget(replica.address)
        replica.unreachable_reason = " ".join(str(error).split()).removesuffix(".") + "."
    return replica
