"""The limits of the cluster bus, of replies from other nodes, and of the state that nodes share."""

from __future__ import annotations

import random
import struct
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import Mock

import attrs
import pytest

from cluster.base.errors import BusError, CommandError, ConfigError
from cluster.base.resp.replies import NESTING_MAX, InvalidReply, ReplyReader
from cluster.base.settings import Settings
from cluster.extensions.history import events, journal
from cluster.extensions.sharing.records import LimitError, Records
from cluster.gossip.effects import CloseLink
from cluster.gossip.state import new_state
from cluster.gossip.transport.listener import BusListener
from cluster.gossip.transport.member_keys import MemberKeys
from cluster.gossip.transport.message_auth import MessageAuthenticator
from cluster.gossip.transport.token_handshake import Outcome
from cluster.gossip.wire.codec import MAX_PACKET_BYTES, MAX_SHORT_PACKET_BYTES, Discarded, FrameDecoder, encode
from cluster.gossip.wire.messages import EMPTY, Message, MessageFlags, MessageType
from cluster.node.monitoring import event_file
from cluster.node.sentinel.connections import REPLY_BYTES_MAX as SENTINEL_REPLY_BYTES_MAX
from cluster.sentinel.hello_message import parse as parse_hello
from cluster.slots.migration_engine import MigrationEngine
from tests.limits.rows import MIB, capped, error_in, raises, row
from tests.node.config.config_support import loaded
from tests.support.cluster_bus import PEER, fed_items, message
from tests.support.engines import EngineHarness, logged, of_kind


def packet(kind: MessageType, length: int, **changes: Any) -> bytes:
    """Return the header of a packet that claims to have this length."""
    data = encode(Message(attrs.evolve(message(kind).header, **changes), EMPTY))
    return data[:4] + struct.pack(">I", length) + data[8:]


def breaks_the_link(name: str, data: bytes) -> None:
    @row(name)
    def feed() -> None:
        with pytest.raises(BusError):
            capped(lambda: list(fed_items(FrameDecoder(), data)))


breaks_the_link("Pub/Sub packet on the cluster bus", packet(MessageType.PUBLISH, MAX_PACKET_BYTES + 1))
breaks_the_link("any other packet of the cluster bus", packet(MessageType.PING, MAX_SHORT_PACKET_BYTES + 1))


@row("packet from an unknown node")
def _packet_from_an_unknown_node() -> None:
    decoder = FrameDecoder()
    assert list(fed_items(decoder, packet(MessageType.PUBLISH, MAX_PACKET_BYTES))) == []
    assert decoder.sender == PEER  # The bus compares it with the known nodes, see gossip/transport/test_bus.py.


@row("incoming bus connections that have not yet authenticated")
def _unproven_connections() -> None:
    member, *strangers = [Mock(**{"getsockname.return_value": ("10.0.0.1", 1)}) for _ in range(259)]
    arrivals = [(member, ("10.0.0.2", 1)), *((sock, ("10.0.0.3", 1)) for sock in strangers), BlockingIOError]
    arrivals.insert(-2, BlockingIOError)  # The connection that exceeds the limit arrives by itself.
    for sock in (member, *strangers):
        sock.recv.side_effect = BlockingIOError
    listener = Mock(**{"accept.side_effect": arrivals})
    admission = Mock(**{"listener_handshake.return_value.outcome": Outcome.OPEN})
    bus_listener = BusListener(Mock(nodes=["myself"]), Settings(), Mock(), admission, [listener], None, Mock())
    bus_listener.open(Mock())
    while listener.accept.call_count < len(arrivals) - 2:  # Each round accepts only some.
        bus_listener.pump()
    capped(bus_listener.pump)
    assert [sock for sock in (member, *strangers) if sock.close.called] == strangers[:1]


@row("passwords with which nodes can authenticate each other on the bus (see below)")
def _bus_keys() -> None:
    with TemporaryDirectory() as directory:
        keys = MemberKeys(new_state(PEER, 1), Settings(dir=directory), Mock())
        capped(lambda: keys.follow_passwords([b"%d" % number for number in range(10_000)]))
    assert len(keys.current) == 32


@raises("signed block of data on an authenticated bus link", BusError)
def _record() -> None:
    MessageAuthenticator(b"a", b"b").unwrap(struct.pack(">I", 64 * 1024 + 1))


@raises("`cluster-members`", ConfigError)
def _members() -> None:
    loaded("cluster-enabled yes\ncluster-members " + " ".join(f"node-{number}:6379" for number in range(257)))


@raises("`cluster-token-file`", ConfigError)
def _token_file() -> None:
    with TemporaryDirectory() as directory:
        Path(directory, "token").write_bytes(b"a" * 4097)
        loaded(f"cluster-token-file {directory}/token")


