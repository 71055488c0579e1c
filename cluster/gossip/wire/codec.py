"""The byte format of the cluster bus: encodes messages as packets, and cuts and decodes packets from a byte stream.

This is the only module that knows the layout of Redis 7.0's ``clusterMsg``.

``decode(encode(message)) == message`` for every message. Whatever the bytes, decoding returns a Message or a Discarded,
and a FrameDecoder raises nothing but BusError. All numbers are big-endian.

See Redis 7.0.15: cluster.h (clusterMsg, clusterMsgData*, clusterMsgPingExt), clusterReadHandler and the checks at the
head of clusterProcessPacket in cluster.c.

There are two kinds of bad input, as in Redis. If the stream cannot be cut into packets (wrong signature, impossible
length), a BusError is raised and the link is closed. If one packet is wrong (length that does not fit its type, other
version, unknown type), it is skipped and the link stays. The decoder returns a Discarded with a log line instead.

On a link whose handshake has shown that both ends are Hashslot, a Pub/Sub packet with a count of 1 is a *batch*: one
header followed by several bodies. Otherwise the authentication of the 2 kB headers would double the cost of PUBLISH.

Only Pub/Sub and MODULE packets may exceed MAX_SHORT_PACKET_BYTES. Any other packet that claims a greater length raises
BusError before it is buffered.
"""

from __future__ import annotations

from functools import cache, lru_cache
from struct import Struct
from typing import Any, Final, final

import attrs

