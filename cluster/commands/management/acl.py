"""The ACL command (acl.c). AUTH and HELLO are in connection.py.

This module parses arguments and builds replies. Rules, descriptions and checks are in cluster.store.acl.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.base.machine import MACHINE
from cluster.base.resp.encode import OK, array, bulk, bulk_array, integer
from cluster.base.secret_words import COMMANDS_WITH_SECRETS
from cluster.store.acl.access import DEFAULT_NAME
from cluster.store.acl.catalog import MODULE_CATEGORIES
from cluster.store.acl.describe import (
    describe_channels,
    describe_commands,
    describe_databases,
    describe_keys,
    user_flags,
)
from cluster.store.acl.errors import DefinitionError
from cluster.store.acl.file import user_line
from cluster.store.acl.log import LogEntry
from cluster.store.acl.selectors import Selector, has_blanks
from cluster.store.acl.users import User
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.blocking import may_block
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_GENERATED_BITS: Final = 256
_GENERATED_BITS_MAX: Final = 4096
_SHOWN_ENTRIES: Final = 10
_SALTING_MS: Final = 20


# Users ----------------------------------------------------------------------------------------------------------


def _hide_names(client: Session, argv: list[bytes]) -> None:
    if client.server.settings.compat_mode.acl_hides_names:
        client.redact(argv, *range(2, len(argv)))


def _shown_to(client: Session, user: User) -> User:
    """Return a user as a client may see it.

    The hash of an administrator's password admits a node to the cluster bus, and any user may have that password too,
    or be an administrator on another node. So a client that could not set hashes gets only their salted forms, which
    still restore the users from a backup.
    """
    if client.user.may_run(b"acl|setuser"):
        return user
    shown = user.copy()
    shown.passwords = dict.fromkeys(map(user.concealed_password, user.passwords))
    return shown


def _yields_while_salting(client: Session, users: Iterable[User]) -> bool:
    """Salt passwords for one time slice, since each takes milliseconds. Return True if the request runs again later."""
    if client.user.may_run(b"acl|setuser") or client.request is None or not may_block(client):
        return False
    server, end_ms = client.server, clock.monotonic_ms() + _SALTING_MS
    for user, stored in ((each, hashed) for each in users for hashed in each.passwords):
        if stored not in user.concealed and clock.monotonic_ms() > end_ms:
            break
        user.concealed_password(stored)
    else:
        return False
    blocked = server.sessions.postpone(client, client.request)

    def resume() -> None:
        if client.blocked is blocked:
            server.sessions.unblock(client, None)
            server.reactor.request_flush()

    server.timers.call_at(clock.monotonic_ms() + 1, resume)
    return True


@command("acl|setuser")
def setuser(client: Session, argv: list[bytes]) -> bytes | None:
    client.redact(argv, *range(2, len(argv)))
    if has_blanks(argv[2]):
        raise CommandError(b"ERR Usernames can't contain spaces or null characters")
    client.server.acl_adapter.check_size(argv[2], argv[3:])
    try:
        user = client.server.acl.with_rules(argv[2], argv[3:])
    except DefinitionError as refusal:
        raise CommandError(b"ERR " + refusal.message) from None
    return client.server.acl_adapter.change(client, [user], [], OK)


@command("acl|deluser")
def deluser(client: Session, argv: list[bytes]) -> bytes | None:
    _hide_names(client, argv)
    names = argv[2:]
    if any(errors.quoted(name) == DEFAULT_NAME for name in names):
        raise CommandError(b"ERR The 'default' user cannot be removed")
    known = [name for name in dict.fromkeys(names) if client.server.acl.find(name) is not None]
    return client.server.acl_adapter.change(client, [], known, integer(len(known)))


@command("acl|getuser")
def getuser(client: Session, argv: list[bytes]) -> bytes | None:
    _hide_names(client, argv)
    user = client.server.acl.find(argv[2])
    if user is None:
        return client.encoder.null
    if _yields_while_salting(client, [user]):
        return None
    return client.encoder.fields(
        {
            b"flags": client.encoder.set([bulk(flag) for flag in user_flags(user)]),
            b"passwords": bulk_array(_shown_to(client, user).passwords),
            **_selector_fields(user.root),
            b"selectors": array([client.encoder.fields(_selector_fields(selector)) for selector in user.selectors[1:]]),
        }
    )


def _selector_fields(selector: Selector) -> dict[bytes, bytes]:
    fields = {
        b"commands": bulk(describe_commands(selector)),
        b"keys": bulk(describe_keys(selector)),
        b"channels": bulk(describe_channels(selector)),
    }
    if selector.catalog.compat_mode.acl_has_database_rules:
        fields[b"databases"] = bulk(describe_databases(selector))
    return fields


@command("acl|list")
def list_(client: Session, argv: list[bytes]) -> bytes | None:
    if _yields_while_salting(client, client.server.acl.users()):
        return None
    return bulk_array([user_line(_shown_to(client, user)) for user in client.server.acl.users()])


@command("acl|users")
def users(client: Session, argv: list[bytes]) -> bytes:
    return bulk_array([user.name for user in client.server.acl.users()])


@command("acl|whoami")
def whoami(client: Session, argv: list[bytes]) -> bytes:
    return bulk(client.user.name)


@command("acl|load")
def load(client: Session, argv: list[bytes]) -> bytes | None:
    return client.server.acl_adapter.load(client)


@command("acl|save")
def save(client: Session, argv: list[bytes]) -> bytes:
    client.server.acl_adapter.save()
    return OK


# Categories and permissions --------------------------------------------------------------------------------------


@command("acl|cat")
def cat(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        raise errors.subcommand_syntax_error(b"ACL", argv[1])
    categories = dict(client.server.acl.catalog.categories)
    hidden: set[bytes] = set()
    if client.server.settings.strict_compatibility:
        for name in MODULE_CATEGORIES:
            if (of_module := categories.pop(name.encode(), None)) is not None:
                hidden.update(of_module.names)
    if len(argv) == 2:
        return bulk_array(list(categories))
    category = categories.get(errors.quoted(argv[2]).lower())
    if category is None:
        names = client.server.acl.catalog.module_commands(b"@" + argv[2])
        if names and not client.server.settings.strict_compatibility:
            return bulk_array(names)
        raise CommandError(b"ERR Unknown category '%b'" % errors.quoted(argv[2])[:128])
    return bulk_array([member for member in category.names if member not in hidden])


@command("acl|dryrun")
def dryrun(client: Session, argv: list[bytes]) -> bytes:
    server = client.server
    client.redact_after(argv, *COMMANDS_WITH_SECRETS)
    user = server.acl.find(argv[2])
    if user is None:
        raise CommandError(b"ERR User '%b' not found" % errors.quoted(argv[2]))
    request = argv[3:]
    row = server.commands.resolve(request)
    if row is None:
        raise CommandError(b"ERR Command '%b' not found" % errors.quoted(request[0]))
    if not row.accepts(len(request)):
        raise errors.wrong_arity(row.name)
    denial = server.acl.check(user, row, request, client.db.index)
    return OK if denial is None else bulk(denial.dry_run_text(request))


@command("acl|genpass")
def genpass(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        raise errors.subcommand_syntax_error(b"ACL", argv[1])
    bits = parse_integer(argv[2]) if len(argv) == 3 else _GENERATED_BITS
    if not 0 < bits <= _GENERATED_BITS_MAX:
        raise CommandError(
            b"ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to %d"
            % _GENERATED_BITS_MAX
        )
    return bulk(MACHINE.process.random_bytes(_GENERATED_BITS_MAX // 8).hex()[: (bits + 3) // 4].encode())


# ACL LOG --------------------------------------------------------------------------------------------------------


@command("acl|log")
def log(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        raise errors.subcommand_syntax_error(b"ACL", argv[1])
    entries = client.server.acl.log
    if len(argv) == 3 and argv[2].lower() == b"reset":
        entries.clear()
        return OK
    count = max(0, parse_integer(argv[2])) if len(argv) == 3 else _SHOWN_ENTRIES
    now_ms = clock.system_unix_ms()
    return array([_describe_entry(client, entry, now_ms) for entry in entries.entries[:count]])


def _describe_entry(client: Session, entry: LogEntry, now_ms: int) -> bytes:
    # The name of an unknown user is a password if a client has swapped the arguments of AUTH.
    is_hidden = client.server.acl.find(entry.user_name) is None and not client.user.may_run(b"acl|setuser")
    fields = {
        b"count": integer(entry.count),
        b"reason": bulk(entry.reason.name.lower().replace("_", "-").encode()),
        b"context": bulk(entry.context.encode()),
        b"object": bulk(entry.subject),
        b"username": bulk(b"(redacted)" if is_hidden else entry.user_name),
        b"age-seconds": client.encoder.double((now_ms - entry.at_ms) / 1000),
        b"client-info": bulk(entry.client_info),
    }
    if client.server.settings.compat_mode.acl_log_has_ids:
        fields[b"entry-id"] = integer(entry.number)
        fields[b"timestamp-created"] = integer(entry.created_ms)
        fields[b"timestamp-last-updated"] = integer(entry.at_ms)
    return client.encoder.fields(fields)
