"""``doctor``: each examination finds its problem, and finds nothing in a healthy cluster."""

from __future__ import annotations

import importlib
import json
import shlex
import sys
from collections.abc import Callable, Sequence
from unittest.mock import Mock

import attrs
import pytest

from cluster.admin.address import Address
from cluster.admin.connection import ErrorReply
from cluster.admin.inspection.doctor import examine, examine_installation, run_doctor, table_members
from cluster.admin.inspection.doctor_diagnostics import Diagnostics, Finding, Severity, gather
from cluster.admin.nodes import durable_shards
from cluster.admin.nodes.view import ClusterView, load_view
from cluster.store.acl.passwords import hash_password
from cluster.store.recovery.safety_snapshots import Reason, SafetySnapshot, State
from tests.admin.cluster_model import ModelCluster, ModelNode
from tests.admin.fake_user import person_at
from tests.support.servers import OurNode
from tools.redis_cluster_cli import main


def healthy() -> ModelCluster:
    """Three masters on three hosts, each with a replica on the next one."""
    cluster = ModelCluster()
    for host in (1, 2, 3):
        cluster.add(f"10.0.0.{host}", 7000)
    for host in (1, 2, 3):
        cluster.add(f"10.0.0.{host}", 7001)
    cluster.form(
        {"10.0.0.1:7000": range(5461), "10.0.0.2:7000": range(5461, 10923), "10.0.0.3:7000": range(10923, 16384)},
        {"10.0.0.1:7001": "10.0.0.2:7000", "10.0.0.2:7001": "10.0.0.3:7000", "10.0.0.3:7001": "10.0.0.1:7000"},
    )
    return cluster


def facts_of(cluster: ModelCluster) -> list[Diagnostics]:
    context = person_at(cluster).context
    return gather(context, load_view(context, cluster.nodes[0].address))


def with_info(facts: Diagnostics, *lines: str) -> Diagnostics:
    return attrs.evolve(facts, info="\r\n".join([facts.info, *lines]))


def texts(findings: list[Finding]) -> list[str]:
    return [f"{finding.severity.value}: {finding.text}" for finding in findings]


def test_nothing_is_found_in_a_healthy_cluster() -> None:
    assert examine(facts_of(healthy())) == []


@pytest.mark.parametrize("is_master", [True, False])
def test_only_the_alarm_of_a_safety_snapshot_is_an_error(is_master: bool) -> None:
    facts = facts_of(healthy())
    keeper = next(fact for fact in facts if fact.node.is_master is is_master)
    states = (State.QUIET, State.MISSING, State.UNCHECKED, State.UNVERIFIED)
    names = [f"lost-writes-20270131-030000.00{number}-7000.rdb" for number in range(4)]
    files = [SafetySnapshot(name, Reason.RESET, state, 9, 7) for name, state in zip(names, states, strict=True)]
    changed = with_info(keeper, *(f"kept_file{number}:{file.describe()}" for number, file in enumerate(files)))
    facts[facts.index(keeper)] = attrs.evolve(changed, settings={**keeper.settings, "dir": "/my data"})

    first, second = examine(facts)
    address = keeper.node.address
    assert (
        first.severity is Severity.ERROR
        and f"{address} saved keys to the safety snapshot /my data/{names[1]}" in first.text
    )
    assert second.severity is Severity.WARNING and "lacks 7 of these keys" in second.text
    assert second.commands == (f"redis-cluster-cli lost-writes {address} '/my data/{names[3]}'",)


def test_a_discarded_backup_is_an_error_with_the_command_that_applies_it_to_its_shard() -> None:
    *others, last = facts_of(healthy())
    file = SafetySnapshot("lost-writes-20270131-030000.000-7001.rdb", Reason.BACKUP, State.MISSING, is_proven=True)
    last = attrs.evolve(with_info(last, f"kept_file0:{file.describe()}"), settings={**last.settings, "dir": "/data"})

    (finding,) = examine([*others, last])

    assert finding.severity is Severity.ERROR and "backup" in finding.text
    assert finding.commands == (f"redis-cluster-cli restore 10.0.0.3:7001 /data/{file.name} --slots 0-5460 --replace",)


