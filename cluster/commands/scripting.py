"""EVAL, EVALSHA, their read-only forms, and SCRIPT (eval.c). cluster.node.execution.scripts runs the scripts."""

from __future__ import annotations

from functools import partial
from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, array, bulk, integer
from cluster.store.scripting.api import SHA_DIGITS
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.registry import Flag, command
from cluster.store.sessions.session import Session

NO_SCRIPT: Final = b"NOSCRIPT No matching script. Please use EVAL."


def key_count_of(argv: list[bytes], message: bytes = errors.NOT_AN_INTEGER) -> int:
    """Return the number of key arguments. Raises CommandError; ``message`` is the text for an invalid number."""
    count = parse_integer(argv[2], message)
    if count > len(argv) - 3:
        raise CommandError(b"ERR Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError(b"ERR Number of keys can't be negative")
    return count


@command("eval", Flag.MAY_REPLICATE, Flag.RUNS_SCRIPT)
def eval_(client: Session, argv: list[bytes]) -> bytes | None:
    return _eval(client, argv, is_read_only=False)


@command("eval_ro", Flag.RUNS_SCRIPT)
def eval_ro(client: Session, argv: list[bytes]) -> bytes | None:
    return _eval(client, argv, is_read_only=True)


def _eval(client: Session, argv: list[bytes], *, is_read_only: bool) -> bytes | None:
    server = client.server
    if server.monitors:
        server.monitors.feed(client, argv)  # MONITOR shows EVAL before the commands of the script.
    debugging = server.scripting.debugging
    if client.id in debugging.modes:
        connection = server.sessions.by_id[client.id]
        return debugging.evaluate(connection, argv[1], partial(_evaluate, client, argv, is_read_only))
    return _evaluate(client, argv, is_read_only)


def _evaluate(client: Session, argv: list[bytes], is_read_only: bool) -> bytes:
    key_count = key_count_of(argv)
    scripting = client.server.scripting
    script = scripting.load(argv[1], for_eval=True)
    return scripting.run_script(client, argv, key_count, script, is_read_only=is_read_only)


@command("evalsha", Flag.MAY_REPLICATE, Flag.RUNS_SCRIPT)
def evalsha(client: Session, argv: list[bytes]) -> bytes:
    return _evalsha(client, argv, is_read_only=False)


@command("evalsha_ro", Flag.RUNS_SCRIPT)
def evalsha_ro(client: Session, argv: list[bytes]) -> bytes:
    return _evalsha(client, argv, is_read_only=True)


def _evalsha(client: Session, argv: list[bytes], *, is_read_only: bool) -> bytes:
    server = client.server
    if server.monitors:
        server.monitors.feed(client, argv)
    if len(argv[1]) != SHA_DIGITS:
        raise CommandError(NO_SCRIPT)
    if client.id in server.scripting.debugging.modes:
        raise CommandError(b"ERR Please use EVAL instead of EVALSHA for debugging")
    key_count = key_count_of(argv)
    script = server.scripting.find(argv[1])
    if script is None:
        raise CommandError(NO_SCRIPT)
    return server.scripting.run_script(client, argv, key_count, script, is_read_only=is_read_only)


@command("script|load")
def script_load(client: Session, argv: list[bytes]) -> bytes:
    return bulk(client.server.scripting.load(argv[2]).sha)


@command("script|exists")
def script_exists(client: Session, argv: list[bytes]) -> bytes:
    find = client.server.scripting.find
    return array([integer(find(sha) is not None) for sha in argv[2:]])


@command("script|show")
def script_show(client: Session, argv: list[bytes]) -> bytes:
    script = client.server.scripting.find(argv[2])
    if script is None:
        raise CommandError(NO_SCRIPT)
    return bulk(script.body)


@command("script|flush")
def script_flush(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 3 or (len(argv) == 3 and argv[2].lower() not in (b"sync", b"async")):
        raise CommandError(b"ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    lazily = argv[2].lower() == b"async" if len(argv) == 3 else client.server.settings.lazyfree_lazy_user_flush
    client.server.scripting.flush(lazily=lazily)
    return OK


@command("script|kill")
def script_kill(client: Session, argv: list[bytes]) -> bytes:
    client.server.scripting.kill(is_eval=True)
    return OK


@command("script|debug")
def script_debug(client: Session, argv: list[bytes]) -> bytes:
    if client.out or client.in_exec:
        raise CommandError(b"ERR SCRIPT DEBUG must be called outside a pipeline")
    if len(argv) > 4:
        raise errors.wrong_arity(b"script|debug")
    if len(argv) == 4 and argv[3].lower() != b"lua":  # Only Valkey's table allows this argument.
        raise CommandError(b"ERR No scripting engine found with name '%b' to enable debug" % errors.quoted(argv[3]))
    if not client.server.scripting.debugging.choose(client, argv[2].lower()):
        raise CommandError(b"ERR Use SCRIPT DEBUG YES/SYNC/NO")
    return OK
