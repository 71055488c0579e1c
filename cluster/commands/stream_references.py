"""Deletion of entries that looks at the consumer groups, as in Redis 8.8: XDELEX, XACKDEL, and trimming.

A group refers to an entry until it has read and acknowledged it. KEEPREF deletes an entry and leaves it pending, like
XDEL. DELREF also acknowledges it in all groups. ACKED deletes only entries to which no group refers.

Replicas get XACK, XDEL and XTRIM, which Redis 7.0 can run.
"""

from __future__ import annotations

from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.kernel import id_text
from cluster.base.resp.encode import array, integer
from cluster.commands.stream_arguments import (
    ACKED,
    DELREF,
    GROUP_ARGUMENT,
    IDS_ARGUMENTS,
    KEEPREF,
    POLICIES,
    POLICY_ARGUMENT,
    later_metadata,
    parse_id,
)
from cluster.store.keyspace.stream_ids import MAX_ID, StreamId
from cluster.store.keyspace.streams import StreamValue, Trim
from cluster.store.keyspace.strings import INT64_MAX
from cluster.store.sessions.arguments import parse_bounded
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_MISSING: Final = integer(-1)
_DELETED: Final = integer(1)
_STILL_NEEDED: Final = integer(2)


class _Deletion:
    """The acknowledgements and deletions of one command, and their effects."""

    def __init__(self, client: Session, key: bytes, stream: StreamValue, policy: bytes) -> None:
        self._db, self._key, self._stream, self._policy = client.db, key, stream, policy
        self._acknowledged: dict[bytes, list[StreamId]] = {}
        self.deleted: list[StreamId] = []
        self.read_by_all: StreamId = MAX_ID
        """With ACKED, the greatest id that all groups have read."""
        if policy == ACKED:
            self.read_by_all = min([group.last_id for group in stream.groups.values()], default=MAX_ID)

    def acknowledge(self, group_name: bytes, entry_id: StreamId) -> bool:
        """Acknowledge an entry in one group; return whether it was pending there."""
        if not self._stream.groups[group_name].forget(entry_id):
            return False
        self._acknowledged.setdefault(group_name, []).append(entry_id)
        self._db.count_changes()
        return True

    def frees(self, entry_id: StreamId) -> bool:
        """Apply the policy to the references of an entry; return whether the entry may be deleted."""
        groups = self._stream.groups
        if self._policy == ACKED:
            return entry_id <= self.read_by_all and all(each.pending.get(entry_id) is None for each in groups.values())
        if self._policy == DELREF:
            for name in groups:
                self.acknowledge(name, entry_id)
        return True

    def delete(self, entry_id: StreamId) -> bool:
        """Delete an entry; return whether it existed."""
        if not self._stream.delete([entry_id]):
            return False
        self.deleted.append(entry_id)
        return True

    def effects(self) -> list[list[bytes]]:
        """Return the commands that repeat the changes."""
        key = self._key
        effects = [[b"XACK", key, name, *[id_text(each) for each in ids]] for name, ids in self._acknowledged.items()]
        if self.deleted:
            effects.append([b"XDEL", key, *[id_text(each) for each in self.deleted]])
        return effects


# XDELEX and XACKDEL ---------------------------------------------------------------------------------------------


def _parse(words: list[bytes]) -> tuple[bytes, list[bytes]]:
    """Parse a policy and IDS numids id [id ...], in any order. Return the policy and the ids. Raises CommandError."""
    policy = b""
    texts: list[bytes] = []
    place = 0
    while place < len(words):
        word = words[place].upper()
        place += 1
        if word in POLICIES and not policy:
            policy = word
        elif word == b"IDS" and place < len(words):
            count = parse_bounded(words[place], 1, INT64_MAX, b"ERR Number of IDs must be a positive integer")
            if count >= len(words) - place:
                raise CommandError(b"ERR The `numids` parameter must match the number of arguments")
            texts = words[place + 1 : place + 1 + count]
            place += 1 + count
        else:
            raise CommandError(errors.SYNTAX)
    if not texts:
        raise CommandError(errors.SYNTAX)
    return policy or KEEPREF, texts


def _finish(client: Session, key: bytes, deletion: _Deletion, replies: list[bytes]) -> bytes:
    if deletion.deleted:
        client.db.changed(key, len(deletion.deleted))
        client.db.notify("t", b"xdel", key)
    if client.db.keyspace.collects_effects:
        client.propagated_commands = deletion.effects()
    return array(replies)


