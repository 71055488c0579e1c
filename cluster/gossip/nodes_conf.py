"""nodes.conf: the last known state of the cluster, as text and as a file. CLUSTER NODES replies with the same lines.

Role        :func:`node_line` and :func:`describe_nodes` format the state, :func:`parse` reads it back, and
            :class:`NodesConfFile` locks, loads and saves the file.
Invariants  At any time the file holds the complete old or the complete new version. The only exception is a file that
            cannot be replaced, see below. A running node holds an flock on the file that has the name. Redis 7.0 and
            this server read each other's files.
Source      Redis 7.0.15, cluster.c: clusterLoadConfig, clusterSaveConfig, clusterLockConfig, clusterGenNodeDescription.
Units       Ping and pong times in lines are Unix milliseconds; in the state they are monotonic.

A line: ``<id> <ip>:<port>@<bus port>[,<hostname>] <flags> <master id or -> <ping sent> <pong received> <config epoch>
<link state> <slot or range> … [<slot>->-<id>] [<slot>-<-<id>]``; and one line ``vars currentEpoch 6 lastVoteEpoch 0``.
Newer servers add fields such as ``,shard-id=<id>`` after the hostname. All are read, but only those of the dialect are
written, because each server refuses others. Redis 7.0 has none; there the variable ``shardId`` holds this node's shard.

Redis reads numbers with ``atoi`` and panics on some mistakes. Here a number is read the same way, with a warning if it
has other characters than digits. Other mistakes are refused with the one message that Redis has for them.

Redis always overwrites the file in place. Here that is done only while the content fits into one block. It saves a
resharding thousands of renames, each of which costs several times an fsync. Larger content is written to a new file,
which then replaces the old one. Sometimes that is impossible: the file is a mount of its own, the folder is read-only,
or the disk has no room for a second file. Then the file is overwritten in place too. A power cut at that moment can
damage it, but the node goes on.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import os
import re
import weakref
from collections.abc import Callable, Iterable
from typing import Any, Final

import attrs

from cluster.durable_files import may_write_in_place, sync_folder, write_all, write_in_place
from cluster.errors import ConfigError
from cluster.gossip.profiles import NO_PROFILE, Profile, is_word
from cluster.gossip.state import BUS_PORT_INCREMENT, NO_FLAGS, ClusterState, Node, NodeFlags
from cluster.keyspace.strings import atoll
from cluster.machine import MACHINE
from cluster.settings import Settings
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import (
    Direction,
    OpenSlot,
    SlotRangeError,
    bits_to_ranges,
    is_node_id,
    parse_piece,
    parse_range,
    ranges_to_bits,
)
from cluster.slots.routing import client_port
from cluster.text_files import normalized_text

CORRUPTED: Final = "Unrecoverable error: corrupted cluster config file."

FLAG_NAMES: Final = (
    (NodeFlags.MYSELF, "myself"),
    (NodeFlags.MASTER, "master"),
    (NodeFlags.SLAVE, "slave"),
    (NodeFlags.PFAIL, "fail?"),
    (NodeFlags.FAIL, "fail"),
    (NodeFlags.HANDSHAKE, "handshake"),
    (NodeFlags.NOADDR, "noaddr"),
    (NodeFlags.NOFAILOVER, "nofailover"),
)
NO_FLAGS_NAME: Final = "noflags"
_SAVED_FLAGS: Final = sum(flag for flag, _ in FLAG_NAMES)
_flags_texts: Final[dict[NodeFlags, str]] = {}
"""The texts of flags formatted so far. There are few combinations, and each save needs them for every node."""
_FLAG_BY_NAME: Final = {name: flag for flag, name in FLAG_NAMES} | {
    NO_FLAGS_NAME: NO_FLAGS,
    "primary": NodeFlags.MASTER,
    "replica": NodeFlags.SLAVE,
}
BLOCK_BYTES: Final = 4096
"""The size that a disk writes in one step. Content within one block is never half old and half new."""
_FIELDS_BEFORE_SLOTS: Final = 8
_STOP_RECORD: Final = re.compile(r"[0-9]{1,19}(,[0-9a-f]+)+")
_UINT64_MAX: Final = 2**64 - 1


# -- formatting ---------------------------------------------------------------------------------------------------


def format_flags(flags: NodeFlags) -> str:
    """Return the names of the flags, as in ``myself,master``; ``noflags`` if no named flag is set."""
    text = _flags_texts.get(flags)
    if text is None:
        text = ",".join([name for flag, name in FLAG_NAMES if flag & flags]) or NO_FLAGS_NAME
        _flags_texts[flags] = text
    return text


def node_line(
    state: ClusterState, node: Node, *, uses_second_port: bool = False, more: str = "", shows_open: bool = True
) -> str:
    """Return one line of CLUSTER NODES, without its line end. ``more`` follows the hostname."""
    hostname = _printable(node.hostname) + more
    fields = [
        node.node_id,
        f"{_printable(node.ip)}:{client_port(node, uses_second_port=uses_second_port)}@{node.bus_port}"
        + (f",{hostname}" if hostname else ""),
        format_flags(node.flags),
        node.master.node_id if node.master is not None else "-",
        str(state.to_unix_ms(node.ping_sent_ms)),
        str(state.to_unix_ms(state.last_pong_ms(node))),
        str(_shown_epoch(node)),
        "connected" if node.link is not None or node.is_myself else "disconnected",
    ]
    if node.slot_count:
        fields.append(_slots_text(node))
    if node.is_myself and shows_open:
        fields.extend(_open_slots(state))
    return " ".join(fields)


def _shown_epoch(node: Node) -> int:
    """Return the config epoch that a node's line names: that of its master, if the node is a replica."""
    return node.master.config_epoch if node.master is not None and node.is_replica else node.config_epoch


