"""No command passes on an address that is valid only where the CLI runs."""

from __future__ import annotations

import contextlib

import pytest

from cluster.admin.address import Address
from cluster.admin.errors import Refused
from cluster.admin.membership.additions import meet
from cluster.admin.membership.join import meet_command
from cluster.admin.nodes.view import load_view
from cluster.admin.slots.key_migration import KeyMigrator, MigrationOptions
from tests.admin.cluster_model import ModelCluster, ModelNode
from tests.admin.fake_user import person_at

LOCAL = Address("localhost", 9000)


def behind_tunnel(member_count: int) -> ModelCluster:
    cluster = ModelCluster()
    for last in range(1, member_count + 1):
        cluster.add(f"10.0.0.{last}", 7000)
    cluster.form({str(cluster.nodes[-1].address): range(16384)})
    cluster.tunnels[LOCAL] = cluster.nodes[0]
    return cluster


@pytest.mark.parametrize("member_count", [1, 2])
def test_meet_through_a_tunnel(member_count: int) -> None:
    cluster = behind_tunnel(member_count)
    new = cluster.add("10.0.0.9", 7000)

    assert meet(person_at(cluster).context, LOCAL, [new.address])
    assert len(new.known) == member_count + 1


@pytest.mark.parametrize("is_bus_open", [True, False])
def test_meet_reconnects_a_node_that_others_list_at_a_former_address(
    is_bus_open: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, table = behind_tunnel(3), ModelNode.do_cluster_nodes
    first, second, _ = cluster.nodes

    def outdated(node: ModelNode, command: list[bytes]) -> object:
        if is_bus_open and any(b"10.0.0.1" in words for _, words in cluster.trace):
            return table(node, command)
        return table(node, command).replace(b"0.1:7000@17000 master - 0", b"0.99:7000@17000 master - 5")

    monkeypatch.setattr(ModelNode, "do_cluster_nodes", outdated)
    monkeypatch.setattr("cluster.admin.membership.read_back._LINK_TIMEOUT_MS", 0)

    with contextlib.nullcontext() if is_bus_open else pytest.raises(Refused, match="does not reach it"):
        assert meet(person_at(cluster).context, first.address, [second.address])


def test_migrate_towards_the_node_behind_a_tunnel() -> None:
    cluster = behind_tunnel(2)
    cluster.nodes[1].data[b"{06S}"] = b"value"
    context = person_at(cluster).context
    view = load_view(context, LOCAL)

    KeyMigrator(context, view, MigrationOptions()).move(0, view.nodes[1], view.contact)

    assert cluster.nodes[0].data == {b"{06S}": b"value"}


@pytest.mark.parametrize(("announced", "ip"), [(b"", "10.0.0.5"), (b"10.0.0.6", "10.0.0.6")])
def test_a_lone_node_tells_its_address(announced: bytes, ip: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ModelNode, "do_config", lambda _node, command: [command[2], announced])
    monkeypatch.setattr(ModelNode, "do_client", lambda *_: b"id=3 laddr=10.0.0.5:7000 fd=8", raising=False)
    node = load_view(person_at(behind_tunnel(1)).context, LOCAL).contact

    assert meet_command(node, [node]) == ("CLUSTER", "MEET", ip, 7000)


def test_a_node_that_binds_only_loopback_is_met_there(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ModelNode, "do_config", lambda *_: [b"bind", b"127.0.0.1 -::1"])
    cluster = ModelCluster()
    first, new = cluster.add("127.0.0.1", 7000), cluster.add("10.0.0.1", 7001)

    assert meet(person_at(cluster).context, first.address, [new.address])
    assert [sender for sender, command in cluster.trace if b"MEET" in command] == [str(new.address)]
