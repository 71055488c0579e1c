"""How a node handles messages from outside its shard. test_takeover_cases.py has the cases."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.extensions.durability.lineage import AHEAD_MS, POLL_MS, REMEDIES, Lineage, is_unused, new_child, with_past
from cluster.extensions.durability.records import (
    NO_POSITION,
    FenceReason,
    MessageKind,
    Position,
    ShardConfig,
    ShardMessage,
    Slots,
)
from cluster.gossip.nodes import Node
from cluster.gossip.wire.messages import MessageType
from cluster.slots.ranges import SlotRange
from tests.extensions.durability.member_harness import (
    EARLIER,
    LATER,
    ME,
    POSITION,
    SHARD_CONFIG,
    SLOTS,
    TERM,
    A,
    B,
    MemberHarness,
    note,
    notes,
)
from tests.support.engines import TIMEOUT_MS, logged, node_id

E = node_id("e")
PARENT_ID = SHARD_CONFIG.shard_id
UNRELATED = ShardConfig(node_id("9"), (1, 1), "yes", (E,), SLOTS)
ENDED = SHARD_CONFIG._replace(mode="no")


def child(origin: Position = POSITION, members: tuple[str, ...] = (E,), letter: str = "2") -> ShardConfig:
    """Return a child of CHARTER. It has served if it has a second member."""
    return ShardConfig(node_id(letter), (TERM + 1, 1), "yes", members, SLOTS, ((PARENT_ID, origin),))


def my_child(origin: Position = POSITION, members: tuple[str, ...] = (ME,)) -> ShardConfig:
    return child(origin, members, "3")


class FakeCommits:
    """The two facts about marks that the lineage reads."""

    committed = SHARD_CONFIG.position[1]
    followed_ms = 0
    """The time of the last log marker that a majority has acknowledged."""

    def has_majority_since(self, since_ms: int) -> bool:
        return self.followed_ms >= since_ms


class Harness(MemberHarness):
    """A member that misses its master, and knows the node ``e`` outside its shard."""

    def __init__(self, shard_config: ShardConfig = SHARD_CONFIG, *local_node: str) -> None:
        super().__init__(shard_config)
        self.e, self.commits, self.misses_master = self.peer("e"), FakeCommits(), True
        self.lineage = Lineage(self.shard, self.commits, self.takeover, lambda: self.misses_master)
        for fact in local_node:
            _FACTS[fact](self)
        self.take()

    def lead(self) -> None:
        self.state.turn_into_master(self.myself)
        self.state.assign_slot(1, self.myself)
        self.shard.leads = True

    def gets(self, message: ShardMessage, sender: Node | None = None, *, is_known: bool = True) -> bool:
        """Bring a note of a node that claims the shard's slot. Return whether the lineage is done with the note."""
        sender = sender or self.e
        header = self.message(sender, MessageType.PING, slots=[1]).header
        return self.lineage.intercept(sender.link, sender if is_known else None, header, message)

    def replies_to_pre_vote(
        self, shard_config: ShardConfig, *, is_known: bool = True, is_manual: bool = False
    ) -> list[MessageKind]:
        self.gets(note(MessageKind.PRE_VOTE, shard_config, flag=is_manual), is_known=is_known)
        return [reply.kind for _, reply in notes(self.take())]

    @property
    def resolution(self) -> str:
        """The reason for which the node waits, or else whether it is in the shard of ``e``."""
        return self.lineage.status(self.now_ms) or ("joined" if self.myself.master is self.e else "stays")


_FACTS: dict[str, Any] = {
    "leads": Harness.lead,
    "resigned": lambda bench: setattr(bench.shard, "is_stepping_down", True),
    "unmarked": lambda bench: setattr(bench.shard, "position", (TERM, 0)),
    "uncommitted": lambda bench: setattr(bench.commits, "committed", 0),
    "led": lambda bench: setattr(bench, "misses_master", False),
    "left": lambda bench: bench.shard.leave(),
    "superseded": lambda bench: setattr(bench.shard, "fence_reason", FenceReason.SUPERSEDED),
    "removed": lambda bench: setattr(bench.shard, "fence_reason", FenceReason.REMOVED),
    "dropped": lambda bench: bench.shard.distrust_data(),
    "nowhere": lambda bench: setattr(bench.shard, "position", NO_POSITION),
    "empty": lambda bench: bench.data.slots_with_keys.clear(),
    "foreign": lambda bench: setattr(bench.state, "has_foreign_data", True),
    "loading": Harness.begin_load,
}
"""The changes of a bench that the tables below name."""


