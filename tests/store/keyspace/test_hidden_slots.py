"""Tests of hidden slots: commands, expiry and eviction skip their keys. Also of the size of slots."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.gossip.nodes import ClusterHealth
from cluster.gossip.state import new_state
from cluster.slots.hashing import SLOT_COUNT, key_slot
from cluster.slots.migration_context import Size
from cluster.store.keyspace import hidden_slots
from cluster.store.keyspace.eviction import Evictor, Policy
from cluster.store.keyspace.expiry import Left, expire_due, is_due_before
from cluster.store.keyspace.field_expiry import expiring_hashes, has_expiring_fields
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.keyspace.slot_sizes import SAMPLES
from tests.support.examples import examples
from tests.support.fake_clock import UNIX_START_MS, FakeClock
from tests.support.servers import parse_info
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import Argument, decode

NOW_MS = UNIX_START_MS
TAGS = [b"{a}", b"{b}", b"{c}"]
A, B, C = (1 << key_slot(tag) for tag in TAGS)


def new_keyspace() -> Keyspace:
    keyspace = Keyspace(2, has_slots=True)
    keyspace.now_ms = NOW_MS
    return keyspace


def named(tag: bytes, count: int) -> list[bytes]:
    return [b"%b%d" % (tag, number) for number in range(count)]


def store(keyspace: Keyspace, keys: Iterable[bytes], at_ms: int | None = None, index: int = 0) -> None:
    for key in keys:
        keyspace.databases[index].load(key, b"x", at_ms)


def sweep(keyspace: Keyspace) -> None:
    assert expire_due(keyspace, 10**9) is Left.NOTHING
    assert not is_due_before(keyspace, keyspace.now_ms)


def ask(client: HarnessClient, *request: Argument) -> Any:
    return decode(client.ask(*request))


@pytest.fixture
def bench(still_time: FakeClock) -> Iterator[ServerHarness]:
    with ServerHarness(cluster_enabled=True, compatible_with="valkey-9.1") as harness:
        yield harness


@pytest.mark.slow
def test_commands_without_keys_show_no_hidden_key(bench: ServerHarness) -> None:
    keyspace, client = bench.server.keyspace, bench.connect()
    state = bench.server.cluster = new_state("a" * 40, 1)
    for slot in range(SLOT_COUNT):
        state.assign_slot(slot, state.myself)
    state.health = ClusterHealth.OK
    store(keyspace, named(b"{a}", 300), NOW_MS - 1)
    store(keyspace, [b"{a}stays", b"{b}stays"])
    store(keyspace, [b"{b}expires"], NOW_MS + 1000)
    keyspace.hide(A)
    visible, slot = [b"{b}expires", b"{b}stays"], key_slot(b"{a}")
    assert ask(client, "DBSIZE") == 2
    assert sorted(ask(client, "KEYS", "*")) == sorted(ask(client, "SCAN", 0, "COUNT", 1000)[1]) == visible
    assert sorted(ask(client, "CLUSTERSCAN", "0-{06S}-0", "COUNT", 1000)[1]) == visible
    assert {ask(client, "RANDOMKEY") for _ in range(50)} == set(visible)
    assert ",".join(client.ask("INFO", "keyspace").decode().split(",")[:2]).endswith("db0:keys=2,expires=1")
    assert ask(client, "CLUSTER", "COUNTKEYSINSLOT", slot) == 0
    assert ask(client, "CLUSTER", "GETKEYSINSLOT", slot, 9) == []
    assert sorted(ask(client, "CLUSTER", "GETKEYSINSLOT", "0-16383", 9)) == visible
    assert ask(client, "CLUSTER", "SLOT-STATS", "SLOTSRANGE", slot, slot) == [[slot, [b"key-count", 0]]]
    keyspace.hide(A | B)
    assert ask(client, "RANDOMKEY") is None
    assert "db0" not in parse_info(ask(client, "INFO", "keyspace"))
    assert len(keyspace.databases[0]) == 303


def test_the_fields_of_hidden_hashes_expire_when_their_slot_is_shown(bench: ServerHarness) -> None:
    keyspace, client = bench.server.keyspace, bench.connect()
    database = keyspace.databases[0]
    for key in [*named(b"{a}", 70), b"{b}", b"{c}"]:
        assert ask(client, "HSETEX", key, "PX", 100, "FIELDS", 1, "field", "text") == 1
    keyspace.hide(A | C)
    assert expiring_hashes(database) == 1
    keyspace.now_ms += 101
    sweep(keyspace)
    assert (len(database), expiring_hashes(database), has_expiring_fields(keyspace)) == (71, 0, True)
    keyspace.hide(C)
    assert is_due_before(keyspace, keyspace.now_ms + 1)
    sweep(keyspace)
    assert [key for key, _value in database.items()] == [b"{c}"]


keys = st.sampled_from([key for tag in TAGS for key in named(tag, 3)])
steps = st.one_of(
    st.tuples(st.just("set"), st.integers(0, 1), keys, st.none() | st.integers(1, 3)),
    st.tuples(st.just("set"), st.just(0), keys, st.just(1)),
    st.tuples(st.just("hide"), st.sets(st.sampled_from([A, B, C])).map(sum)),
    st.tuples(st.sampled_from(["sweep", "sweep", "sweep", "swap", "load", "flush"])),
)


@pytest.mark.slow
@settings(max_examples=examples(50))
@given(st.lists(steps, min_size=20, max_size=60))
def test_hidden_keys_keep_their_times_and_all_others_expire(history: list[Any]) -> None:
    keyspace, hidden = new_keyspace(), 0
    models: list[dict[bytes, int | None]] = [{}, {}]
    for name, *arguments in history:
        if name == "set":
            index, key, ahead_ms = arguments
            models[index][key] = ahead_ms and keyspace.now_ms + ahead_ms
            store(keyspace, [key], models[index][key], index)
        elif name == "hide":
            keyspace.hide(hidden := arguments[0])
        elif name == "swap":
            keyspace.databases[0].swap_contents(keyspace.databases[1])
            models.reverse()
        elif name == "load":
            loaded = Keyspace(1, has_slots=True, clock=keyspace.clock)
            for key, at_ms in models[0].items():
                store(loaded, [key], at_ms)
            keyspace.databases[0].swap_contents(loaded.databases[0])
        elif name == "flush":
            for each in keyspace.databases:
                each.clear()
            models = [{}, {}]
        else:
            keyspace.now_ms += 1
            sweep(keyspace)
            models = [
                {key: at for key, at in model.items() if not at or at >= keyspace.now_ms or hidden >> key_slot(key) & 1}
                for model in models
            ]
        for database, model in zip(keyspace.databases, models, strict=True):
            assert {key: database.expire_at(key) for key, _value in database.items()} == model
            times = [at_ms for key, at_ms in model.items() if not hidden >> key_slot(key) & 1]
            assert database.count_visible() == len(times)
            assert keyspace.hidden.count_visible_expiring(database.table) == len(times) - times.count(None)


def test_many_hidden_keys_that_expire_are_estimated_until_all_are_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hidden_slots, "KEYS_TO_COUNT", 100)
    keyspace = new_keyspace()
    store(keyspace, named(b"{a}", 100) + named(b"{b}", 100), NOW_MS + 1)
    store(keyspace, named(b"{c}", 100))
    keyspace.hide(A | B)
    assert [keyspace.hidden.count_visible_expiring(keyspace.databases[0].table) for _ in range(2)] == [50, 0]


@pytest.mark.slow
@pytest.mark.parametrize("policy", [policy for policy in Policy if policy is not Policy.NOEVICTION])
def test_eviction_takes_all_visible_keys_and_no_hidden_one(policy: Policy) -> None:
    keyspace = new_keyspace()
    evictor = Evictor(keyspace)
    evictor.follow(policy)

    def evict_all() -> set[bytes]:
        evicted = set()
        while (victim := evictor.choose(2)) is not None:
            assert victim[0].table.remove(victim[1])
            evicted.add(victim[1])
        return evicted

    store(keyspace, named(b"{a}", 300) + named(b"{c}", 100), NOW_MS + 1)
    keyspace.now_ms += 100_000
    store(keyspace, named(b"{b}", 3), NOW_MS + 200_000)
    store(keyspace, [b"{b}other"], NOW_MS + 200_000, index=1)
    evictor.choose(5)  # The table in C remembers candidates.
    keyspace.hide(A | C)
    assert evict_all() == {*named(b"{b}", 3), b"{b}other"}
    keyspace.hide(A)
    assert evict_all() == set(named(b"{c}", 100))
    keyspace.hide(0)
    assert len(evict_all()) == 300


def test_eviction_prefers_idle_keys_while_slots_are_hidden() -> None:
    keyspace = new_keyspace()
    evictor = Evictor(keyspace)
    evictor.follow(Policy.ALLKEYS_LRU)
    store(keyspace, [b"{a}", b"{b}idle"])
    keyspace.now_ms += 5000
    store(keyspace, [b"{b}new"])
    keyspace.hide(A)
    assert evictor.choose(64) == (keyspace.databases[0], b"{b}idle")


def test_the_size_of_slots_covers_all_databases() -> None:
    keyspace = new_keyspace()
    store(keyspace, named(b"{a}", 3) + named(b"{b}", 4))
    store(keyspace, named(b"{b}", 5), index=1)
    keyspace.hide(B)
    assert [keyspace.size_of(slots)[::2] for slots in (A, B, A | B)] == [(3, 1), (9, 2), (12, 2)]
    assert keyspace.size_of(C) == Size()


@pytest.mark.slow
@pytest.mark.parametrize("others", [0, 20 * SAMPLES])
@pytest.mark.parametrize("huge_key", [b"{a}huge", b"{c}huge"])
def test_the_estimate_of_bytes_is_not_misled_by_a_huge_key(huge_key: bytes, others: int) -> None:
    keyspace = new_keyspace()
    database = keyspace.databases[0]
    database.load(huge_key, bytes(5 << 20), None)
    store(keyspace, named(b"{c}", others))
    before = keyspace.table_bytes()
    for key in named(b"{a}", SAMPLES) + named(b"{b}", SAMPLES // 2):
        database.load(key, bytes(2000 if key.startswith(b"{a}") else 500), None)
    expected = keyspace.table_bytes() - before + (5 << 20 if huge_key == b"{a}huge" else 0)
    assert keyspace.size_of(A | B).memory_bytes == pytest.approx(expected, rel=0.25)
