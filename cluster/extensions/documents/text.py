"""JSON text, read and written as Redis does.

A tree consists of dict, list, str, int, float, bool and None. Its integers fit into 64 bits, with or without a sign.
Canonical text is the result of ``dump``: no blanks, the shortest digits of each float, and only the necessary escapes.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from itertools import accumulate
from typing import Any, Final, NamedTuple

import msgspec

from cluster.base.errors import CommandError
from cluster.extensions.documents.work import Work

DEPTH_MAX: Final = 128
DOCUMENT_BYTES_MAX: Final = 64 * 1024 * 1024
TOO_DEEP: Final = b"ERR recursion limit exceeded"
TOO_LARGE: Final = b"ERR a JSON document cannot have more than %d bytes" % DOCUMENT_BYTES_MAX

dump: Final = msgspec.json.Encoder().encode
"""Return the canonical text of a tree."""
load: Final = msgspec.json.Decoder().decode
"""Return the tree of a canonical text."""

_check_syntax: Final = msgspec.json.Decoder(msgspec.Raw).decode
_load_piece: Final = msgspec.json.Decoder().decode

_SHAPES: Final = bytes.maketrans(b"123456789[:-", b"000000000,,,")
"""A translation after which one search finds all long integers."""
_DEPTH_CHANGES: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
"""A translation of brackets to 1 and -1, as signed bytes."""
_NEITHER_BRACKET_NOR_QUOTE: Final = bytes(set(range(256)) - set(b'[{]}"'))
_PUNCTUATION_TO_BLANKS: Final = bytes.maketrans(b"[]{}:,", b"      ")
_SEPARATOR: Final = re.compile(rb'[][{}:," ]')
"""A byte after which a text can be cut without splitting a number, an escape or a character."""
_SCAN_BYTES: Final = 64 * 1024
_LARGE_BYTES: Final = 1024 * 1024
"""The syntax of a longer text is checked before its tree is built."""
_LONG_DIGITS: Final = b"0" * 19
_PLACE: Final = re.compile(r"\(byte (\d+)\)")
_ERROR_TEXTS: Final = {
    "truncated": b"EOF while parsing a value",
    "trailing characters": b"trailing characters",
    "trailing comma": b"trailing comma",
    "keys must be strings": b"key must be a string",
    "expected ':'": b"expected `:`",
    "expected ',' or ']'": b"expected `,` or `]`",
    "expected ',' or '}'": b"expected `,` or `}`",
    "invalid number": b"invalid number",
    "out of range": b"number out of range",
    "too large": b"number out of range",
    "escape": b"invalid escape",
}
"""Redis's words, by a part of those of the parser."""


def refuse_oversized(texts: list[bytes], room_bytes: int) -> None:
    """Raise CommandError if the canonical forms of the texts exceed the room. Call this before :func:`parse`.

    The tree of a 70 MB text can take 1 GB and seconds, so the size is found without one. Usually counting is enough.
    """
    if sum(map(_largest_size, texts)) <= room_bytes:
        return
    if _exceeds(map(_size_without_blanks, texts), room_bytes) or _exceeds(map(_canonical_size, texts), room_bytes):
        raise CommandError(TOO_LARGE)


def _largest_size(text: bytes) -> int:
    """Return an upper bound of the canonical size. Only numbers grow: 1e15 by 14 bytes, a long integer by a tenth."""
    return len(text) + len(text) // 8 + 14 * (text.count(b"e") + text.count(b"E"))


def _exceeds(sizes: Iterable[int], limit: int) -> bool:
    return any(total > limit for total in accumulate(sizes))


def _escape_bytes(text: bytes, end: int) -> int:
    """Return the most that canonical text saves by replacing the escapes before ``end``."""
    return 5 * text.count(b"\\u", 0, end) + text.count(b"\\/", 0, end) if text.find(b"\\", 0, end) >= 0 else 0


def _size_without_blanks(text: bytes) -> int:
    end = min(len(text), 2 * DOCUMENT_BYTES_MAX)
    return end - sum(text.count(blank, 0, end) for blank in b" \t\r\n") - _escape_bytes(text, end)


def _canonical_size(text: bytes) -> int:
    """Return the size of the canonical form, found piece by piece, or the size of the text if that is invalid."""
    size = quotes = start = 0
    try:
        _check_syntax(text)
        while start < len(text):
            separator = _SEPARATOR.search(text, start + _SCAN_BYTES)
            end = len(text) if separator is None else separator.end()
            parts = text[start:end].replace(b"\\\\", b"__").replace(b'\\"', b"__").split(b'"')
            size += len(parts) - 1
            size += _size_outside_strings(b"".join(parts[quotes % 2 :: 2]))
            size += _size_inside_strings(b"".join(parts[1 - quotes % 2 :: 2]))
            quotes, start = quotes + len(parts) - 1, end
    except (msgspec.DecodeError, ValueError, OverflowError, RecursionError):
        return len(text)
    return size


