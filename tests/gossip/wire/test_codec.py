"""The byte format of the bus: every offset of clusterMsg, round trips, and bytes that are no message."""

from __future__ import annotations

import struct

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.base.errors import BusError
from cluster.gossip.nodes import NodeFlags
from cluster.gossip.wire.codec import HEADER_BYTES, MAX_PACKET_BYTES, Discarded, FrameDecoder, decode, encode
from cluster.gossip.wire.messages import (
    EMPTY,
    Body,
    Empty,
    Fail,
    Gossip,
    GossipEntry,
    Header,
    Message,
    MessageFlags,
    MessageType,
    Module,
    Publish,
    Update,
)
from cluster.gossip.wire.pong_table import PongTimes
from cluster.slots.ranges import slots_to_bitmap
from tests.support.cluster_bus import fed_items

BODY_CLASSES: dict[MessageType, type[Body]] = {
    MessageType.PING: Gossip,
    MessageType.PONG: Gossip,
    MessageType.MEET: Gossip,
    MessageType.FAIL: Fail,
    MessageType.PUBLISH: Publish,
    MessageType.FAILOVER_AUTH_REQUEST: Empty,
    MessageType.FAILOVER_AUTH_ACK: Empty,
    MessageType.UPDATE: Update,
    MessageType.MFSTART: Empty,
    MessageType.MODULE: Module,
    MessageType.PUBLISHSHARD: Publish,
}

ME = "0123456789abcdef0123456789abcdef01234567"
MASTER = "fedcba9876543210fedcba9876543210fedcba98"
THIRD = "aaaaaaaaaabbbbbbbbbbccccccccccdddddddddd"

HEADER = Header(
    type=MessageType.PING,
    sender=ME,
    current_epoch=0x0102030405060708,
    config_epoch=0x1112131415161718,
    repl_offset=0x2122232425262728,
    slots=slots_to_bitmap([0, 9, 16383]),
    master_id=MASTER,
    flags=NodeFlags.SLAVE | NodeFlags.MYSELF,
    state=1,
    port=7001,
    bus_port=17001,
    second_port=7101,
    my_ip="10.1.2.3",
    mflags=MessageFlags.PAUSED,
)
ENTRY = GossipEntry(
    node_id=THIRD,
    ping_sent_s=0x01020304,
    pong_received_s=0x11121314,
    ip="10.9.8.7",
    port=7002,
    bus_port=17002,
    flags=NodeFlags.MASTER | NodeFlags.PFAIL,
    second_port=7102,
    key_flags=3,
)


def message(body: Body, kind: MessageType) -> Message:
    """Return a message with this body, and with the flag for extensions if it has any."""
    flags = HEADER.mflags
    if isinstance(body, Gossip) and (body.hostname is not None or body.pong_times is not None):
        flags |= MessageFlags.EXT_DATA
    return Message(attrs.evolve(HEADER, type=kind, mflags=flags), body)


def bodies(kind: MessageType) -> Body:
    examples: dict[type[Body], Body] = {
        Gossip: Gossip((ENTRY, ENTRY), hostname="node-1.example"),
        Fail: Fail(THIRD),
        Publish: Publish(b"channel", b"\0payload\xff"),
        Update: Update(THIRD, 77, slots_to_bitmap([5])),
        Module: Module(0x0102030405060708, 9, b"abc"),
        type(EMPTY): EMPTY,
    }
    return examples[BODY_CLASSES[kind]]


def replace_at(packet: bytes, offset: int, data: bytes) -> bytes:
    return packet[:offset] + data + packet[offset + len(data) :]


def with_length(packet: bytes) -> bytes:
    """Return the packet with a correct length field."""
    return replace_at(packet, 4, struct.pack(">I", len(packet)))