def test_refill_after_deleted_files_is_an_error_that_names_flushall() -> None:
    first, *others = facts_of(healthy())
    file = SafetySnapshot("lost-writes-20270131-030000.000-7000.rdb", Reason.DELETED, State.MISSING, is_proven=True)

    (finding,) = examine([with_info(first, f"kept_file0:{file.describe()}"), *others])

    assert finding.severity is Severity.ERROR and finding.commands == ("redis-cli -h 10.0.0.1 -p 7000 FLUSHALL",)


def test_refill_obstacle_of_a_master_is_a_warning() -> None:
    first, *others = facts_of(healthy())

    (finding,) = examine([with_info(first, "refill_obstacle:masterauth is not set"), *others])

    assert finding.severity is Severity.WARNING and "masterauth is not set" in finding.text


def test_replicas_without_a_majority_of_masters_are_told_to_take_over() -> None:
    replicas = [fact for fact in facts_of(healthy()) if not fact.node.is_master]
    for index, fact in enumerate(replicas):
        rows = [attrs.evolve(row, flags=(*row.flags, "fail?")) if row.slot_ranges else row for row in fact.rows]
        replicas[index] = attrs.evolve(with_info(fact, "master_link_status:down"), rows=rows)

    advice = [finding.advice for finding in examine(replicas, 3)]

    assert sum(text.endswith("CLUSTER FAILOVER TAKEOVER") for text in advice) == 3 and "fix" not in advice


@pytest.mark.parametrize(
    ("state", "severity", "remedy"),
    [("ok", Severity.WARNING, "del-node 10.0.0.1:7000 c"), ("fail", Severity.ERROR, "TAKEOVER")],
)
def test_unresponsive_members_of_a_durable_shard_are_found(state: str, severity: Severity, remedy: str) -> None:
    first, *others = facts_of(healthy())
    first = with_info(first, f"durable_state:{state}", "durable_members:a,b,c", "durable_silent_members:c")
    (finding,) = examine([first, *others])
    assert finding.severity is severity and remedy in finding.advice


@pytest.mark.parametrize(("reason", "remedy"), [("removed", "CLUSTER RESET"), ("superseded", "CLUSTER REPLICATE")])
def test_a_node_that_has_stopped_in_its_durable_shard_gets_one_finding(reason: str, remedy: str) -> None:
    *others, last = facts_of(healthy())
    assert not last.node.is_master
    last = with_info(last, "durable_state:fail", f"durable_stopped:{reason}", "master_link_status:down")
    (finding,) = examine([*others, last])
    assert finding.severity is Severity.ERROR and remedy in finding.advice


def test_a_replaced_member_gets_one_finding() -> None:
    *others, last = facts_of(healthy())
    last = with_info(last, "cluster_state:fail", "cluster_members_state:replaced", "master_link_status:down")
    (finding,) = examine([*others, last])
    assert finding.severity is Severity.ERROR and "replaced" in finding.text and "empty its directory" in finding.advice


