"""The parts of a restore besides the keys: function libraries and users.

Invariants  No existing user changes, so a restore locks out neither the operator nor the replicas nor a client.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from cluster.admin.address import Address
from cluster.admin.connection import ErrorReply, Link, call, call_keys
from cluster.admin.errors import NodeError, Refused, ReplyError
from cluster.admin.loading.key_router import KeyRouter
from cluster.admin.loading.restore_files import dump_libraries
from cluster.admin.printable import printable_name


class NoMemory(Refused):
    """The refusal of function libraries by a master that is above its maxmemory."""


def read_libraries(link: Link) -> dict[bytes, bytes]:
    """Return the sources of a node's function libraries by their names."""
    rows = (dict(zip(row[::2], row[1::2], strict=True)) for row in call(link, "FUNCTION", "LIST", "WITHCODE"))
    return {row[b"library_name"]: row[b"library_code"] for row in rows}


def missing_libraries(router: KeyRouter, libraries: Mapping[bytes, bytes]) -> dict[Address, list[bytes]]:
    """Return the sources that each master lacks. Raises Refused if a master has other code under one of the names."""
    missing = {}
    for address in router.masters if libraries else ():
        present = read_libraries(router.link(address))
        for name, source in libraries.items():
            if present.get(name, source) != source:
                raise Refused(
                    f"[ERR] {address} has other code in the function library '{printable_name(name)}'.",
                    hint="--replace overwrites it.",
                )
        missing[address] = [source for name, source in libraries.items() if name not in present]
    return missing


def load_libraries(router: KeyRouter, sources: Mapping[Address, Sequence[bytes]], policy: str) -> None:
    """Give each master its libraries, all or none. ``policy`` is that of FUNCTION RESTORE."""
    for address, own in sources.items():
        try:
            if own:
                call(router.link(address), "FUNCTION", "RESTORE", dump_libraries(own), policy)
            elif policy == "FLUSH":
                call(router.link(address), "FUNCTION", "FLUSH")
        except ReplyError as error:
            kind = NoMemory if error.text.startswith("OOM") else Refused
            raise kind(f"[ERR] {address} refuses the function libraries: {error.text}") from None


def create_users(router: KeyRouter, lines: Sequence[bytes]) -> dict[str, list[str]]:
    """Create the users that a node lacks, and print what was done. Return the names for each outcome."""
    console, users = router.context.console, _rules_by_user(lines)
    created: set[bytes] = set()
    differing: set[bytes] = set()
    failed: set[bytes] = set()
    for address in router.nodes if users else ():
        try:
            link = router.link(address)
            present = _rules_by_user(call_keys(link, "ACL", "LIST"))
            for name, rules in users.items():
                if name in present:
                    differing |= {name} if _essence(present[name]) != _essence(rules) else set()
                    continue
                link.send("ACL", "SETUSER", name, *rules)
                reply = link.receive()
                (failed if isinstance(reply, ErrorReply) else created).add(name)
                if isinstance(reply, ErrorReply):
                    console.warn(f"*** WARNING: {address} refuses the user {printable_name(name)}: {reply}")
        except NodeError as error:
            failed |= users.keys() - {b"default"}
            console.warn(f"*** WARNING: No users were restored on {address}. {error}")
    outcome = {"created": created, "kept": differing, "failed": failed}
    names = {word: sorted(map(printable_name, group)) for word, group in outcome.items()}
    if created:
        console.line(f"Created users: {', '.join(names['created'])}. ACL SAVE or CONFIG REWRITE makes them last.")
    if differing:
        console.line(f"Kept users that have other rules or passwords in the backup: {', '.join(names['kept'])}.")
    return names


def _rules_by_user(lines: Sequence[bytes]) -> dict[bytes, list[bytes]]:
    """Parse lines of ACL LIST. Only Valkey knows ``alldbs``, which is the default there."""
    rows = (line.replace(b"(alldbs ", b"(").replace(b" alldbs ", b" ").split() for line in lines)
    return {words[1]: words[2:] for words in rows if len(words) > 1 and words[0] == b"user"}


def _essence(rules: Sequence[bytes]) -> set[bytes]:
    """Return the rules without those that only some versions list."""
    return set(rules) - {b"sanitize-payload", b"resetchannels"}