class TestLayout:
    """These are the 21 offsets that cluster.h asserts, and those of the bodies."""

    packet = encode(message(Gossip((ENTRY,), hostname="h.example"), MessageType.PING))

    @pytest.mark.parametrize(
        ("field", "offset", "data"),
        [
            ("sig", 0, b"RCmb"),
            ("totlen", 4, struct.pack(">I", 2256 + 104 + 8 + 16)),
            ("ver", 8, b"\0\1"),
            ("port", 10, struct.pack(">H", 7001)),
            ("type", 12, b"\0\0"),
            ("count", 14, b"\0\1"),
            ("currentEpoch", 16, bytes(range(1, 9))),
            ("configEpoch", 24, bytes(range(0x11, 0x19))),
            ("offset", 32, bytes(range(0x21, 0x29))),
            ("sender", 40, ME.encode()),
            ("myslots", 80, b"\1\2" + bytes(2045) + b"\x80"),
            ("slaveof", 2128, MASTER.encode()),
            ("myip", 2168, b"10.1.2.3".ljust(46, b"\0")),
            ("extensions", 2214, b"\0\1"),
            ("notused1", 2216, bytes(30)),
            ("second_port", 2246, struct.pack(">H", 7101)),
            ("bus_port", 2248, struct.pack(">H", 17001)),
            ("flags", 2250, struct.pack(">H", 2 | 16)),
            ("state", 2252, b"\1"),
            ("mflags", 2253, bytes([1 | 4, 0, 0])),
            ("data", 2256, THIRD.encode()),
        ],
    )
    def test_bus_header_fields_are_at_the_offsets_of_redis(self, field: str, offset: int, data: bytes) -> None:
        assert self.packet[offset : offset + len(data)] == data, field

    @pytest.mark.parametrize(
        ("field", "offset", "data"),
        [
            ("nodename", 0, THIRD.encode()),
            ("ping_sent", 40, bytes([1, 2, 3, 4])),
            ("pong_received", 44, bytes([0x11, 0x12, 0x13, 0x14])),
            ("ip", 48, b"10.9.8.7".ljust(46, b"\0")),
            ("port", 94, struct.pack(">H", 7002)),
            ("bus_port", 96, struct.pack(">H", 17002)),
            ("flags", 98, struct.pack(">H", 1 | 4)),
            ("second_port", 100, struct.pack(">H", 7102)),
            ("key_flags", 102, b"\0\3"),
        ],
    )
    def test_gossip_entry_fields_are_at_the_offsets_of_redis(self, field: str, offset: int, data: bytes) -> None:
        start = HEADER_BYTES + offset
        assert self.packet[start : start + len(data)] == data, field

    def test_hostname_extension_is_encoded_as_length_type_and_padded_name(self) -> None:
        extension = self.packet[HEADER_BYTES + 104 :]
        assert extension == struct.pack(">IHH", 24, 0, 0) + b"h.example".ljust(16, b"\0")

    @pytest.mark.parametrize(("hostname", "length"), [("", 8), ("seven77", 8), ("eight888", 16)])
    def test_hostname_extension_is_null_terminated_and_padded_to_eight_bytes(self, hostname: str, length: int) -> None:
        packet = encode(message(Gossip(hostname=hostname), MessageType.PONG))
        assert packet[HEADER_BYTES:] == struct.pack(">IHH", 8 + length, 0, 0) + hostname.encode().ljust(length, b"\0")

    def test_table_of_pong_times_is_encoded_as_its_own_ping_extension(self) -> None:
        packet = encode(message(Gossip(pong_times=PongTimes(7, 5, 0x0102 << 64)), MessageType.PONG))
        times = bytes(6) + b"\1\2" + bytes(8)
        assert packet[HEADER_BYTES:] == struct.pack(">IHHQII", 40, 0x4853, 0, 7, 5, 0) + times

    def test_fail_publish_update_and_module_bodies_have_the_byte_layout_of_redis(self) -> None:
        fail = encode(message(Fail(THIRD), MessageType.FAIL))
        publish = encode(message(Publish(b"ch", b"hello"), MessageType.PUBLISH))
        update = encode(message(Update(THIRD, 7, b"\1" * 2048), MessageType.UPDATE))
        module = encode(message(Module(0x0102030405060708, 9, b"abc"), MessageType.MODULE))

        assert fail[HEADER_BYTES:] == THIRD.encode()
        assert publish[HEADER_BYTES:] == b"\0\0\0\2" + b"\0\0\0\5" + b"chhello"
        assert update[HEADER_BYTES:] == b"\0\0\0\0\0\0\0\7" + THIRD.encode() + b"\1" * 2048
        assert module[HEADER_BYTES:] == bytes(range(1, 9)) + b"\0\0\0\3" + b"\x09" + b"abc"
        assert len(encode(message(EMPTY, MessageType.MFSTART))) == HEADER_BYTES == 2256

    def test_slaveof_field_in_the_header_of_a_master_is_all_zero_bytes(self) -> None:
        packet = encode(Message(attrs.evolve(HEADER, master_id=None), Gossip()))
        assert packet[2128:2168] == bytes(40)

    def test_overlong_ip_in_the_header_is_truncated_and_null_terminated(self) -> None:
        packet = encode(Message(attrs.evolve(HEADER, my_ip="x" * 60), Gossip()))
        assert packet[2168:2214] == b"x" * 45 + b"\0"


