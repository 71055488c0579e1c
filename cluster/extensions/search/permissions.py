"""The key permissions that a request of search needs.

A user uses an index only if one selector allows the command, and all keys that its prefixes can have. Hiding single
keys is not enough: counts, scores, a FILTER and errors all depend on every document.

``commands/modules.py`` names one function of this module for each command. ``store/acl/checks.py`` compares its result
with the user's patterns, also for EXEC, scripts and ACL DRYRUN.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from cluster.base.errors import CommandError
from cluster.extensions.search.schema import parse_definition
from cluster.store.acl.checks import NeededPrefix
from cluster.store.acl.selectors import READ, WRITE

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.sessions.registry import Command
    from cluster.store.sessions.session import Session


def _named_at(server: Server, argv: list[bytes], position: int, permission: int = READ) -> list[NeededPrefix]:
    """Return the needs for the index or alias that an argument names. The handler refuses an unknown name."""
    catalog = server.search
    if catalog is None or position >= len(argv):
        return []
    follower = catalog.named(argv[position])
    return [] if follower is None else [(position, prefix, permission) for prefix in follower.definition.prefixes]


def first_name(server: Server, argv: list[bytes]) -> list[NeededPrefix]:
    return _named_at(server, argv, 1)


def second_name(server: Server, argv: list[bytes]) -> list[NeededPrefix]:
    return _named_at(server, argv, 2)


def both_names(server: Server, argv: list[bytes]) -> list[NeededPrefix]:
    """Include the index that loses an alias, so that no user redirects the queries of another."""
    return first_name(server, argv) + second_name(server, argv)


def new_index(_server: Server, argv: list[bytes]) -> list[NeededPrefix]:
    """Return the needs for the definition in FT.CREATE. The handler refuses a malformed one."""
    try:
        return [(1, prefix, READ) for prefix in parse_definition(argv[1:]).prefixes]
    except CommandError:
        return []


def deletes_on_request(server: Server, argv: list[bytes]) -> list[NeededPrefix]:
    return _dropped(server, argv, deletes=b"DD" in map(bytes.upper, argv[2:]))


def deletes_by_default(server: Server, argv: list[bytes]) -> list[NeededPrefix]:
    return _dropped(server, argv, deletes=b"KEEPDOCS" not in map(bytes.upper, argv[2:]))


def _dropped(server: Server, argv: list[bytes], *, deletes: bool) -> list[NeededPrefix]:
    return first_name(server, argv) + (_named_at(server, argv, 1, WRITE) if deletes else [])


def all_keys(_server: Server, _argv: list[bytes]) -> list[NeededPrefix]:
    return [(0, b"", READ)]


def shared_defaults(server: Server, argv: list[bytes]) -> list[NeededPrefix]:
    """Require all keys for FT.CONFIG SET, because the defaults hold for the queries of all users."""
    return all_keys(server, argv) if b"SET" in map(bytes.upper, argv[1:2]) else []


# For handlers -----------------------------------------------------------------------------------------------


def _find_command(client: Session, name: bytes) -> Command | None:
    """Return a command by its present or its original name. None: rename-command has removed it."""
    commands, own_name = client.server.commands, name.lower()
    return commands.find(own_name) or next(
        (command for command in commands.by_name.values() if command.name == own_name), None
    )


def may_use(client: Session, argv: list[bytes], prefixes: Iterable[bytes], permission: int = READ) -> bool:
    """Return whether one selector allows a request, and gives a permission on whole prefixes of database 0."""
    if client.user.is_unrestricted:
        return True
    command = _find_command(client, argv[0])
    return command is not None and client.server.acl.may_use_prefixes(
        client.user, command, argv, list(prefixes), permission
    )


def check_again(client: Session, argv: list[bytes]) -> None:
    """Check a request whose names may stand for other indexes than at its first check. Raises CommandError."""
    server = client.server
    if not client.user.is_unrestricted and (command := _find_command(client, argv[0])) is not None:
        if (denial := server.acl.check(client.user, command, argv, client.db.index)) is not None:
            server.acl_adapter.note_denial(client, denial.reason, denial.subject(argv))
            raise CommandError(denial.reply_text())