def _slots_text(node: Node) -> str:
    """Return the slots as in ``0-5460 5462``. The text is kept until they change, because each save needs it."""
    if node.slots_text is None:
        edges = sorted(node.slot_edges)
        ranges = zip(edges[::2], edges[1::2], strict=True)
        node.slots_text = " ".join([f"{first}-{end - 1}" if end - first > 1 else str(first) for first, end in ranges])
    return node.slots_text


def _open_slots(state: ClusterState) -> list[str]:
    """Return the slots that this node migrates or imports, ascending, in the form of :class:`OpenSlot`.

    A slot that is both counts as migrating. In a resharding each save needs many of them.
    """
    if not state.importing and not state.migrating:
        return []
    to, from_ = Direction.MIGRATING.value, Direction.IMPORTING.value
    texts = {slot: f"[{slot}{from_}{node.node_id}]" for slot, node in state.importing.items()}
    texts |= {slot: f"[{slot}{to}{node.node_id}]" for slot, node in state.migrating.items()}
    return [texts[slot] for slot in sorted(texts)]


def describe_nodes(
    state: ClusterState,
    *,
    uses_second_port: bool = False,
    as_told: Callable[[Node], Node] = lambda node: node,
    shows_open: bool = True,
) -> str:
    """Return the text of CLUSTER NODES. ``as_told`` returns a node with the addresses for the client."""
    nodes = map(as_told, state.nodes.values())
    lines = [node_line(state, node, uses_second_port=uses_second_port, shows_open=shows_open) for node in nodes]
    return "".join([f"{line}\n" for line in lines])


def format_nodes_conf(state: ClusterState, settings: Settings | None = None) -> str:
    """Return the content of nodes.conf: the nodes, except those in handshake, and the epochs."""
    nodes = [node for node in state.nodes.values() if not node.in_handshake]
    lines = [f"{node_line(state, node, more=_newer_fields(node, settings))}\n" for node in nodes]
    epochs = f"vars currentEpoch {state.current_epoch} lastVoteEpoch {state.last_vote_epoch}\n"
    if state.durable_record:
        epochs = f"vars durableShard {state.durable_record}\n{epochs}"
    if state.lender_id:
        stop = f" lastStop {state.stop_record}" if state.stop_record else ""
        epochs = f"vars lender {state.lender_id}{stop}\n{epochs}"
    if state.has_foreign_data:
        epochs = f"vars foreignData 1\n{epochs}"
    if state.departed:
        epochs = f"vars movedSlots {','.join(map(str, bits_to_ranges(state.departed)))}\n{epochs}"
    return "".join(lines) + _shard_variable(state, settings) + epochs


