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


def matches(pair, looks):
    found = (pair.read(0, [b"k"]) for _ in range(looks))
    return sum(not look.changing and look.source == look.target for look in found)


@pytest.mark.parametrize("error", [-2, -1, 0, 1, 2])
@pytest.mark.parametrize("masters", [(True, False), (False, True), (False, False)], ids=str)
def test_hot_counter_of_a_replica_matches_only_if_it_is_right(masters, error):
    stream = Stream(random.Random(1))
    source, target = CountingNode(stream, masters[0]), CountingNode(stream, masters[1], error)

    assert bool(matches(ReplicatedPair(person_at(ModelCluster()).context, source, target), 150)) is (error == 0)


def test_hot_counter_that_changes_with_every_round_trip_matches_at_a_common_offset():
    class Trailing(CountingNode):
        def read_with_offsets(self, _database, keys):
            self.stream.length += 1
            offset = self.stream.length - (0 if self.is_master else 3)
            return Reading(dict.fromkeys(keys, text(offset)), offset, offset)

    stream = Stream(random.Random(1))

    assert matches(
        ReplicatedPair(person_at(ModelCluster()).context, Trailing(stream, False), Trailing(stream, True)), 1
    )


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
