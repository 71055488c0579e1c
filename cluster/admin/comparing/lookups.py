"""Sends the same reading commands for many keys, without disturbing eviction where the server allows that."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import TypeAlias

import attrs

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import Connection, Credentials, ErrorReply, Link, Reply, exchange
from cluster.admin.errors import CannotConnect, ConnectionLost, ReplyError
from cluster.admin.loading.key_router import Command, KeyRouter, Work
from cluster.slots.hashing import key_slot

Replies: TypeAlias = dict[bytes, tuple[Reply, ...]]
"""For each key, the reply to each command."""


@attrs.define
class NoTouchLinks:
    """Opens connections on which a read does not count as a use of the key."""

    open_link: Callable[[Address, Credentials], Link]
    touched: set[Address] = attrs.field(factory=set)
    """The nodes that lack or refuse CLIENT NO-TOUCH."""

    def __call__(self, address: Address, credentials: Credentials) -> Link:
        link = self.open_link(address, credentials)
        if address in self.touched or exchange(link, "CLIENT", "NO-TOUCH", "ON") == b"OK":
            return link
        self.touched.add(address)
        link.close()  # After an idle timeout, it would repeat the command, and fail.
        return self.open_link(address, credentials)

    def context(self, context: Context, credentials: Credentials) -> Context:
        return attrs.evolve(context, open_link=self, credentials=credentials)


def look_up(
    router: KeyRouter, database: int, verbs: Sequence[Command], keys: Sequence[bytes], meanwhile: Work | None = None
) -> Replies:
    """Send each verb with each key to the key's master. ``meanwhile`` is called once, while the masters work.

    Only the keys that get an error take the slower way through ``KeyRouter.run``, which follows redirections.
    """
    sent: list[tuple[Link, Sequence[bytes]]] = []
    for address, its_keys in _by_master(router, keys).items():
        if address is not None:
            try:
                send(link := router.link(address, database), verbs, its_keys)
                sent.append((link, its_keys))
            except (CannotConnect, ConnectionLost):
                router.forget(address)
    if meanwhile is not None:
        meanwhile()
    found: Replies = {}
    for link, its_keys in sent:
        try:
            found |= receive(link, len(verbs), its_keys, router.timeout_s)[0]
        except ConnectionLost:
            router.forget(link.address)
    if len(found) < len(keys):
        rest = [key for key in keys if key not in found]
        replies = router.run(database, [(key, (*verb, key)) for verb in verbs for key in rest])
        for index, reply in enumerate(replies):
            if type(reply) is ErrorReply:
                raise ReplyError(router.owners[key_slot(rest[index % len(rest)])] or router.contact, str(reply))
        found |= _by_key(rest, replies)
    return found


def _by_master(router: KeyRouter, keys: Sequence[bytes]) -> Mapping[Address | None, Sequence[bytes]]:
    if not router.is_cluster:
        return {router.contact: keys}
    owners, groups = router.owners, defaultdict[Address | None, list[bytes]](list)
    for key in keys:
        groups[owners[key_slot(key)]].append(key)
    return groups


def send(link: Link, verbs: Sequence[Command], keys: Sequence[bytes], frame: Command = ()) -> None:
    assert isinstance(link, Connection)
    link.send_for_keys(verbs, keys, frame)


def receive(link: Link, verb_count: int, keys: Sequence[bytes], timeout_s: float) -> tuple[Replies, list[ErrorReply]]:
    """Return the replies of the keys that have got no error, and the errors."""
    assert isinstance(link, Connection)
    replies = link.receive_many(verb_count * len(keys), timeout_s)
    found = _by_key(keys, replies)
    if ErrorReply not in set(map(type, replies)):
        return found, []
    errors = [reply for reply in replies if type(reply) is ErrorReply]
    return {key: row for key, row in found.items() if ErrorReply not in map(type, row)}, errors


def _by_key(keys: Sequence[bytes], replies: Sequence[Reply]) -> Replies:
    columns = (replies[start : start + len(keys)] for start in range(0, len(replies), len(keys) or 1))
    return dict(zip(keys, zip(*columns, strict=True), strict=True))
