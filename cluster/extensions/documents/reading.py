"""The commands that read documents.

With JSONPath a reply has one entry for each match, and null for a match of another type. With a legacy path the reply
is that for the first match, and the commands differ in their replies for a missing key or path.

A legacy path has no leading ``$``, such as ``.a.b``. ``Work`` is the command's CPU budget.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import EMPTY_ARRAY, ZERO, Encoder, array, bulk, bulk_array, integer, simple
from cluster.extensions.documents.paths import Path, are_equal, compile_path
from cluster.extensions.documents.text import DOCUMENT_BYTES_MAX, Layout, counted_dump, dump, parse, refuse_oversized
from cluster.extensions.documents.value import JsonValue
from cluster.extensions.documents.work import Work
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.session import Session

NO_KEY: Final = b"ERR could not perform this operation on a key that doesn't exist"
TYPE_NAMES: Final = {
    dict: b"object",
    list: b"array",
    str: b"string",
    int: b"integer",
    float: b"number",
    bool: b"boolean",
    type(None): b"null",
}
_NO_LAYOUT: Final = Layout()
_HELP: Final = [b"MEMORY <key> [path] - reports memory usage", b"HELP                - this message"]


def checked(value: object) -> JsonValue | None:
    """Return the value of a key if it is a document or missing. Raises CommandError."""
    if value is None or type(value) is JsonValue:
        return value
    raise CommandError(b"Existing key has wrong Redis type")


def optional_path(argv: list[bytes], index: int = 2, most: int = 3) -> Path:
    """Return the path of a request with up to ``most`` words, or the legacy root. Raises CommandError."""
    if len(argv) > most:
        raise errors.wrong_arity(argv[0].lower())
    return compile_path(argv[index] if index < len(argv) else b".")


def parse_index(text: bytes) -> int:
    """Parse an index of an array. Raises CommandError."""
    return parse_integer(text, b"Couldn't parse as integer")


def no_path(path: Path, alternative: bytes = b"") -> CommandError:
    """Create the error for a path without a suitable match."""
    return CommandError(b"ERR Path '%b' does not exist%b" % (path.text, alternative))


def byte_length(text: str, work: Work) -> int:
    """Return the length of a string as Redis counts it: in bytes of UTF-8."""
    work.spend_bytes(len(text))
    return len(text) if text.isascii() else len(text.encode())


def json_get(client: Session, argv: list[bytes]) -> bytes:
    layout, paths, path_count = _NO_LAYOUT, {}, 0
    words = iter(argv[2:])
    for word in words:
        option = word.lower()
        if option in (b"indent", b"newline", b"space"):
            if (text := next(words, None)) is None:
                raise errors.wrong_arity(b"json.get")
            layout = layout._replace(**{option.decode(): text})
        elif word == b"FORMAT":
            raise CommandError(b"ERR the option FORMAT is not supported")
        elif option != b"noescape":  # Redis accepts it, and escapes no text anyway.
            paths[word] = compile_path(word)
            path_count += 1
    paths = paths or {b".": compile_path(b".")}
    if (document := checked(client.db.lookup_for_read(argv[1]))) is None:
        return client.encoder.null
    first, is_single = next(iter(paths.values())), path_count < 2
    if first.is_root and is_single and layout == _NO_LAYOUT:
        return bulk(document.text if first.is_legacy else b"[%b]" % document.text)
    root, work, results = document.tree(), Work(), {}
    is_legacy = all(path.is_legacy for path in paths.values())
    for name, path in paths.items():
        values = path.find(root, work)
        if is_legacy and not values:
            raise no_path(path)
        results[name.decode()] = values[0] if is_legacy else values
    result = results.popitem()[1] if is_single else results
    if layout != _NO_LAYOUT:
        return bulk(layout.write(result, work))
    if is_single:
        return bulk(_text(result, is_legacy, work))
    return bulk(b"{%b}" % b",".join(dump(name) + b":" + _text(results[name], is_legacy, work) for name in results))


def _text(result: Any, is_single: bool, work: Work) -> bytes:
    """Write the result of a path. Matches can repeat or contain one another, so each is counted by itself."""
    if is_single:
        return counted_dump(result, work)
    return b"[%b]" % b",".join([counted_dump(value, work) for value in result])


def json_mget(client: Session, argv: list[bytes]) -> bytes:
    path, work = compile_path(argv[-1]), Work()
    texts: list[bytes | None] = []
    for key in argv[1:-1]:
        document = client.db.lookup_for_read(key)
        if type(document) is not JsonValue:
            texts.append(None)
            continue
        work.spend_bytes(document.size)
        if path.is_root:
            texts.append(document.text if path.is_legacy else b"[%b]" % document.text)
        elif (values := path.find(document.tree(), work)) or not path.is_legacy:
            texts.append(_text(values[0] if path.is_legacy else values, path.is_legacy, work))
        else:
            texts.append(None)
    return array([client.encoder.bulk_or_null(text) for text in texts])


def _describe(
    client: Session,
    key: bytes,
    path: Path,
    kind: type,
    reply: Callable[[Any, Work], bytes],
    *,
    needs_key: bool = False,
) -> bytes:
    """Answer a question about the matches of one type."""
    null, work = client.encoder.null, Work()
    if (document := checked(client.db.lookup_for_read(key))) is None:
        if needs_key or not path.is_legacy:
            raise CommandError(NO_KEY)
        return null
    values = path.find(document.tree(), work)
    if not path.is_legacy:
        return array([reply(value, work) if type(value) is kind else null for value in values])
    if not values:
        if kind is dict:
            return null
        raise no_path(path)
    if type(values[0]) is not kind:
        message = b"WRONGTYPE wrong type of path value - expected %b but found %b"
        raise CommandError(message % (TYPE_NAMES[kind], TYPE_NAMES[type(values[0])]))
    return reply(values[0], work)


def json_strlen(client: Session, argv: list[bytes]) -> bytes:
    return _describe(client, argv[1], optional_path(argv), str, lambda text, work: integer(byte_length(text, work)))


def json_arrlen(client: Session, argv: list[bytes]) -> bytes:
    return _describe(client, argv[1], optional_path(argv), list, lambda value, _: integer(len(value)))


def json_objlen(client: Session, argv: list[bytes]) -> bytes:
    return _describe(client, argv[1], optional_path(argv), dict, lambda value, _: integer(len(value)))


def json_objkeys(client: Session, argv: list[bytes]) -> bytes:
    def names(value: dict[str, Any], work: Work) -> bytes:
        return array([_resp(name, client.encoder, work) for name in value])

    return _describe(client, argv[1], optional_path(argv), dict, names)


def json_arrindex(client: Session, argv: list[bytes]) -> bytes:
    path = optional_path(argv, most=6)
    refuse_oversized(argv[3:4], DOCUMENT_BYTES_MAX)
    wanted = parse(argv[3])[0]
    start, stop = [*map(parse_index, argv[4:]), 0, 0][:2]

    def position(elements: list[Any], work: Work) -> bytes:
        locations = range(len(elements))[start : stop or None]
        return integer(next((at for at in locations if are_equal(elements[at], wanted, work, mixes_numbers=False)), -1))

    return _describe(client, argv[1], path, list, position, needs_key=True)


def json_type(client: Session, argv: list[bytes]) -> bytes:
    path, reply = optional_path(argv), client.encoder.null
    if (document := checked(client.db.lookup_for_read(argv[1]))) is not None:
        names = [TYPE_NAMES[type(value)] for value in path.find(document.tree())]
        reply = client.encoder.bulk_or_null(names[0] if names else None) if path.is_legacy else bulk_array(names)
    return array([reply]) if client.encoder.version == 3 else reply


def _each_match(document: JsonValue, path: Path, reply: Callable[[Any, Work], bytes]) -> bytes:
    work = Work()
    values = path.find(document.tree(), work)
    if not path.is_legacy:
        return array([reply(value, work) for value in values])
    if not values:
        raise no_path(path)
    return reply(values[0], work)


def json_resp(client: Session, argv: list[bytes]) -> bytes:
    path = optional_path(argv)
    if (document := checked(client.db.lookup_for_read(argv[1]))) is None:
        return client.encoder.null
    return _each_match(document, path, lambda value, work: _resp(value, client.encoder, work))


def _resp(value: Any, encoder: Encoder, work: Work) -> bytes:
    work.spend_bytes(len(value) if type(value) is str else 0)
    if type(value) is dict:
        return array([simple(b"{"), *(_resp(part, encoder, work) for member in value.items() for part in member)])
    if type(value) is list:
        return array([simple(b"["), *(_resp(element, encoder, work) for element in value)])
    if type(value) is str:
        return bulk(value.encode())
    if type(value) is bool:
        return simple(dump(value))
    return number_reply(value, encoder)


def number_reply(number: float | None, encoder: Encoder) -> bytes:
    """Encode a number as an integer if it is one that RESP can carry, or else as a double."""
    if number is None:
        return encoder.null
    return integer(number) if type(number) is int and number < 2**63 else encoder.double(float(number))


def json_debug(client: Session, argv: list[bytes]) -> bytes:
    subcommand = argv[1].lower()
    if subcommand == b"help":
        return bulk_array(_HELP)
    if subcommand != b"memory":
        raise CommandError(b"ERR unknown subcommand - try `JSON.DEBUG HELP`")
    if len(argv) < 3:
        raise errors.wrong_arity(b"json.debug")
    path = optional_path(argv, 3, 4)
    if (document := checked(client.db.lookup_for_read(argv[2]))) is None:
        return ZERO if path.is_legacy else EMPTY_ARRAY
    overhead = document.memory_bytes(0) - document.size if path.is_root else 0
    return _each_match(document, path, lambda value, work: integer(overhead + len(counted_dump(value, work))))
