"""The commands that change documents. Replicas run them as they were sent.

With a legacy path a command changes all matches of the right type too, and replies for the last one.

A legacy path has no leading ``$``, such as ``.a.b``. ``Work`` is the command's CPU budget.
"""

from __future__ import annotations

import operator
from collections.abc import Callable
from typing import Any, Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, ONE, ZERO, array, bulk, integer
from cluster.extensions.documents import numbers
from cluster.extensions.documents.editing import Edit
from cluster.extensions.documents.paths import Match, Path, compile_path
from cluster.extensions.documents.reading import (
    NO_KEY,
    byte_length,
    checked,
    no_path,
    number_reply,
    optional_path,
    parse_index,
)
from cluster.extensions.documents.text import DOCUMENT_BYTES_MAX, TOO_LARGE, counted_dump, dump, parse, refuse_oversized
from cluster.extensions.documents.value import JsonValue
from cluster.extensions.documents.work import Work
from cluster.store.sessions.session import Session

_NOT_AT_ROOT: Final = b"ERR new objects must be created at the root"
_QUICK_BYTES: Final = 64 * 1024
"""A shorter text is parsed before its size is checked."""
_ALTERNATIVES: Final = {
    list: b" or not an array",
    str: b" or not a string",
    bool: b" or not a bool",
    int: b" or does not contains a number",
}


def _signal(client: Session, key: bytes, event: bytes) -> None:
    client.db.changed(key)
    client.db.notify("d", event, key)


def _work(client: Session) -> Work:
    return Work(is_limited=not client.is_master_link, begin_write=client.db.keyspace.begin_write)


def _check_room(client: Session, texts: list[bytes], target: object) -> None:
    """Refuse texts that cannot fit into the document ``target``, or into a new one if that is no document."""
    if not client.is_master_link:
        refuse_oversized(texts, DOCUMENT_BYTES_MAX - (target.size if type(target) is JsonValue else 0))


def _parse(client: Session, text: bytes, into: bytes | None = None) -> tuple[Any, bytes]:
    """Parse a new value, which is added to the document at the key ``into``, if one is given."""
    if len(text) > _QUICK_BYTES:
        _check_room(client, [text], _peek(client, into))
    return parse(text)


def _peek(client: Session, key: bytes | None) -> object:
    return client.db.peek(key) if key is not None and client.db.contains(key) else None


def _open(client: Session, key: bytes, path: Path, new_bytes: int = 0) -> Edit:
    if (document := checked(client.db.claim(key))) is None:
        raise CommandError(NO_KEY)
    return Edit(document, path, _work(client), new_bytes)


def _commit(client: Session, argv: list[bytes], edit: Edit) -> None:
    edit.commit()
    if edit.has_changed:
        _signal(client, argv[1], argv[0].lower())


def _assign(
    document: JsonValue | None,
    path: Path,
    parsed: tuple[Any, bytes],
    work: Work,
    *,
    condition: bytes = b"",
    merges: bool = False,
) -> JsonValue | None:
    """Set or merge a value. Return the changed or new document, or None if nothing is set."""
    tree, text = parsed
    if len(text) > DOCUMENT_BYTES_MAX and work.is_limited:
        raise CommandError(TOO_LARGE)
    if document is None:
        if condition != b"XX" and not path.is_root:
            raise CommandError(_NOT_AT_ROOT)
        return None if condition == b"XX" else JsonValue(text)
    if path.is_root and not merges:
        if condition == b"NX":
            return None
        work.begin_write()
        document.replace(text)
        return document
    edit = Edit(document, path, work, len(text))
    if condition == (b"NX" if edit.matches else b"XX"):
        return None
    for match in reversed(edit.matches):  # Inner matches first, because an outer one can remove them.
        edit.reserve(match, tree, len(text))
        (edit.merge if merges else edit.put)(match.container, match.key, tree)
    if not edit.matches and (location := edit.insertion_point()) is not None:
        edit.reserve(location, tree, len(text) + len(dump(location.key)) + len(b":,"))
        edit.put(location.container, location.key, tree)
    edit.commit()
    return document if edit.has_changed else None


def _store(client: Session, key: bytes, old: JsonValue | None, new: JsonValue | None, event: bytes) -> bytes:
    if new is None:
        return client.encoder.null
    if new is not old:
        client.db.store(key, new, old is not None)
    _signal(client, key, event)
    return OK