# -- shard configurations -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "change", [{}, {"parents": ()}, {"members": (E, B)}, {"removed": (B,)}, {"mode": "no"}], ids=str
)
def test_only_a_durable_child_that_has_never_had_a_second_member_is_unused(change: dict[str, Any]) -> None:
    assert is_unused(child()._replace(**change)) is (not change)


@pytest.mark.parametrize(
    ("local_node", "origin"),
    [("", POSITION), ("dropped", (0, 1)), ("dropped empty", NO_POSITION), ("dropped foreign", NO_POSITION)],
)
def test_a_child_names_only_the_position_whose_data_its_founder_has(local_node: str, origin: Position) -> None:
    assert new_child(Harness(SHARD_CONFIG, *local_node.split()).shard, SLOTS).parents == ((PARENT_ID, origin),)


def test_a_child_that_has_never_served_is_no_parent() -> None:
    assert new_child(Harness(my_child(EARLIER)).shard, SLOTS).parents == ((PARENT_ID, EARLIER),)


@pytest.mark.parametrize(
    ("old", "slot", "parent_ids", "removed"),
    [
        pytest.param(my_child()._replace(mode="no"), 1, [node_id("3"), PARENT_ID], (B,), id="an ended child"),
        pytest.param(ENDED, 1, [], (B,), id="an ended shard without a takeover"),
        pytest.param(ENDED, 2, [], (), id="other slots"),
        pytest.param(SHARD_CONFIG, 1, [], (), id="a shard that goes on elsewhere"),
    ],
)
def test_a_shard_that_begins_anew_with_the_same_slots_keeps_its_past(
    old: ShardConfig, slot: int, parent_ids: list[str], removed: tuple[str, ...]
) -> None:
    shard = Harness(old._replace(removed=(B,)), "left").shard

    first = with_past(shard, UNRELATED._replace(slots=Slots((SlotRange(slot, slot),))))

    assert (list(dict(first.parents)), first.removed) == (parent_ids, removed)


# -- notes that the lineage passes on -------------------------------------------------------------


@pytest.mark.parametrize(
    ("local_node", "message", "is_known", "is_done"),
    [
        pytest.param("", note(MessageKind.LEADER), True, False, id="of its own shard"),
        pytest.param("", note(MessageKind.LEADER, UNRELATED), True, False, id="of an unrelated shard"),
        pytest.param("left", note(MessageKind.LEADER, child()), True, False, id="outside a shard"),
        pytest.param("", note(MessageKind.LEADER), False, True, id="of an unknown node"),
        pytest.param("", note(MessageKind.REQUEST_VOTE, child()), True, True, id="of a child's candidate"),
        pytest.param("superseded", note(MessageKind.REQUEST_VOTE), True, True, id="on a stopped node"),
    ],
)
def test_no_election_sees_a_message_of_an_unknown_node_or_a_related_shard_or_on_a_fenced_node(
    local_node: str, message: ShardMessage, is_known: bool, is_done: bool
) -> None:
    bench = Harness(SHARD_CONFIG, *local_node.split())

    assert bench.gets(message, is_known=is_known) is is_done
    assert bench.take() == []


@pytest.mark.parametrize(
    ("message", "is_outsider"),
    [
        (note(MessageKind.NOT_MEMBER), True),
        (note(MessageKind.LEADER, child(EARLIER)), True),
        (note(MessageKind.LEADER, UNRELATED), False),
    ],
)
def test_an_initiator_does_not_wait_for_a_member_that_has_left_or_leads_a_poorer_child(
    message: ShardMessage, is_outsider: bool
) -> None:
    bench = Harness(SHARD_CONFIG._replace(members=(A, ME)))
    bench.state.remove_node(bench.b)
    bench.state.remove_node(bench.e)
    bench.request_takeover()
    bench.takeover.decide()

    bench.gets(message, bench.a)

    assert bench.takeover.decide() is is_outsider


# -- polls ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("local_node", "is_known", "replies"),
    [
        ("leads", True, [MessageKind.LEADER]),
        ("leads", False, [MessageKind.REMOVED]),
        ("leads unmarked", True, []),
        ("", True, []),
    ],
)
def test_only_a_master_with_a_marker_calls_a_node_of_its_parent(
    local_node: str, is_known: bool, replies: list[MessageKind]
) -> None:
    assert Harness(my_child(), *local_node.split()).replies_to_pre_vote(SHARD_CONFIG, is_known=is_known) == replies


@pytest.mark.parametrize(("local_node", "replies"), [("leads left", [MessageKind.OUTDATED]), ("left", [])])
def test_only_the_master_of_an_ended_child_tells_a_node_of_the_parent(
    local_node: str, replies: list[MessageKind]
) -> None:
    assert Harness(my_child()._replace(mode="no"), *local_node.split()).replies_to_pre_vote(SHARD_CONFIG) == replies


