"""Tests of RESTORE with damaged payloads. They are repaired if the settings trust them, and refused otherwise."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from cluster.base.native.listpack_entries import encode_listpack
from cluster.store.persistence.dump_payload import checksum
from tests.store.persistence.compact_samples import stored, stream
from tests.support.servers import OurNode
from tests.support.sessions import HarnessClient
from tests.support.wire import ReplyError

WARNING = "RESTORE of 'k': repaired "
HASH_LISTPACK = 16
QUICKLIST_2 = 18


def payload(code: int, body: bytes) -> bytes:
    """Return a payload of RDB version 10 with a checksum that is not checked."""
    return bytes((code,)) + body + b"\x0a\x00" + bytes(8)


def text(data: bytes) -> bytes:
    """Return a string as it is in an RDB file."""
    return bytes((len(data),)) + data


TWICE = payload(HASH_LISTPACK, text(encode_listpack([b"a", b"1", b"a", b"2"])))
SOUND_LIST = encode_listpack([b"aa", b"bb"])
WRONG_LENGTH = payload(QUICKLIST_2, b"\x01\x02" + text(SOUND_LIST.replace(b"\x82bb", b"\x85bb")))
UNREADABLE_STREAM = payload(15, stream([stored(bytes(16)) + stored(encode_listpack([b"1", b"0", b"x"]))], 1, 5, 3))
WRONG_FRAME = payload(QUICKLIST_2, b"\x01\x02" + text(b"\x7f" + SOUND_LIST[1:]))


@pytest.fixture(scope="module")
def shared() -> Iterator[OurNode]:
    with OurNode() as node:
        node.call("DEBUG", "SET-SKIP-CHECKSUM-VALIDATION", 1)
        yield node


@pytest.fixture
def node(shared: OurNode) -> OurNode:
    """Provide a node without keys that trusts the payloads of all clients."""
    shared.call("FLUSHALL")
    shared.call("CONFIG", "SET", "sanitize-dump-payload", "no")
    shared.call("ACL", "SETUSER", "default", "sanitize-payload")
    return shared


def refuse(node: OurNode, damaged: bytes) -> None:
    """Assert that the node refuses the payload and still works."""
    with pytest.raises(ReplyError, match=r"^ERR Bad data format$"):
        node.call("RESTORE", "k", 0, damaged)
    assert node.call("EXISTS", "k") == 0


@pytest.mark.slow
def test_damage_inside_a_trusted_payload_is_repaired(node: OurNode) -> None:
    before = node.log_text().count(WARNING)
    assert node.call("RESTORE", "k", 0, TWICE) == b"OK"
    assert node.call("HGETALL", "k") == [b"a", b"1"]
    assert node.call("RESTORE", "k", 0, WRONG_LENGTH, "REPLACE") == b"OK"
    assert node.call("LRANGE", "k", 0, -1) == [b"aa"]
    log = node.log_text()
    assert log.count(WARNING) == before + 2
    assert WARNING + "listpack with dup elements" in log


@pytest.mark.slow
def test_a_stream_without_a_readable_entry_is_empty(node: OurNode) -> None:
    assert node.call("RESTORE", "k", 0, UNREADABLE_STREAM) == b"OK"
    assert node.call("XLEN", "k") == 0
    assert "stream with a wrong length" in node.log_text()


@pytest.mark.slow
def test_a_wrong_frame_is_no_matter_of_trust(node: OurNode) -> None:
    refuse(node, WRONG_FRAME)


@pytest.mark.slow
@pytest.mark.parametrize("sanitize", ["yes", "clients"])
def test_what_is_not_trusted_is_refused(node: OurNode, sanitize: str) -> None:
    node.call("CONFIG", "SET", "sanitize-dump-payload", sanitize)
    refuse(node, TWICE)
    refuse(node, WRONG_LENGTH)


@pytest.mark.slow
def test_clients_whose_payloads_need_no_check_are_trusted(node: OurNode) -> None:
    node.call("CONFIG", "SET", "sanitize-dump-payload", "clients")
    node.call("ACL", "SETUSER", "default", "skip-sanitize-payload")
    assert node.call("RESTORE", "k", 0, TWICE) == b"OK"


def test_a_set_whose_header_counts_no_members_is_refused(client: HarnessClient) -> None:
    body = b"\x14\x0a" + b"\x0a\0\0\0\0\0" + b"\x81m\x02\xff" + b"\x0b\0"
    payload = body + checksum(body).to_bytes(8, "little")
    assert client.ask("RESTORE", "k", 0, payload) == b"-ERR Bad data format\r\n"


@pytest.mark.parametrize("damaged", [TWICE, WRONG_LENGTH, UNREADABLE_STREAM], ids=["duplicate", "list", "stream"])
def test_restore_refuses_a_corrupt_payload_by_default_and_keeps_the_key(client: HarnessClient, damaged: bytes) -> None:
    body = damaged[:-8]
    client.ask("SET", "k", "old")

    reply = client.ask("RESTORE", "k", 0, body + checksum(body).to_bytes(8, "little"), "REPLACE")

    assert (reply, client.ask("GET", "k")) == (b"-ERR Bad data format\r\n", b"$3\r\nold\r\n")