def json_set(client: Session, argv: list[bytes]) -> bytes:
    condition = float_type = b""
    words = map(bytes.upper, argv[4:])
    for word in words:
        if word in (b"NX", b"XX") and not condition:
            condition = word
        elif word == b"FPHA" and not float_type:
            if (float_type := next(words, b"")) not in numbers.FLOAT_TYPES:
                raise CommandError(b"ERR invalid FPHA type") if float_type else errors.wrong_arity(b"json.set")
        else:
            raise CommandError(b"ERR the option FORMAT is not supported" if word == b"FORMAT" else errors.SYNTAX)
    path = compile_path(argv[2])
    parsed = _parse(client, argv[3], None if path.is_root else argv[1])
    if float_type:
        numbers.narrow_arrays(parsed[0], float_type, _work(client))
        parsed = parsed[0], dump(parsed[0])
    old = checked(client.db.claim(argv[1]))
    if client.is_master_link and path.is_root and old is not None and old.size == len(b"{}"):
        condition = b""  # A Redis 8 master deletes the key with its last member, without propagating the deletion.
    return _store(client, argv[1], old, _assign(old, path, parsed, _work(client), condition=condition), b"json.set")


def json_merge(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 4:
        raise CommandError(errors.SYNTAX)
    path, parsed = compile_path(argv[2]), _parse(client, argv[3], argv[1])
    old = checked(client.db.claim(argv[1]))
    return _store(client, argv[1], old, _assign(old, path, parsed, _work(client), merges=True), b"json.merge")


def json_mset(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) % 3 != 1:
        raise errors.wrong_arity(b"json.mset")
    changes: dict[bytes, list[tuple[bytes, bytes]]] = {}
    for key, path_text, text in zip(argv[1::3], argv[2::3], argv[3::3], strict=True):
        changes.setdefault(key, []).append((path_text, text))
    work, results = Work(is_limited=not client.is_master_link), []  # It changes only copies.
    for key, pairs in changes.items():
        old = checked(client.db.claim(key))
        new = None if old is None else old.copy()  # A later change can still fail.
        for path_text, text in pairs:
            path = compile_path(path_text)
            if len(text) > _QUICK_BYTES:
                _check_room(client, [text], None if path.is_root else new)
            if (new := _assign(new, path, parse(text), work)) is None:
                raise no_path(path)
        results.append((key, old, new))
    for key, old, new in results:
        _store(client, key, old, new, b"json.mset")
    return OK


def json_del(client: Session, argv: list[bytes]) -> bytes:
    key, path = argv[1], optional_path(argv)
    if (document := checked(client.db.claim(key))) is None:
        return ZERO
    if path.is_root:
        client.db.delete(key)
        client.db.notify("d", b"json.del", key)
        return ONE
    edit = Edit(document, path, _work(client))
    matches = edit.outermost(edit.matches)
    groups: dict[int, tuple[Any, set[Any]]] = {}
    for match in matches:
        groups.setdefault(id(match.container), (match.container, set()))[1].add(match.key)
    for container, keys in groups.values():
        edit.remove(container, keys)
    # Emptying the root deletes the key, and that is propagated. Older masters and files keep using the key.
    if matches and edit.is_root_empty and not client.is_master_link:
        edit.commit()
        client.db.changed(key)
        client.db.delete(key)
        client.db.notify("d", b"json.del", key)
        client.propagated_commands = [[b"JSON.DEL", key]]
    else:
        _commit(client, [b"json.del", key], edit)
    return integer(len(matches))


json_forget = json_del


def json_clear(client: Session, argv: list[bytes]) -> bytes:
    edit = _open(client, argv[1], optional_path(argv))
    filled = [match for match in edit.matches if type(match.value) in (dict, list, int, float) and match.value]
    for match in (matches := edit.outermost(filled)):
        edit.put(match.container, match.key, 0 if type(match.value) is float else type(match.value)())
    _commit(client, argv, edit)
    return integer(len(matches))


def _change_each(
    client: Session,
    argv: list[bytes],
    path: Path,
    kinds: tuple[type, ...],
    change: Callable[[Edit, Match], bytes],
    *,
    null: bytes = b"",
    join: Callable[[list[bytes]], bytes] | None = None,
    new_bytes: int = 0,
) -> bytes:
    """Change the matches of some types, and return the replies of ``change``: all of them, or else the last one."""
    edit = _open(client, argv[1], path, new_bytes)
    # A match within a changed array may move, so its value is taken first.
    values = [match.value for match in edit.matches]
    replies = [
        change(edit, match._replace(container=[value], key=0) if type(value) is list else match)
        if type(value) in kinds
        else b""
        for match, value in zip(edit.matches, values, strict=True)
    ]
    if join is None and path.is_legacy and not any(replies):
        raise no_path(path, _ALTERNATIVES[kinds[0]])
    _commit(client, argv, edit)
    if join is None and path.is_legacy:
        return next(filter(None, reversed(replies)))
    return (join or array)([reply or null or client.encoder.null for reply in replies])


def _calculate(client: Session, argv: list[bytes], operation: Callable[[Any, Any], Any]) -> bytes:
    path, operand, encoder = optional_path(argv, most=4), _parse(client, argv[3])[0], client.encoder
    if type(operand) not in (int, float):
        raise CommandError(b"ERR bad input number")

    def change(edit: Edit, match: Match) -> bytes:
        edit.put(match.container, match.key, numbers.calculate(operation, match.value, operand))
        return number_reply(match.value, encoder) if encoder.version == 3 else dump(match.value)

    if encoder.version == 3:
        return _change_each(client, argv, path, (int, float), change, join=array)
    join = None if path.is_legacy else lambda texts: b"[%b]" % b",".join(texts)
    return bulk(_change_each(client, argv, path, (int, float), change, null=b"null", join=join))


def json_numincrby(client: Session, argv: list[bytes]) -> bytes:
    return _calculate(client, argv, operator.add)


def json_nummultby(client: Session, argv: list[bytes]) -> bytes:
    return _calculate(client, argv, operator.mul)


def json_numpowby(client: Session, argv: list[bytes]) -> bytes:
    return _calculate(client, argv, numbers.power)


def json_toggle(client: Session, argv: list[bytes]) -> bytes:
    path = optional_path(argv)

    def change(edit: Edit, match: Match) -> bytes:
        edit.put(match.container, match.key, not match.value)
        return bulk(dump(match.value)) if path.is_legacy else integer(int(match.value))

    return _change_each(client, argv, path, (bool,), change)


def json_strappend(client: Session, argv: list[bytes]) -> bytes:
    path, (suffix, text) = optional_path(argv[:-1]), _parse(client, argv[-1], argv[1])
    if type(suffix) is not str:
        raise CommandError(b"WRONGTYPE wrong type of path value - expected string but found " + text[:128])

    def change(edit: Edit, match: Match) -> bytes:
        edit.reserve(match, suffix, len(text))
        length = byte_length(longer := match.value + suffix, edit.work)
        edit.put(match.container, match.key, longer)
        return integer(length)

    return _change_each(client, argv, path, (str,), change, new_bytes=len(text))


def _insert(client: Session, argv: list[bytes], index: int | None, texts: list[bytes]) -> bytes:
    path = compile_path(argv[2])
    if sum(map(len, texts)) > _QUICK_BYTES:
        _check_room(client, texts, _peek(client, argv[1]))
    values = [parse(text)[0] for text in texts]
    size = len(dump(values))

    def change(edit: Edit, match: Match) -> bytes:
        length = len(match.value)
        position = length if index is None else index + length if index < 0 else index
        if not 0 <= position <= length:
            raise CommandError(b"ERR index out of bounds")
        edit.reserve(match, values, size)
        edit.replace_range(match.value, position, position, values)
        return integer(len(match.value))

    return _change_each(client, argv, path, (list,), change, new_bytes=size)


def json_arrappend(client: Session, argv: list[bytes]) -> bytes:
    return _insert(client, argv, None, argv[3:])


def json_arrinsert(client: Session, argv: list[bytes]) -> bytes:
    return _insert(client, argv, parse_index(argv[3]), argv[4:])


def json_arrpop(client: Session, argv: list[bytes]) -> bytes:
    path, index = optional_path(argv, most=4), parse_index(argv[3]) if len(argv) > 3 else -1

    def change(edit: Edit, match: Match) -> bytes:
        if not (length := len(match.value)):
            return client.encoder.null
        position = max(index + length, 0) if index < 0 else min(index, length - 1)
        text = counted_dump(match.value[position], edit.work)
        edit.remove(match.value, {position})
        return bulk(text)

    return _change_each(client, argv, path, (list,), change)


def json_arrtrim(client: Session, argv: list[bytes]) -> bytes:
    path, start, stop = optional_path(argv, most=5), parse_index(argv[3]), parse_index(argv[4])

    def change(edit: Edit, match: Match) -> bytes:
        length = len(match.value)
        first, last = (max(index + length, 0) if index < 0 else index for index in (start, stop))
        edit.replace_range(match.value, min(last + 1, length), length, [])
        edit.replace_range(match.value, 0, first, [])
        return integer(len(match.value))

    return _change_each(client, argv, path, (list,), change)
