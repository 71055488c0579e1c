"""The rule *same moment*: a match of a counter that clients increment must not hide a difference."""

import random

import attrs
import pytest

from cluster.admin.comparing.pairs import Pair, ReplicatedPair
from cluster.admin.comparing.sides import Reading
from tests.admin.cluster_model import ModelCluster
from tests.admin.comparing.scripted_sides import ScriptedSide, text
from tests.admin.fake_user import person_at


@attrs.define
class Stream:
    """A replication stream of increments. Between any two commands, it may grow, and its replicas may advance."""

    rng: random.Random
    length: int = 10


@attrs.define(eq=False)
class CountingNode:
    """A node whose counter is its replication offset plus ``error``."""

    stream: Stream
    is_master: bool
    error: int = 0
    applied: int = 0
    name = "node"
    surveys = ()

    def offset(self):
        stream = self.stream
        stream.length += stream.rng.choice((0, 0, 1))
        self.applied = stream.length if self.is_master else stream.rng.randint(self.applied, stream.length)
        return self.applied

    def read_with_offsets(self, _database, keys):
        first, value, last = self.offset(), self.offset() + self.error, self.offset()
        return Reading(dict.fromkeys(keys, text(value)), first, last)


@attrs.define(eq=False)
class ListedNode:
    """A node whose reads find these offsets, with a counter of the same value."""

    offsets: list[int]
    is_master: bool
    name = "node"
    surveys = ()

    def offset(self):
        return 0

    def read_with_offsets(self, _database, keys):
        offset = self.offsets.pop(0)
        return Reading(dict.fromkeys(keys, text(offset)), offset, offset)


def matches(pair, looks):
    found = (look for _ in range(looks) for look in pair.looks([(0, [b"k"])], rereads=True))
    return sum(not look.changing and look.source == look.target for look in found)


@pytest.mark.parametrize("error", [-2, -1, 0, 1, 2])
@pytest.mark.parametrize("masters", [(True, False), (False, True), (False, False)], ids=str)
def test_hot_counter_of_a_replica_matches_only_if_it_is_right(masters, error):
    stream = Stream(random.Random(1))
    source, target = CountingNode(stream, masters[0]), CountingNode(stream, masters[1], error)

    assert bool(matches(ReplicatedPair(person_at(ModelCluster()).context, source, target), 150)) is (error == 0)


@pytest.mark.parametrize(("master", "replica"), [([5], [3, 4, 5]), ([5, 7], [7])], ids=["first read", "second read"])
def test_hot_counter_matches_at_a_common_offset(master, replica):
    nodes = ListedNode(replica, is_master=False), ListedNode(master, is_master=True)

    assert matches(ReplicatedPair(person_at(ModelCluster()).context, *nodes), 1)


@pytest.mark.parametrize(("value_bytes", "read_ahead"), [(1, 16), (8 << 20, 2)])
def test_lagging_replica_is_read_once_for_each_batch_while_the_master_is_read_ahead(value_bytes, read_ahead):
    context, lag_ms, reads, state = person_at(ModelCluster()).context, 1000, [], (bytes(value_bytes), -1)

    class TimedNode(ListedNode):
        def offset(self):
            return context.now_ms() - (0 if self.is_master else lag_ms)

        def read_with_offsets(self, _database, keys):
            reads.append(self.is_master)
            return Reading(dict.fromkeys(keys, state), self.offset(), self.offset())

    pair, began_ms = ReplicatedPair(context, TimedNode([], True), TimedNode([], False)), context.now_ms()

    looks = list(pair.looks([(0, [b"k"])] * 2 * read_ahead))

    assert len(looks) == reads.count(False) == 2 * read_ahead and not any(look.changing for look in looks)
    assert reads.index(False) == read_ahead
    assert context.now_ms() - began_ms < 3 * lag_ms


@pytest.mark.parametrize("error", [-1, 0, 1])
def test_hot_counter_of_an_independent_server_matches_only_if_it_is_right(error):
    stream = Stream(random.Random(1))
    clock = CountingNode(stream, is_master=True).offset

    pair = Pair(ScriptedSide(text, clock), ScriptedSide(lambda count: text(count + error), clock))

    assert bool(matches(pair, 150)) is (error == 0)


def test_sides_are_read_only_once_if_one_of_them_has_no_writes():
    reads = []
    source = ScriptedSide(lambda _: reads.append(1) or text(1), lambda: 0)

    assert matches(Pair(source, ScriptedSide(lambda _: text(1), lambda: 0, is_written=False)), 1) == len(reads) == 1
