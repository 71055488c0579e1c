"""The new connections of ``restore`` and ``import``."""

from __future__ import annotations

import io

import attrs
import pytest

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import Argument, ErrorReply, Reply
from cluster.admin.console import Console
from cluster.admin.errors import CannotConnect, Refused
from cluster.admin.loading.key_router import KeyRouter
from cluster.admin.loading.replicas import open_target
from tests.admin.decisions import SLOTS, World

TARGET = Address("target.invalid", 6379)
WRITE = [(b"a", (b"SET", b"a", b"1"))]


@attrs.define
class FakeLink:
    """A connection that answers INFO with ``info``, and all else with OK."""

    info: Reply
    address: Address = TARGET
    command: Argument = ""

    def send(self, *command: Argument) -> None:
        self.command = command[0]

    def receive(self, timeout_s: float = 0) -> Reply:
        return self.info if self.command == "INFO" else b"OK"

    def close(self) -> None:
        pass


def after_a_lost_connection(*infos: Reply) -> KeyRouter:
    """Return a router whose connections get these replies to INFO in turn."""
    out, links = io.StringIO(), map(FakeLink, infos)
    context = Context(Console(out, out, io.StringIO(), False, has_colours=False, progress_stream=None))
    context.open_link = lambda _address, _credentials: next(links)
    router = open_target(context, TARGET)
    router.forget(TARGET)
    return router


def test_a_busy_target_is_asked_for_its_process_again() -> None:
    busy = ErrorReply("BUSY Redis is busy running a script.")

    assert after_a_lost_connection(b"run_id:1", busy, b"run_id:1").run(0, WRITE) == [b"OK"]
    with pytest.raises(Refused, match="has restarted"):
        after_a_lost_connection(b"run_id:1", busy, b"run_id:2").run(0, WRITE)


def test_a_plain_port_may_lead_to_another_process() -> None:
    router = after_a_lost_connection(b"run_id:1\r\nhashslot_plain_port:6379", b"run_id:2\r\nhashslot_plain_port:6379")

    assert router.run(0, WRITE) == [b"OK"]


def router_of(world: World) -> KeyRouter:
    return open_target(world.user.context, world.nodes["A"].address)


def test_node_of_another_cluster_at_the_address_of_a_master_gets_no_command() -> None:
    world = World(())
    router, address = router_of(world), world.nodes["B"].address
    world.cluster.tunnels[address] = world.nodes["X"]

    with pytest.raises(CannotConnect, match="another node answers"):
        router.link(address)
    with pytest.raises(Refused, match="another node answers"):
        router.run(0, [(b"c", (b"SET", b"c", b"1"))])
    assert router.owners[SLOTS["B"][0]] == address and world.changes == []


def test_masters_are_found_again_after_the_contact_has_swapped_addresses_with_its_replica() -> None:
    world = World(())
    router, master, replica = router_of(world), world.nodes["A"], world.nodes["D"]
    master.address, replica.address = replica.address, master.address
    router.forget(router.contact)

    router.refresh(router.contact)
    router.await_owners()

    assert router.owners[0] == master.address and master.address in router.masters
    assert replica.address not in router.masters
