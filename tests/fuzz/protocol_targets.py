"""The parsers of what peers send: requests, replies and messages of the cluster bus."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from zlib import crc32

import attrs
import hiredis

from cluster.base.errors import BusError
from cluster.base.resp.parser import BIG_BULK_BYTES, FastParser, ParserLimits, RequestParser
from cluster.base.resp.replies import INCOMPLETE, InvalidReply, ReplyReader
from cluster.gossip.nodes import NodeFlags
from cluster.gossip.transport.token_handshake import (
    MAGIC,
    NONCE_BYTES,
    TOKEN_REQUIRED_REPLY,
    VERSION,
    Handshake,
    Outcome,
)
from cluster.gossip.wire import codec
from cluster.gossip.wire import messages as bus
from tests.fuzz.target import MANY, Target, halves
from tests.support.cluster_bus import fed_items

# Requests -------------------------------------------------------------------------------------------------------------


def resp_target() -> Target:
    limits = ParserLimits()

    def outcome(parser: RequestParser, chunks: Iterable[bytes]) -> tuple[list[list[bytes]], bytes | None]:
        requests = [request for chunk in chunks for request in parser.feed(chunk)]
        return requests, parser.error.message if parser.error else None

    def parse(data: bytes) -> object:
        exact, fast = RequestParser(limits), FastParser(limits)
        requests = exact.feed(data)
        assert fast.feed(data) == requests
        error = exact.error
        if error is None:
            assert fast.error is None
            return min(len(requests), MANY), exact.pending
        assert fast.error is not None
        return error.message[:12]

    def compare(data: bytes) -> None:
        key = crc32(data)
        authenticated = key & 7 != 0
        expected = outcome(RequestParser(limits, authenticated), (data,))
        assert outcome(FastParser(limits, authenticated), (data,)) == expected
        cut = halves(data, key >> 3)
        assert outcome((RequestParser if key & 8 else FastParser)(limits, authenticated), cut) == expected

    samples = (
        b"*1\r\n$4\r\nPING\r\n",
        b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
        b'SET key "a b"\r\n',
        b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nvalue\r\n",
        b"*5\r\n$4\r\nMSET\r\n$1\r\na\r\n$0\r\n\r\n$1\r\nb\r\n$2\r\n\r\n\r\n",
        b"PING\r\nSET key \"a b\\x41\" 'c d'\r\n*1\r\n$4\r\nPING\r\n",
        b"\r\n*0\r\n*-1\r\n*1\r\n$4\r\nPING\r\n",
    )
    tokens = (
        *(b"\r\n", b"*1\r\n", b"*2\r\n", b"$1\r\n", b"$0\r\n", b"$-1\r\n", b"$4\r\nPING\r\n", b"*1\r\n$4\r\nPING\r\n"),
        *(b"\0", b'"', b"'", b"\\", b" ", b"$99999999999\r\n", b"$17000\r\n", b"*11\r\n", b"+", b"-", b"0"),
    )
    long_samples = (b"*2\r\n$4\r\nECHO\r\n$%d\r\n%b\r\n" % (BIG_BULK_BYTES, bytes(BIG_BULK_BYTES)),)
    return Target("resp", samples, tokens, parse, (), compare, long_samples)


def replies_target() -> Target:
    def outcome(chunks: Iterable[bytes]) -> tuple[str, bool]:
        reader = ReplyReader(error_type=hiredis.ReplyError, reply_bytes_max=10_000)
        replies: list[object] = []
        try:
            for chunk in chunks:
                reader.feed(chunk)
                while (reply := reader.gets()) is not INCOMPLETE:
                    replies.append(reply)
        except InvalidReply:
            return repr(replies), True
        return repr(replies), False

    def parse(data: bytes) -> object:
        reader = ReplyReader(reply_bytes_max=10_000)
        reader.feed(data)
        reply = None
        while (following := reader.gets()) is not INCOMPLETE:
            reply = following
        return type(reply)

    def compare(data: bytes) -> None:
        replies, has_failed = outcome((data,))
        assert outcome(halves(data, crc32(data))) == (replies, has_failed)
        if not has_failed:
            reader = hiredis.Reader(notEnoughData=INCOMPLETE)
            reader.feed(data)
            try:
                expected = repr(list(iter(reader.gets, INCOMPLETE)))
            except TypeError:
                return  # An array as key of a map. hiredis notices it before the map is complete.
            assert replies == expected

    samples = (
        *(
            b"+OK\r\n",
            b"-ERR no\r\n",
            b":-7\r\n",
            b"$5\r\nvalue\r\n",
            b"*2\r\n$1\r\na\r\n:1\r\n",
            b"%1\r\n+a\r\n*0\r\n",
        ),
        b"+OK\r\n-ERR no such key\r\n:-7\r\n$-1\r\n*-1\r\n$5\r\nvalue\r\n",
        b"*3\r\n*2\r\n:1\r\n*0\r\n$2\r\n\r\n\r\n-ERR inner\r\n+PONG\r\n",
        b"%2\r\n$6\r\nserver\r\n$5\r\nredis\r\n+modules\r\n*1\r\n:1\r\n",
    )
    tokens = (
        *(b"\r\n", b"*1\r\n", b"*2\r\n", b"%1\r\n", b"$1\r\n", b"$0\r\n\r\n", b"+OK\r\n", b":1\r\n", b"-", b"0", b"\r"),
        *(b"*99999999\r\n", b"$99999999\r\n", b":99999999999999999999\r\n", b"*9999\r\n"),
    )
    return Target("replies", samples, tokens, parse, (InvalidReply,), compare, (b"*1\r\n" * 100 + b":1\r\n",))


# Cluster bus ----------------------------------------------------------------------------------------------------------

_SLOTS = slice(80, 80 + 2048)
"""The place of the bitmap in a packet. Samples leave it out, so that the changes meet the rest."""


def bus_target() -> Target:
    node_id, bitmap = "a" * 40, b"\x01" + bytes(2047)
    header = bus.Header(
        type=bus.MessageType.PING,
        sender=node_id,
        current_epoch=7,
        config_epoch=6,
        repl_offset=5,
        slots=bitmap,
        master_id="b" * 40,
        flags=NodeFlags.SLAVE,
        state=0,
        port=7001,
        bus_port=17001,
        second_port=0,
        my_ip="10.1.2.3",
        mflags=bus.MessageFlags.EXT_DATA,
    )
    entry = bus.GossipEntry("c" * 40, 1, 2, "10.9.8.7", 7002, 17002, NodeFlags.MASTER, 0)
    kinds = bus.MessageType
    bodies: list[tuple[bus.MessageType, bus.Body]] = [
        (kinds.PING, bus.Gossip((entry, entry), hostname="node-1.example")),
        (kinds.MEET, bus.Gossip((entry,), hostname=None)),
        (kinds.FAIL, bus.Fail(node_id)),
        (kinds.PUBLISH, bus.Publish(b"channel", b"text")),
        (kinds.UPDATE, bus.Update(node_id, 9, bitmap)),
        (kinds.MODULE, bus.Module(1, 2, b"abc")),
        (kinds.MFSTART, bus.EMPTY),
    ]
    packets = [codec.encode(bus.Message(attrs.evolve(header, type=kind), body)) for kind, body in bodies]
    follower = packets[-1]
    run = bus.Message(attrs.evolve(header, type=kinds.PUBLISH), bus.Publish(b"a", b"b"), [bus.Publish(b"", b"text")])
    packets.append(codec.encode(run, in_batches=True))

    def outcome(chunks: Iterable[bytes]) -> tuple[list[object], bool]:
        decoder = codec.FrameDecoder()
        decoder.reads_batches = True
        items: list[object] = []
        try:
            for chunk in chunks:
                items.extend(fed_items(decoder, chunk))
        except BusError:
            return items, True
        return items, False

    def packet_of(data: bytes, key: int) -> bytes:
        if key & 7:  # Most changes need the right length to get any further.
            data = data[:4] + struct.pack(">I", len(data) + len(bitmap)) + data[8:]
        return data[: _SLOTS.start] + bitmap + data[_SLOTS.start :]

    def parse(data: bytes) -> object:
        for item in fed_items(codec.FrameDecoder(), packet_of(data, crc32(data))):
            if isinstance(item, codec.Discarded):
                return min(item.type_number, 16), item.level
            return item.header.type, type(item.body)
        return None

    def compare(data: bytes) -> None:
        key = crc32(data)
        stream = packet_of(data, key) + follower
        items, has_failed = outcome((stream,))
        in_pieces, has_failed_too = outcome(halves(stream, key >> 3))
        assert has_failed == has_failed_too
        # If a list is extended from an iterator that fails, the items before the failure are there in both cases.
        assert in_pieces == items
        for item in items:
            if isinstance(item, bus.Message) and not item.more and not getattr(item.body, "unknown_extensions", ()):
                again = codec.decode(codec.encode(item))
                assert isinstance(again, bus.Message)
                assert _without_extension_flag(again) == _without_extension_flag(item)

    tokens = (
        *(b"\0\0", b"\0\1", b"\xff\xff", b"\0\0\0\x18\0\0\0\0", b"\0\0\0\x08\0\1\0\0", b"RCmb", b"\xff" * 8),
        *(b"\0" * 40,),
    )
    samples = tuple(packet[: _SLOTS.start] + packet[_SLOTS.stop :] for packet in packets)
    return Target("bus", samples, tokens, parse, (BusError,), compare)


def _without_extension_flag(item: bus.Message) -> bus.Message:
    """Return the message without the flag that the encoder sets only if there are extensions."""
    flags = item.header.mflags & ~bus.MessageFlags.EXT_DATA
    return bus.Message(attrs.evolve(item.header, mflags=flags), item.body)


def handshake_target() -> Target:
    """Return the target for all that one end of a link with a token receives: greeting, proofs and records."""
    tokens, contents = (b"a" * 16, b"b" * 16), (b"first", b"second")

    def end(is_caller: bool) -> Handshake:
        return Handshake(tokens, bytes([is_caller]) * NONCE_BYTES, is_caller=is_caller, former=[b"c" * 16])

    caller, listener = end(True), end(False)
    to_caller = listener.feed(caller.greeting)
    proofs = caller.feed(to_caller)
    answer = listener.feed(proofs)
    caller.feed(answer)
    assert caller.authenticator is not None
    assert listener.authenticator is not None
    samples = (
        caller.greeting + proofs + b"".join(map(caller.authenticator.wrap, contents)),
        to_caller + answer + b"".join(map(listener.authenticator.wrap, contents)),
        TOKEN_REQUIRED_REPLY,
    )

    def outcome(chunks: Iterable[bytes], is_caller: bool) -> tuple[Outcome, bytes]:
        handshake, received = end(is_caller), b""
        for chunk in chunks:
            records = chunk
            if handshake.outcome is Outcome.OPEN:
                handshake.feed(chunk)
                records = handshake.rest
            if handshake.authenticator is not None:
                received += handshake.authenticator.unwrap(records)
        return handshake.outcome, received

    def parse(data: bytes) -> object:
        return outcome((data,), False), outcome((data,), True)

    def compare(data: bytes) -> None:
        for is_caller in (False, True):
            results: list[tuple[Outcome, bytes] | None] = []
            for chunks in ((data,), halves(data, crc32(data))):
                try:
                    results.append(outcome(chunks, is_caller))
                except BusError:
                    results.append(None)
            assert results[0] == results[1]
            assert results[0] is None or results[0][1] in (b"", contents[0], b"".join(contents))

    return Target(
        "handshake",
        samples,
        (MAGIC, VERSION, b"\xff", b"?", b"!", bytes(32), b"\0\1\0\1"),
        parse,
        (BusError,),
        compare,
    )
