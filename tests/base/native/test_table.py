"""Tests of the table of keys: the one in C does what its reference in table.py does."""

from __future__ import annotations

import os
import random
import resource
import tracemalloc
from collections import Counter
from collections.abc import Callable
from types import ModuleType
from typing import Any
from unittest.mock import Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.base.errors import DeepDamage, RdbError
from cluster.base.native import table as reference
from cluster.slots.hashing import key_slot
from cluster.store.keyspace import packed
from cluster.store.keyspace.lists import ListValue
from tests.support import c_modules
from tests.support.allocations import call_with_failure
from tests.support.costs import traced_memory
from tests.support.examples import examples

NOW_MS = 1_700_000_000_000
MINUTE_MS = 60_000
MAPPED_KEYS = 70_000
"""Enough for arrays above 256 kB, also with 32-bit pointers."""
LIST = ListValue.of([b"1"])
KEYS = [b"", b"\0", b"x" * 3000, *(b"%d" % number for number in range(40)), *(b"{tag}%d" % n for n in range(9))]
VALUES = [b"", b"text", b"x" * 900, b"y" * 5000, 0, -(2**63), 2**63, LIST, bytearray(b"z")]

keys = st.sampled_from(KEYS)
times = st.integers(-500, 5000).map(lambda ms: NOW_MS + ms)
places = st.tuples(st.integers(0, 60), st.integers(1, 20))
calls = st.one_of(
    st.tuples(st.just("put"), st.tuples(keys, st.sampled_from(VALUES)) | st.tuples(keys, st.just(b"v"), st.booleans())),
    st.tuples(st.just("replace"), st.tuples(keys, st.sampled_from(VALUES))),
    st.tuples(st.just("set_expiry"), st.tuples(keys, times)),
    st.tuples(st.just("set_use"), st.tuples(keys, st.sampled_from([None, 7000]), st.sampled_from([None, 99]))),
    st.tuples(
        st.sampled_from(
            ["peek", "look", "read", "remove", "__contains__", "expire_at", "persist", "idle_ms", "frequency"]
        ),
        st.tuples(keys),
    ),
    st.tuples(st.sampled_from(["park", "remove_simple"]), st.tuples(keys)),
    st.just(("unpark", (len(KEYS),))),
    st.tuples(st.just("drain"), st.tuples(st.integers(0, 5))),
    st.just(("scan", (2**64 - 1, 2**63 - 1))),
    st.tuples(st.just("scan"), st.tuples(st.integers(0, 16).map(lambda part: part << 26), st.integers(1, 20))),
    st.tuples(st.just("part"), places),
    st.tuples(st.just("of_type"), st.tuples(st.just(KEYS), st.sampled_from([b"string", b"list", b"set"]), st.just(0))),
    st.just(("expired_among", (KEYS,))),
    st.tuples(
        st.just("keys_with"), st.tuples(st.sampled_from([b"", b"\0", b"1", b"}3", b"xx"]), *[st.integers(0, 9)] * 2)
    ),
    st.tuples(st.just("now_ms"), times),
)


def new(module: Any, *, has_slots: bool = False, counts_uses: bool = False) -> tuple[Any, Any]:
    """Return a clock and a table, of the reference or of the module in C."""
    clock = module.KeyClock(1)
    clock.now_ms = NOW_MS
    clock.counts_uses = counts_uses
    return clock, module.Table(clock, has_slots)


@pytest.fixture(scope="module")
def compiled() -> ModuleType:
    return c_modules.compiled_kernel()


@pytest.fixture(params=["Python", "C"])
def module(request: pytest.FixtureRequest) -> Any:
    return reference if request.param == "Python" else request.getfixturevalue("compiled")