def _newer_fields(node: Node, settings: Settings | None) -> str:
    """Return the fields after the hostname, each with its comma."""
    if settings is None or not settings.dialect.saves_node_name:
        return ""
    names = Profile._fields if settings.dialect.saves_whole_profile else ("nodename",)
    text = f",{'tcp' if settings.tls_cluster else 'tls'}-port={node.plain_port}"
    if node.profile != NO_PROFILE:
        values = {name.replace("_", "-"): str(getattr(node.profile, name) or "") for name in names}
        text += "".join(f",{name}={value}" for name, value in values.items() if _printable(value) and is_word(value))
    return f"{text},shard-id={node.shard_id}"


def _shard_variable(state: ClusterState, settings: Settings | None) -> str:
    """Return the line with the id of this node's shard; nothing if the id follows from the other lines."""
    head = state.myself.master or state.myself
    if state.myself.shard_id == head.node_id[::-1] or _newer_fields(head, settings):
        return ""
    return f"vars shardId {state.myself.shard_id}\n"


def persistent_fields(state: ClusterState, settings: Settings | None = None) -> tuple[object, ...]:
    """Return all fields of nodes.conf that a restart uses. If they are unchanged, no save is needed.

    The times of pings and the states of links are not among them.
    """
    nodes = tuple(
        (
            node.node_id,
            node.ip,
            node.port,
            node.bus_port,
            node.hostname,
            _newer_fields(node, settings),
            int(node.flags) & _SAVED_FLAGS,
            node.master.node_id if node.master is not None else "",
            _shown_epoch(node),
            _slots_text(node),
        )
        for node in state.nodes.values()
        if not node.in_handshake
    )
    moving_slots = tuple(
        tuple((slot, peer.node_id) for slot, peer in table.items()) for table in (state.migrating, state.importing)
    )
    records = (state.durable_record, state.lender_id, state.stop_record, state.has_foreign_data, state.departed)
    return nodes, moving_slots, state.myself.shard_id, state.current_epoch, state.last_vote_epoch, *records


@functools.lru_cache(maxsize=4096)  # Each save needs the addresses of all nodes.
def _printable(text: str) -> str:
    """Return ``text``, or nothing if it would change the fields of a line.

    Addresses and hostnames come from peers and are unchecked.
    """
    if text.isascii() and text.isprintable() and not any(mark in text for mark in " ,@\"'\\"):
        return text
    return ""


# -- reading ------------------------------------------------------------------------------------------------------


@attrs.frozen
class LoadedConfig:
    """The state read from a nodes.conf, and warnings for the log."""

    state: ClusterState
    warnings: tuple[str, ...] = ()


def parse(text: str, now_ms: int) -> LoadedConfig:
    """Read the content of a nodes.conf. Raises ConfigError if it is damaged.

    ``now_ms`` (monotonic) replaces the times of pings, pongs and failures, which belong to another clock.
    """
    reader = _Reader(now_ms)
    for number, line in enumerate(text.split("\n"), start=1):
        try:
            reader.read_line(line)
        except (SlotRangeError, _Damage) as damage:
            raise ConfigError(f"{CORRUPTED} (line {number}: {damage})") from damage
    return reader.finish()


class _Damage(Exception):
    """A mistake for which a line is refused."""