def test_a_master_that_has_only_left_a_child_does_not_say_that_it_has_ended() -> None:
    assert Harness(my_child(), "leads", "left").replies_to_pre_vote(SHARD_CONFIG) == []


@pytest.mark.parametrize(
    ("shard_config", "local_node", "is_known", "replies"),
    [
        pytest.param(SHARD_CONFIG._replace(removed=(E,)), "leads", False, [MessageKind.REMOVED], id="removed"),
        pytest.param(
            ENDED._replace(removed=(E,)), "leads left", False, [MessageKind.REMOVED], id="removed before the end"
        ),
        pytest.param(SHARD_CONFIG._replace(removed=(E,)), "leads uncommitted", False, [], id="not committed"),
        pytest.param(SHARD_CONFIG._replace(removed=(E,)), "leads", True, [], id="still known"),
        pytest.param(
            SHARD_CONFIG._replace(removed=(E,)), "left", False, [MessageKind.NOT_MEMBER], id="the receiver has left"
        ),
        pytest.param(SHARD_CONFIG, "leads", False, [], id="never a member"),
    ],
)
def test_a_forgotten_member_hears_of_its_committed_removal(
    shard_config: ShardConfig, local_node: str, is_known: bool, replies: list[MessageKind]
) -> None:
    assert (
        Harness(shard_config, *local_node.split()).replies_to_pre_vote(SHARD_CONFIG, is_known=is_known, is_manual=True)
        == replies
    )


def test_a_master_proves_its_majority_with_a_marker_that_is_later_than_the_childs_first_pre_vote_and_recent() -> None:
    bench = Harness(SHARD_CONFIG, "leads")
    bench.commits.followed_ms = bench.now_ms - 1
    assert bench.replies_to_pre_vote(child()) == []

    bench.commits.followed_ms = bench.now_ms
    bench.wait(TIMEOUT_MS)
    assert bench.replies_to_pre_vote(child()) == [MessageKind.STILL_LEADER]
    bench.wait(1)
    assert bench.replies_to_pre_vote(child()) == []


@pytest.mark.parametrize("shard_config", [SHARD_CONFIG, UNRELATED])
def test_only_a_child_gets_the_proof_of_a_majority(shard_config: ShardConfig) -> None:
    bench = Harness(SHARD_CONFIG, "leads")
    bench.commits.followed_ms = bench.now_ms

    assert bench.replies_to_pre_vote(shard_config) == []


@pytest.mark.parametrize(
    ("local_node", "asker", "replies"),
    [
        pytest.param("superseded", SHARD_CONFIG, [MessageKind.STATUS], id="stopped"),
        pytest.param("dropped", SHARD_CONFIG, [], id="the election answers"),
        pytest.param("left", SHARD_CONFIG, [MessageKind.NOT_MEMBER], id="in no shard"),
        pytest.param("", UNRELATED, [MessageKind.NOT_MEMBER], id="in an unrelated shard"),
        pytest.param("dropped", child(), [MessageKind.NOT_MEMBER], id="in a related shard, without data"),
        pytest.param("superseded", child(), [], id="in a related shard, with data"),
    ],
)
def test_a_node_tells_an_initiator_that_it_is_an_outsider_only_if_it_has_none_of_the_shards_data(
    local_node: str, asker: ShardConfig, replies: list[MessageKind]
) -> None:
    bench = Harness(SHARD_CONFIG, *local_node.split())

    assert bench.replies_to_pre_vote(asker, is_manual=True) == replies
    assert bench.replies_to_pre_vote(asker) == [], "only an ordered poll gets this answer"


def test_only_a_pre_vote_gets_an_answer() -> None:
    bench = Harness(my_child(), "leads")

    bench.gets(note(MessageKind.OUTDATED))

    assert bench.take() == []


# -- a call of a child or a sibling ---------------------------------------------------------------


