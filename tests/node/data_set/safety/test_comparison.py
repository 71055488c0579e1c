"""The comparisons of a snapshot file with the node's memory, and with the other shards."""

from __future__ import annotations

import pytest

from cluster.base import clock
from cluster.node.data_set.safety import samples
from cluster.node.data_set.safety.comparison import ANSWER_S, Comparison, DataUnavailable
from cluster.node.data_set.safety.samples import Match
from cluster.slots.hashing import key_slot
from tests.node.data_set.harness import REPLICA, Home, snapshot
from tests.support.situations import Facts, rows


def count(home: Home, content: bytes) -> tuple[int, int]:
    """Return the number of keys in a snapshot, and that of the missing ones."""
    (home.path / "kept").write_bytes(content)
    with (home.path / "kept").open("rb") as file, Comparison(home.server) as comparison:
        return home.run(comparison.of_file, file)


def test_missing_keys_of_a_safety_snapshot_are_counted_by_database_and_without_expired_ones(home: Home) -> None:
    home.create(keys="a b")

    counts = [count(home, snapshot("a b c", database=number)) for number in (0, 15, 16, 17)]
    assert counts == [(3, 1), (3, 3), (3, 3), (3, 3)]
    for left_ms, missing in ((-1, 1), (0, 1), (1, 2)):
        expiry = b"\xfc" + (clock.unix_ms() + left_ms).to_bytes(8, "little")
        assert count(home, snapshot("x y").replace(b"\0\x40\1x", expiry + b"\0\x40\1x")) == (2, missing)


@pytest.mark.parametrize(
    "facts", [REPLICA, {"loader.progress": 1}, {"replication.state.awaits_election": True}], ids=rows
)
def test_missing_keys_are_not_counted_by_a_node_without_the_present_data(home: Home, facts: Facts) -> None:
    home.create(facts)

    with pytest.raises(DataUnavailable):
        count(home, snapshot("a"))


def join(home: Home, selected: object, counts: dict[bytes, object]) -> None:
    """Give the key ``own`` to this node's shard, and the others to a master with these replies to EXISTS."""
    home.create(keys="own")
    cluster = home.join(slots=[key_slot(b"own")])
    cluster.peer("a", slots=map(key_slot, counts))
    home.peers[6379] = lambda command: selected if command[0] == b"SELECT" else counts[command[1]]


@pytest.mark.parametrize(("database", "selected", "missing"), [(0, Exception(), 2), (1, b"OK", 3), (1, Exception(), 4)])
def test_keys_of_other_shards_are_looked_up_at_their_master(home: Home, database: int, selected, missing: int) -> None:
    join(home, selected, {b"kept": 1, b"lost": 0})

    assert count(home, snapshot("own kept lost unserved", database=database)) == (4, missing)
    assert [link.is_closed for *_, link in home.links] == [True]


@pytest.mark.parametrize(("reply", "text"), [(None, "does not answer"), (Exception("MOVED"), "answers 'MOVED'")])
def test_missing_keys_are_not_counted_if_a_master_gives_no_number(home: Home, reply: object, text: str) -> None:
    join(home, b"OK", {b"key": reply})

    with pytest.raises(ConnectionError, match=text):
        count(home, snapshot("key"))
    assert home.took_s == (0 if reply else ANSWER_S)


@pytest.mark.parametrize(
    ("content", "limits", "match", "is_same"),
    [
        (snapshot("a b c"), {}, Match.ALL, True),
        (snapshot("a b"), {}, Match.ALL, False),
        (snapshot("a b c d"), {}, Match.NO, False),
        (snapshot("x b c"), {}, Match.NO, False),
        (snapshot("a b c").replace(b"a\1v", b"a\1w"), {}, Match.NO, False),
        (snapshot("a b c").replace(b"c\1v", b"c\1u"), {}, Match.NO, False),
        (snapshot("a b c")[:-9], {}, Match.NO, False),
        (snapshot("a b c")[:-1] + b"\1", {}, Match.ALL, True),
        (snapshot("a b c"), {"SAMPLE_BYTES": 10}, Match.SAMPLE, True),
    ],
    ids=["same", "part", "more", "other key", "greater", "smaller", "truncated", "checksum", "sample"],
)
def test_snapshot_matches_the_data_if_its_values_are_there_and_a_sample_needs_equal_sizes(
    home: Home, content: bytes, limits: Facts, match: Match, is_same: bool
) -> None:
    keyspace, path = home.create(keys="a b c").keyspace, home.path / "kept"
    path.write_bytes(content)
    for name, value in limits.items():
        home.patch.setattr(samples, name, value)

    assert (samples.compare(str(path), keyspace), samples.has_same_data(str(path), keyspace)) == (match, is_same)


@pytest.mark.parametrize(("keys", "match"), [(10, Match.ALL), (11, Match.SAMPLE), (15, Match.SAMPLE)])
def test_start_compares_only_a_sample_of_a_snapshot_with_many_keys(home: Home, keys: int, match: Match) -> None:
    names = " ".join(f"k{number}" for number in range(keys))
    (home.path / "kept").write_bytes(snapshot(names))
    home.patch.setattr(samples, "SAMPLE_KEYS", 10)

    assert samples.compare(f"{home.path}/kept", home.create(keys=names).keyspace) is match
    home.write("more")
    assert (samples.compare(f"{home.path}/kept", home.server.keyspace) is Match.NO) is (match is Match.SAMPLE)
    assert samples.compare(f"{home.path}/absent", home.server.keyspace) is Match.NO