@attrs.define
class _Reader:
    """Reader of the lines of a nodes.conf. It assigns masters and slots at the end, because lines name later nodes."""

    now_ms: int
    nodes: dict[str, Node] = attrs.field(factory=dict)
    myself: Node | None = None
    masters: list[tuple[Node, Node]] = attrs.field(factory=list)
    """(replica, master), in the order read."""
    slots: list[tuple[Node, list[str]]] = attrs.field(factory=list)
    current_epoch: int = 0
    last_vote_epoch: int = 0
    shard_id: str = ""
    durable_record: str = ""
    lender_id: str = ""
    stop_record: str = ""
    has_foreign_data: bool = False
    departed: int = 0
    warnings: list[str] = attrs.field(factory=list)
    free_slots: int = (1 << SLOT_COUNT) - 1
    """A bit for each slot that no line has claimed yet."""

    def read_line(self, line: str) -> None:
        words = line.partition("\0")[0].split()  # A crash may leave blocks of NULs.
        if not words:
            return  # Written by hand, or left by a save that was interrupted before it shortened the file.
        if words[0].lower() == "vars":
            self._read_variables(words[1:])
        else:
            self._read_node(words)

    def _read_variables(self, words: list[str]) -> None:
        if len(words) % 2:
            raise _Damage("a variable without a value")
        for name, value in zip(words[::2], words[1::2], strict=True):
            if name.lower() == "currentepoch":
                self.current_epoch = self._number(value, _UINT64_MAX)
            elif name.lower() == "lastvoteepoch":
                self.last_vote_epoch = self._number(value, _UINT64_MAX)
            elif name.lower() == "shardid" and is_node_id(value):
                self.shard_id = value
            elif name.lower() == "durableshard":
                self.durable_record = value
            elif name.lower() == "lender" and is_node_id(value):
                self.lender_id = value
            elif name.lower() == "laststop" and _STOP_RECORD.fullmatch(value):
                self.stop_record = value
            elif name.lower() == "foreigndata":
                self.has_foreign_data = value == "1"
            elif name.lower() == "movedslots":
                self.departed = ranges_to_bits(map(parse_range, value.split(",")))
            else:
                self.warnings.append(f"Skipping unknown cluster config variable '{name}'")

    def _read_node(self, words: list[str]) -> None:
        if len(words) < _FIELDS_BEFORE_SLOTS:
            raise _Damage(f"{len(words)} fields instead of at least {_FIELDS_BEFORE_SLOTS}")
        node_id, address, flags, master_id, ping, pong, epoch = words[:7]
        node = self._node(node_id)
        self._read_address(node, address)
        for name in flags.split(","):
            self._read_flag(node, name.lower())
        if not master_id.startswith("-"):
            master = self._node(master_id)
            if master is node:
                self.warnings.append(f"Node {node_id} is listed as its own replica: its master is not known")
            else:
                self.masters.append((node, master))
        node.ping_sent_ms = self.now_ms if _leading_number(ping) else 0
        node.pong_received_ms = self.now_ms if _leading_number(pong) else 0
        node.config_epoch = self._number(epoch, _UINT64_MAX)
        if node.is_replica and not master_id.startswith("-"):
            node.config_epoch = 0  # The line shows the epoch of its master.
        # Checked here already, so that an error can name the line. finish() reads the slots again.
        self.slots.append((node, [piece for piece in words[_FIELDS_BEFORE_SLOTS:] if self._is_sound(piece)]))

    def _is_sound(self, piece: str) -> bool:
        """Return whether a slot or a range can be read.

        Some mistakes make Redis assign other slots than the text names. Such a piece is skipped with a warning.
        """
        try:
            parse_piece(piece)
        except SlotRangeError:
            ends = [_leading_number(end) for end in piece.split("-", 1)]
            if piece.startswith("[") or not all(0 <= slot < SLOT_COUNT for slot in ends):
                raise
            self.warnings.append(f"Skipping '{piece}' in the cluster config file: not a slot or a range of slots")
            return False
        return True

    def _number(self, text: str, maximum: int) -> int:
        """Return the number that ``text`` begins with, and add a warning if other characters follow."""
        if text.isascii() and text.isdecimal() and len(text) <= 20 and (value := int(text)) <= maximum:
            return value
        value = _leading_number(text)
        if text.isdecimal() or not 0 <= value <= maximum:
            raise _Damage(f"not a number from 0 to {maximum}: {text!r}")
        self.warnings.append(f"Reading '{text}' in the cluster config file as the number {value}")
        return value

    def _node(self, node_id: str) -> Node:
        if not is_node_id(node_id):
            raise _Damage(f"not a node id: {node_id!r}")
        node = self.nodes.get(node_id)
        if node is None:
            node = self.nodes[node_id] = Node(node_id, NO_FLAGS, created_ms=self.now_ms)
        return node

    def _read_address(self, node: Node, address: str) -> None:
        endpoint, _, names = address.partition(",")
        node.hostname, *fields = names.split(",")
        for name, _, value in (field.partition("=") for field in fields):
            self._read_newer_field(node, name.replace("-", "_"), value)
        node.ip, colon, ports = endpoint.rpartition(":")
        if not colon:
            raise _Damage(f"an address without a port: {address!r}")
        port, at, bus_port = ports.partition("@")
        node.port = self._number(port, 65535)
        # Redis before 4.0 does not write the bus port.
        node.bus_port = self._number(bus_port, 65535) if at else node.port + BUS_PORT_INCREMENT

    def _read_newer_field(self, node: Node, name: str, value: str) -> None:
        """Read a field after the hostname. Unknown ones are skipped."""
        if name == "shard_id" and is_node_id(value):
            node.own_shard_id = value
        elif name in ("tcp_port", "tls_port"):
            node.plain_port = self._number(value, 65535)
        elif name in Profile._fields and is_word(value):
            change: dict[str, Any] = {name: self._number(value, 65535) if name.endswith("_port") else value}
            node.profile = node.profile._replace(**change)

    def _read_flag(self, node: Node, name: str) -> None:
        flag = _FLAG_BY_NAME.get(name)
        if flag is None:
            raise _Damage(f"unknown flag {name!r}")
        node.flags |= flag
        if flag is NodeFlags.MYSELF:
            if self.myself is not None:
                raise _Damage("a second node is marked as myself")
            self.myself = node

    def finish(self) -> LoadedConfig:
        """Build the state from all lines."""
        if self.myself is None:
            raise ConfigError(f"{CORRUPTED} (no node is marked as myself)")
        state = ClusterState(myself=self.myself, nodes=self.nodes)
        for replica, master in self.masters:
            state.set_replica_of(replica, master)
        for node, pieces in self.slots:
            self._assign(state, node, pieces)
        if self.shard_id:
            (self.myself.master or self.myself).own_shard_id = self.shard_id
        state.last_vote_epoch = self.last_vote_epoch
        state.durable_record = self.durable_record
        state.lender_id, state.stop_record = self.lender_id, self.stop_record
        state.has_foreign_data, state.departed = self.has_foreign_data, self.departed
        state.current_epoch = self.current_epoch
        state.current_epoch = state.max_epoch()  # A file that was edited by hand can name a smaller one.
        return LoadedConfig(state, tuple(self.warnings))

    def _assign(self, state: ClusterState, node: Node, pieces: Iterable[str]) -> None:
        for piece in map(parse_piece, pieces):
            if isinstance(piece, OpenSlot):
                peer = self._node(piece.node_id)
                if piece.direction is Direction.MIGRATING:
                    state.set_migrating(piece.slot, peer)
                else:
                    state.set_importing(piece.slot, peer)
                continue
            claimed = (1 << piece.end + 1) - (1 << piece.start)
            gained = claimed & self.free_slots  # If two lines claim a slot, the first one gets it.
            self.free_slots ^= gained
            if gained == claimed:
                state.assign_free_range(piece.start, piece.end, node)
                continue
            while gained:
                slot = gained.bit_length() - 1
                gained ^= 1 << slot
                state.assign_slot(slot, node)


