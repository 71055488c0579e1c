"""The words with which the timeline of ``watch`` tells of a failover."""

from typing import Any

import pytest

from cluster.extensions.history.events import Event, EventKind, Party
from cluster.extensions.history.wording import brief
from cluster.gossip.extensions.causes import Cause, Loss


@pytest.mark.parametrize(
    ("facts", "rest"),
    [
        ({"cause": Cause.CRASH, "outage_ms": 501}, " within 0.6 s. Cause: crash. Writes may be lost."),
        ({"cause": Cause.GRACEFUL_SHUTDOWN, "loss": Loss.NONE}, ". Cause: graceful shutdown. Writes lost: none."),
        ({"lost_writes": 3}, ". Cause: not known. Writes lost: 3 (see lost-writes)."),
        ({"cause": Cause.RESTORE, "loss": Loss.SINCE_BACKUP}, ". Cause: restore. Writes lost: all since the backup."),
    ],
)
def test_a_failover_has_its_duration_cause_and_loss(facts: dict[str, Any], rest: str) -> None:
    event = Event(EventKind.FAILOVER, 0, Party("new"), Party("old"), voters=(Party("voter"),), **facts)

    assert brief(event) == f"new took over from old{rest}"
