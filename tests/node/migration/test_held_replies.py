"""The reply to an order waits for the replicas, but not for long."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from cluster.base import clock
from cluster.node.migration.held_replies import WAIT_MS, HeldReplies
from tests.support.fake_clock import FakeClock
from tests.support.sessions import ServerHarness


@pytest.mark.parametrize("do_replicas_answer", [True, False])
def test_the_reply_is_ok_after_the_acknowledgements_or_the_time_limit(
    still_time: FakeClock, bench: ServerHarness, do_replicas_answer: bool
) -> None:
    acknowledgements: list[bool] = []
    copies: Any = SimpleNamespace(ask=lambda _now_ms: lambda _later_ms: bool(acknowledgements))
    held_replies, client = HeldReplies(bench.server, copies), bench.connect()
    held_replies.hold(client.session)
    still_time.pass_ms(WAIT_MS - 1)
    held_replies.answer()
    bench.run()
    assert client.read() == b""

    if do_replicas_answer:
        acknowledgements.append(True)
    else:
        still_time.pass_ms(2)
        bench.server.timers.run_due(clock.monotonic_ms())
    held_replies.answer()
    bench.run()
    assert (client.read(), held_replies.waiting) == (b"+OK\r\n", {})
