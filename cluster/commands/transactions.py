"""MULTI, EXEC, DISCARD, WATCH, UNWATCH (multi.c).

The commands of a transaction run as one unit. Replicas receive their effects together, inside MULTI/EXEC if there are
several.
"""

from __future__ import annotations

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, array, error
from cluster.store.sessions.registry import Flag, command
from cluster.store.sessions.session import Session, Transaction
from cluster.store.sessions.transactions import discard_transaction, unwatch_all


@command("multi", Flag.NOT_QUEUED)
def multi(client: Session, argv: list[bytes]) -> bytes:
    if client.transaction is not None:
        raise CommandError(b"ERR MULTI calls can not be nested")
    client.transaction = Transaction()
    return OK


@command("discard", Flag.ENDS_TRANSACTION)
def discard(client: Session, argv: list[bytes]) -> bytes:
    if client.transaction is None:
        raise CommandError(b"ERR DISCARD without MULTI")
    discard_transaction(client)
    return OK


@command("watch", Flag.NOT_QUEUED)
def watch(client: Session, argv: list[bytes]) -> bytes:
    if client.transaction is not None:
        raise CommandError(b"ERR WATCH inside MULTI is not allowed")
    if not client.watch_broken:
        for key in argv[1:]:
            client.server.watches.add(client, client.db, key)
    return OK


@command("unwatch")
def unwatch(client: Session, argv: list[bytes]) -> bytes:
    unwatch_all(client)
    return OK


@command("exec", Flag.ENDS_TRANSACTION)
def exec_(client: Session, argv: list[bytes]) -> bytes:
    transaction = client.transaction
    if transaction is None:
        raise CommandError(b"ERR EXEC without MULTI")
    for each in client.watching:
        if not each.was_expired and each.database.is_expired(each.key):
            client.watch_broken = True
    if transaction.broken or client.watch_broken:
        discard_transaction(client)
        if transaction.broken:
            raise CommandError(errors.EXECABORT)
        return client.encoder.null_array
    # Watches are removed first, so that the queued commands do not have to check them.
    unwatch_all(client)
    server = client.server
    client.in_exec = True
    client.executing, client.transaction = transaction, None
    replies: list[bytes] = []
    keyspace, has_written = server.keyspace, False
    try:
        for row, queued in transaction.queue:
            # The user's rules may have changed since the command was queued, and the queue itself may change them.
            denial = server.acl.check(client.user, row, queued, client.db.index)
            if denial is not None:
                server.acl_adapter.note_denial(client, denial.reason, denial.subject(queued), context="multi")
                server.statistics.count_error(denial.exec_text())
                replies.append(error(denial.exec_text()))
                continue
            reply = server.dispatcher.run(client, row, queued, in_series=True)
            has_written = has_written or keyspace.has_begun_write
            if client.is_master_link and client.has_failed and reply is not None:
                transaction.failures.append((queued, reply))
            replies.append(b"" if reply is None else reply)
    except Exception:
        if has_written:
            server.fail_stop()  # Half a transaction must not survive.
        raise
    finally:
        client.in_exec = False
        client.executing = None
    keyspace.has_begun_write = False  # Its writes are complete, even if there is no memory for the reply.
    client.propagated_commands = []  # The effects of the queued commands were collected already.
    return array(replies)
