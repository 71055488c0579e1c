"""``create`` turns durable writes on, although a master may count a new replica as away for a moment."""

from __future__ import annotations

from collections import deque

import pytest

from cluster.admin.address import Address
from cluster.admin.connection import Argument, ErrorReply, Reply
from cluster.admin.errors import ReplyError
from cluster.admin.nodes import durable_shards
from cluster.admin.nodes.view import ClusterNode
from cluster.extensions.durability.engine import FOREIGN_NODE
from cluster.extensions.durability.mode_changes import NOT_IN_SYNC
from tests.admin.cluster_model import ModelCluster
from tests.admin.fake_user import person_at


class Master:
    """A link to a master that refuses CONFIG SET with ``text`` for ``count`` times."""

    address = Address("10.0.0.1", 7000)

    def __init__(self, text: str, count: int) -> None:
        self.answers: deque[Reply] = deque([b"cluster_state:ok", *[ErrorReply(f"ERR {text}")] * count, b"OK"])

    def send(self, *command: Argument) -> None: ...

    def receive(self, timeout_s: float = 0) -> Reply:
        return self.answers.popleft()

    def close(self) -> None: ...


def turn_on(master: Master) -> None:
    node = ClusterNode(master, "a" * 40, 17000, ("master",), None, 1, set(), {}, {})
    durable_shards.turn_on(person_at(ModelCluster()).context, [node])


def test_the_setting_is_repeated_while_a_replica_is_away() -> None:
    master = Master(NOT_IN_SYNC, 3)
    turn_on(master)
    assert not master.answers


@pytest.mark.parametrize(("text", "count"), [(NOT_IN_SYNC, 1000), (FOREIGN_NODE, 1)])
def test_a_lasting_refusal_is_reported(text: str, count: int) -> None:
    with pytest.raises(ReplyError, match=text[-20:]):
        turn_on(Master(text, count))
