"""FCALL, FCALL_RO and FUNCTION (functions.c).

cluster.store.scripting stores the functions, cluster.node.execution.scripts runs them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.base import clock, errors
from cluster.base.errors import CommandError, RdbError
from cluster.base.resp.encode import OK, array, bulk, bulk_array, integer, simple
from cluster.commands.scripting import key_count_of
from cluster.store.keyspace.glob import matches
from cluster.store.persistence.dump_payload import WRONG_VERSION_OR_CHECKSUM, only_reader, verify, version_of
from cluster.store.persistence.function_payload import dump_libraries, restore_libraries
from cluster.store.persistence.rdb_format import describe_newer, is_newer
from cluster.store.scripting.flags import FLAG_NAMES
from cluster.store.scripting.functions import ENGINE_NAME, LOAD_TIMEOUT_MS, Collection, Function, Library, LibraryError
from cluster.store.sessions.registry import Flag, Handler, command
from cluster.store.sessions.session import Session

_RESTORE_POLICIES: Final = (b"flush", b"append", b"replace")


def _changes_libraries(run: Callable[[Session, list[bytes]], bytes]) -> Handler:
    """Wrap a handler, so that its change reaches the other shards if the cluster shares its functions."""

    def handler(client: Session, argv: list[bytes]) -> bytes | None:
        sharing = client.server.sharing
        return run(client, argv) if sharing is None else sharing.change_libraries(client, argv, run)

    return handler


@command("fcall", Flag.MAY_REPLICATE, Flag.RUNS_SCRIPT)
def fcall(client: Session, argv: list[bytes]) -> bytes:
    return _fcall(client, argv, is_read_only=False)


@command("fcall_ro", Flag.RUNS_SCRIPT)
def fcall_ro(client: Session, argv: list[bytes]) -> bytes:
    return _fcall(client, argv, is_read_only=True)


def _fcall(client: Session, argv: list[bytes], *, is_read_only: bool) -> bytes:
    server = client.server
    if server.monitors:
        server.monitors.feed(client, argv)  # MONITOR shows FCALL before the commands of the function.
    function = server.scripting.find_function(argv[1])
    if function is None:
        raise CommandError(b"ERR Function not found")
    key_count = key_count_of(argv, b"ERR Bad number of keys provided")
    return server.scripting.run_function(client, argv, key_count, function, is_read_only=is_read_only)


@command("function|load")
@_changes_libraries
def function_load(client: Session, argv: list[bytes]) -> bytes:
    replace = False
    for option in argv[2:-1]:
        if option.lower() != b"replace":
            raise CommandError(b"ERR Unknown option given: " + errors.quoted(option))
        replace = True
    server = client.server
    # Libraries from our master or our own AOF must be loaded, so there is no time limit.
    obeys = client.is_master_link or server.loader.is_loading
    until_ms = None if obeys else clock.monotonic_ms() + LOAD_TIMEOUT_MS
    try:
        name: bytes = server.scripting.functions.load(
            argv[-1], replace=replace, until_ms=until_ms, begin_write=server.keyspace.begin_write
        )
    except LibraryError as problem:
        raise CommandError(b"ERR " + problem.message) from None
    server.keyspace.count_changes(1)
    return bulk(name)


@command("function|delete")
@_changes_libraries
def function_delete(client: Session, argv: list[bytes]) -> bytes:
    collection: Collection = client.server.scripting.functions.current
    library = collection.libraries.get(argv[2])
    if library is None:
        raise CommandError(b"ERR Library not found")
    client.db.keyspace.begin_write()
    collection.unlink(library)
    client.server.keyspace.count_changes(1)
    return OK


@command("function|flush")
@_changes_libraries
def function_flush(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        raise errors.subcommand_syntax_error(b"FUNCTION", argv[1])
    if len(argv) == 3 and argv[2].lower() not in (b"sync", b"async"):
        raise CommandError(b"ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    client.db.keyspace.begin_write()
    client.server.scripting.functions.replace_all(Collection())
    client.server.scripting.functions.sweep()
    client.server.keyspace.count_changes(1)
    return OK


@command("function|list")
def function_list(client: Session, argv: list[bytes]) -> bytes:
    with_code = False
    pattern: bytes | None = None
    words = iter(argv[2:])
    for word in words:
        lower = word.lower()
        if lower == b"withcode" and not with_code:
            with_code = True
        elif lower == b"libraryname" and pattern is None:
            pattern = next(words, None)
            if pattern is None:
                raise CommandError(b"ERR library name argument was not given")
        else:
            raise CommandError(b"ERR Unknown argument " + errors.quoted(word))
    collection: Collection = client.server.scripting.functions.current
    return array(
        [
            _describe_library(client, library, with_code=with_code)
            for library in collection.libraries.values()
            if pattern is None or matches(pattern, library.name, ignore_case=True)
        ]
    )


def _describe_library(client: Session, library: Library, *, with_code: bool) -> bytes:
    fields = {
        b"library_name": bulk(library.name),
        b"engine": bulk(ENGINE_NAME),
        b"functions": array([_describe_function(client, function) for function in library.functions.values()]),
    }
    if with_code:
        fields[b"library_code"] = bulk(library.code)
    return client.encoder.fields(fields)


def _describe_function(client: Session, function: Function) -> bytes:
    proto = client.encoder
    flags = [simple(name) for name, flag in FLAG_NAMES.items() if function.flags & flag]
    description = proto.bulk_or_null(function.description)
    return proto.fields({b"name": bulk(function.name), b"description": description, b"flags": proto.set(flags)})


@command("function|stats")
def function_stats(client: Session, argv: list[bytes]) -> bytes:
    scripting = client.server.scripting
    run = scripting.current
    proto = client.encoder
    if run is None:
        running = proto.null
    elif run.is_eval:
        raise CommandError(scripting.busy_text())
    else:
        duration = integer(clock.monotonic_ms() - run.began_ms)
        running = proto.fields({b"name": bulk(run.name), b"command": bulk_array(run.argv), b"duration_ms": duration})
    collection: Collection = scripting.functions.current
    counts = proto.fields(
        {b"libraries_count": integer(len(collection.libraries)), b"functions_count": integer(len(collection.functions))}
    )
    return proto.fields({b"running_script": running, b"engines": proto.fields({ENGINE_NAME: counts})})


@command("function|kill")
def function_kill(client: Session, argv: list[bytes]) -> bytes:
    client.server.scripting.kill(is_eval=False)
    return OK


@command("function|dump")
def function_dump(client: Session, argv: list[bytes]) -> bytes:
    return bulk(dump_libraries(client.server.scripting.functions.sources()))


@command("function|restore")
@_changes_libraries
def function_restore(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 4:
        raise errors.subcommand_syntax_error(b"FUNCTION", argv[1])
    policy = argv[3].lower() if len(argv) == 4 else b"append"
    if policy not in _RESTORE_POLICIES:
        raise CommandError(b"ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
    try:
        verify(argv[2])
    except RdbError:
        raise CommandError(b"ERR " + WRONG_VERSION_OR_CHECKSUM.encode()) from None
    functions = client.server.scripting.functions
    restored = Collection()
    try:
        for source in restore_libraries(argv[2]):
            functions.load(source, replace=False, into=restored)
        client.db.keyspace.begin_write()
        if policy == b"flush":
            functions.replace_all(restored)
        else:
            functions.current.join(restored, replace=policy == b"replace")
    except (LibraryError, RdbError) as problem:
        text = problem.message if isinstance(problem, LibraryError) else str(problem).encode()
        raise CommandError(b"ERR " + text) from None
    if (family := only_reader(argv[2])) is not None:
        client.server.replication.note_command_for(family, client)
        client.propagated_commands = [[*argv[:2], dump_libraries(restore_libraries(argv[2])), *argv[3:]]]
        if is_newer(version := version_of(argv[2])):
            client.server.log.once(describe_newer(version))
    client.server.keyspace.count_changes(1)
    return OK