@pytest.mark.parametrize("message_type", list(MessageType))
def test_every_bus_message_type_survives_encoding_and_decoding(message_type: MessageType) -> None:
    original = message(bodies(message_type), message_type)
    assert decode(encode(original)) == original


node_ids = st.text("0123456789abcdef", min_size=40, max_size=40)
u16, u32, u64 = (st.integers(0, 2**bits - 1) for bits in (16, 32, 64))
addresses = st.sampled_from(["", "127.0.0.1", "::1", "2001:db8:aaaa:bbbb:cccc:dddd:eeee:ffff"])
bitmaps = st.sets(st.integers(0, 16383), max_size=9).map(slots_to_bitmap)
node_flags = st.integers(0, 0x3FF).map(NodeFlags)
hostnames = st.text(st.characters(min_codepoint=33, max_codepoint=126), min_size=1, max_size=40)
entries = st.builds(GossipEntry, node_ids, u32, u32, addresses, u16, u16, node_flags, u16, u16)
body_strategies: dict[type[Body], st.SearchStrategy[Body]] = {
    Gossip: st.builds(
        Gossip,
        st.lists(entries, max_size=5).map(tuple),
        st.none() | hostnames,
        pong_times=st.none() | st.builds(PongTimes, u64, st.integers(4, 9), u64),
    ),
    Fail: st.builds(Fail, node_ids),
    Publish: st.builds(Publish, st.binary(max_size=50), st.binary(max_size=50)),
    Update: st.builds(Update, node_ids, u64, bitmaps),
    Module: st.builds(Module, u64, st.integers(0, 255), st.binary(max_size=50)),
    type(EMPTY): st.just(EMPTY),
}
headers = st.builds(
    Header,
    type=st.sampled_from(MessageType),
    sender=node_ids,
    current_epoch=u64,
    config_epoch=u64,
    repl_offset=st.integers(-(2**63), 2**63 - 1),
    slots=bitmaps,
    master_id=st.none() | node_ids,
    flags=node_flags,
    state=st.integers(0, 255),
    port=u16,
    bus_port=u16,
    second_port=u16,
    my_ip=addresses,
    mflags=st.integers(0, 3).map(MessageFlags),
    members=u64,
    replica_priority=st.integers(0, 2**32 - 1),
)


@st.composite
def messages(draw: st.DrawFn) -> Message:
    header = draw(headers)
    body = draw(body_strategies[BODY_CLASSES[header.type]])
    if isinstance(body, Gossip) and (body.hostname is not None or body.pong_times is not None):
        header = attrs.evolve(header, mflags=header.mflags | MessageFlags.EXT_DATA)
    return Message(header, body)


@pytest.mark.ci
@given(messages())
def test_random_bus_message_survives_encoding_and_decoding_with_a_correct_length_field(original: Message) -> None:
    packet = encode(original)

    assert decode(packet) == original
    assert struct.unpack_from(">I", packet, 4) == (len(packet),)


def one_by_one(items: list[Message | Discarded]) -> list[Message]:
    """Return a message for each packet, also for those of a run of publications."""
    found = []
    for item in items:
        assert isinstance(item, Message)
        found += [Message(item.header, body) for body in (item.body, *item.more)]
    return found


@pytest.mark.ci
@given(st.lists(messages(), max_size=4), st.data())
def test_bus_stream_decodes_to_the_same_messages_however_it_is_split(
    originals: list[Message], data: st.DataObject
) -> None:
    stream = b"".join(map(encode, originals))
    cuts = sorted(data.draw(st.lists(st.integers(0, len(stream)), max_size=6)))
    decoder = FrameDecoder()

    received = [
        item
        for start, end in zip([0, *cuts], [*cuts, len(stream)], strict=True)
        for item in fed_items(decoder, stream[start:end])
    ]

    assert one_by_one(received) == originals
    assert decoder.buffered_bytes == 0