@given(st.lists(calls, max_size=200), st.booleans(), st.booleans())
def test_both_tables_do_the_same(compiled: ModuleType, steps: list[Any], has_slots: bool, counts_uses: bool) -> None:
    both = [new(module, has_slots=has_slots, counts_uses=counts_uses) for module in (reference, compiled)]
    for clock, _table in both:
        clock.log_factor = 0  # Each use then counts, so that nothing is random.
    for name, arguments in steps:
        results: list[Any] = []
        for clock, table in both:
            if name == "now_ms":
                clock.begin_command()
                clock.now_ms = arguments // 100 * 100
            else:
                results.append(getattr(table, name)(*arguments))
            if results and results[-1] in (reference.EXPIRED, compiled.EXPIRED):
                results[-1] = "expired"
            results.append((len(table), table.expiring, table.soonest_ms, table.due() is None))
        middle = len(results) // 2
        assert results[:middle] == results[middle:]
        assert list(map(type, results[:middle])) == list(map(type, results[middle:]))
    if has_slots:
        for slot in set(map(key_slot, KEYS)):
            first, second = (table for _clock, table in both)
            assert first.slot_size(slot) == second.slot_size(slot)
            assert first.slot_keys(slot, 3) == second.slot_keys(slot, 3)
            assert first.slots_part([slot, 0], 0, 0) == second.slots_part([slot, 0], 0, 0)


few_keys = st.sampled_from(KEYS[-14:])
slot_calls = st.one_of(
    st.tuples(st.just("set_expiry"), st.tuples(few_keys, times)),
    st.tuples(st.just("put"), st.tuples(few_keys, st.sampled_from(VALUES), st.booleans())),
    st.tuples(st.sampled_from(["park", "remove", "persist"]), st.tuples(few_keys)),
    st.tuples(st.just("park"), st.tuples(few_keys)),
    st.just(("unpark", (len(KEYS),))),
    st.tuples(st.just("count_by_slot"), st.tuples(st.booleans())),
    st.tuples(st.just("slot_expiring"), st.tuples(few_keys.map(key_slot), st.booleans())),
    st.tuples(st.just("slot_sizes"), st.tuples(st.lists(few_keys.map(key_slot), max_size=3))),
    st.tuples(st.just("drain_slot"), st.tuples(few_keys.map(key_slot), st.integers(0, 3))),
)


@settings(max_examples=examples(50))
@given(st.lists(slot_calls, min_size=20, max_size=100))
def test_both_tables_park_keys_and_count_them_by_slot(compiled: ModuleType, steps: list[Any]) -> None:
    tables = [new(module, has_slots=True)[1] for module in (reference, compiled)]
    for table in tables:
        for number, key in enumerate(KEYS):
            table.put(key, b"v")
            table.set_expiry(key, NOW_MS + 99 * (number * 7 % len(KEYS)))
        table.count_by_slot(True)
    parked: set[bytes] = set()
    for name, arguments in steps:
        assert getattr(tables[0], name)(*arguments) == getattr(tables[1], name)(*arguments)
        expiries = tables[0].part(0, len(KEYS))[1]
        parked = set() if name == "unpark" else (parked | {arguments[0]} if name == "park" else parked) & set(expiries)
        for table in tables:
            assert table.part(0, len(KEYS))[1] == expiries
            assert table.soonest_ms == min(at_ms for key, at_ms in expiries.items() if key not in parked)
            assert table.random_key(True) not in parked and table.victim(True, 5)[1] not in parked
    for table in tables:
        counts = {slot: table.slot_expiring(slot, True) for slot in map(key_slot, KEYS)}
        assert Counter(counts) == Counter(map(key_slot, expiries))


def test_the_table_knows_its_large_values(module: Any) -> None:
    _clock, table = new(module)
    table.put(b"small", b"x" * 2000)
    table.put(b"text", b"x" * reference.LARGE_BYTES)
    table.put(b"grows", bytearray())
    table.peek(b"grows").extend(bytes(reference.LARGE_BYTES))
    assert sum(map(table.key_bytes, table.scan(0, 9)[1])) < table.memory_bytes  # The growth counts from here on.
    assert sorted(table.large_keys(9)) == [b"grows", b"text"]
    assert 0 < table.key_bytes(b"grows") - reference.LARGE_BYTES < 1000
    table.remove(b"text")
    assert (table.large_keys(9), table.large_keys(0), table.key_bytes(b"text")) == ([b"grows"], [], 0)


