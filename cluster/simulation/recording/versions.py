"""Builds a tree of versions for each key, from its values on the masters, so that lost writes can be found.

A key is read when a write arrives and again after the master has run. A changed value becomes a child of the previous
version. Because keys also change without a request, as by eviction, they are reread when a master changes state or
exits.

A promoted replica, a restarted master or a migration target continues from the version whose value it has. Its
replication id and offset rule out versions that are too old, but do not suffice alone: a lone server counts no offset,
and an AOF stores none.

To avoid false reports of loss, an unknown value continues the latest version. So does a write to a node that does not
own the key, as after ASKING.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import attrs

from cluster.base.native.table import PackedValue
from cluster.gossip.nodes import ClusterHealth
from cluster.simulation.convergence import replication_position
from cluster.simulation.machines.node import Node
from cluster.simulation.recording.events import Key, Request
from cluster.simulation.system.network import Endpoint
from cluster.slots.hashing import key_slot
from cluster.store.keyspace import strings, values
from cluster.store.keyspace.digest import EMPTY_DIGEST
from cluster.store.keyspace.packed import unpack

if TYPE_CHECKING:
    from cluster.simulation.recording.recorder import Recording


class Content(NamedTuple):
    """The digest of a key's value, and its expiry time."""

    digest: int
    unix_ms: int | None


def _stream(stream: Any) -> object:
    groups = [
        (name, group.last_id, [(each.entry_id, each.owner) for each in group.pending.ascending()])
        for name, group in sorted(stream.groups.items())
    ]
    return repr((list(stream.entries()), groups))


_FORMS: Final[dict[bytes, Callable[[Any], object]]] = {
    b"list": tuple,
    b"set": frozenset,
    b"zset": lambda ranked: frozenset(ranked.scores.items()),
    b"hash": lambda value: (frozenset(value.fields.items()), frozenset(getattr(value, "times", {}).items())),
    b"stream": _stream,
}
"""Forms that are equal on all nodes. Other types have the digest of DEBUG DIGEST-VALUE. That is slower for long values,
and lacks consumer groups and the expiry times of fields."""


def content_of(node: Node, key: Key) -> Content | None:
    """Return what a node has under a key, or None if that is missing or has expired."""
    databases = node.server.keyspace.databases
    stored: Any = databases[key[0]].peek(key[1]) if key[0] < len(databases) else None
    if stored is None:
        return None
    if strings.is_string(stored):
        form: object = bytes(strings.to_bytes(stored))
    else:
        stored = unpack(stored) if type(stored) is PackedValue else stored
        form_of = _FORMS.get(stored.type_name)
        form = form_of(stored) if form_of else values.mix_value(EMPTY_DIGEST, stored, expires=False)
    return _as_seen(Content(hash(form), databases[key[0]].expire_at(key[1])), node)


def _as_seen(content: Content | None, node: Node) -> Content | None:
    has_expired = content is not None and content.unix_ms is not None and content.unix_ms < node.unix_ns() // 1_000_000
    return None if has_expired else content


@attrs.define(eq=False)
class Version:
    """One value of a key on one master."""

    node: Node
    content: Content | None
    parent: Version | None = attrs.field(repr=False)
    index: int
    """Its place among all versions of the key, in the order of time."""
    history: tuple[int, str]
    """The number of the master's start, and its replication id."""
    place: tuple[str, int] | None
    rank: tuple[int, int]
    """The master's config epoch, and the time of its promotion. The greater rank has replaced the smaller one."""
    at_ms: int
    is_inherited: bool = False
    """True if the master has got this value from its predecessor or its files."""
    writes: list[Request] = attrs.field(factory=list, repr=False)
    """The writes to the key that were running when it got this value."""

    def comes_from(self, write: Request) -> bool:
        """Return whether one of these writes has had an effect. Among several, a reply of nil or 0 means none."""
        return not write.is_void or all(each.is_void or each.is_refused for each in self.writes)

    def line(self) -> Iterator[Version]:
        """Yield this version and its ancestors."""
        version: Version | None = self
        while version is not None:
            yield version
            version = version.parent


class Running(NamedTuple):
    """A write that has arrived and has no reply yet."""

    request: Request
    end: Endpoint
    before: dict[Key, Version]