@pytest.mark.slow
@pytest.mark.parametrize("state", ["disk-error", "fail"])
def test_check_and_doctor_name_a_failing_disk_and_advise_no_takeover(
    state: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, usual = healthy(), ModelNode.do_cluster_info
    master = cluster.nodes[0]
    fields = {"writes": "yes", "state": state, "members": f"{master.node_id},b", "failing_files": "aof"}

    def cluster_info(node: ModelNode, command: Sequence[bytes]) -> bytes:
        lines = [f"durable_{name}:{value}\r\n" for name, value in fields.items() if node is master]
        return b"%b%b" % (usual(node, command), "".join(lines).encode())  # type: ignore[str-format]

    monkeypatch.setattr(ModelNode, "do_cluster_info", cluster_info)
    found, person = examine(facts_of(cluster)), person_at(cluster)
    errors = durable_shards.report(person.context, load_view(person.context, master.address))
    assert "10.0.0.1:7000 cannot write its files (aof)" in errors[0] and found[0].text in errors[0]
    assert len(found) == len(errors) == 1 + (state == "fail")
    assert "TAKEOVER" not in person.seen + "".join(finding.advice for finding in found)


def test_a_slot_between_the_two_ends_of_an_atomic_migration_does_not_lack_an_owner() -> None:
    cluster = healthy()
    source, target = cluster.nodes[:2]
    source.owners[7] = target.node_id
    source.atomic_migrations = [{"operation": "EXPORT", "slot_ranges": "7-7", "state": "failover-granted"}]

    assert not any("no owner" in text for text in texts(examine(facts_of(cluster))))


def uncovered(cluster: ModelCluster) -> None:
    for node in cluster.nodes:
        del node.owners[7], node.owners[8]


def disagreeing(cluster: ModelCluster) -> None:
    cluster.nodes[3].owners[7] = cluster.nodes[1].node_id


def half_migrated(cluster: ModelCluster) -> None:
    cluster.nodes[0].migrating[7] = cluster.nodes[1].node_id


def unprotected(cluster: ModelCluster) -> None:
    cluster.nodes[5].master_id = cluster.nodes[1].node_id


def side_by_side(cluster: ModelCluster) -> None:
    cluster.nodes[3].master_id, cluster.nodes[5].master_id = cluster.nodes[0].node_id, cluster.nodes[1].node_id


def colliding(cluster: ModelCluster) -> None:
    cluster.nodes[0].epoch = cluster.nodes[1].epoch


@pytest.mark.parametrize(
    ("damage", "expected"),
    [
        (uncovered, "ERR: 2 slots have no owner: [7-8]"),
        (disagreeing, "ERR: the nodes disagree about the owners of some slots"),
        (half_migrated, "ERR: slots are left open by a migration: [7]"),
        (uncovered, "ERR: 10.0.0.1:7000 refuses queries: cluster_state is fail"),
        (unprotected, "ERR: 10.0.0.1:7000 has no replica: if it dies, no node can serve its 5461 slots"),
        (side_by_side, "WARNING: 10.0.0.1:7001 is on the same host as its master 10.0.0.1:7000"),
        (colliding, "WARNING: 2 masters share the config epoch 2"),
    ],
)
def test_what_is_wrong_is_found(damage: Callable[[ModelCluster], None], expected: str) -> None:
    cluster = healthy()
    damage(cluster)

    assert expected in texts(examine(facts_of(cluster)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "is_connected", "expected"),
    [
        (("master", "fail"), False, "ERR: 10.0.0.2:7000 is marked as failed by 1 node, although it runs"),
        (("master", "fail?"), True, "WARNING: 10.0.0.2:7000 is suspected by 1 node"),
        (("master",), False, "WARNING: 1 node has no bus link to 10.0.0.2:7000"),
    ],
)
def test_what_nodes_hold_against_each_other(flags: tuple[str, ...], is_connected: bool, expected: str) -> None:
    first, *others = facts_of(healthy())
    rows = tuple(
        attrs.evolve(row, flags=flags, is_connected=is_connected)
        if row.host == "10.0.0.2" and row.port == 7000
        else row
        for row in first.rows
    )

    assert texts(examine([attrs.evolve(first, rows=rows), *others])) == [expected]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (["maxmemory:1000", "used_memory:950"], "WARNING: 10.0.0.1:7000 uses 95% of its maxmemory"),
        (
            ["rdb_last_bgsave_status:err"],
            "WARNING: 10.0.0.1:7000 could not save: rdb_last_bgsave_status is err",
        ),
        (["redis_version:6.2.14"], "WARNING: the nodes run different versions: unknown on 5, 6.2.14 on 1 nodes"),
        (["master_repl_offset:20971520"], "WARNING: 10.0.0.3:7001 is 20 MB behind its master"),
    ],
)
def test_what_a_node_says_of_itself(lines: list[str], expected: str) -> None:
    first, *others = facts_of(healthy())

    assert texts(examine([with_info(first, *lines), *others])) == [expected]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("policy", "limit", "count"), [("allkeys-lru", "0", 1), ("allkeys-lru", "10%", 0), ("noeviction", "0", 0)]
)
def test_a_cache_needs_a_limit_for_its_clients(policy: str, limit: str, count: int) -> None:
    facts = [
        attrs.evolve(
            with_info(each, "maxmemory:1000000000", f"maxmemory_policy:{policy}"), settings={"maxmemory-clients": limit}
        )
        for each in facts_of(healthy())
    ]

    assert ["maxmemory-clients 10%" in finding.advice for finding in examine(facts)] == [True] * count


