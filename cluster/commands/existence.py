"""DEL, UNLINK, EXISTS and TOUCH."""

from __future__ import annotations

from cluster.base.resp.encode import integer
from cluster.store.keyspace.database import Database
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session


@command("del")
def del_(client: Session, argv: list[bytes]) -> bytes:
    return _delete(client, argv, lazily=client.server.settings.lazyfree_lazy_user_del)


@command("unlink")
def unlink(client: Session, argv: list[bytes]) -> bytes:
    return _delete(client, argv, lazily=True)


def _delete(client: Session, argv: list[bytes], *, lazily: bool) -> bytes:
    db = client.db
    count = 0
    seen = 1
    for index in range(1, len(argv)):
        if index == seen:
            seen = db.look_ahead(argv, index)
        key = argv[index]
        if db.delete_unexpired(key, lazily=lazily):
            db.notify("g", b"del", key)
            count += 1
    return integer(count)


@command("exists")
def exists(client: Session, argv: list[bytes]) -> bytes:
    return _count(client.db, argv, touches=False)


@command("touch")
def touch(client: Session, argv: list[bytes]) -> bytes:
    return _count(client.db, argv, touches=True)


def _count(db: Database, argv: list[bytes], *, touches: bool) -> bytes:
    count = 0
    seen = 1
    for index in range(1, len(argv)):
        if index == seen:
            seen = db.look_ahead(argv, index)
        if (db.read(argv[index]) if touches else db.lookup_without_touch(argv[index])) is not None:
            count += 1
    return integer(count)
