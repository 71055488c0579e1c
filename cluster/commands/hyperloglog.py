"""HyperLogLog commands (hyperloglog.c). Values are strings; store/keyspace/hyperloglog.py describes their format."""

from __future__ import annotations

from typing import Final

from cluster.base.errors import CommandError, quoted
from cluster.base.resp.encode import OK, ONE, ZERO, array, bulk, integer, simple
from cluster.store.keyspace import hyperloglog
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.hyperloglog import CorruptedError
from cluster.store.keyspace.strings import StringValue, as_int64
from cluster.store.sessions.registry import Flag, command
from cluster.store.sessions.session import Session

_NOT_ONE: Final = b"WRONGTYPE Key is not a valid HyperLogLog string value."
_SELF_TEST_ELEMENTS: Final = 2000
"""Redis tests ten million elements in a few seconds. Here that would block the event loop for minutes."""


def _checked(value: StringValue | None) -> bytes | bytearray | None:
    """Return the content of a HyperLogLog, or None if the key is missing. Raises CommandError (WRONGTYPE)."""
    if value is None:
        return None
    if isinstance(value, int) or not hyperloglog.is_valid(value):
        raise CommandError(_NOT_ONE)
    return value


def _buffer(db: Database, key: bytes, found: bytes | bytearray | None) -> bytearray:
    """Return the HyperLogLog to change in place. This creates a missing one, and signals no change."""
    content = db.buffer(key, found)
    if found is None:
        content += hyperloglog.new()
    return content


@command("pfadd")
def pfadd(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[1]
    found = _checked(db.string_to_change(key))
    content = _buffer(db, key, found)
    most_sparse_bytes, updates = client.server.settings.hll_sparse_max_bytes, int(found is None)
    # A sparse value can prove corrupt at any element. An error is not propagated, so it must leave no change.
    before = bytes(content) if len(argv) > 3 and content[4] == hyperloglog.SPARSE else None
    try:
        for index in range(2, len(argv)):
            updates += hyperloglog.add(content, argv[index], most_sparse_bytes)
    except CorruptedError:
        if before is not None:
            content[:] = before
        raise
    if not updates:
        return ZERO
    hyperloglog.mark_stale(content)
    db.changed(key, updates)
    db.notify("$", b"pfadd", key)
    return ONE


@command("pfcount", Flag.MAY_REPLICATE)
def pfcount(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 2:
        values = _union(client, argv[1:])[0]
        return integer(as_int64(hyperloglog.estimate(values)))
    db, key = client.db, argv[1]
    found = _checked(db.string_to_read(key))
    if found is None:
        return ZERO
    content = db.buffer(key, found)
    cardinality = hyperloglog.cached_cardinality(content)
    if cardinality is None:
        cardinality = hyperloglog.count(content)
        hyperloglog.cache_cardinality(content, cardinality)
        # The cached count is part of the string, so it is replicated.
        db.changed(key)
        client.propagated_commands = [argv]
    return integer(as_int64(cardinality))  # Forged registers can lead to 2**63, which Redis prints with a sign.


def _union(client: Session, keys: list[bytes]) -> tuple[bytes, bool]:
    """Return the registers of the union of several keys, and whether one of them is dense. Raises CommandError."""
    values = hyperloglog.NO_REGISTERS
    has_dense = False
    for key in keys:
        content = _checked(client.db.string_to_read(key))
        if content is None:
            continue
        has_dense = has_dense or content[4] == hyperloglog.DENSE
        values = hyperloglog.registers(content, values)
    return values, has_dense


@command("pfmerge")
def pfmerge(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[1]
    values, has_dense = _union(client, argv[1:])
    found = _checked(db.string_to_change(key))
    content = _buffer(db, key, found)
    if has_dense:
        hyperloglog.make_dense(content)
    hyperloglog.store(content, values, client.server.settings.hll_sparse_max_bytes)
    db.changed(key)
    db.notify("$", b"pfadd", key)
    return OK


# Debugging ------------------------------------------------------------------------------------------------------------


@command("pfdebug")
def pfdebug(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[2]
    found = _checked(db.string_to_change(key))
    if found is None:
        raise CommandError(b"ERR The specified key does not exist")
    content = db.buffer(key, found)
    word = argv[1].lower()
    if word not in (b"getreg", b"decode", b"encoding", b"todense"):
        raise CommandError(b"ERR Unknown PFDEBUG subcommand '%b'" % quoted(argv[1]))
    if word == b"encoding":
        return simple(b"sparse" if content[4] else b"dense")
    if word == b"decode":
        if content[4] != hyperloglog.SPARSE:
            raise CommandError(b"ERR HLL encoding is not sparse")
        return bulk(hyperloglog.describe_runs(content))
    was_sparse = content[4] == hyperloglog.SPARSE
    if was_sparse:
        hyperloglog.make_dense(content)
        db.keyspace.count_changes(1)
    if word == b"todense":
        return ONE if was_sparse else ZERO
    return array([integer(rank) for rank in hyperloglog.registers(content)])


@command("pfselftest")
def pfselftest(client: Session, argv: list[bytes]) -> bytes:
    """Check that both encodings agree for the same elements, and that estimates are within the expected error."""
    sparse, dense = hyperloglog.new(), hyperloglog.new()
    hyperloglog.make_dense(dense)
    most_sparse_bytes = client.server.settings.hll_sparse_max_bytes
    salt = client.server.rng.randbytes(8)
    checkpoint = 1
    for number in range(1, _SELF_TEST_ELEMENTS + 1):
        element = salt + number.to_bytes(8, "little")
        hyperloglog.add(sparse, element, most_sparse_bytes)
        hyperloglog.add(dense, element, most_sparse_bytes)
        if number not in (checkpoint, _SELF_TEST_ELEMENTS):
            continue
        checkpoint *= 10
        if hyperloglog.registers(sparse) != hyperloglog.registers(dense):
            raise CommandError(b"ERR TESTFAILED dense/sparse disagree")
        deviation = abs(number - hyperloglog.count(dense))
        # Allowed is six times the standard error (1.04 / sqrt(registers)), but at least 1.
        if deviation > max(1, 6 * 1.04 / 128 * number):
            raise CommandError(b"ERR TESTFAILED Too big error. card:%d abserr:%d" % (number, deviation))
    return OK
