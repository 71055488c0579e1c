"""``switchover`` on a model cluster: the replica that it chooses, its refusals, and what it reads back."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

import attrs
import pytest

from cluster.admin.connection import ErrorReply
from cluster.admin.errors import Aborted, NodeError, Refused
from cluster.admin.membership.switchover import spread, switch_over
from cluster.admin.nodes.view import load_view
from tests.admin.cluster_model import ModelCluster, ModelNode
from tests.admin.fake_user import FakeUser, person_at


@attrs.define
class Site:
    """Masters 0 and 1 on host a, and 2 on b. Nodes 3 (a) and 4 (b) replicate master 0, and node 5 (c) master 2."""

    cluster: ModelCluster
    info: dict[int, str] = attrs.field(factory=dict)
    settings: dict[int, dict[bytes, bytes]] = attrs.field(factory=dict)

    @property
    def masters(self) -> list[int]:
        return [node.address.port - 7000 for node in self.cluster.nodes if node.slots]

    def change(self, *numbers: int, **fields: object) -> None:
        for number in numbers:
            for name, value in fields.items():
                setattr(self.cluster.nodes[number], name, value)

    def switch_over(self, number: int) -> FakeUser:
        user = person_at(self.cluster)
        view = load_view(user.context, self.cluster.nodes[5].address)
        switch_over(user.context, view, self.cluster.nodes[number].node_id)
        return user

    def spread(self, *answers: str) -> FakeUser:
        user = person_at(self.cluster, *answers)
        spread(user.context, load_view(user.context, self.cluster.nodes[0].address), accept=False)
        return user


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> Site:
    site = Site(ModelCluster())
    names = [str(site.cluster.add(host, port).address) for port, host in enumerate("aababc", 7000)]
    site.cluster.form(
        {names[number]: range(number, number + 1) for number in range(3)},
        {names[3]: names[0], names[4]: names[0], names[5]: names[2]},
    )

    def info(node: ModelNode, _command: object) -> bytes:
        line = site.info.get(node.address.port - 7000, "master_link_status:up")
        return f"cluster_enabled:1\r\navailability_zone:{node.zone}\r\n{line}\r\n".encode()

    def config(node: ModelNode, _command: object) -> list[bytes]:
        settings = {b"save": b"", b"appendonly": b"yes"} | site.settings.get(node.address.port - 7000, {})
        return [word for pair in settings.items() for word in pair]

    monkeypatch.setattr(ModelNode, "do_info", info)
    monkeypatch.setattr(ModelNode, "do_config", config, raising=False)
    return site


@pytest.mark.parametrize(
    ("prepare", "named", "promoted"),
    [
        (lambda site: None, 0, 4),
        (lambda site: site.settings.update({4: {b"cluster-replica-priority": b"5"}}), 0, 3),
        (lambda site: site.settings.update({4: {b"appendonly": b"no"}}), 0, 3),
        (lambda site: None, 3, 3),
        (lambda site: site.info.update({4: "master_link_status:down"}), 0, 3),
    ],
)
def test_the_named_or_best_replica_is_promoted(
    site: Site, prepare: Callable[[Site], None], named: int, promoted: int
) -> None:
    prepare(site)

    site.switch_over(named)

    assert site.masters == [1, 2, promoted]


@pytest.mark.parametrize(
    ("prepare", "named", "cause"),
    [
        (lambda site: None, 1, "has no replica"),
        (lambda site: site.change(4, is_down=True), 4, "or does not answer"),
        (lambda site: site.change(0, is_down=True), 4, "could lose writes"),
        (lambda site: site.change(1, 2, is_down=True), 4, "too few answer"),
        (lambda site: site.change(0, migrating={0: "f" * 40}), 4, "open slots"),
        (lambda site: site.info.update({4: "master_link_status:down"}), 4, "is not connected"),
        (lambda site: site.info.update({4: "master_sync_in_progress:1"}), 4, "full sync"),
        (lambda site: site.info.update({0: "master_replid:other"}), 4, "is not connected"),
        (lambda site: site.info.update({0: "master_repl_offset:7"}), 0, "7 bytes behind"),
    ],
)
def test_a_refusal_names_its_cause(site: Site, prepare: Callable[[Site], None], named: int, cause: str) -> None:
    prepare(site)

    with pytest.raises(Refused, match=cause):
        site.switch_over(named)

    assert site.masters == [0, 1, 2]


@pytest.mark.parametrize("number", [0, 1], ids=["master", "voter"])
def test_a_node_that_dies_during_the_failover_is_named(
    site: Site, number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ModelNode, "do_cluster_failover", lambda *_: site.change(number, is_down=True) or b"OK")

    with pytest.raises(NodeError, match=f"a:700{number}"):
        site.switch_over(4)


def test_a_node_that_cannot_save_its_vote_is_named(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ModelNode, "do_cluster_failover", lambda *_: b"OK")
    monkeypatch.setattr(ModelNode, "do_cluster_info", lambda *_: b"cluster_config_save_status:err\r\n")

    with pytest.raises(Refused, match="a:7001 cannot save"):
        site.switch_over(4)


def test_a_former_master_that_cannot_replicate_is_a_failure(site: Site) -> None:
    site.info[0] = "master_link_status:down"

    with pytest.raises(Refused, match="has taken over, but a:7000 is not connected"):
        site.switch_over(4)


def test_a_node_that_cannot_confirm_the_roles_is_named(site: Site) -> None:
    site.change(3, is_down=True)

    assert site.switch_over(4).context.console.has_left_out


def test_spread_asks_first_and_then_has_nothing_left_to_do(site: Site) -> None:
    with pytest.raises(Aborted):
        site.spread("no")
    assert site.masters == [0, 1, 2]

    assert "a: 2 -> 1\nb: 1 -> 1\nc: 0 -> 1\n" in site.spread("yes").seen
    assert "[OK] The masters are spread evenly" in site.spread().seen
    assert site.masters == [1, 4, 5]


def test_spread_uses_zones_if_all_nodes_have_one(site: Site) -> None:
    site.change(0, 1, 2, 3, 4, zone="east")
    with pytest.raises(Refused, match="c:7005 have no availability-zone"):
        site.spread()

    site.change(5, zone="west")
    site.spread("yes")

    assert site.masters == [0, 1, 5]


def test_spread_respects_priorities_and_names_a_needed_replica_that_is_not_in_sync(site: Site) -> None:
    site.info[5] = "master_link_status:down"
    assert site.spread().context.console.has_left_out

    site.settings[5] = {b"cluster-replica-priority": b"5"}
    assert not site.spread().context.console.has_left_out
    assert site.masters == [0, 1, 2]


def test_switchover_refuses_a_named_replica_with_weaker_persistence(site: Site) -> None:
    site.settings[4] = {b"appendonly": b"no"}
    with pytest.raises(Refused, match="weaker persistence"):
        site.switch_over(4)
    assert site.masters == [0, 1, 2]


@pytest.mark.parametrize(
    ("master", "replica", "is_refused"),
    [
        ("aof_enabled:1", "aof_enabled:1", False),
        ("aof_enabled:0", "aof_enabled:0", False),
        ("aof_enabled:1", "aof_enabled:0", True),
        ("aof_enabled:1 appendfsync:always", "aof_enabled:1 appendfsync:no", True),
        ("aof_enabled:0 save:60", "aof_enabled:0 save:", True),
    ],
)
def test_switchover_without_config_compares_the_persistence_in_info(
    site: Site, monkeypatch: pytest.MonkeyPatch, master: str, replica: str, is_refused: bool
) -> None:
    monkeypatch.setattr(ModelNode, "do_config", lambda *_: ErrorReply("ERR unknown command 'CONFIG'"))
    for number, fields in ((0, master), (4, replica)):
        site.info[number] = "\r\n".join(["master_link_status:up", *fields.split()])
    with pytest.raises(Refused, match="weaker persistence") if is_refused else contextlib.nullcontext():
        site.switch_over(4)
    assert site.masters == ([0, 1, 2] if is_refused else [1, 2, 4])


def test_spread_shows_its_plan_in_the_table_on_a_terminal(site: Site) -> None:
    user = person_at(site.cluster, "n")
    user.context.console.is_terminal = True
    with pytest.raises(Aborted):
        spread(user.context, load_view(user.context, site.cluster.nodes[0].address), accept=False)
    assert user.seen.startswith("NODE ")
    assert user.seen.count("will step down") == user.seen.count("will take over") > 0