def test_a_replica_without_its_master_is_an_error() -> None:
    facts = facts_of(healthy())
    facts[3] = with_info(facts[3], "master_link_status:down")

    assert texts(examine(facts)) == ["ERR: 10.0.0.1:7001 is not connected to its master"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("listed", "down_s", "is_receiving", "severity"),
    [
        ("ip=10.0.0.1,port=7001,state=wait_bgsave", -1, 0, Severity.WARNING),
        ("ip=192.168.0.1,port=7001,state=wait_bgsave", -1, 0, Severity.WARNING),  # Behind NAT.
        ("", -1, 1, Severity.WARNING),
        ("", -1, 0, Severity.ERROR),  # A wrong password.
        ("ip=10.0.0.3,port=7001,state=online", -1, 0, Severity.ERROR),  # The other replica.
        ("ip=10.0.0.1,port=7001,state=online", 9, 0, Severity.ERROR),  # The master has not noticed the broken link.
    ],
)
def test_a_replica_that_waits_for_its_first_sync_is_no_error(
    listed: str, down_s: int, is_receiving: int, severity: Severity
) -> None:
    cluster = healthy()
    unprotected(cluster)  # 10.0.0.2:7000 now has two replicas.
    facts = {str(fact.node.address): fact for fact in facts_of(cluster)}
    facts["10.0.0.2:7000"] = attrs.evolve(facts["10.0.0.2:7000"], info=f"slave0:{listed},offset=0,lag=0\r\n")
    facts["10.0.0.1:7001"] = with_info(
        facts["10.0.0.1:7001"],
        "master_link_status:down",
        f"master_link_down_since_seconds:{down_s}",
        f"master_sync_in_progress:{is_receiving}",
    )

    is_down = severity is Severity.ERROR and not is_receiving
    (finding,) = (each for each in examine(list(facts.values())) if each.text.startswith("10.0.0.1:7001"))
    assert (finding.severity, "masterauth" in finding.advice) == (severity, is_down)
    view = ClusterView([fact.node for fact in facts.values()])
    (row,) = (row for row in table_members(view, list(facts.values())) if row.address == "10.0.0.1:7001")
    assert row.state.text == ("not in sync" if is_down else "syncing")


def test_a_node_that_refuses_config_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = healthy()
    refusing = cluster.nodes[1]
    monkeypatch.setattr(ModelNode, "do_config", lambda node, _: ErrorReply("NOPERM") if node is refusing else [])

    assert texts(examine(facts_of(cluster))) == ["WARNING: the settings of 10.0.0.2:7000 are not compared: NOPERM"]


def test_doctor_names_the_members_that_have_not_proved_the_password() -> None:
    first, *others = facts_of(healthy())
    unproven = f"cluster_unproven_nodes:1\r\ncluster_unproven_ids:{others[0].node.node_id}\r\n"

    [text] = texts(examine([attrs.evolve(first, cluster_info=first.cluster_info + unproven), *others]))

    assert text.startswith("WARNING") and text.endswith(f"have not proved it: {others[0].node.address}")


def test_cluster_bus_open_is_an_error() -> None:
    first, *others = facts_of(healthy())
    opened = attrs.evolve(first, cluster_info=first.cluster_info + "cluster_bus_open:1\r\n")

    [text] = texts(examine([opened, *others]))

    assert text.startswith("ERR") and text.endswith(f"without a password, on: {first.node.address}")


def test_errors_come_first() -> None:
    cluster = healthy()
    colliding(cluster)
    half_migrated(cluster)
    found = examine(facts_of(cluster), unreachable_masters=1)

    assert [finding.severity for finding in found] == [Severity.ERROR, Severity.ERROR, Severity.WARNING]