@command(
    "xdelex",
    metadata=later_metadata(
        -5, "8.2.0", "Delete entries, with a rule for their groups", "delete", [POLICY_ARGUMENT, *IDS_ARGUMENTS]
    ),
)
def xdelex(client: Session, argv: list[bytes]) -> bytes:
    """Handle XDELEX key [KEEPREF|DELREF|ACKED] IDS numids id [id ...]."""
    client.server.replication.note_command_of_redis_8_8(client)
    stream = client.db.stream_to_change(argv[1])
    policy, texts = _parse(argv[2:])
    if stream is None:
        return array([_MISSING] * len(texts))
    deletion = _Deletion(client, argv[1], stream, policy)
    replies: list[bytes] = []
    for entry_id in [parse_id(text) for text in texts]:
        if deletion.frees(entry_id):
            replies.append(_DELETED if deletion.delete(entry_id) else _MISSING)
        else:
            replies.append(_MISSING if stream.find(entry_id) is None else _STILL_NEEDED)
    return _finish(client, argv[1], deletion, replies)


@command(
    "xackdel",
    metadata=later_metadata(
        -6,
        "8.2.0",
        "Acknowledge entries and delete them",
        "update delete",
        [GROUP_ARGUMENT, POLICY_ARGUMENT, *IDS_ARGUMENTS],
    ),
)
def xackdel(client: Session, argv: list[bytes]) -> bytes:
    """Handle XACKDEL key group [KEEPREF|DELREF|ACKED] IDS numids id [id ...]."""
    client.server.replication.note_command_of_redis_8_8(client)
    stream = client.db.stream_to_change(argv[1])
    policy, texts = _parse(argv[3:])
    if stream is None or argv[2] not in stream.groups:
        return array([_MISSING] * len(texts))
    deletion = _Deletion(client, argv[1], stream, policy)
    replies: list[bytes] = []
    for entry_id in [parse_id(text) for text in texts]:
        if not deletion.acknowledge(argv[2], entry_id):
            replies.append(_MISSING)
        elif deletion.frees(entry_id):
            deletion.delete(entry_id)
            replies.append(_DELETED)
        else:
            replies.append(_STILL_NEEDED)
    return _finish(client, argv[1], deletion, replies)


# Trimming -------------------------------------------------------------------------------------------------------


def trim_by_policy(
    client: Session, key: bytes, stream: StreamValue, trim: Trim, policy: bytes
) -> tuple[int, list[list[bytes]]]:
    """Trim a stream. Return the number of removed entries, and the effects.

    DELREF and ACKED go entry by entry, also with ``~``. Entries after one that must stay are removed as by XDEL.
    """
    length_before = stream.length
    deletion = _Deletion(client, key, stream, policy)
    if policy == KEEPREF:
        stream.trim(trim)
        kept = stream.length
    else:
        leading, later = _choose(stream, trim, deletion)
        kept = stream.length - leading
        stream.trim(Trim(True, kept))
        for entry_id in later:
            deletion.delete(entry_id)
    trimming = [[b"XTRIM", key, b"MAXLEN", b"%d" % kept]] if kept < length_before else []
    return length_before - stream.length, trimming + deletion.effects()


def _choose(stream: StreamValue, trim: Trim, deletion: _Deletion) -> tuple[int, list[StreamId]]:
    """Return how many entries to remove from the start, and the ids to delete after the first retained entry.

    As in Redis 8.8, the search ends with the first node that ordinary trimming would not remove as a whole.
    """
    leading = 0
    later: list[StreamId] = []
    has_gap = False
    for node in stream.nodes:
        count = leading + len(later)
        if 0 < trim.most < count + node.live_count:
            break
        rest = stream.length - count - node.live_count
        is_last = rest < trim.threshold if trim.by_length else node.last_id >= trim.threshold
        for position in node.span(0, MAX_ID, 0, False):
            entry_id = node.id_at(position)
            length = stream.length - leading - len(later)
            is_done = length <= trim.threshold if trim.by_length else entry_id >= trim.threshold
            if is_done or entry_id > deletion.read_by_all:
                return leading, later
            if not deletion.frees(entry_id):
                has_gap = True
            elif has_gap:
                later.append(entry_id)
            else:
                leading += 1
        if is_last:
            break
    return leading, later
