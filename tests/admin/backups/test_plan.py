"""The decisions of ``backup``: which keys count, which snapshots are of the pause, and which attempts are too slow."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from cluster.admin.address import Address
from cluster.admin.backups import point_in_time as backup_moment
from cluster.admin.backups.plan import InconsistentState, MasterState, plan_shards
from cluster.admin.backups.sources import Source, check_position
from cluster.admin.cli_context import Context
from cluster.admin.errors import Refused
from cluster.admin.nodes.node_table import parse_nodes

A, B, C = ("a" * 40, "b" * 40, "c" * 40)
PORTS = {A: 7000, B: 7001, C: 7002}


def master(node_id: str, slots: str, *, knows: tuple[str, str] | None = None, **info: str) -> MasterState:
    rows = [(node_id, "myself,master", slots), *([(knows[0], "master", knows[1])] if knows else [])]
    text = "\n".join(f"{name} h:{PORTS[name]}@1 {flags} - 0 0 1 connected {own}" for name, flags, own in rows)
    return MasterState(Address("h", PORTS[node_id]), {"role": "master", **info}, parse_nodes(text))


def planned(*states: MasterState) -> list[tuple[Any, ...]]:
    return [(plan.node_id, plan.slots, plan.migrating, plan.importing) for plan in plan_shards(states)]


def test_shards_are_in_the_order_of_their_slots_and_an_empty_master_is_left_out() -> None:
    assert planned(master(A, "100-16383"), master(B, "0-99"), master(C, "")) == [
        (B, ((0, 99),), (), ()),
        (A, ((100, 16383),), (), ()),
    ]


@pytest.mark.parametrize(
    ("source", "target"), [(f"[5->-{B}]", f"[5-<-{A}]"), (f"[5->-{B}]", ""), ("", f"[5-<-{A}]")], ids=range(3)
)
def test_the_keys_of_an_open_slot_count_on_both_ends(source: str, target: str) -> None:
    assert planned(master(A, f"0-16383 {source}"), master(B, target)) == [
        (A, ((0, 16383),), (5,), ()),
        (B, (), (), (5,)),
    ]


def test_a_slot_that_its_target_has_taken_belongs_to_the_target() -> None:
    assert planned(master(A, f"0-16383 [0->-{B}]"), master(B, "0")) == [
        (B, ((0, 0),), (0,), ()),
        (A, ((1, 16383),), (), (0,)),
    ]


@pytest.mark.parametrize(
    ("states", "cause"),
    [
        ([master(A, "0-99"), master(B, "200-16383")], r"no master has the slots \[100-199\]"),
        ([master(A, "0-99"), master(B, "99-16383")], r"h:7000 and h:7001 claim the same slots: \[99\]"),
        ([master(A, "0-99", role="slave"), master(B, "100-16383")], "h:7000 has become a replica in a failover"),
        ([master(A, "0-99"), master(B, "100-16383", knows=(C, "0-99"))], "names h:7002 as the master .* failover"),
        ([master(A, f"0-16383 [5->-{C}]")], "slot 5 moves from h:7000 to c+, which is not a working master"),
    ],
)
def test_states_that_are_no_moment_name_the_cause(states: list[MasterState], cause: str) -> None:
    with pytest.raises(InconsistentState, match=cause):
        plan_shards(states)


@pytest.mark.parametrize(
    ("backlog", "replid", "offset", "is_in_pause", "cause"),
    [
        ("1", "same", 50, False, ""),
        ("0", "new", 50, True, ""),
        ("0", "new", 50, False, "not start its snapshot during the pause"),
        ("0", "same", 50, False, "not start its snapshot during the pause"),
        ("1", "same", 40, True, "an earlier snapshot"),
        ("1", "same", 60, True, "advanced during the pause"),
    ],
)
def test_a_synchronisation_counts_only_with_the_data_of_the_pause(
    backlog: str, replid: str, offset: int, is_in_pause: bool, cause: str
) -> None:
    state = master(A, "", repl_backlog_active=backlog, master_replid="same", master_repl_offset="50")

    if cause:
        with pytest.raises(InconsistentState, match=cause):
            check_position(state, replid, offset, has_started_in_pause=is_in_pause)
    else:
        check_position(state, replid, offset, has_started_in_pause=is_in_pause)


def test_a_master_that_confirms_after_the_first_pause_has_ended_gives_no_backup(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    waits: list[int] = []
    states = [master(A, "0-99"), master(B, "100-16383")]
    sources = [Mock(Source, address=state.address, **{"parse_state.return_value": state}) for state in states]
    sources[1].paused_state.side_effect = lambda: waits.append(80)
    monkeypatch.setattr(backup_moment, "_open_sources", lambda *_: sources)
    context = Context(Mock(), now_ms=lambda: sum(waits), sleep_s=lambda _seconds: None)

    with pytest.raises(Refused, match="12 attempts: h:7001 has not confirmed the pause within 80 ms"):
        backup_moment.capture_point_in_time(context, states[0].address, 80)

    assert len(backup_moment.capture_point_in_time(context, states[0].address, 90).shards) == 2


def test_a_former_master_that_the_contact_still_lists_is_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    state = master(A, "0-16383", knows=(B, ""))
    successor = Mock(Source, address=state.address, info=state.info, **{"parse_state.return_value": state})
    former = Mock(Source, address=Address("h", PORTS[B]), info={"role": "slave"})
    monkeypatch.setattr(backup_moment, "call_text", Mock(return_value="cluster_enabled:1"))
    monkeypatch.setattr(backup_moment, "read_nodes", Mock(return_value=state.rows))
    monkeypatch.setattr(backup_moment, "open_source", Mock(side_effect=[successor, former]))

    monkeypatch.setattr("cluster.admin.cli_context.read_node_id", lambda _link: B)

    moment = backup_moment.capture_point_in_time(Context(Mock(), open_link=Mock(), now_ms=lambda: 0), state.address, 80)

    assert [source for _, source in moment.shards] == [successor]
    former.pause.assert_not_called()


@pytest.mark.parametrize(
    ("info", "doubt"),
    [
        ({"cluster_state": "fail", "db0": "keys=1"}, "a replica may have newer data"),
        ({"master_repl_offset": "0", "connected_slaves": "0"}, "it has started empty"),
        ({"async_loading": "1"}, "it is loading its data"),
        ({"durable_state": "fail"}, "has no majority"),
        ({"master_repl_offset": "0", "slave0": "ip=10.0.0.2,port=0,state=online"}, "it has started empty"),
        ({"master_repl_offset": "0", "slave0": "ip=10.0.0.2,port=7001,state=online", "cluster_state": "ok"}, None),
        ({"master_repl_offset": "0", "connected_slaves": "0", "db0": "keys=1"}, None),
    ],
)
def test_a_master_that_may_lack_its_data_is_refused(info: dict[str, str], doubt: str | None) -> None:
    rows = parse_nodes(f"{A} h:7000@1 myself,master - 0 0 1 connected 0-16383\n{B} h:7001@1 slave {A} 0 0 1 connected")
    state = MasterState(Address("h", 7000), {"role": "master", **info}, rows)
    if doubt is None:
        assert planned(state)
    else:
        with pytest.raises(InconsistentState, match=f"h:7000 may lack the keys of slots .*{doubt}"):
            planned(state)