from cluster.base.errors import BusError
from cluster.gossip.effects import LogLevel
from cluster.gossip.nodes import Condition, NodeFlags
from cluster.gossip.state import MESSAGE_TYPE_COUNT
from cluster.gossip.wire.messages import (
    EMPTY,
    GOSSIP_TYPES,
    MESSAGE_NAMES,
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
from cluster.gossip.wire.profiles import NO_PROFILE, TEXT_LENGTH_MAX, Profile
from cluster.slots.ranges import NODE_ID_LENGTH

SIGNATURE: Final = b"RCmb"
PROTOCOL_VERSION: Final = 1

# An address has 46 bytes (NET_IP_STR_LEN). The last one is always zero, because receivers read a C string.
# Redis reserves the 30 bytes before the plain port. They begin with Header.members, persistence level, condition,
# the run id of a whole stream, two unused bytes, memory limit, needed memory, replica priority and run id.
HEADER: Final = Struct(">4sIHHHHQQq40s2048s40s45sxHQHHH2xIIIHHHHBB2x")
GOSSIP_ENTRY: Final = Struct(">40sII45sxHHHHH")
EXTENSION_HEADER: Final = Struct(">IH2x")
PONG_TIMES_HEAD: Final = Struct(">QI4x")
FORGOTTEN: Final = Struct(">40sQ")
PUBLISH_HEAD: Final = Struct(">II")
UPDATE_BODY: Final = Struct(">Q40s2048s")
MODULE_HEAD: Final = Struct(">QIB")
FRAME_HEAD: Final = Struct(">4sI")
FRAME_TYPE: Final = Struct(">12xH")

HEADER_BYTES: Final = HEADER.size
GOSSIP_ENTRY_BYTES: Final = GOSSIP_ENTRY.size
FRAME_HEAD_BYTES: Final = FRAME_HEAD.size
PUBLISH_HEAD_BYTES: Final = PUBLISH_HEAD.size
PUBLISH_FRAME: Final = Struct(f">4sI{HEADER_BYTES - FRAME_HEAD_BYTES}xII")
"""FRAME_HEAD and PUBLISH_HEAD of a packet."""
PUBLISH_FRAME_BYTES: Final = PUBLISH_FRAME.size
HOSTNAME_EXTENSION: Final = 0
FORGOTTEN_EXTENSION: Final = 2
SHARD_ID_EXTENSION: Final = 3
SECRET_EXTENSION: Final = 4
IPV4_BYTES_MAX: Final = 16
"""Redis 8 sends a secret for its modules with the type that Valkey uses for an address. The length tells them apart."""
TEXT_EXTENSIONS: Final = {1: "nodename", 4: "client_ipv4", 5: "client_ipv6", 8: "availability_zone"}
PORT_EXTENSIONS: Final = {6: "client_tcp_port", 7: "client_tls_port"}
"""The fields of a Profile, by type."""
PONG_TIMES_EXTENSION: Final = 0x4853
"""This server's own extension. Redis would log a warning about it, so only nodes that know it get it."""
HISTORY_EXTENSION: Final = 0x4854
"""Another one, with the text form of a replication history."""
HISTORY_BYTES_MAX: Final = 4096
EXTENSION_ALIGNMENT: Final = 8

MAX_PACKET_BYTES: Final = HEADER_BYTES + 2 * 512 * 1024 * 1024 + 64
"""The size of a PUBLISH with the longest channel and payload that a client can send. Redis has no limit here."""

MAX_SHORT_PACKET_BYTES: Final = HEADER_BYTES + 0xFFFF * GOSSIP_ENTRY.size + 64 * 1024
"""The size limit for packets without user data: 65,535 gossip entries, plus extensions."""

BATCH_COUNT_MAX: Final = 32
BATCH_BYTES: Final = 32 * 1024
"""A batch ends after so many publications, and before the one with which its bodies would exceed this size."""

_BAD_FRAME: Final = "Bad message length or signature received from Cluster bus."
_PUBLISH_TYPES: Final = frozenset({MessageType.PUBLISH, MessageType.PUBLISHSHARD})
_LONG_TYPES: Final = frozenset({MessageType.PUBLISH, MessageType.PUBLISHSHARD, MessageType.MODULE})
_SENDER_START: Final = 40
_KNOWN_NODE_FLAGS: Final = 0x7FF
_EXT_DATA: Final = int(MessageFlags.EXT_DATA)
_NO_NODE_ID: Final = bytes(NODE_ID_LENGTH)
_MESSAGE_TYPES: Final = tuple(MessageType)
_KNOWN_CONDITIONS: Final = sum(flag.value for flag in Condition)
_new_tuple: Final[Any] = tuple.__new__
"""Creates a named tuple without the call of its constructor, which is Python code."""
_conditions: Final = cache(Condition)
_node_flags: Final = cache(NodeFlags)
_message_flags: Final = cache(MessageFlags)


@attrs.frozen
class Discarded:
    """A packet that was cut from the stream and is skipped. The link stays open."""

    type_number: int
    level: LogLevel
    text: str

    @property
    def is_countable(self) -> bool:
        """True if its type is known. Such a packet counts as received in CLUSTER INFO, as in Redis."""
        return self.type_number < MESSAGE_TYPE_COUNT


# -- encoding -----------------------------------------------------------------------------------------------------


def encode(message: Message, *, in_batches: bool = False) -> bytes:
    """Return the packet of ``message``, followed by a packet with the same header for each body in its ``more``."""
    header, body = message.header, message.body
    count = extensions = 0
    mflags = int(header.mflags)
    match body:
        case Gossip():
            count = len(body.entries)
            payload = _encode_entries(body.entries) if count else b""
            for kind, content in _extensions(body):
                extensions += 1
                padded = content + bytes(-len(content) % EXTENSION_ALIGNMENT)
                payload += EXTENSION_HEADER.pack(EXTENSION_HEADER.size + len(padded), kind) + padded
            if body.pong_times is not None:
                extensions += 1
                payload += _encode_pong_times(body.pong_times)
            if extensions:
                mflags |= _EXT_DATA
        case Fail():
            payload = _text(body.node_id).ljust(NODE_ID_LENGTH, b"\0")
        case Update():
            payload = UPDATE_BODY.pack(body.config_epoch, _text(body.node_id), body.slots)
        case Module():
            payload = MODULE_HEAD.pack(body.module_id, len(body.payload), body.type) + body.payload
        case Publish():
            count, payload = int(in_batches), b""
        case Empty():
            payload = b""
    head = HEADER.pack(
        SIGNATURE,
        HEADER_BYTES + len(payload),
        PROTOCOL_VERSION,
        header.port,
        header.type,
        count,
        header.current_epoch,
        header.config_epoch,
        header.repl_offset,
        _text(header.sender),
        header.slots,
        _NO_NODE_ID if header.master_id is None else _text(header.master_id),
        _text(header.my_ip),
        extensions,
        header.members,
        header.persistence_level,
        header.condition,
        header.whole_stream_run_id,
        header.memory_limit_kb,
        header.memory_needed_kb,
        header.replica_priority,
        header.run_id,
        header.second_port,
        header.bus_port,
        header.flags,
        header.state,
        mflags,
    )
    if not isinstance(body, Publish):
        return head + payload
    run = [body, *message.more]
    return _encode_batches(head, run) if in_batches else _encode_run(head, run)


def _encode_batches(head: bytes, run: list[Publish]) -> bytes:
    after_length = head[FRAME_HEAD_BYTES:]
    parts: list[bytes] = []
    index = 0
    while index < len(run):
        place, size, end = len(parts), 0, min(index + BATCH_COUNT_MAX, len(run))
        parts += b"", after_length
        while index < end:
            channel, payload = run[index].channel, run[index].payload
            body_bytes = PUBLISH_HEAD_BYTES + len(channel) + len(payload)
            if size and size + body_bytes > BATCH_BYTES:
                break
            parts += PUBLISH_HEAD.pack(len(channel), len(payload)), channel, payload
            size += body_bytes
            index += 1
        parts[place] = FRAME_HEAD.pack(SIGNATURE, HEADER_BYTES + size)
    return b"".join(parts)


def _encode_run(head: bytes, run: list[Publish]) -> bytes:
    """Return a packet for each publication, with this header and its own length."""
    after_length = head[FRAME_HEAD_BYTES:]
    parts: list[bytes] = []
    sizes, front = (-1, -1), b""
    for body in run:
        channel, payload = body.channel, body.payload
        if (len(channel), len(payload)) != sizes:  # The bytes before the channel depend on nothing else.
            sizes = len(channel), len(payload)
            length = PUBLISH_FRAME_BYTES + len(channel) + len(payload)
            front = FRAME_HEAD.pack(SIGNATURE, length) + after_length + PUBLISH_HEAD.pack(len(channel), len(payload))
        parts += front, channel, payload
    return b"".join(parts)


@lru_cache(maxsize=2)  # In a large cluster, all messages have the same entries about suspects.
def _encode_entries(entries: tuple[GossipEntry, ...]) -> bytes:
    return b"".join([_encode_entry(entry) for entry in entries])


def _encode_entry(entry: GossipEntry) -> bytes:
    return GOSSIP_ENTRY.pack(
        _text(entry.node_id),
        entry.ping_sent_s & 0xFFFFFFFF,
        entry.pong_received_s & 0xFFFFFFFF,
        _text(entry.ip),
        entry.port,
        entry.bus_port,
        entry.flags,
        entry.second_port,
        entry.key_flags,
    )


def _extensions(body: Gossip) -> list[tuple[int, bytes]]:
    """Return type and content of all extensions but the table of PONG times."""
    found: list[tuple[int, bytes]] = []
    if body.hostname is not None:
        found.append((HOSTNAME_EXTENSION, _text(body.hostname) + b"\0"))
    if body.profile != NO_PROFILE:
        for kind, name in TEXT_EXTENSIONS.items():
            if text := getattr(body.profile, name):
                found.append((kind, _text(text[:TEXT_LENGTH_MAX]) + b"\0"))
        for kind, name in PORT_EXTENSIONS.items():
            if port := getattr(body.profile, name):
                found.append((kind, port.to_bytes(2, "big")))
    for node_id, seconds in body.forgotten:
        found.append((FORGOTTEN_EXTENSION, FORGOTTEN.pack(_text(node_id), seconds)))
    if body.shard_id:
        found.append((SHARD_ID_EXTENSION, _text(body.shard_id)))
    if body.history is not None:
        found.append((HISTORY_EXTENSION, _text(body.history) + b"\0"))
    return found


def _encode_pong_times(pongs: PongTimes) -> bytes:
    length = 2 * pongs.count
    length += -length % EXTENSION_ALIGNMENT
    head = EXTENSION_HEADER.pack(EXTENSION_HEADER.size + PONG_TIMES_HEAD.size + length, PONG_TIMES_EXTENSION)
    return head + PONG_TIMES_HEAD.pack(pongs.origin, pongs.count) + pongs.times.to_bytes(length, "big")


def _text(text: str) -> bytes:
    return text.encode("latin-1", "replace")


# -- decoding -----------------------------------------------------------------------------------------------------


def decode(packet: bytes) -> Message | Discarded:
    """Decode one packet. Its length must be that of its length field, and at least HEADER_BYTES."""
    found = _decode_header(packet)
    return found if isinstance(found, Discarded) else _with_body(packet, found[0], found[1])


def first_header(data: bytes) -> Header | None:
    """Return the header with which a stream begins, or None if its first HEADER_BYTES are none."""
    if not data.startswith(SIGNATURE) or len(data) < HEADER_BYTES:
        return None
    found = _decode_header(data)
    return None if isinstance(found, Discarded) else found[0]


def _with_body(packet: bytes, header: Header, counts: tuple[int, int]) -> Message | Discarded:
    body = _decode_body(packet, header.type, counts[0], counts[1])
    return body if isinstance(body, Discarded) else Message(header, body)


def _decode_header(packet: bytes) -> tuple[Header, tuple[int, int]] | Discarded:
    """Return the header, and the numbers of gossip entries and of extensions."""
    (
        _signature,
        _length,
        version,
        port,
        type_number,
        count,
        current_epoch,
        config_epoch,
        repl_offset,
        sender,
        slots,
        master_id,
        my_ip,
        extensions,
        members,
        persistence_level,
        condition,
        whole_stream_run_id,
        memory_limit_kb,
        memory_needed_kb,
        replica_priority,
        run_id,
        second_port,
        bus_port,
        flags,
        state,
        mflags,
    ) = HEADER.unpack_from(packet)
    if version != PROTOCOL_VERSION:
        return Discarded(
            type_number,
            LogLevel.DEBUG,
            f"Ignoring a cluster bus packet of protocol version {version}, mine is {PROTOCOL_VERSION}",
        )
    if type_number >= MESSAGE_TYPE_COUNT:
        return Discarded(type_number, LogLevel.WARNING, f"Received unknown packet type: {type_number}")
    header = Header(
        type=_MESSAGE_TYPES[type_number],
        sender=_identifier(sender),
        current_epoch=current_epoch,
        config_epoch=config_epoch,
        repl_offset=repl_offset,
        slots=slots,
        master_id=None if master_id == _NO_NODE_ID else _identifier(master_id),
        flags=_node_flags(flags & _KNOWN_NODE_FLAGS),
        state=state,
        port=port,
        bus_port=bus_port,
        second_port=second_port,
        my_ip=_c_string(my_ip),
        mflags=_message_flags(mflags),
        members=members,
        persistence_level=persistence_level,
        condition=_conditions(condition & _KNOWN_CONDITIONS),
        whole_stream_run_id=whole_stream_run_id,
        memory_limit_kb=memory_limit_kb,
        memory_needed_kb=memory_needed_kb,
        replica_priority=replica_priority,
        run_id=run_id,
    )
    return header, (count, extensions if mflags & _EXT_DATA else 0)


def _decode_body(packet: bytes, kind: MessageType, count: int, extensions: int) -> Body | Discarded:
    """Check the length against the type and the counts of the header, and decode the body."""
    length = len(packet)
    if kind in GOSSIP_TYPES:
        return _decode_gossip(packet, kind, count, extensions)
    if kind is MessageType.FAIL:
        if length == HEADER_BYTES + NODE_ID_LENGTH:
            return Fail(_identifier(packet[HEADER_BYTES:]))
        return _wrong_length(kind, length, HEADER_BYTES + NODE_ID_LENGTH)
    if kind is MessageType.UPDATE:
        if length == HEADER_BYTES + UPDATE_BODY.size:
            config_epoch, node_id, slots = UPDATE_BODY.unpack_from(packet, HEADER_BYTES)
            return Update(_identifier(node_id), config_epoch, slots)
        return _wrong_length(kind, length, HEADER_BYTES + UPDATE_BODY.size)
    if kind in _PUBLISH_TYPES:
        return _decode_publish(packet, kind)
    if kind is MessageType.MODULE:
        return _decode_module(packet)
    return EMPTY if length == HEADER_BYTES else _wrong_length(kind, length, HEADER_BYTES)


def _decode_gossip(packet: bytes, kind: MessageType, count: int, extensions: int) -> Gossip | Discarded:
    length = len(packet)
    position = HEADER_BYTES + GOSSIP_ENTRY_BYTES * count
    end_of_entries = position
    hostname: str | None = None
    pong_times: PongTimes | None = None
    others: list[tuple[int, bytes]] = []
    for _ in range(extensions):
        if position + EXTENSION_HEADER.size > length:
            return _extension_too_long(kind, length)
        extension_bytes, extension_type = EXTENSION_HEADER.unpack_from(packet, position)
        if extension_bytes % EXTENSION_ALIGNMENT:
            name = MESSAGE_NAMES[kind]
            text = f"Received a {name} packet without proper padding ({extension_bytes} bytes)"
            return Discarded(kind, LogLevel.WARNING, text)
        # An extension of length 0 cannot even hold its own header. Redis accepts it and reads it again for each count.
        if extension_bytes < EXTENSION_HEADER.size or position + extension_bytes > length:
            return _extension_too_long(kind, length)
        if extension_type == HOSTNAME_EXTENSION:
            hostname = _c_string(packet[position + EXTENSION_HEADER.size : position + extension_bytes])
        elif extension_type == PONG_TIMES_EXTENSION:
            pong_times = _decode_pong_times(packet[position + EXTENSION_HEADER.size : position + extension_bytes])
            if pong_times is None:
                text = f"Received a {MESSAGE_NAMES[kind]} packet with an invalid table of PONG times"
                return Discarded(kind, LogLevel.WARNING, text)
        else:
            others.append((extension_type, packet[position + EXTENSION_HEADER.size : position + extension_bytes]))
        position += extension_bytes
    if position != length:
        return _wrong_length(kind, length, position)
    entries = _decode_entries(packet[HEADER_BYTES:end_of_entries]) if count else ()
    return _gossip_with(others, entries, hostname, pong_times)


def _decode_entries(data: bytes) -> tuple[GossipEntry, ...]:
    entries = []
    for node_id, ping_s, pong_s, ip, port, bus_port, bits, second_port, key_flags in GOSSIP_ENTRY.iter_unpack(data):
        flags = _node_flags(bits & _KNOWN_NODE_FLAGS)
        fields = (_identifier(node_id), ping_s, pong_s, _c_string(ip), port, bus_port, flags, second_port, key_flags)
        entries.append(_new_tuple(GossipEntry, fields))
    return tuple(entries)


def _gossip_with(
    extensions: list[tuple[int, bytes]], entries: tuple[GossipEntry, ...], hostname: str | None, times: PongTimes | None
) -> Gossip:
    """Return a Gossip with the extensions that Redis 7.0 does not know."""
    shard_id = ""
    history: str | None = None
    profile: dict[str, Any] = {}
    forgotten, unknown = [], []
    for kind, content in extensions:
        if kind == SHARD_ID_EXTENSION and len(content) == NODE_ID_LENGTH:
            shard_id = content.decode("latin-1")
        elif kind == FORGOTTEN_EXTENSION and len(content) == FORGOTTEN.size:
            node_id, seconds = FORGOTTEN.unpack(content)
            forgotten.append((_identifier(node_id), seconds))
        elif kind == HISTORY_EXTENSION:
            history = _c_string(content[:HISTORY_BYTES_MAX])
        elif kind == SECRET_EXTENSION and len(content) > IPV4_BYTES_MAX:
            pass
        elif kind in TEXT_EXTENSIONS:
            profile[TEXT_EXTENSIONS[kind]] = _c_string(content[:-1][:TEXT_LENGTH_MAX])
        elif kind in PORT_EXTENSIONS:
            profile[PORT_EXTENSIONS[kind]] = int.from_bytes(content[:2], "big")
        else:
            unknown.append(kind)
    announced = Profile(**profile) if profile else NO_PROFILE
    return Gossip(entries, hostname, tuple(unknown), times, shard_id, announced, tuple(forgotten), history)


def _decode_pong_times(content: bytes) -> PongTimes | None:
    """Decode this server's own extension. Return None if its length does not fit its count."""
    if len(content) < PONG_TIMES_HEAD.size:
        return None
    origin, count = PONG_TIMES_HEAD.unpack_from(content)
    times = content[PONG_TIMES_HEAD.size :]
    if not 2 * count <= len(times) < 2 * count + EXTENSION_ALIGNMENT:
        return None
    return PongTimes(origin, count, int.from_bytes(times, "big"))


def _decode_publish(packet: bytes, kind: MessageType) -> Publish | Discarded:
    start = HEADER_BYTES + PUBLISH_HEAD.size
    if len(packet) < start:
        return _wrong_length(kind, len(packet), start)
    channel_bytes, payload_bytes = PUBLISH_HEAD.unpack_from(packet, HEADER_BYTES)
    end = start + channel_bytes + payload_bytes
    if len(packet) != end:
        return _wrong_length(kind, len(packet), end)
    middle = start + channel_bytes
    return Publish(packet[start:middle], packet[middle:])


def _decode_batch(packet: bytes, header: Header) -> Message | Discarded:
    run: list[Publish] = []
    end = HEADER_BYTES
    while end + PUBLISH_HEAD_BYTES <= len(packet):
        sizes: tuple[int, int] = PUBLISH_HEAD.unpack_from(packet, end)
        start = end + PUBLISH_HEAD_BYTES
        middle = start + sizes[0]
        end = middle + sizes[1]
        run.append(Publish(packet[start:middle], packet[middle:end]))
    if end != len(packet) or not run:
        return _wrong_length(header.type, len(packet), end)
    message = Message(header, run[0])
    message.more.extend(run[1:])
    return message


def _decode_module(packet: bytes) -> Module | Discarded:
    start = HEADER_BYTES + MODULE_HEAD.size
    if len(packet) < start:
        return _wrong_length(MessageType.MODULE, len(packet), start)
    module_id, payload_bytes, module_type = MODULE_HEAD.unpack_from(packet, HEADER_BYTES)
    if len(packet) != start + payload_bytes:
        return _wrong_length(MessageType.MODULE, len(packet), start + payload_bytes)
    return Module(module_id, module_type, packet[start:])


def _wrong_length(kind: MessageType, length: int, expected: int) -> Discarded:
    text = f"Received invalid {MESSAGE_NAMES[kind]} packet of length {length} but expected length {expected}"
    return Discarded(kind, LogLevel.WARNING, text)


def _extension_too_long(kind: MessageType, length: int) -> Discarded:
    name = MESSAGE_NAMES[kind]
    text = f"Received invalid {name} packet with extension data that exceeds total packet length ({length})"
    return Discarded(kind, LogLevel.WARNING, text)


def _identifier(field: bytes) -> str:
    """Decode a node id. Only the padding is removed, because the fixed field is compared as a whole."""
    return field.rstrip(b"\0").decode("latin-1")


def _c_string(field: bytes) -> str:
    """Decode text that ends at the first zero byte."""
    return field.partition(b"\0")[0].decode("latin-1")


# -- framing ------------------------------------------------------------------------------------------------------


@final
class FrameDecoder:
    """Decoder for the byte stream of one link, which can arrive in pieces of any size.

    Call ``add``, then ``take`` until it returns None. Close the link after a BusError: no further packet can be found
    in the stream.

    A peer's header seldom changes. If a packet has the same bytes as the last valid one from its length field to its
    body, it gets the same Header, which is immutable and depends on no other bytes.
    """

    def __init__(self) -> None:
        self._data = b""
        self._start = 0
        """The position of the next packet in ``_data``."""
        self._later = bytearray()
        """The bytes that follow ``_data``. They wait here until they complete a packet, which saves copies."""
        self._missing_bytes = 0
        """The size that ``_later`` must reach for that."""
        self._head = b""
        """The bytes of ``_header``, without signature and length."""
        self._header: Header | None = None
        self._counts = (0, 0)
        """The numbers of gossip entries and of extensions that these bytes name."""
        self.packet_bytes = 0
        """The size of the packet or run of packets that was decoded last."""
        self.reads_batches = False

    @property
    def buffered_bytes(self) -> int:
        """The number of bytes held of an unfinished packet."""
        return len(self._data) - self._start + len(self._later)

    @property
    def sender(self) -> str:
        """The node id in the unfinished packet, or a part of it if the rest has not arrived."""
        start = self._start + _SENDER_START
        return _identifier(self._data[start : start + NODE_ID_LENGTH])

    def begins_with(self, head: bytes) -> bool:
        """Return whether the unfinished packet begins with these bytes, which are fewer than those of a header."""
        return self._data.startswith(head, self._start)

    def add(self, chunk: bytes) -> None:
        """Store the next bytes of the stream."""
        if not self._data:
            self._data = chunk
            return
        self._later += chunk
        if len(self._later) >= self._missing_bytes:
            self._data += self._later
            self._later.clear()
            self._missing_bytes = 0

    def take(self) -> Message | Discarded | None:
        """Decode the next packet; return None if it is incomplete. Raises BusError where the bytes are no packet."""
        data, start = self._data, self._start
        length = _packet_length(data, start)
        if start + length > len(data):
            self._data, self._start = data[start:], 0
            # The beginning of a header is checked as soon as it arrives.
            self._missing_bytes = start + length - len(data) if len(data) - start >= HEADER_BYTES else 0
            return None
        self._start += length
        item = self._decode(data[start : start + length])
        if isinstance(item, Message) and isinstance(item.body, Publish):
            self._cut_run(item.more)
        self.packet_bytes = self._start - start
        return item

    def _decode(self, packet: bytes) -> Message | Discarded:
        header = self._header
        if header is None or not packet.startswith(self._head, FRAME_HEAD_BYTES):
            found = _decode_header(packet)
            if isinstance(found, Discarded):
                return found
            header, self._counts = found
            self._header, self._head = header, packet[FRAME_HEAD_BYTES:HEADER_BYTES]
        if self.reads_batches and self._counts[0] and header.type in _PUBLISH_TYPES:
            return _decode_batch(packet, header)
        return _with_body(packet, header, self._counts)

    def _cut_run(self, run: list[Publish]) -> None:
        """Move the next publications into ``run``, while they are complete and valid, and have the known header."""
        data, position = self._data, self._start
        while position + PUBLISH_FRAME_BYTES <= len(data) and data.startswith(self._head, position + FRAME_HEAD_BYTES):
            frame: tuple[bytes, int, int, int] = PUBLISH_FRAME.unpack_from(data, position)
            signature, length, channel_bytes, payload_bytes = frame
            start = position + PUBLISH_FRAME_BYTES
            middle, end = start + channel_bytes, position + length
            if signature != SIGNATURE or middle + payload_bytes != end or end > len(data):
                break
            run.append(Publish(data[start:middle], data[middle:end]))
            position = end
        self._start = position


def _packet_length(data: bytes, start: int) -> int:
    """Return the length of the packet at ``start``, or the least one if it is not known yet. Raises BusError."""
    if len(data) - start < FRAME_HEAD_BYTES:
        return HEADER_BYTES
    frame: tuple[bytes, int] = FRAME_HEAD.unpack_from(data, start)
    signature, length = frame
    if signature != SIGNATURE or not HEADER_BYTES <= length <= MAX_PACKET_BYTES:
        raise BusError(_BAD_FRAME)
    if length > MAX_SHORT_PACKET_BYTES and len(data) - start >= FRAME_TYPE.size:
        if FRAME_TYPE.unpack_from(data, start)[0] not in _LONG_TYPES:
            raise BusError(_BAD_FRAME)
    return length