@pytest.mark.ci
@given(messages(), st.data())
def test_header_cache_of_the_bus_decoder_does_not_change_any_decoded_message(
    original: Message, data: st.DataObject
) -> None:
    """Each packet is the same one, with at most one other byte. The slots are left out of most draws."""
    packet = encode(original)
    places = st.integers(8, 80) | st.integers(HEADER_BYTES - 130, min(HEADER_BYTES + 8, len(packet) - 1))
    changes = st.lists(
        st.none() | st.tuples(places | st.integers(8, len(packet) - 1), st.binary(min_size=1, max_size=1))
    )
    packets = [packet]
    for change in data.draw(changes):
        packets.append(packet if change is None else packet[: change[0]] + change[1] + packet[change[0] + 1 :])

    received: list[Message | Discarded] = []
    for item in fed_items(FrameDecoder(), b"".join(packets)):
        received += one_by_one([item]) if isinstance(item, Message) else [item]

    assert received == list(map(decode, packets))


@given(st.lists(st.builds(Publish, st.binary(max_size=2), st.binary(max_size=2)), min_size=1))
def test_batch_of_publish_messages_encodes_to_the_same_bytes_as_single_packets(bodies: list[Publish]) -> None:
    singles = [message(body, MessageType.PUBLISH) for body in bodies]

    packets = [encode(single) for single in singles]

    assert encode(Message(singles[0].header, bodies[0], bodies[1:])) == b"".join(packets)
    assert list(map(decode, packets)) == singles


def test_bus_decoder_accepts_input_one_byte_at_a_time() -> None:
    stream = encode(message(Fail(THIRD), MessageType.FAIL)) + encode(message(EMPTY, MessageType.MFSTART))
    decoder = FrameDecoder()

    received = [item for byte in stream for item in fed_items(decoder, bytes([byte]))]

    assert [item.type for item in received if isinstance(item, Message)] == [MessageType.FAIL, MessageType.MFSTART]


@given(st.binary(max_size=64))
def test_bus_decoder_raises_only_bus_error_on_random_bytes(noise: bytes) -> None:
    try:
        assert list(fed_items(FrameDecoder(), noise)) == []
    except BusError:
        assert len(noise) >= 8


@pytest.mark.ci
@given(messages(), st.data())
def test_corrupted_bus_packet_is_decoded_or_discarded_or_raises_bus_error(
    original: Message, data: st.DataObject
) -> None:
    """Whatever bytes change, the decoder raises nothing but BusError."""
    packet = bytearray(encode(original))
    interesting = st.integers(0, 15) | st.integers(2200, len(packet) - 1) | st.integers(0, len(packet) - 1)
    for _ in range(data.draw(st.integers(1, 6))):
        packet[data.draw(interesting)] = data.draw(st.integers(0, 255))
    damaged = bytes(packet) + data.draw(st.binary(max_size=20))
    if data.draw(st.booleans()):
        damaged = with_length(damaged)
    try:
        for item in fed_items(FrameDecoder(), damaged):
            assert isinstance(item, Message | Discarded)
            if isinstance(item, Message):
                assert decode(encode(item)) in (item, _without_unknown_extensions(item))
    except BusError:
        pass


def _without_unknown_extensions(item: Message) -> Message:
    """Return the message without extensions of unknown types, which are never written."""
    if not isinstance(item.body, Gossip):
        return item
    return Message(item.header, attrs.evolve(item.body, unknown_extensions=()))


class TestFraming:
    good = encode(message(EMPTY, MessageType.MFSTART))

    @pytest.mark.parametrize(
        "head",
        [
            b"RCmc" + struct.pack(">I", 2256),
            b"RCmb" + struct.pack(">I", 2255),
            b"RCmb" + struct.pack(">I", 0),
            b"RCmb" + struct.pack(">I", MAX_PACKET_BYTES + 1),
            b"PING\r\n\r\n",
        ],
    )
    def test_bad_bus_signature_or_length_is_refused_after_the_first_eight_bytes(self, head: bytes) -> None:
        decoder = FrameDecoder()

        assert list(fed_items(decoder, head[:7])) == []
        with pytest.raises(BusError, match="Bad message length or signature received from Cluster bus"):
            list(fed_items(decoder, head[7:]))

    def test_bus_messages_before_a_corrupt_packet_are_still_delivered(self) -> None:
        items = fed_items(FrameDecoder(), self.good + b"garbage!")

        assert isinstance(next(items), Message)
        with pytest.raises(BusError):
            next(items)