def test_the_command_prints_advice_as_commands_and_fails_on_errors() -> None:
    cluster = healthy()
    half_migrated(cluster)
    person = person_at(cluster)

    assert not run_doctor(person.context, load_view(person.context, cluster.nodes[0].address))
    assert "[ERR] slots are left open by a migration: [7]\n" in person.seen
    assert "      -> redis-cluster-cli fix 10.0.0.1:7000\n" in person.seen


def test_this_installation_is_looked_at() -> None:
    assert all(finding.severity is Severity.WARNING for finding in examine_installation())


@pytest.mark.parametrize(("is_imported", "warnings"), [(True, 1), (False, 0)])
def test_only_the_python_build_needs_the_extension_of_crcmod(
    monkeypatch: pytest.MonkeyPatch, is_imported: bool, warnings: int
) -> None:
    """A machine without a compiler gets crcmod as Python, also beside a wheel of the compiled build."""
    monkeypatch.setattr(importlib.import_module("crcmod.crcmod"), "_usingExtension", False)
    if not is_imported:
        monkeypatch.delitem(sys.modules, "crcmod.crcmod")
    assert len(examine_installation()) == warnings


@pytest.mark.parametrize(("wanted", "severity"), [(0, Severity.WARNING), (1, Severity.ERROR)])
def test_a_cluster_without_any_replica_fails_only_if_it_asks_for_replicas(wanted: int, severity: Severity) -> None:
    masters = [
        attrs.evolve(fact, wanted_replicas=wanted, rows=tuple(row for row in fact.rows if not row.is_replica))
        for fact in facts_of(healthy())[:3]
    ]

    assert [finding.severity for finding in examine(masters)] == [severity] * 3


def test_without_zones_a_host_with_most_masters_is_reported_by_the_address_that_the_cluster_knows() -> None:
    cluster = healthy()
    cluster.nodes[3].execute([b"CLUSTER", b"FAILOVER"])
    facts = facts_of(cluster)
    facts[0].node.link = Mock(address=Address("localhost", 7000))

    (finding,) = examine(facts)

    assert finding.text.startswith("host 10.0.0.1 has 2 of the 3 masters")
    assert finding.commands == ("redis-cluster-cli switchover localhost:7000 --spread",)


def test_a_single_host_is_not_reported_whichever_name_the_user_has_typed() -> None:
    cluster = ModelCluster()
    first, second = (str(cluster.add("127.0.0.1", port).address) for port in (7000, 7001))
    cluster.add("127.0.0.1", 7002)
    cluster.form({first: range(16384)}, {second: first, "127.0.0.1:7002": first})
    master, *replicas = facts_of(cluster)
    replicas[0].node.link = Mock(address=Address("localhost", 7001))

    assert examine([*replicas, master]) == []