@pytest.mark.parametrize(
    ("local_node", "message", "resolution"),
    [
        ("", note(MessageKind.LEADER, child()), "joined"),
        ("", note(MessageKind.LEADER, child(EARLIER)), "ahead"),
        ("", note(MessageKind.LEADER, child(EARLIER, (E, B))), "superseded"),
        ("", note(MessageKind.REMOVED, child()), "removed"),
        ("", note(MessageKind.OUTDATED, child()), "stays"),
        ("loading", note(MessageKind.LEADER, child()), "stays"),
        ("led", note(MessageKind.LEADER, child()), "stays"),
        ("led superseded", note(MessageKind.LEADER, child()), "joined"),
        ("leads", note(MessageKind.LEADER, child()), "stays"),
        ("leads resigned led", note(MessageKind.LEADER, child()), "joined"),
        ("nowhere", note(MessageKind.LEADER, child(NO_POSITION)), "ahead"),
    ],
)
def test_a_node_of_the_parent_joins_a_child_only_without_a_master_and_without_more_data(
    local_node: str, message: ShardMessage, resolution: str
) -> None:
    bench = Harness(SHARD_CONFIG, *local_node.split())

    is_done = bench.gets(message)

    assert bench.resolution == resolution
    assert (bench.shard.shard_config == message.shard_config) is (resolution == "joined")
    assert is_done is (resolution != "joined"), "a node that has joined follows the call"


def test_a_node_follows_its_own_master_into_a_child() -> None:
    bench = Harness(SHARD_CONFIG, "led")

    bench.gets(note(MessageKind.LEADER, child(members=(A,))), bench.a)

    assert bench.shard.shard_config == child(members=(A,))


def test_a_grandchild_has_served_even_with_one_member() -> None:
    bench = Harness()

    bench.gets(note(MessageKind.LEADER, child()._replace(parents=((node_id("4"), LATER), (PARENT_ID, EARLIER)))))

    assert bench.resolution == "superseded"


def test_a_node_that_joins_an_ended_child_ends_its_durable_writes() -> None:
    bench = Harness()

    assert bench.gets(note(MessageKind.OUTDATED, child()._replace(mode="no")))

    assert (bench.resolution, bench.shard.is_active, bench.shard.wanted_mode) == ("joined", False, "no")


@pytest.mark.parametrize(
    ("local_node", "origin", "keeps_order"),
    [("led", POSITION, True), ("", EARLIER, True), ("loading", POSITION, False)],
)
def test_a_call_ends_the_command_to_take_over_unless_the_node_has_the_better_right(
    local_node: str, origin: Position, keeps_order: bool
) -> None:
    bench = Harness(SHARD_CONFIG, *local_node.split())
    bench.request_takeover()

    bench.gets(note(MessageKind.LEADER, child(origin)))

    assert bench.has_order is keeps_order


def test_a_node_is_ahead_while_the_poorer_child_calls_and_logs_that_once() -> None:
    bench = Harness()
    assert bench.lineage.status(0) == ""

    bench.gets(note(MessageKind.LEADER, child(EARLIER)))
    assert len(logged(bench.take())) == 1
    bench.wait(AHEAD_MS - 1)
    bench.gets(note(MessageKind.LEADER, child(EARLIER)))
    assert logged(bench.take()) == []

    assert [bench.lineage.status(bench.now_ms + age_ms) for age_ms in (AHEAD_MS - 1, AHEAD_MS)] == ["ahead", ""]


@pytest.mark.parametrize(
    ("founder", "local_node", "resolution"),
    [
        (ME, "empty", "stays"),
        (ME, "empty dropped", "joined"),
        (A, "empty", "joined"),
        (A, "empty led", "stays"),
        (A, "", "superseded"),
    ],
)
def test_a_node_of_the_richer_sibling_stays_as_its_founder_or_with_a_master_and_keeps_its_keys_otherwise(
    founder: str, local_node: str, resolution: str
) -> None:
    bench = Harness(my_child(LATER, (founder,)), *local_node.split())

    bench.gets(note(MessageKind.LEADER, child()))

    assert bench.resolution == resolution


# -- a parent that lives --------------------------------------------------------------------------


def test_a_child_asks_the_master_of_its_parent_for_a_proof() -> None:
    bench = Harness(my_child(), "leads")

    bench.gets(note(MessageKind.LEADER))

    assert [(letter, pre_vote.kind) for letter, pre_vote in notes(bench.take())] == [("e", MessageKind.PRE_VOTE)]
    assert bench.shard.leads


def test_a_child_that_has_served_stops_beside_a_parent_that_lives() -> None:
    bench = Harness(my_child(members=(ME, B)), "leads")

    bench.gets(note(MessageKind.STILL_LEADER))

    assert (bench.resolution, bench.shard.leads, bench.shard.has_data) == ("superseded", False, True)
    assert bench.state.owners[1] is bench.e


@pytest.mark.parametrize(("term", "voted_for"), [(TERM, ME), (TERM + 1, "")])
def test_an_unused_child_returns_to_its_parent_and_gives_no_second_vote_in_its_last_term(
    term: int, voted_for: str
) -> None:
    bench, parent = Harness(my_child(), "leads"), SHARD_CONFIG._replace(position=(term, 1))

    bench.gets(note(MessageKind.STILL_LEADER, parent, term=term))

    assert (bench.resolution, bench.shard.shard_config) == ("joined", parent)
    assert (bench.shard.term, bench.shard.voted_for) == (term, voted_for)