class TestDiscarded:
    """Redis skips these packets and keeps the link. The log lines are its own."""

    def discard(self, packet: bytes) -> Discarded:
        [item] = fed_items(FrameDecoder(), with_length(packet))
        assert isinstance(item, Discarded)
        return item

    def test_bus_packet_with_another_protocol_version_is_discarded(self) -> None:
        item = self.discard(replace_at(encode(message(EMPTY, MessageType.MFSTART)), 8, b"\0\2"))
        assert item.is_countable
        assert item.type_number == MessageType.MFSTART

    def test_bus_packet_of_an_unknown_type_is_discarded(self) -> None:
        unknown = len(MessageType)
        item = self.discard(replace_at(encode(message(EMPTY, MessageType.MFSTART)), 12, struct.pack(">H", unknown)))
        assert item.text == f"Received unknown packet type: {unknown}"
        assert not item.is_countable

    @pytest.mark.parametrize("message_type", list(MessageType))
    @pytest.mark.parametrize("change", [-1, 1])
    def test_bus_packet_whose_length_does_not_fit_its_type_is_discarded(
        self, message_type: MessageType, change: int
    ) -> None:
        packet = encode(message(bodies(message_type), message_type))
        if len(packet) == HEADER_BYTES and change < 0:
            with pytest.raises(BusError):  # Shorter than any packet: not even cut from the stream.
                self.discard(packet[:-1])
            return
        packet = packet[:change] if change < 0 else packet + b"\0"

        text = self.discard(packet).text

        assert f" packet of length {len(packet)} but expected length {len(packet) - change}" in text or (
            message_type in (MessageType.PING, MessageType.PONG, MessageType.MEET)
            and "exceeds total packet length" in text
        )

    @pytest.mark.parametrize(
        ("extension", "words"),
        [
            (struct.pack(">IHH", 12, 0, 0) + b"abcd", "without proper padding (12 bytes)"),
            (struct.pack(">IHH", 800, 0, 0) + b"abcdefg\0", "extension data that exceeds total packet length"),
            (struct.pack(">IHH", 0, 0, 0), "extension data that exceeds total packet length"),
            (b"", "extension data that exceeds total packet length"),
            (struct.pack(">IHHQ", 16, 0x4853, 0, 1), "invalid table of PONG times"),
            (struct.pack(">IHHQIIQ", 32, 0x4853, 0, 1, 9, 0, 0), "invalid table of PONG times"),
        ],
    )
    def test_ping_with_a_malformed_extension_is_discarded(self, extension: bytes, words: str) -> None:
        packet = encode(message(Gossip(hostname="host"), MessageType.PING))[:HEADER_BYTES] + extension
        assert words in self.discard(packet).text

    def test_ping_with_an_unknown_extension_is_decoded_and_the_extension_is_reported(self) -> None:
        packet = encode(message(Gossip((ENTRY,), hostname="host"), MessageType.PING))
        packet = with_length(replace_at(packet, 2214, b"\0\2") + struct.pack(">IHH", 16, 3, 0) + b"12345678")

        item = decode(packet)

        assert isinstance(item, Message)
        assert item.body == Gossip((ENTRY,), "host", (3,))

    def test_extension_count_is_ignored_without_the_ext_data_flag(self) -> None:
        packet = replace_at(encode(message(Gossip(), MessageType.PING)), 2214, b"\0\5")
        item = decode(packet)
        assert isinstance(item, Message)
        assert item.body == Gossip()


def test_publish_packets_with_identical_headers_are_decoded_as_one_batch() -> None:
    bodies = [Publish(b"c", b"x" * size) for size in (3, 0, 70)]
    run = [message(body, MessageType.PUBLISH) for body in bodies]
    later = Message(attrs.evolve(run[0].header, repl_offset=12345), bodies[0])
    others = [message(bodies[0], MessageType.PUBLISHSHARD), later]
    together = Message(run[0].header, bodies[0], bodies[1:])
    packets = encode(together)

    assert packets == b"".join(map(encode, run))
    assert list(fed_items(FrameDecoder(), packets + b"".join(map(encode, others)))) == [together, *others]
    for cut in range(len(packets) - 100, len(packets)):
        decoder = FrameDecoder()
        assert one_by_one([*fed_items(decoder, packets[:cut]), *fed_items(decoder, packets[cut:])]) == run


def test_corrupt_packet_ends_a_batch_of_publish_packets() -> None:
    good = encode(message(Publish(b"c", b"text"), MessageType.PUBLISH))
    decoder = FrameDecoder()
    items = fed_items(decoder, good * 2 + with_length(good[:-1]) + good + b"X" + good[1:])

    assert len(one_by_one([next(items)])) == 2
    assert decoder.packet_bytes == 2 * len(good)
    assert isinstance(next(items), Discarded)
    assert len(one_by_one([next(items)])) == 1
    with pytest.raises(BusError):
        next(items)
