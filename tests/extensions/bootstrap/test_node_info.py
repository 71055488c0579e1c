"""Tests of the node info, of the record in nodes.conf, and of the entries of the list."""

from __future__ import annotations

import json

import pytest

from cluster.base.net.hosts import parse_member
from cluster.extensions.bootstrap.node_info import (
    MemberState,
    NodeInfo,
    Row,
    Stage,
    decode_node_info,
    encode_node_info,
    parse_record,
)

ID, OTHER = "a" * 40, "b" * 40
NODE_INFO = NodeInfo(
    ID, Stage.MEMBER, "[::1]:7000@9", gone=(OTHER,), rows=(Row(ID, "a:1", slots=0b1110101, ip="::1", port=7),)
)


def test_a_node_info_is_read_as_it_was_written_also_with_a_later_field() -> None:
    later = json.loads(encode_node_info(NODE_INFO)) | {"later": 1}

    assert decode_node_info(json.dumps(later).encode()) == NODE_INFO


@pytest.mark.parametrize(
    "damage",
    [
        {"node_id": ""},
        {"zone": 1},
        {"epoch": 1.0},
        {"entry": "a:1\nb"},
        {"epoch": -1},
        {"gone": 3},
        {"rows": [{"node_id": ID, "slots": "16384"}]},
    ],
)
def test_a_damaged_node_info_is_refused(damage: dict[str, object]) -> None:
    with pytest.raises(ValueError):  # The text is of no use to anybody.
        decode_node_info(json.dumps(json.loads(encode_node_info(NODE_INFO)) | damage).encode())


def test_a_record_is_read_as_it_was_written() -> None:
    record = MemberState(Stage.JOINING, "yes", {ID: "[::1]:7000@9"}, {ID: OTHER}, [OTHER])

    assert parse_record(str(record)) == record
    assert parse_record(str(MemberState())) == MemberState()


def test_a_node_info_knows_nodes_by_the_beginnings_of_their_ids() -> None:
    node_info = NODE_INFO._replace(known=(ID[:12],))

    assert node_info.knows(ID)
    assert not node_info.knows(OTHER)


@pytest.mark.parametrize(
    ("text", "entry"),
    [("Node-0.Svc:6379@16379", "node-0.svc:6379"), ("0::1:7000", "[::1]:7000"), ("[::1]:60000@7", "[::1]:60000@7")],
)
def test_an_entry_has_one_spelling(text: str, entry: str) -> None:
    assert str(parse_member(text)) == entry


@pytest.mark.parametrize("text", ["node-0", "node-0:0", "node-0:60000", "a;b:1"])
def test_the_refusal_of_an_entry_names_it(text: str) -> None:
    with pytest.raises(ValueError, match=text):
        parse_member(text)
