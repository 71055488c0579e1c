"""Texts as words: tokens, stems, tags, and the patterns that stand for many words.

Words are in lower case. So a capital letter can mark the entries of a text that are no words: stems and gaps.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import cache, lru_cache
from itertools import filterfalse
from typing import Any, Final, NamedTuple

import snowballstemmer

from cluster.base.settings import decode_text
from cluster.extensions.search.letters import caseless, caseless_bytes
from cluster.extensions.search.schema import Field

STEM: Final = "S"
"""The start of an entry that is the stem of the word before it."""
GAP: Final = "G"
"""The entry between two values of one field. It keeps a phrase within one value."""
START: Final = "W"
"""The letter before each entry of a packed text."""
GAP_WORDS: Final = 100
LETTER: Final = rb"[0-9A-Za-z_\x80-\xff]"
WORD: Final = rb"(?:%b++|\\.)++" % LETTER
"""The expression for a word. A backslash makes any character a part of it."""

_STEMMED_LENGTHS: Final = range(4, 65)
_WORDS: Final = re.compile(WORD, re.DOTALL)
_BLANKS: Final = bytes(byte if re.match(LETTER, b"%c" % byte) else ord(" ") for byte in range(256))
"""The table that turns all separators into blanks."""
_STAND_INS: Final = {0xDC00 + byte: 0x10FF00 + byte for byte in range(128, 256)}
"""Private characters for the bytes that are no UTF-8."""
_STOOD_FOR: Final = {stand_in: character for character, stand_in in _STAND_INS.items()}
_ESCAPE: Final = re.compile(rb"\\(.)", re.DOTALL)
_TAG_ESCAPE: Final = re.compile(rb"\\(?!%b(?<!_))(.)" % LETTER, re.DOTALL)


def unescaped(text: bytes, *, is_tag: bool = False) -> bytes:
    """Remove the backslashes that escape. In a tag, a backslash before a letter or digit is an ordinary character."""
    return (_TAG_ESCAPE if is_tag else _ESCAPE).sub(rb"\1", text) if b"\\" in text else text


def words_of(text: bytes, stop_words: frozenset[bytes]) -> list[str]:
    """Return the words of a text, without the stop words."""
    text = caseless_bytes(text)
    if b"\\" in text:
        return [decode_text(word) for word in map(unescaped, _WORDS.findall(text)) if word not in stop_words]
    blanked = decode_text(text.translate(_BLANKS))
    found = blanked.split() if text.isascii() else filter(None, blanked.split(" "))  # Other blanks are letters.
    return list(filterfalse(_decoded_set(stop_words).__contains__, found))


@lru_cache(maxsize=16)
def _decoded_set(words: frozenset[bytes]) -> frozenset[str]:
    return frozenset(map(decode_text, words))


@cache
def _stemmer(language: str) -> Any:
    """Return the stemmer of PyStemmer, which is C. Without that library, snowballstemmer gives its own in Python."""
    stemmer = snowballstemmer.stemmer(language)
    stemmer.maxCacheSize = 0  # An index keeps its stems itself, and counts their memory.
    return stemmer


def stem_of(word: str, language: str) -> str:
    """Return the stem of a word. A very short or very long word is its own stem."""
    if len(word) not in _STEMMED_LENGTHS or word.isdigit():
        return word
    try:
        return str(_stemmer(language).stemWord(word))
    except UnicodeEncodeError:
        return str(_stemmer(language).stemWord(word.translate(_STAND_INS))).translate(_STOOD_FOR)


def stem_entry(word: str, language: str) -> str | None:
    """Return the entry that follows a word in a text, or None if the word is its own stem."""
    stem = stem_of(word, language)
    return None if stem == word else STEM + stem


_recent_stem_entry: Final = lru_cache(maxsize=1 << 14)(stem_entry)


def cached_stem_entry(word: str, language: str) -> str | None:
    """Return the same for a document in another language than its index, which keeps only the stems of its own."""
    return _recent_stem_entry(word, language) if len(word) in _STEMMED_LENGTHS else None


def marked(text: bytes, words: set[str], mark: Callable[[bytes], bytes]) -> bytes:
    """Return a text in which ``mark`` has changed each of these words."""
    return _WORDS.sub(lambda word: mark(word[0]) if folded(unescaped(word[0])) in words else word[0], text)


def entries_of(texts: Sequence[bytes], field: Field, stop_words: frozenset[bytes]) -> list[str]:
    """Return the words of a text field in their order, with gaps."""
    entries: list[str] = []
    for text in texts:
        if entries:
            entries.append(GAP)
        if not text and field.indexes_empty:
            entries.append("")
        entries += words_of(text, stop_words)
    return entries


def is_word(entry: str) -> bool:
    return not entry.startswith((STEM, GAP))


def packed_text(entries: Sequence[str]) -> str:
    """Return entries as one string, which is smaller than a tuple of strings and no work for the garbage collector."""
    return START + START.join(entries)


def unpacked_text(text: str) -> list[str]:
    return text.split(START)[1:]


def word_count(text: str) -> int:
    return text.count(START) - text.count(STEM) - text.count(GAP)


def folded(text: bytes, field: Field | None = None) -> str:
    """Return a word as an index has it, or a tag of ``field``."""
    return decode_text(text) if field is not None and field.is_case_sensitive else caseless(decode_text(text))


def tags_of(texts: Sequence[bytes], field: Field) -> list[str]:
    """Return the different tags in the values of a field."""
    if field.separator:
        texts = [part.strip() for text in texts for part in text.split(field.separator)]
    return list(dict.fromkeys(folded(text, field) for text in texts if text or field.indexes_empty))


class Pattern(NamedTuple):
    """A rule that accepts words."""

    prefix: str
    """All accepted words begin with it."""
    accepts: Callable[[str], object]
    steps: int = 1
    """The work of one test."""


def affix(text: str, *, is_open_before: bool, is_open_after: bool) -> Pattern | str:
    """Return the pattern for ``text*``, ``*text`` or ``*text*``, and the text itself if it has no star."""
    if not is_open_before:
        return Pattern(text, lambda word: word.startswith(text)) if is_open_after else text
    return Pattern("", (lambda word: text in word) if is_open_after else (lambda word: word.endswith(text)))


def wildcard(text: str) -> Pattern:
    """Return the pattern for a text with ``*`` and ``?``."""
    pieces, prefix, is_literal = [""], "", True
    for part in re.findall(r"\\?.", text, re.DOTALL):
        is_literal = is_literal and part not in ("*", "?")
        prefix += part[-1] * is_literal
        if part == "*":
            pieces.append("")
        else:
            pieces[-1] += "." if part == "?" else re.escape(part[-1])
    # A segment between two stars commits to its first occurrence, so matching never backtracks.
    middle = "".join(f"(?>.*?{piece})" for piece in pieces[1:-1])
    expression = pieces[0] + middle + (".*" + pieces[-1] if len(pieces) > 1 else "")
    return Pattern(prefix, re.compile(expression, re.DOTALL).fullmatch, 1 + len(text) // 16)


def fuzzy(text: str, distance: int) -> Pattern:
    """Return the pattern for the words within a Levenshtein distance."""
    letters = frozenset(text)

    def accepts(word: str) -> bool:
        if abs(len(word) - len(text)) > distance or len(letters.difference(word)) > distance:
            return False
        return _is_near(text, word, distance)

    return Pattern("", accepts, 3 ** (distance - 1) * (2 + len(text) // 8))


def _is_near(one: str, other: str, distance: int) -> bool:
    if not distance or abs(len(one) - len(other)) > distance:
        return one == other
    for position, (letter, other_letter) in enumerate(zip(one, other, strict=False)):
        if letter != other_letter:
            edits = ((position + 1, position + 1), (position + 1, position), (position, position + 1))
            return any(_is_near(one[start:], other[other_start:], distance - 1) for start, other_start in edits)
    return True