def test_fewer_replicas_than_cluster_replicas_are_an_error() -> None:
    found = texts(examine([attrs.evolve(fact, wanted_replicas=2) for fact in facts_of(healthy())]))

    assert found[0] == "ERR: 10.0.0.1:7000 has 1 of the 2 replicas that cluster-replicas asks for"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("zones", "expected"),
    [
        ("abcabc", []),
        ("aaaaaa", []),
        ("abacaa", ["10.0.0.1:7000 and all its replicas are in zone a", "10.0.0.3:7000 and", "zone a has 2 of the 3"]),
        ("aabbab", []),  # Two zones cannot share three masters more evenly.
        ("aaabbb", ["zone a has 3 of the 3 masters"]),
        ("abcab ", ["because 10.0.0.3:7001 have no availability-zone"]),
    ],
)
def test_the_zones_of_shards_and_masters_are_examined(zones: str, expected: list[str]) -> None:
    cluster = healthy()
    for node, zone in zip(cluster.nodes, zones, strict=True):
        node.zone = zone.strip()

    assert all(part in text for part, text in zip(expected, texts(examine(facts_of(cluster))), strict=True))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (b"tls_ca_cert_expires_in_seconds:0", []),
        (b"tls_ca_cert_expires_in_seconds:1300000", []),
        (b"tls_ca_cert_expires_in_seconds:86400", ["expires in 1.0 days"]),
        (b"hashslot_certificate_end:1000", ["has expired"]),
        (b"hashslot_certificate_end:99999999999", []),
    ],
)
def test_a_certificate_that_ends_soon_is_an_error(
    line: bytes, expected: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, usual = healthy(), ModelNode.do_info
    monkeypatch.setattr(
        ModelNode, "do_info", lambda node, words: usual(node, words) + line * (node is cluster.nodes[0])
    )

    assert texts(examine(facts_of(cluster))) == [f"ERR: a certificate of 10.0.0.1:7000 {end}" for end in expected]


def test_the_replica_of_a_failed_master_is_told_how_to_take_over() -> None:
    facts = facts_of(healthy())
    replica = with_info(next(fact for fact in facts if not fact.node.is_master), "master_link_status:down")
    rows = [
        attrs.evolve(row, flags=("master", "fail")) if row.node_id == replica.node.master_id else row
        for row in replica.rows
    ]

    advice = "\n".join(finding.advice for finding in examine([attrs.evolve(replica, rows=tuple(rows))], 1))

    assert "CLUSTER FAILOVER FORCE" in advice
    assert not any(words in advice for words in ("del-node", "masterauth", "wait for a failover"))


@pytest.mark.parametrize("has_successor", [False, True])
def test_a_takeover_is_advised_for_a_durable_shard_whose_master_is_gone_unless_it_has_a_successor(
    has_successor: bool,
) -> None:
    facts = facts_of(healthy())
    replica = with_info(facts[-1], "master_link_status:down", "durable_state:fail")
    (master,) = [fact for fact in facts if fact.node.node_id == replica.node.master_id]
    rows = [
        attrs.evolve(row, flags=("master", "fail")) if row.slots == master.node.slots else row for row in replica.rows
    ]
    successor = attrs.evolve(master, node=attrs.evolve(master.node, node_id="f" * 40))

    findings = examine([attrs.evolve(replica, rows=tuple(rows)), *[successor] * has_successor], 1)

    assert any("TAKEOVER" in finding.advice for finding in findings) is not has_successor


@pytest.mark.parametrize("state", ["empty", "occupied"])
def test_a_listed_node_that_looks_for_its_place_names_the_cause_and_is_not_sent_to_fix(state: str) -> None:
    cluster = ModelCluster()
    cluster.add("10.0.0.1", 7000)
    (alone,) = facts_of(cluster)
    alone.node.slots |= {1} if state == "occupied" else set()

    (finding,) = examine([with_info(alone, f"cluster_members_state:{state}", "cluster_members_waits:waiting for b")])

    assert finding.text.endswith("has not joined a cluster yet: waiting for b") and finding.advice != "fix"


@pytest.mark.parametrize("index", [1, 4], ids=["master", "replica"])
def test_a_node_that_is_alone_but_still_listed_is_named(index: int) -> None:
    facts = facts_of(healthy())
    facts[index] = attrs.evolve(facts[index], rows=tuple(row for row in facts[index].rows if row.is_myself))
    node = facts[index].node
    node.slots.clear()
    first, *others = examine(facts)
    assert first.severity is Severity.ERROR and first.text.startswith(f"{node.address} knows no other node")
    assert "CLUSTER MEET 10.0.0.1 7000" in first.advice and f"CLUSTER FORGET {node.node_id}" in first.advice
    assert not any(other.advice == "fix" or "bus port" in other.advice for other in others)


def test_the_old_id_of_a_hard_reset_node_is_named() -> None:
    first, *others = facts_of(healthy())
    old = attrs.evolve(first.rows[-1], node_id="old", host="", flags=("slave", "noaddr"), slot_ranges=())
    assert "CLUSTER FORGET old" in examine([attrs.evolve(first, rows=(*first.rows, old)), *others])[0].advice


@pytest.mark.parametrize(
    "flags", ["noaddr", "slave,noaddr", "master,noaddr", "slave,fail?,noaddr", "slave,fail,noaddr"]
)
def test_doctor_advises_forget_for_a_noaddr_member_only_if_it_is_suspected(flags: str) -> None:
    first, *others = facts_of(healthy())
    first = with_info(first, "cluster_members_state:member")
    new = attrs.evolve(first.rows[-1], node_id="new", host="", flags=tuple(flags.split(",")), slot_ranges=())
    findings = examine([attrs.evolve(first, rows=(*first.rows, new)), *others])
    assert any("CLUSTER FORGET new" in finding.advice for finding in findings) == ("fail" in flags)


def test_doctor_does_not_advise_forget_for_a_node_without_a_role_if_cluster_info_is_unknown() -> None:
    first, *others = facts_of(healthy())
    new = attrs.evolve(first.rows[-1], node_id="new", host="", flags=("noaddr",), slot_ranges=())
    findings = examine([attrs.evolve(first, rows=(*first.rows, new)), *others])
    assert not any("CLUSTER FORGET new" in finding.advice for finding in findings)


def test_a_node_that_no_member_lists_is_named() -> None:
    *members, new = facts_of(healthy())
    members = [
        attrs.evolve(fact, rows=tuple(row for row in fact.rows if row.node_id != new.node.node_id)) for fact in members
    ]
    assert examine([new, *members])[0].text.startswith(f"{new.node.address} lists other nodes, but none")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rules", "shares_users", "severity"),
    [
        ("on nopass", False, Severity.ERROR),
        (f"on #{hash_password(b'old').decode()}", False, Severity.WARNING),
        (f"on #{hash_password(b'old').decode()}", True, None),
        (f"on #{hash_password(b'sesame').decode()}", False, None),
        ("off", False, None),
    ],
)
def test_an_ignored_requirepass_is_found(rules: str, shares_users: bool, severity: Severity | None) -> None:
    settings = {"requirepass": "sesame", "masterauth": "sesame"}
    login_settings = {"cluster-share-users": "yes" if shares_users else "no"}
    facts = [
        attrs.evolve(fact, settings=settings, users={"default": rules}, login_settings=login_settings)
        for fact in facts_of(healthy())
    ]
    found = [finding for finding in examine(facts) if "ignores requirepass" in finding.text]
    assert [finding.severity for finding in found] == ([severity] * len(facts) if severity else [])
    assert "sesame" not in repr(found)