@row("declared length of an extension field in a bus packet")
def _extension_of_a_packet() -> None:
    data = packet(MessageType.PING, 2264, mflags=MessageFlags.EXT_DATA)
    data = data[:174] + b"\0\1" + data[176:]
    [item] = capped(lambda: list(fed_items(FrameDecoder(), data + struct.pack(">IHH", 1 << 31, 0, 0))))
    assert isinstance(item, Discarded)


@row("epoch")
def _epoch() -> None:
    bench = EngineHarness()
    peer = bench.peer("a")
    effects = capped(lambda: bench.hear(peer, MessageType.PING, current_epoch=1 << 63))
    assert "impossible epoch" in logged(effects)[0]


@row("send buffer of a bus link")
def _data_waiting_for_a_link() -> None:
    bench = EngineHarness(cluster_link_sendbuf_limit=1000)
    link = bench.peer("a").link
    assert link is not None
    link.send_buffer_allocated_bytes = 1001
    assert [close.link for close in of_kind(bench.tick(), CloseLink)] == [link]


def read_reply(data: bytes, **limits: int) -> object:
    reader = ReplyReader(**limits)
    reader.feed(data)
    return reader.gets()


@row("reply to a Sentinel")
def _reply_to_a_sentinel() -> None:
    with pytest.raises(InvalidReply, match="too long"):
        capped(lambda: read_reply(b"$4194304\r\n", reply_bytes_max=SENTINEL_REPLY_BYTES_MAX))


@row("reply to `redis-cluster-cli`")
def _reply_to_the_cli() -> None:
    with pytest.raises(InvalidReply, match="too long"):
        capped(lambda: read_reply(b"$1073741824\r\n"))


@row("line of a reply")
def _line_of_a_reply() -> None:
    with pytest.raises(InvalidReply, match="line"):
        capped(lambda: read_reply(b"-" + b"a" * 65537))


@row("elements of a reply")
def _elements_of_a_reply() -> None:
    with pytest.raises(InvalidReply, match="too many elements"):
        capped(lambda: read_reply(b"*10000001\r\n"))


@row("nesting of a server's reply")
def _nesting_of_a_servers_reply() -> None:
    with pytest.raises(InvalidReply, match="nested"):
        capped(lambda: read_reply(b"*1\r\n" * (NESTING_MAX + 1)))


@row("hello message of a Sentinel")
def _hello_message() -> None:
    fields = ["127.0.0.1", "26379", "a" * 40, "1", "m", "127.0.0.1", "6379", "1"]
    assert parse_hello(",".join(fields)) is not None
    assert capped(lambda: parse_hello(",".join(fields * 1000))) is None
    fields[3] = str(1 << 63)
    assert parse_hello(",".join(fields)) is None


@row("open slot migrations at one master")
def _open_migrations() -> None:
    copies = Mock(**{"refusal.return_value": b""})
    owners = Mock(**{"open_slots_error.return_value": b""})
    migrations = MigrationEngine(
        Settings(), owners, copies, Mock(**{"is_loading.return_value": False}), random.Random(0)
    )
    with pytest.raises(CommandError, match=error_in("open slot migrations at one master")):
        capped(lambda: migrations.start([(1 << slot, "a" * 40) for slot in range(257)], 0))


@row("events that a node remembers")
def _events() -> None:
    kept, node = journal.Journal(), events.Party("a" * 101)
    for at_ms in range(101):
        kept.put(events.Event(events.EventKind.FAILOVER, at_ms, node, voters=(node,) * 17))
    oldest, *others = events.decode_all(kept.lines())
    assert (oldest.at_ms, len(others), len(oldest.voters), len(oldest.node.node_id)) == (1, 99, 16, 100)


@row("`nodes.conf.events`")
def _file_of_events() -> None:
    line = events.encode(events.Event(events.EventKind.STARTED, 1, events.Party("a")))
    with TemporaryDirectory() as directory:
        event_file.write_events(f"{directory}/file", [line, bytes(4 * MIB), line])
        assert len(capped(lambda: event_file.read_events(f"{directory}/file"), 12 * MIB)) == 1


@row("number of users, or of function libraries, that all nodes share")
def _shared_records() -> None:
    records = Records()
    records.put(records.changed({b"%d" % number: b"" for number in range(10_000)}, "a"))
    with pytest.raises(LimitError, match="10000"):
        capped(lambda: records.changed({b"more": b""}, "a"))
    assert records.changed({b"0": None, b"more": b""}, "a")


@row("size of one shared user or library")
def _shared_value() -> None:
    with pytest.raises(LimitError, match=str(MIB)):
        capped(partial(Records().changed, {b"more": bytes(MIB + 1)}, "a"))


@row("total size of the shared users, or of the shared libraries")
def _shared_bytes() -> None:
    records = Records()
    records.put(records.changed({b"%d" % number: bytes(MIB) for number in range(7)}, "a"))
    with pytest.raises(LimitError, match=str(8 * MIB)):
        capped(partial(records.changed, {b"more": bytes(MIB)}, "a"))