def _size_outside_strings(piece: bytes) -> int:
    piece = piece.translate(None, b" \t\r\n")
    scalars = piece.translate(_PUNCTUATION_TO_BLANKS).split()
    array = b"[%b]" % b",".join(scalars)
    return len(piece) + len(_with_canonical_text(_load_piece(array))[1]) - len(array)


def _size_inside_strings(piece: bytes) -> int:
    return len(dump(_load_piece(b'"%b"' % piece))) - 2 if b"\\" in piece else len(piece)


def _is_too_deep(text: bytes) -> bool:
    """Return whether the brackets outside strings are nested too deeply. A tree would take 25 times the text's size."""
    if len(text) <= DEPTH_MAX:
        return False
    if b"\\" in text:
        text = text.replace(b"\\\\", b"").replace(b'\\"', b"")
    marks = text.translate(_DEPTH_CHANGES, _NEITHER_BRACKET_NOR_QUOTE)
    if marks.count(1) <= DEPTH_MAX:
        return False
    depth = quotes = 0
    for start in range(0, len(marks), _SCAN_BYTES):
        parts = marks[start : start + _SCAN_BYTES].replace(b'""', b"").split(b'"')
        outside = b"".join(parts[quotes % 2 :: 2])
        if max(accumulate(memoryview(outside).cast("b"), initial=depth)) > DEPTH_MAX:
            return True
        depth += 2 * outside.count(1) - len(outside)
        quotes += len(parts) - 1
    return False


def parse(text: bytes) -> tuple[Any, bytes]:
    """Return the tree and the canonical form of any text. Raises CommandError."""
    try:
        if _is_too_deep(text):
            _check_syntax(text)  # What is not JSON at all gets the more helpful error.
            raise CommandError(TOO_DEEP)
        if len(text) > _LARGE_BYTES:
            _check_syntax(text)
        return _with_canonical_text(load(text))
    except RecursionError:
        raise CommandError(TOO_DEEP) from None
    except (msgspec.DecodeError, ValueError, OverflowError) as failure:
        raise _refusal(text, str(failure)) from None


def _with_canonical_text(tree: Any) -> tuple[Any, bytes]:
    canonical = dump(tree)
    shape = canonical.translate(_SHAPES)
    if _LONG_DIGITS in shape and b"," + _LONG_DIGITS in b"," + shape:
        tree = _within_64_bits(tree)
        canonical = dump(tree)
    return tree, canonical


def _refusal(text: bytes, reason: str) -> CommandError:
    try:
        text.decode()
    except UnicodeDecodeError:
        return CommandError(b"ERR Couldn't parse as UTF-8 string")
    complaint = next((words for part, words in _ERROR_TEXTS.items() if part in reason), b"expected value")
    if location := _PLACE.search(reason):
        text = text[: int(location[1]) + (complaint != b"trailing characters")]
    column = len(text) - text.rfind(b"\n") - 1
    return CommandError(b"%b at line %d column %d" % (complaint, text.count(b"\n") + 1, column))


def _within_64_bits(tree: Any) -> Any:
    if type(tree) is dict:
        return {name: _within_64_bits(child) for name, child in tree.items()}
    if type(tree) is list:
        return [_within_64_bits(child) for child in tree]
    return float(tree) if type(tree) is int and not -(2**63) <= tree < 2**64 else tree


def depth_of(tree: Any) -> int:
    """Return the maximum nesting depth of a tree."""
    depth, level = 0, [tree]
    while level := [value for value in level if type(value) is dict or type(value) is list]:
        level = [child for value in level for child in (value.values() if type(value) is dict else value)]
        depth += 1
    return depth


def counted_dump(tree: Any, work: Work) -> bytes:
    """Return the canonical text of a tree, and count its bytes."""
    text = dump(tree)
    work.spend_bytes(len(text))
    return text


class Layout(NamedTuple):
    """The options INDENT, NEWLINE and SPACE of JSON.GET."""

    indent: bytes = b""
    newline: bytes = b""
    space: bytes = b""

    def write(self, tree: Any, work: Work) -> bytes:
        """Return the text of a tree in this layout."""
        text = bytearray()
        self._append(text, tree, 0, work)
        return bytes(text)

    def _append(self, text: bytearray, tree: Any, depth: int, work: Work) -> None:
        if not tree or type(tree) not in (dict, list):
            text += counted_dump(tree, work)
            return
        work.spend_bytes((len(self.newline) + len(self.space) + len(self.indent) * (depth + 1)) * (len(tree) + 1))
        is_object, margin = type(tree) is dict, self.newline + self.indent * depth
        before = b"{" if is_object else b"["
        for item in tree:
            text += before + margin + self.indent
            if is_object:
                text += counted_dump(item, work) + b":" + self.space
            self._append(text, tree[item] if is_object else item, depth + 1, work)
            before = b","
        text += margin + (b"}" if is_object else b"]")