@pytest.mark.slow
def test_the_connections_of_a_disabled_user_are_found_and_can_be_closed(capsys: pytest.CaptureFixture[str]) -> None:
    def findings() -> list[dict[str, list[str]]]:
        main(["doctor", node.address, "--json"])
        found = json.loads(capsys.readouterr().out)["findings"]
        return [finding for finding in found if "is disabled" in finding["text"]]

    with OurNode(cluster=True, user=["app on nopass +@all", "unused off"]) as node, node.raw() as client:
        client.call("AUTH", "app", "any")
        node.call("ACL", "SETUSER", "app", "off")

        (finding,) = findings()

        (command,) = finding["commands"]
        assert node.call(*shlex.split(command)[5:]) == 1
        assert findings() == []


@pytest.mark.parametrize(
    ("used_mb", "client_mb", "flags", "name", "expected"),
    [
        (100, 60, "N", "report-job", "report-job"),
        (100, 60, "P", "", "without a name"),
        (100, 60, "N", "\x1b[2J", r"\x1b[2J"),
        (100, 9, "N", "small-share", None),
        (4, 3, "N", "small-node", None),
        (100, 60, "S", "replica", None),
    ],
)
def test_a_client_that_holds_much_memory_is_named(
    used_mb: int, client_mb: int, flags: str, name: str, expected: str | None
) -> None:
    cluster, size = healthy(), client_mb << 20
    cluster.nodes[0].info = {"used_memory": used_mb << 20, "mem_clients_normal": used_mb << 20}
    line = f"id=7 addr=10.9.9.9:50000 name={name} flags={flags} omem={size} tot-mem={size} user=default\n"
    cluster.nodes[0].replies = {"CLIENT LIST": line.encode()}

    found = examine(facts_of(cluster))

    assert len(found) == bool(expected)
    for finding in found:
        assert finding.text.startswith(f"the client {expected} at 10.9.9.9:50000 holds 60.0 MB on 10.0.0.1:7000")
        assert finding.commands == ("redis-cli -h 10.0.0.1 -p 7000 CLIENT KILL ID 7",)
    assert [address for address, words in cluster.trace if words == [b"CLIENT", b"LIST"]] == ["10.0.0.1:7000"]