def test_an_empty_table_takes_no_memory_for_keys(module: Any) -> None:
    _clock, table = new(module, has_slots=True)
    before = table.memory_bytes
    for number in range(5000):
        table.put(b"%d" % number, b"x" * (number % 2000))
        table.set_expiry(b"%d" % number, number)
    assert table.memory_bytes > 5000 * 1000
    for number in range(5000):
        table.remove(b"%d" % number)
    assert table.memory_bytes - before < 2000


@pytest.mark.parametrize("has_slots", [False, True])
def test_the_table_counts_what_it_allocates(compiled: ModuleType, has_slots: bool) -> None:
    with traced_memory() as allocated:
        _clock, table = new(compiled, has_slots=has_slots)
        for number in range(15_000):  # So many that the slabs that are partly used do not matter.
            table.put(b"%d" % (number % 10_000), b"x" * (number % 1500))
            table.set_expiry(b"%d" % number, number)
            table.remove(b"%d" % (number // 4))
        assert 0.98 < table.memory_bytes / allocated() < 1.02
        del table
        assert allocated() < 30_000 + 32 * 4096  # An empty slab of each size stays.
        sizes = [trace.size for trace in tracemalloc.take_snapshot().traces]
        assert sum(size for size in sizes if not 2000 < size < 4096) < 30_000  # Without the slabs.


def test_large_arrays_stay_out_of_the_allocator_which_would_copy_them(compiled: ModuleType) -> None:
    with traced_memory() as allocated:
        _clock, table = new(compiled)
        for number in range(MAPPED_KEYS):
            table.put(b"%d" % number, number)
            table.set_expiry(b"%d" % number, NOW_MS + number)
        domains = [trace.domain for trace in tracemalloc.take_snapshot().traces if trace.size > 256 << 10]
        assert domains == [1, 1, 1]  # The buckets, entries and expiry times. The allocator's domain is 0.
        del table
        assert allocated() < 256 << 10


def test_keys_survive_when_their_arrays_move_to_a_mapping_and_back(compiled: ModuleType) -> None:
    _clock, table = new(compiled)
    for number in range(MAPPED_KEYS):
        table.put(b"%d" % number, number)
        table.set_expiry(b"%d" % number, NOW_MS + number)
    for number in range(MAPPED_KEYS):
        key = table.soonest()
        assert (key, table.peek(key), table.expire_at(key)) == (b"%d" % number, number, NOW_MS + number)
        table.remove(key)
    assert table.memory_bytes < 2000


@pytest.mark.parametrize("method", ["peek", "look", "read"])
def test_a_value_that_was_lent_is_counted_again(module: Any, method: str) -> None:
    _clock, table = new(module)
    table.put(b"list", ListValue.of([b"a"]))
    table.put(b"text", bytearray())
    before = table.memory_bytes
    getattr(table, method)(b"list").push_left([bytes(100_000)])
    getattr(table, method)(b"text").extend(bytes(200_000))
    assert 300_000 < table.memory_bytes - before < 301_000
    table.peek(b"list").pop_left()
    table.remove(b"list")
    table.put(b"text", b"short")
    assert 0 < table.memory_bytes < before


def test_keys_expire_in_their_order(module: Any) -> None:
    clock, table = new(module)
    order = random.Random(3).sample(range(1000), 1000)
    for number in order:
        table.put(b"%d" % number, b"v")
        table.set_expiry(b"%d" % number, 0)
        table.set_expiry(b"%d" % number, NOW_MS + 1 + number)
    assert table.due() is None
    clock.now_ms += 1001
    for number in range(1000):
        assert table.due() == b"%d" % number
        table.remove(table.soonest())
    assert table.due() is None and not len(table)


def test_a_key_lives_through_the_millisecond_of_its_expiry_time(module: Any) -> None:
    clock, table = new(module)
    table.put(b"k", b"v")
    table.set_expiry(b"k", NOW_MS)
    assert (table.read(b"k"), table.due()) == (b"v", None)
    clock.now_ms += 1
    assert (table.read(b"k"), table.due()) == (module.EXPIRED, b"k")


@pytest.mark.parametrize("days", [1, 365, 7 * 365, 15 * 365])
def test_no_idle_time_comes_from_a_step_back(module: Any, days: int) -> None:
    clock, table = new(module)
    table.put(b"before", b"v")
    clock.now_ms -= days * 86_400_000
    table.put(b"after", b"v")
    clock.now_ms += 5000
    assert (table.idle_ms(b"before"), table.idle_ms(b"after")) == (0, 5000)
    clock.now_ms += days * 86_400_000
    assert table.idle_ms(b"before") == 5000


def victims(table: Any, count: int, *, expiring: bool = False, samples: int = 5) -> list[bytes]:
    found = []
    for _ in range(count):
        victim = table.victim(expiring, samples)
        if victim is None:
            break
        assert table.remove(victim[1])
        found.append(victim[1])
    return found


@pytest.mark.parametrize("expiring", [False, True])
def test_keys_that_were_not_used_for_long_go_first(module: Any, expiring: bool) -> None:
    clock, table = new(module)
    for number in range(1000):
        clock.now_ms = NOW_MS + number * 1000
        table.put(b"%d" % number, b"v")
        table.put(b"stays%d" % number, b"v")
        if expiring:
            table.set_expiry(b"%d" % number, 2 * NOW_MS)
        else:
            table.remove(b"stays%d" % number)
    numbers = list(map(int, victims(table, 300, expiring=expiring)))
    assert sum(number < 500 for number in numbers) > 270
    assert len(victims(table, 5000, expiring=expiring)) == 700
    assert len(table) == (1000 if expiring else 0)


def test_keys_that_are_seldom_used_go_first(module: Any) -> None:
    clock, table = new(module, counts_uses=True)
    for number in range(1000):
        table.put(b"%d" % number, b"v")
        for _ in range(0 if number % 2 else 60):
            clock.begin_command()
            table.read(b"%d" % number)
    assert sum(int(key) % 2 for key in victims(table, 300)) > 250


def test_a_candidate_that_was_used_since_is_spared(compiled: ModuleType) -> None:
    clock, table = new(compiled)
    for number in range(16):
        clock.now_ms = NOW_MS + number * 1000
        table.put(b"%d" % number, b"v")
    assert table.victim(False, 64) is not None
    assert table.victim(False, 64)[1] == b"0"
    table.read(b"0")
    table.read(b"1")
    assert table.victim(False, 64)[1] == b"2"


def test_each_key_has_the_same_chance_also_in_one_slot(module: Any) -> None:
    _clock, table = new(module)
    for number in range(8):
        table.put(b"{one}%d" % number, b"v")
        table.set_expiry(b"{one}%d" % number, 2 * NOW_MS)
    choices: list[Callable[[], Any]] = [lambda: table.random_key(False), lambda: table.random_key(True)]
    for choose in choices:
        found = Counter(choose() for _ in range(1600))
        assert len(found) == 8 and min(found.values()) > 100


def test_a_counter_grows_with_the_logarithm_of_the_uses(module: Any) -> None:
    """A table in evict.c has the expected values: with a factor of 10, 100 hits give about 10, 100,000 about 143."""
    clock, table = new(module, counts_uses=True)
    table.put(b"k", b"v")
    seen = {}
    for hits in range(1, 100_001):
        clock.begin_command()
        table.read(b"k")
        if hits in (100, 1000, 100_000):
            seen[hits] = table.frequency(b"k")
    assert 8 <= seen[100] <= 14
    assert 14 <= seen[1000] <= 24
    assert 125 <= seen[100_000] <= 160


def test_a_counter_decays_by_one_each_period(module: Any) -> None:
    clock, table = new(module, counts_uses=True)
    table.put(b"k", b"v")
    table.set_use(b"k", None, 50)
    clock.now_ms = NOW_MS + 10 * MINUTE_MS
    for decay, count in ((1, 40), (5, 48), (0, 50)):
        clock.decay_minutes = decay
        assert table.frequency(b"k") == count
    clock.decay_minutes = 1
    clock.now_ms = NOW_MS + 500 * MINUTE_MS
    assert table.frequency(b"k") == 0


def test_a_table_that_has_lost_its_keys_gives_their_memory_back(module: Any) -> None:
    _clock, table = new(module)
    with traced_memory() as allocated:
        for number in range(3000):
            table.put(b"%d" % number, b"v")
            table.set_expiry(b"%d" % number, NOW_MS + number)
        full_bytes = allocated()
        for number in range(3, 3000):
            table.remove(b"%d" % number)
        assert allocated() < full_bytes / 3  # Python keeps up to 2000 free tuples.
    assert (table.peek(b"2"), table.expire_at(b"2"), table.soonest()) == (b"v", NOW_MS + 2, b"0")


def test_uses_can_leave_no_trace(module: Any) -> None:
    clock, table = new(module)
    table.put(b"k", b"v")
    clock.now_ms += 5000
    clock.notes_uses = False
    table.read(b"k")
    assert table.idle_ms(b"k") == 5000


def test_wrong_arguments_raise_exceptions(compiled: ModuleType) -> None:
    _clock, table = new(compiled)
    for name in ("peek", "look", "read", "remove", "expire_at", "persist", "idle_ms", "frequency", "drain"):
        with pytest.raises(TypeError):
            getattr(table, name)("text")
    for name in ("put", "replace", "set_expiry", "set_use", "victim", "scan", "part", "slot_keys", "look_ahead"):
        with pytest.raises(TypeError):
            getattr(table, name)("text", 1, 2, 3)
    for name in ("slot_size", "slot_keys"):
        with pytest.raises((TypeError, ValueError)):
            getattr(table, name)(16384)
    for slots in (None, ["text"], [0, 16384]):
        with pytest.raises((TypeError, ValueError)):
            table.slots_part(slots, 100, 100)


def test_looking_ahead_returns_where_to_look_again(compiled: ModuleType) -> None:
    _clock, table = new(compiled)
    for _ in range(2):
        assert table.look_ahead([[b"GET", b"%d" % number] for number in range(50)], 0) == 32
        assert table.look_ahead([[b"GET", "text"], [None, None], 5], 0) == 3
        assert table.look_ahead_in([b"MSET", *KEYS], 1, 2) == 1 + 2 * ((len(KEYS) + 1) // 2)
        table.put(b"7", b"v")


@pytest.mark.isolated
def test_a_change_without_memory_changes_nothing(compiled: ModuleType) -> None:
    rng = random.Random(7)
    (_, table), (_, model) = new(compiled, has_slots=True), new(reference)
    failures = 0
    for number in range(4000):
        key = b"%d" % rng.randrange(300)
        name, arguments = rng.choice(
            [("put", (key, rng.choice(VALUES)))] * 3
            + [("set_expiry", (key, NOW_MS + number)), ("remove", (key,)), ("read", (key,)), ("part", (0, 3))]
        )
        method, first = getattr(table, name), rng.randrange(3)
        try:
            call_with_failure(first, method, *arguments)
            getattr(model, name)(*arguments)
        except MemoryError:
            failures += 1
        assert (table.peek(key), table.expire_at(key)) == (model.peek(key), model.expire_at(key))
    assert table.part(0, 300) == model.part(0, 300)
    assert failures > 200


def test_a_long_key_is_kept_once_and_not_after_its_removal(module: Any) -> None:
    clock, table = new(module)
    length = 100_000
    for number in range(100):
        table.put(b"%d" % number, b"v")
        table.set_expiry(b"%d" % number, NOW_MS + 1000)
    with traced_memory() as allocated:
        table.put(b"k" * length, b"v")  # Each expression makes a new object, as each request does.
        clock.now_ms += 1
        table.put(b"k" * length, bytearray(b"v"))
        for number in range(10):
            table.set_expiry(b"k" * length, NOW_MS + 2000 + number)
        assert length < table.memory_bytes and allocated() < 1.5 * length
        table.remove(b"k" * length)
        assert allocated() < length / 2


def test_keys_can_be_removed_after_a_random_choice_has_run_out_of_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first random choice numbers all keys, which is the largest allocation of the Python table."""
    _, table = new(reference)
    table.put(b"a", b"v")
    with monkeypatch.context() as patch:
        patch.setattr(reference, "enumerate", Mock(side_effect=MemoryError), raising=False)
        with pytest.raises(MemoryError):
            table.random_key(False)
    assert table.remove(b"a")
    assert table.random_key(False) is None


def test_the_type_of_a_packed_value_is_that_of_its_class(compiled: ModuleType) -> None:
    compiled.use_classes(RdbError, DeepDamage, reference.PackedValue)
    _clock, table = new(compiled)
    codes = packed.LIST, packed.SET, packed.INTSET, packed.HASH, packed.COMPACT_HASH, packed.SORTED_SET
    values = {
        b"%d %d" % (code, size): reference.PackedValue(bytes([code | packed.IS_COMPACT]) + bytes(size))
        for code in codes
        for size in (1, 70_000)
    }
    for key, value in values.items():
        table.put(key, value)
    for name in (b"string", b"list", b"set", b"hash", b"zset"):
        expected = [key for key, value in values.items() if packed.class_of(value).type_name == name]
        assert table.of_type(list(values), name, packed.codes_of_type(name)) == expected


@pytest.mark.parametrize("value_bytes", [1, 100, 300])
def test_slabs_of_deleted_keys_are_freed_although_some_keys_survive(compiled: ModuleType, value_bytes: int) -> None:
    _, table = new(compiled)
    with traced_memory() as allocated:
        for number in range(10_000):
            table.put(b"%d" % number, bytes(value_bytes))
        full_bytes = allocated()
        for number in range(10_000):
            if number % 1000:
                table.remove(b"%d" % number)

        assert allocated() < full_bytes / 5


def test_slabs_fit_the_size_class_of_4_kb(compiled: ModuleType) -> None:
    _, table = new(compiled)
    with traced_memory():
        for number in range(200):
            table.put(b"%03d" % number, bytes(210))
        sizes = {trace.size for trace in tracemalloc.take_snapshot().traces}

    assert 3584 < max(sizes) <= 4076  # musl adds 4 bytes to a block, and has a class of 4,080.


@pytest.mark.parametrize("has_slots", [False, True])
def test_values_survive_when_their_entries_move_between_slabs(compiled: ModuleType, has_slots: bool) -> None:
    _, table = new(compiled, has_slots=has_slots)
    rng, expected = random.Random(1), {}
    for _ in range(20_000):
        key = b"%d" % rng.randrange(2000)
        if rng.random() < 0.3:
            assert table.remove(key) == (expected.pop(key, None) is not None)
        else:
            expected[key] = rng.randbytes(rng.randrange(rng.choice((30, 600))))
            table.put(key, expected[key])

    assert {key: table.peek(key) for key in expected} == expected


def test_slots_keep_their_keys_in_order_when_others_are_removed(compiled: ModuleType) -> None:
    (_, table), (_, model) = new(compiled, has_slots=True), new(reference, has_slots=True)
    rng, slots = random.Random(2), [key_slot(b"%d" % tag) for tag in range(5)]
    for _ in range(5000):
        key = b"{%d}%d" % (rng.randrange(5), rng.randrange(8))
        name, arguments = rng.choice([("put", (key, bytes(rng.randrange(600)))), ("remove", (key,))])
        assert getattr(table, name)(*arguments) == getattr(model, name)(*arguments)
        table.look_ahead_slots(slots)
        assert [table.slot_keys(slot, 9) for slot in slots] == [model.slot_keys(slot, 9) for slot in slots]


@pytest.mark.isolated
@pytest.mark.linux
def test_an_eviction_after_a_fork_copies_few_pages(compiled: ModuleType) -> None:
    clock, table = new(compiled, has_slots=True)
    for number in range(60_000):
        clock.now_ms += 1
        table.put(b"%d" % number, bytes(1000))
    if not (pid := os.fork()):
        os._exit(0)
    os.waitpid(pid, 0)  # The first write to each page still causes a fault.
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    for _ in range(1000):
        table.remove(table.victim(False, 5)[1])
    assert resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before < 2500