def _leading_number(text: str) -> int:
    return atoll(text.encode("ascii", "replace"))


# -- the file -----------------------------------------------------------------------------------------------------


class NodesConfFile:
    """The file nodes.conf, locked against a second node from :meth:`lock` until :meth:`close`.

    The lock belongs to the file and not to its name. So a save that replaces the file locks the new one first.
    """

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = MACHINE.files.realpath(os.fspath(path))  # Saving must replace the file, not a symbolic link to it.
        self.name = os.fspath(path)
        self._lock_fd = -1
        """Descriptor of the file that has the name now, open for writing; -1: not locked."""
        self._length = -1
        """The length of that file, if this object wrote it; -1: not known."""
        self._is_name_durable = False
        """True if that file still has the name after a power cut."""

    def lock(self) -> None:
        """Create the file if it is missing, and lock it. Raises ConfigError with Redis's message if that fails."""
        while self._lock_fd < 0:
            try:
                fd = MACHINE.files.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o644)
            except OSError as error:
                reason = os.strerror(error.errno or 0)
                raise ConfigError(f"Can't open {self.name} in order to acquire a lock: {reason}") from error
            try:
                MACHINE.files.lock(fd)
            except OSError as error:
                MACHINE.files.close(fd)
                if error.errno != errno.EWOULDBLOCK:
                    raise ConfigError(f"Impossible to lock {self.name}: {os.strerror(error.errno or 0)}") from error
                raise ConfigError(
                    f"Sorry, the cluster configuration file {self.name} is already used by a different Redis Cluster "
                    "node. Please make sure that different nodes use different cluster configuration files."
                ) from error
            if self._is_current(fd):
                self._lock_fd = fd
            else:
                MACHINE.files.close(
                    fd
                )  # Another node replaced the file between the open and the flock. Try the new one.
        # Otherwise a forked child would keep the lock after this process is killed, and the node could not restart.
        os.register_at_fork(after_in_child=functools.partial(_close_after_fork, weakref.ref(self)))

    def _is_current(self, fd: int) -> bool:
        try:
            return os.path.samestat(MACHINE.files.fstat(fd), MACHINE.files.stat(self.path))
        except FileNotFoundError:
            return False

    def load(self, now_ms: int) -> LoadedConfig | None:
        """Read the file. Return None if it is missing or empty. Raises ConfigError."""
        try:
            with MACHINE.files.open_file(self.path, "rb") as file:
                content = file.read()
        except FileNotFoundError:
            return None
        except OSError as error:
            reason = os.strerror(error.errno or 0)
            raise ConfigError(f"Loading the cluster node config from {self.name}: {reason}") from error
        return parse(normalized_text(content).decode("latin-1"), now_ms) if content else None

    def save(self, text: str, *, fsync: bool) -> None:
        """Replace the content of the file. With ``fsync`` it is on disk when this returns. Raises OSError."""
        content = text.encode("latin-1", "replace")
        fits_in_place = 0 <= self._length <= BLOCK_BYTES and len(content) <= BLOCK_BYTES
        can_overwrite = (
            fits_in_place
            and self._lock_fd >= 0
            and (self._is_name_durable or not fsync)
            and self._is_current(self._lock_fd)  # False if the file was deleted or replaced.
        )
        if not can_overwrite or not self._overwrite(content, fsync=fsync):
            try:
                self._replace(content, fsync=fsync)
            except OSError as failure:
                can_overwrite = may_write_in_place(failure) and self._lock_fd >= 0 and self._is_current(self._lock_fd)
                if not can_overwrite or not self._overwrite(content, fsync=fsync):
                    self._length = -1
                    raise
        self._length = len(content)

    def sync(self) -> None:
        """Put content on disk that was saved without ``fsync``. Raises OSError."""
        if self._lock_fd < 0:
            return
        try:
            MACHINE.files.fsync(self._lock_fd)
            if not self._is_name_durable:
                sync_folder(os.path.dirname(self.path))
                self._is_name_durable = True
        except OSError:
            self._length = -1  # Another fsync can succeed although pages are lost, so the next save writes a new file.
            raise

    def _overwrite(self, content: bytes, *, fsync: bool) -> bool:
        """Overwrite the old content. Return False if that failed."""
        try:
            write_in_place(self._lock_fd, content, fsync=fsync)
        except OSError:
            return False
        return True

    def _replace(self, content: bytes, *, fsync: bool) -> None:
        """Write a new file, lock it, and put it in place of the old one."""
        # Only the holder of the lock writes here, so the name of the new file may be the same each time.
        temporary = f"{self.path}.tmp"
        fd = MACHINE.files.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o644)
        try:
            if self._lock_fd >= 0:
                MACHINE.files.lock(fd)
            write_all(fd, content)
            if fsync:
                MACHINE.files.fsync(fd)
            MACHINE.files.rename(temporary, self.path)
        except BaseException:
            MACHINE.files.close(fd)
            with contextlib.suppress(OSError):
                MACHINE.files.unlink(temporary)
            raise
        if self._lock_fd >= 0:
            MACHINE.files.close(self._lock_fd)
            self._lock_fd = fd
        else:
            MACHINE.files.close(fd)
        self._is_name_durable = False
        if fsync:
            sync_folder(os.path.dirname(self.path))
            self._is_name_durable = True

    def close(self) -> None:
        """Release the lock."""
        if self._lock_fd >= 0:
            MACHINE.files.close(self._lock_fd)
            self._lock_fd = -1
        self._length = -1
        self._is_name_durable = False


def _close_after_fork(reference: weakref.ref[NodesConfFile]) -> None:
    file = reference()
    if file is not None:
        file.close()