class Versions:
    """The versions of all keys that clients have written."""

    def __init__(self, recording: Recording) -> None:
        self._recording = recording
        self.of: dict[Key, list[Version]] = {}
        self.stale_reads: list[tuple[Request, Key, Request]] = []
        """The reads that have missed an acknowledged write, each with the key and that write."""
        self._heads: dict[Key, dict[Node, Version]] = defaultdict(dict)
        self._writes: dict[Key, list[Request]] = defaultdict(list)
        self._running: dict[Node, dict[Request, Running]] = defaultdict(dict)
        self._changes: dict[Node, object] = {}
        self._unfollowed: dict[Key, Node] = {}
        """The keys with a write that has no version, each with the master that has run it."""

    # -- requests ---------------------------------------------------------------------------------------

    def arrived(self, request: Request, end: Endpoint) -> None:
        """Note the values that a write finds. The server has not read it yet."""
        node, keys = request.node, list(self.of) if request.flushes else request.written
        if keys := [key for key in keys if _takes_writes(node, key)]:
            self.sample_node(node)
            self._running[node][request] = Running(request, end, {key: self._present(node, key) for key in keys})

    def sample_node(self, node: Node) -> None:
        """Note what the running writes of a node have done so far."""
        if not (running := self._running.get(node)) or not node.has_started:
            return
        changes = node.server.keyspace.dirty + node.server.saving.saver.saved_changes
        if changes != self._changes.get(node):
            self._changes[node] = changes
            keys = dict.fromkeys(key for each in running.values() for key in each.before)
            present = {
                key: self._present(node, key) for key in keys if node.claims(key_slot(key[1])) or not node.is_running
            }
            for each in running.values():
                if not each.end.received and not each.request.may_block:
                    self._credit(each, present)
        for request in [request for request, each in running.items() if each.end.is_gone or not node.is_running]:
            del running[request]

    def replied(self, request: Request) -> None:
        """Note that a server sends the reply to a request."""
        node = request.node
        self.sample_node(node)
        if (running := self._running[node].pop(request, None)) is not None:
            self._credit(running, {key: self._heads[key][node] for key in running.before})
        elif node.is_master and not request.is_refused and not request.is_front:
            self._unfollowed |= dict.fromkeys(request.written, node)
        if request.is_refused:
            request.made.clear()
        elif node.is_ready and node in node.world.servers and not request.is_front:
            for key in request.read:
                if (missed := self._missed_write(request, key)) is not None:
                    self.stale_reads.append((request, key, missed))

    def _credit(self, running: Running, present: dict[Key, Version]) -> None:
        """Give a write the first new version of each of its keys."""
        request = running.request
        for key, before in running.before.items():
            version = present.get(key, before)
            if key not in request.made and version is not before and not version.is_inherited:
                request.made[key] = version
                version.writes.append(request)
                self._writes[key].append(request)

    def _missed_write(self, read: Request, key: Key) -> Request | None:
        """Return the last write that was acknowledged before a read, if a replica or a replaced master lacks it."""
        node = read.node
        for write in reversed(self._writes.get(key, ())):
            answered_ms, version = write.outer.answered_ms, write.made.get(key)
            if version and version.comes_from(write) and answered_ms is not None and answered_ms <= read.outer.at_ms:
                is_replaced = version.node is not node and self._rank(node) < version.rank
                is_behind = not node.is_master or (is_replaced and node.claims(key_slot(key[1])))
                if not is_behind or _surely_has(node, version):
                    return None
                content = content_of(node, key)
                has_it = any(_as_seen(later.content, node) == content for later in self.of[key][version.index :])
                return None if has_it else write
        return None

    # -- the tree ---------------------------------------------------------------------------------------

    def _present(self, node: Node, key: Key) -> Version:
        """Return the version that a master has now. Add it if it is new."""
        content, head = content_of(node, key), self._heads[key].get(node)
        history = node.incarnation, node.replication.state.replid
        versions = self.of.setdefault(key, [])
        goes_on = head is not None and head.history == history and not self._has_returned(key, head)
        is_in_doubt = key in self._unfollowed
        if is_in_doubt and (self._unfollowed[key] is node or not goes_on):
            del self._unfollowed[key]
        if head is not None and goes_on and _as_seen(head.content, node) == content:
            return head
        parent = head if goes_on or not versions else self._origin(node, key, content, is_in_doubt=is_in_doubt)
        now_ms, rank = self._recording.now_ms, self._rank(node)
        version = Version(
            node, content, parent, len(versions), history, replication_position(node), rank, now_ms, not goes_on
        )
        versions.append(version)
        self._heads[key][node] = version
        return version

    def _origin(self, node: Node, key: Key, content: Content | None, *, is_in_doubt: bool) -> Version | None:
        """Return the version that a master with another history continues, or None if it has none of them."""
        versions, histories, last = self.of[key], _histories_of(node), self.last_of(key)
        possible = _possible_origins(versions, node)
        equal = [] if is_in_doubt else [each for each in possible if _as_seen(each.content, node) == content]
        if content is None and not equal and not is_in_doubt and not _surely_has(node, possible[0]):
            return None
        if node.in_cluster and (not equal or _as_seen(last.content, node) == content):
            return last  # A slot can return to a master. Its replication id then tells nothing about the time between.
        return max(equal or possible, key=lambda each: (each.history[1] in histories, each.rank, each.index))

    def _has_returned(self, key: Key, head: Version) -> bool:
        """Return whether another master has had the key's slot since ``head``, and has given it back."""
        return any(head.rank < other.rank < self._rank(head.node) for other in self._heads[key].values())

    def _rank(self, node: Node) -> tuple[int, int]:
        if node.in_cluster:
            return node.state.myself.config_epoch, 0
        return 0, self._recording.lanes.promoted_ms.get(node.name, 0)

    def rescan(self, node: Node) -> None:
        """Note the changes that no request has named: evictions, expired fields, and further keys of scripts."""
        if node not in node.world.nodes or not node.has_started or node.replication.state.is_replica:
            return
        history = node.incarnation, node.replication.state.replid
        for key, heads in self._heads.items():
            goes_on = node in heads and heads[node].history == history
            if goes_on and (not node.in_cluster or node.state.owners[key_slot(key[1])] is node.state.myself):
                self._present(node, key)

    def scan_masters(self, masters: list[Node]) -> None:
        """Note what these masters have of each key, also if no client has asked them."""
        for key in self.of:
            for node in masters:
                if _takes_writes(node, key):
                    self._present(node, key)

    def last_of(self, key: Key) -> Version:
        """Return the version of the key's rightful master."""

        def weight(head: Version) -> tuple[object, ...]:
            has_stepped_down = head.node.is_ready and not head.node.is_master and not head.node.in_cluster
            return not has_stepped_down, head.rank, head.index

        return max(self._heads[key].values(), key=weight)

    def writes_to(self, key: Key) -> list[Request]:
        """Return the requests that have changed a key, in their order."""
        return [write for write in self._writes.get(key, ()) if key in write.made and write.made[key].comes_from(write)]


def _takes_writes(node: Node, key: Key) -> bool:
    """Return whether a node accepts writes to a key, or will do so when its frozen process goes on."""
    if node not in node.world.nodes or not node.claims(key_slot(key[1])) or node.is_loading:
        return False
    return not node.in_cluster or (node.state.health is ClusterHealth.OK and (not node.is_durable or node.leads))


def _histories_of(node: Node) -> dict[str, int]:
    """Return the replication ids from which a node's data comes, each with the offset that it surely has."""
    state = node.replication.state
    return {span.replid: span.offset for span in state.ancestors} | {state.replid: state.master_repl_offset}


def _surely_has(node: Node, version: Version) -> bool:
    return version.place is not None and _histories_of(node).get(version.place[0], -1) >= version.place[1]


def _possible_origins(versions: list[Version], node: Node) -> list[Version]:
    """Return the last version that a node is known to have, and its descendants. Without one, return all versions."""
    sure = next((version for version in reversed(versions) if _surely_has(node, version)), None)
    if sure is None:
        return versions
    possible = {sure: None}
    for version in versions[sure.index + 1 :]:
        if version.parent in possible:
            possible[version] = None
    return list(possible)
