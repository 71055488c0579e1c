"""The invalidation of cached keys of granted slots."""

from __future__ import annotations

from cluster.base import clock
from cluster.node.migration.cached_keys import KEYS_AT_ONCE, invalidate_slots
from cluster.slots.hashing import key_slot
from tests.support.fake_clock import FakeClock
from tests.support.sessions import ServerHarness


def test_the_keys_of_the_slots_are_invalidated_in_slices(still_time: FakeClock, bench: ServerHarness) -> None:
    client = bench.connect()
    client.ask("HELLO", "3")
    client.ask("CLIENT", "TRACKING", "ON")
    client.ask("MGET", "{b}stays", *(f"{{a}}{number}" for number in range(KEYS_AT_ONCE + 1)))

    invalidate_slots(bench.server, 1 << key_slot(b"a"))
    bench.run()
    assert client.read().count(b"invalidate") == KEYS_AT_ONCE
    still_time.pass_ms(2)
    bench.server.timers.run_due(clock.monotonic_ms())
    bench.run()
    assert client.read().count(b"invalidate") == 1
    assert list(bench.server.tracking.keys) == [b"{b}stays"]
