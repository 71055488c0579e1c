"""A master's side of a distributed query: computes the partial result for the slots that it serves.

The coordinator has checked the client's permissions. Its own user must be allowed to run the command on all keys, so
that no client gains access, and a restricted user cannot cause an incomplete result.

If a slot migrates away while the query is paused, the response marks it as incomplete and lists the keys already
covered. The next round then gets exactly the remaining keys from the new owner.

A ``Follower`` holds one index and keeps it up to date with the keyspace.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from hashlib import sha256
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import bulk
from cluster.extensions.search.aggregating import Aggregate
from cluster.extensions.search.catalog import catalog_of
from cluster.extensions.search.cluster.messages import ShardRequest, ShardResponse, encode_part, to_bitmap, to_bits
from cluster.extensions.search.description import counters_of
from cluster.extensions.search.follower import Follower
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import Budget
from cluster.extensions.search.permissions import may_use
from cluster.extensions.search.pieces import in_batches, watched
from cluster.extensions.search.progress import refusal_for
from cluster.extensions.search.requests import Request
from cluster.extensions.search.schema import Definition
from cluster.extensions.search.searching import Search
from cluster.extensions.search.tag_values import TagValues
from cluster.extensions.search.visibility import admits_of
from cluster.slots.hashing import key_slot
from cluster.slots.ranges import ALL_SLOT_BITS
from cluster.store.acl.selectors import READ, WRITE
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.extensions.search.index import Index
    from cluster.node.server import Server
    from cluster.store.keyspace.database import Database

PURGE: Final = b"FT._PURGE"
"""The command in a shard request that deletes documents."""
INFO: Final = b"FT.INFO"
QUERIES: Final[dict[bytes, type[Request]]] = {
    b"FT.SEARCH": Search,
    b"FT.AGGREGATE": Aggregate,
    b"FT.TAGVALS": TagValues,
}
PURGED_AT_ONCE: Final = 1000


def command_for(request: ShardRequest) -> bytes:
    """Return the command that carries a shard request."""
    return PURGE if request.argv[0] == PURGE else b"FT._PART"


def checksum_of(definition: Definition) -> bytes:
    """Return a value that is equal for equal definitions."""
    return sha256(msgspec.msgpack.encode(definition.words)).digest()


def is_about(request: ShardRequest, follower: Follower) -> bool:
    """Return whether a shard request refers to this index, as it is or as it was before an FT.ALTER."""
    return request.checksum in map(checksum_of, (follower.definition, *follower.earlier))


def usable_slots(server: Server) -> int:
    """Return the slots whose keys this master could show if it owned them."""
    state = server.cluster
    assert state is not None
    is_down = state.is_down and not server.settings.cluster_allow_reads_when_down
    if is_down or server.replication.state.is_replica:
        return 0
    return ALL_SLOT_BITS & ~server.keyspace.hidden.bits & ~server.pauses.closed_slots


def _served(server: Server, request: ShardRequest) -> int:
    """Return the requested slots that this node can serve now."""
    state = server.cluster
    assert state is not None
    importing = sum(1 << slot for slot in state.importing) & to_bits(request.importing)
    return to_bits(request.slots) & (to_bits(state.myself.slots) | importing) & usable_slots(server)


def answer(server: Server, request: ShardRequest, budget: Budget) -> Work[ShardResponse]:
    state, database = server.cluster, server.keyspace.databases[0]
    assert state is not None
    catalog, command = catalog_of(server), request.argv[0]
    follower = catalog.followers.get(request.argv[1])
    if follower is None or not is_about(request, follower):
        return ShardResponse(obstacle=b"lacks the index, or has another definition of it")
    slots = _served(server, request)
    if command == PURGE:
        pauses = server.pauses
        slots &= 0 if pauses.holds_writes() else ~(pauses.paused_slots | pauses.slots_under_way())
    obstacle = b"does not serve them now"
    if not slots:
        return ShardResponse(obstacle=obstacle)
    admits, lost = _admits(server, request, slots), 0
    covered: dict[int, list[bytes]] = {}

    def note_lost_slots() -> None:
        nonlocal lost
        lost |= slots & ~_served(server, request)

    def migrating_now() -> dict[int, str]:
        return {slot: target.node_id for slot, target in state.migrating.items() if (slots & ~lost) >> slot & 1}

    try:
        query = QUERIES[command](request.argv, follower.definition) if command in QUERIES else None
        if (command == PURGE and follower.lacks_keys) or (query is not None and query.needs_build(follower)):
            location = f" on master {state.myself.ip}:{state.myself.port}".encode(errors="replace")
            refusal = refusal_for(follower, location)
            return ShardResponse(building=refusal, follows_load=catalog.progress.follows_load(follower))
        if query is not None:
            definition, index = catalog.find(follower.definition.name, database)
            work = _query(query, index, database, admits, budget, lambda: lost or migrating_now())
            part, covered = yield from watched(catalog.after_expiry(definition.name, work, budget), note_lost_slots)
        elif command == INFO:
            part = msgspec.msgpack.encode((state.myself.node_id, counters_of(follower)))
        elif catalog.delete_some(follower, PURGED_AT_ONCE, admits):
            part = b""
        else:
            return ShardResponse(has_more=True)
    except CommandError as failure:
        return ShardResponse(error=failure.message)
    migrating = migrating_now()
    unfinished = lost | sum(1 << slot for slot in migrating)
    covered_keys = [key for slot in migrating for key in database.table.slot_keys(slot, -1) if key in follower.index]
    covered_keys += [key for slot, keys in covered.items() if unfinished >> slot & 1 for key in keys]
    return ShardResponse(part, to_bitmap(slots & ~unfinished), migrating, covered_keys, obstacle=obstacle)


def _first_slice(work: Work[ShardResponse]) -> ShardResponse:
    """Return the response if it is ready within one time slice, and otherwise abandon the work."""
    try:
        next(work)
    except StopIteration as finished:
        response: ShardResponse = finished.value
        return response
    work.close()
    return ShardResponse(is_long=True)


Admits = Callable[[bytes], bool]


def _admits(server: Server, request: ShardRequest, slots: int) -> Admits:
    bitmap, skipped = to_bitmap(slots), request.skipped_keys
    is_visible = admits_of(server.keyspace.databases[0])

    def admits(key: bytes) -> bool:
        slot = key_slot(key)
        if not bitmap[slot >> 3] >> (slot & 7) & 1 or key in skipped:
            return False
        return is_visible is None or is_visible(key)

    return admits


def _query(
    request: Request, index: Index, database: Database, admits: Admits, budget: Budget, slots_move: Callable[[], object]
) -> Work[tuple[bytes, dict[int, list[bytes]]]]:
    """Return the encoded part. If keys may have left meanwhile, also return the keys that it covers in each slot."""
    part = yield from encode_part((yield from request.run(index, database, admits, budget)), budget)
    covered: defaultdict[int, list[bytes]] = defaultdict(list)

    def note(keys: list[bytes]) -> None:
        for key in keys:
            covered[key_slot(key)].append(key)

    if budget.has_paused and slots_move():
        yield from in_batches(request.iterator.keys(), note, budget)
    return part, covered


def ft__part(client: Session, argv: list[bytes]) -> bytes | None:
    """Handle FT._PART and FT._PURGE, whose argument is an encoded ``ShardRequest``."""
    server = client.server
    if server.cluster is None:
        raise CommandError(b"ERR This instance has cluster support disabled")
    try:
        request = msgspec.msgpack.decode(argv[1], type=ShardRequest)
    except msgspec.DecodeError:
        raise CommandError(errors.SYNTAX) from None
    is_known = len(request.argv) >= 3 and request.argv[0] in (*QUERIES, INFO, PURGE)
    if not is_known or command_for(request) != client.last_command.upper():
        raise CommandError(errors.SYNTAX)
    is_purge = request.argv[0] == PURGE
    carried = [b"FT.DROPINDEX", *request.argv[1:]] if is_purge else request.argv
    if client.db.index or not may_use(client, carried, [b""], WRITE if is_purge else READ):
        raise CommandError(b"NOPERM this command needs the permission for %b on all keys of database 0" % carried[0])
    catalog = catalog_of(server)
    client.prevent_propagation = True

    def reply(budget: Budget) -> Work[bytes]:
        work = answer(server, request, budget)
        found = _first_slice(work) if request.only_if_short else (yield from work)
        if request.needs_commit:
            server.shard.holds_reply(client)
        return bulk(msgspec.msgpack.encode(found))

    return catalog.queries.reply(client, reply, lambda: catalog.index_of(request.argv[1]))


ft__purge = ft__part
