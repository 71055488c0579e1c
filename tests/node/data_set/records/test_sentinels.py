"""The start of a master that the Sentinels have replaced."""

from __future__ import annotations

import pytest

from cluster.node.data_set.records.sentinels import ANSWER_S, DEMOTION_S, POLL_S
from tests.node.data_set.harness import A, B, Home
from tests.support.situations import Facts, rows

REPLACED = {
    "data.refill.successor": ("b", 2),
    "data.refill.replicas.was_monitored": True,
    "replication.state.replid": B,
}


@pytest.mark.parametrize(
    "facts", [{"data.refill.successor": None}, {"data.refill.replicas.was_monitored": False}], ids=rows
)
def test_master_without_a_successor_or_without_sentinels_accepts_writes(home: Home, facts: Facts) -> None:
    home.create(REPLACED, facts).data.sentinel_failover.note_start()
    home.server.data.sentinel_failover.accept_writes()

    home.write("k")
    assert not home.log


@pytest.mark.parametrize(
    ("replids", "took_s"),
    [([B], 0), ([A, "c" * 40, B], 2 * POLL_S), ([None, B], ANSWER_S + POLL_S), ([None] * 99, DEMOTION_S)],
)
def test_replaced_master_refuses_writes_until_its_successor_follows_it_or_the_time_is_up(home, replids, took_s) -> None:
    answers = (replid and f"master_replid:{replid}\r\n".encode() for replid in replids)
    home.peers[2] = lambda _command: next(answers)

    home.create(REPLACED).data.sentinel_failover.note_start()
    assert home.connect().ask("SET", "k", "v").startswith(b"-") and home.logged("b:2 has been promoted")
    home.run_tasks()

    assert home.took_s == took_s and home.logged("Accepting writes")
    home.write("k")
