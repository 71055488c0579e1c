"""Each connection of a backup verifies the node's id. A load balancer or a published port can lead to another node."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from cluster.admin.address import Address
from cluster.admin.backups.backup import announce
from cluster.admin.backups.plan import MasterState, ShardPlan
from cluster.admin.backups.point_in_time import PointInTime
from cluster.admin.backups.sources import open_source
from cluster.admin.cli_context import Context
from cluster.admin.connection import Connection, ErrorReply
from cluster.admin.errors import CannotConnect
from cluster.admin.nodes.node_table import parse_nodes

MASTER, REPLICA, STRANGER = "a" * 40, "b" * 40, "c" * 40
ADDRESS = Address("h", 7000)


def answering(*replies: object) -> Mock:
    pending = list(replies)
    return Mock(Connection, address=ADDRESS, receive=lambda *_: pending.pop(0))


def test_the_snapshot_of_redis_is_not_read_from_another_node() -> None:
    first = answering(b"role:master", ErrorReply("ERR Unrecognized REPLCONF option: BACKUP"))
    context = Context(Mock(), open_link=lambda *_: answering(STRANGER.encode()))

    with pytest.raises(CannotConnect, match="another node answers there"):
        open_source(context, first, MASTER)


@pytest.mark.parametrize(("found", "is_told"), [(REPLICA, True), (STRANGER, False)])
def test_only_the_nodes_of_the_backup_count_it_in_their_metrics(found: str, is_told: bool) -> None:
    rows = parse_nodes(
        f"{MASTER} h:7000@17000 myself,master - 0 0 1 connected 0-16383\n"
        f"{REPLICA} h:7001@17001 slave {MASTER} 0 0 1 connected\n"
    )
    plan = ShardPlan(MasterState(ADDRESS, {"hashslot_metrics_port": "9121"}, rows), MASTER, ((0, 16383),))
    links = {7000: answering(MASTER.encode(), b"OK"), 7001: answering(found.encode(), b"OK")}

    announce(Context(Mock(), open_link=lambda address, _: links[address.port]), PointInTime([(plan, Mock())], 0, 0))

    told = [port for port, link in links.items() if link.send.call_args.args == ("REPLCONF", "BACKUP", "DONE")]
    assert told == [7000, 7001][: 1 + is_told]