# -- removed and stopped nodes --------------------------------------------------------------------


@pytest.mark.parametrize(
    ("local_node", "shard_config", "resolution"),
    [
        pytest.param("led", SHARD_CONFIG._replace(removed=(ME,)), "removed", id="its own shard"),
        pytest.param("", SHARD_CONFIG._replace(removed=(B,)), "stays", id="another member"),
        pytest.param("", SHARD_CONFIG._replace(removed=(ME,), position=(TERM, 0)), "stays", id="an outdated charter"),
        pytest.param("", UNRELATED._replace(removed=(ME,)), "removed", id="a shard that has begun anew"),
        pytest.param("led", UNRELATED._replace(removed=(ME,), position=LATER), "stays", id="beside a master"),
    ],
)
def test_a_node_stops_when_it_hears_of_its_removal(local_node: str, shard_config: ShardConfig, resolution: str) -> None:
    bench = Harness(SHARD_CONFIG, *local_node.split())

    assert bench.gets(note(MessageKind.REMOVED, shard_config))
    assert bench.resolution == resolution


@pytest.mark.parametrize(
    ("fence_reason", "message", "goes_on"),
    [
        ("superseded", note(MessageKind.LEADER), True),
        ("superseded", note(MessageKind.LEADER, term=TERM - 1), False),
        ("superseded", note(MessageKind.LEADER, UNRELATED), False),
        ("superseded", note(MessageKind.OUTDATED, ENDED), False),
        ("removed", note(MessageKind.OUTDATED, ENDED), True),
        ("removed", note(MessageKind.OUTDATED), False),
        ("removed", note(MessageKind.REQUEST_VOTE, ENDED), False),
    ],
)
def test_a_fenced_node_goes_on_at_the_call_of_its_shard_and_a_removed_one_at_the_end_too(
    fence_reason: str, message: ShardMessage, goes_on: bool
) -> None:
    bench = Harness(SHARD_CONFIG, fence_reason)

    assert bench.gets(message) is not goes_on
    assert bench.resolution == ("stays" if goes_on else fence_reason)


def test_a_fenced_node_acts_again_only_for_another_reason_or_another_master() -> None:
    bench, removal = Harness(), note(MessageKind.REMOVED, SHARD_CONFIG._replace(removed=(ME,)))
    bench.gets(note(MessageKind.LEADER, child(EARLIER, (E, B))))

    bench.gets(removal)
    assert bench.resolution == "removed"
    bench.take()
    bench.gets(removal)
    assert bench.take() == []
    bench.gets(removal, bench.b)
    assert bench.myself.master is bench.b


@pytest.mark.parametrize(("local_node", "counts"), [("superseded", [2, 0, 2]), ("", [0, 0, 0])])
def test_only_a_fenced_node_polls_its_members_at_intervals(local_node: str, counts: list[int]) -> None:
    bench = Harness(SHARD_CONFIG, *local_node.split())
    bench.ctx.hooks.on_tick.append(bench.lineage.tick)

    assert [len(notes(bench.step(after_ms))) for after_ms in (0, POLL_MS - 1, 1)] == counts


@pytest.mark.parametrize(
    ("local_node", "is_takeover", "error"),
    [
        ("", True, ""),
        ("removed", True, f"ERR {REMEDIES[FenceReason.REMOVED]}"),
        ("superseded", False, f"ERR {REMEDIES[FenceReason.SUPERSEDED]}"),
    ],
    ids=["a member", "removed", "superseded"],
)
def test_a_fenced_node_refuses_a_failover(local_node: str, is_takeover: bool, error: str) -> None:
    assert Harness(SHARD_CONFIG, *local_node.split()).lineage.objection(is_takeover) == error


@pytest.mark.parametrize("other_part", ["calls", "has stopped calling", "has no link", "is forgotten"])
def test_a_superseded_node_may_take_over_only_when_the_other_part_is_unresponsive(other_part: str) -> None:
    bench = Harness()
    bench.gets(note(MessageKind.LEADER, child(EARLIER, (E, B))))
    bench.wait(2 * POLL_MS)
    match other_part:
        case "has stopped calling":
            bench.wait(1)
        case "has no link":
            bench.e.link = None
        case "is forgotten":
            bench.state.remove_node(bench.e)

    error = bench.lineage.objection(True)

    assert error.partition(":")[0] == (f"ERR No takeover while node {E} answers" if other_part == "calls" else "")
