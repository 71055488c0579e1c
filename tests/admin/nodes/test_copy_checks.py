"""The check before the first change and the account at the end, on surveys that the tests make up."""

from __future__ import annotations

import pytest

from cluster.admin.address import Address
from cluster.admin.errors import Refused
from cluster.admin.nodes.clocks import Clock, clock_in
from cluster.admin.nodes.copy_checks import Account, Survey, require_fit

A = Survey(Address("a", 1), {"role": "master", "run_id": "a", "db0": "keys=2,expires=1"}, Clock(0, 10))
B = Survey(Address("b", 1), {"role": "master", "run_id": "b"}, Clock(0, 10))


def having(node: Survey, **fields: str) -> Survey:
    return node._replace(info={**node.info, **fields})


@pytest.mark.parametrize(
    ("target", "cause"),
    [
        (having(B, loading="1"), "is loading"),
        (having(B, sentinel_masters="1"), "is a Sentinel"),
        (B._replace(info={"redis_version": "7.0.0"}), "may be a proxy"),
        (having(B, run_id="a"), "belongs to the source and to the target"),
        (B._replace(clock=Clock(3010, 3020)), "the clock of b:1 is 3 seconds ahead of a:1"),
    ],
)
def test_unfit_target_is_refused(target: Survey, cause: str) -> None:
    require_fit([A], [B])
    with pytest.raises(Refused, match=cause):
        require_fit([A], [target])


def test_clock_that_is_ahead_matters_only_for_absolute_expiry_times() -> None:
    ahead = B._replace(clock=Clock(120_000, 120_010))

    require_fit([A], [ahead], copies_deadlines=False)
    require_fit([having(A, db0="keys=2,expires=0")], [ahead])
    with pytest.raises(Refused, match="expire early"):
        require_fit([having(A, db0="keys=2,expires=0,subexpiry=1")], [ahead])


def test_slow_reply_is_no_clock_difference() -> None:
    slow = clock_in({"server_time_usec": "9000000"}, asked_ms=1000, answered_ms=9000)

    assert slow.lead_ms(Clock(0, 0)) == Clock(0, 0).lead_ms(slow) == 0


@pytest.mark.parametrize(
    ("later", "doubts_target", "doubts_source"),
    [
        (B, False, False),
        (having(B, run_id="c"), True, True),
        (having(B, run_id="c")._replace(is_durable=True), False, True),
        (B._replace(flushes=1), True, True),
    ],
)
def test_account_doubts_a_node_that_has_restarted_or_was_emptied(later, doubts_target, doubts_source) -> None:
    accounts = Account(is_target=True), Account()
    for account in accounts:
        for node in (B, later, later):
            account.review("b", node)

    assert [len(account.doubts) for account in accounts] == [doubts_target, doubts_source]


def test_account_adds_up_evictions_across_a_reset_of_the_statistics() -> None:
    account = Account()
    for count in ("5", "8", "0", "2"):
        account.review("b", having(B, evicted_keys=count))

    assert account.evicted_keys == 5
