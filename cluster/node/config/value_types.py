"""The types of directives' values: parsing, the text of CONFIG GET, and the lines of CONFIG REWRITE.

Each type is a class. ``parse`` takes the arguments that follow the directive's name. It returns the value that Settings
holds, or raises ConfigError with the reason exactly as Redis words it.

Source: config.c: ``*ConfigSet``, ``*ConfigGet``, ``*ConfigRewrite``; ``memtoull`` in util.c.

Redis holds numbers in C integers: a memory value wraps at 2**64, and a signed one may turn negative and then fail its
bounds. The same is computed here, because error texts depend on it.
"""

from __future__ import annotations

import enum
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import attrs

from cluster.base.compat.table import CompatModes
from cluster.base.errors import ConfigError
from cluster.base.native.kernel import parse_int64
from cluster.base.resp.quoting import c_string, quote
from cluster.base.settings import Settings, decode_text, encode_text

INT_MAX: Final = 2**31 - 1
INT_MIN: Final = -(2**31)
UINT_MAX: Final = 2**32 - 1
LONG_MAX: Final = 2**63 - 1
ULONG_MAX: Final = 2**64 - 1

_MEMORY_UNITS = {
    b"": 1,
    b"b": 1,
    b"k": 1000,
    b"kb": 1 << 10,
    b"m": 1000**2,
    b"mb": 1 << 20,
    b"g": 1000**3,
    b"gb": 1 << 30,
}
_MEMORY_DIGITS_MAX = 127
_INTEGER_LENGTH_MAX = 64

RewriteLine = tuple[bytes, bool]
"""A line for the file, and whether to write it even if there is no old line to replace."""


def lenient_integer(text: bytes, base: int = 10) -> int | None:
    """Parse an integer as ``strtoll`` does, clamped to 64 bits. Empty text is 0; text after the number gives None."""
    body = c_string(text).lstrip(b" \t\n\v\f\r")
    if not body:
        # Nothing converted: strtoll leaves its end pointer at the start, which is the end only of an empty text.
        return 0 if not c_string(text) else None
    sign = -1 if body.startswith(b"-") else 1
    digits = body[1:] if body[:1] in (b"-", b"+") else body
    if not digits or not all(48 <= digit < 48 + base for digit in digits):
        return None
    if len(digits) > _INTEGER_LENGTH_MAX:
        digits = digits.lstrip(b"0")[:_INTEGER_LENGTH_MAX] or b"0"  # Far beyond the clamp, and int() has limits.
    return max(-LONG_MAX - 1, min(LONG_MAX, sign * int(digits, base)))


def memory_bytes(text: bytes) -> int | None:
    """Parse digits and a unit as an unsigned 64-bit number of bytes, as ``memtoull`` does; None for any other text."""
    text = c_string(text)
    unit = text.lstrip(b"0123456789")
    digits = text[: len(text) - len(unit)]
    factor = _MEMORY_UNITS.get(unit.lower())
    if factor is None or len(digits) > _MEMORY_DIGITS_MAX:
        return None
    return min(int(digits or b"0"), ULONG_MAX) * factor & ULONG_MAX


def memory_text(value: int) -> bytes:
    """Return a number of bytes in the largest unit that divides it, as CONFIG REWRITE writes it."""
    for shift, unit in ((30, b"gb"), (20, b"mb"), (10, b"kb")):
        if value and value % (1 << shift) == 0:
            return b"%d%b" % (value >> shift, unit)
    return b"%d" % value


def signed(value: int, bits: int = 64) -> int:
    """Reinterpret an unsigned C integer as a signed one."""
    half = 1 << (bits - 1)
    return (value + half) % (2 * half) - half


class ValueType(ABC):
    """The type of a directive's values."""

    __slots__ = ()

    takes_many = False
    """True if several arguments are allowed. A single one, and CONFIG SET's value, are then split at blanks
    (MULTI_ARG_CONFIG)."""

    @property
    @abstractmethod
    def label(self) -> str:
        """A short name of the type, for the documentation."""

    @abstractmethod
    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> Any:
        """Return the new value; ``current`` is the present one. Raises ConfigError with the reason."""

    @abstractmethod
    def show(self, value: Any) -> bytes:
        """Return the value as CONFIG GET shows it."""

    def rewrite(self, name: bytes, value: Any, default: Any) -> list[RewriteLine]:
        """Return the lines that CONFIG REWRITE puts into the file."""
        return [(b"%b %b" % (name, self.show(value)), value != default)]

    def explicit_lines(self, name: bytes, value: Any) -> list[bytes]:
        """Return lines that set ``value`` after an ``include``, even if it is the default or means "not set"."""
        lines = [line for line, _force in self.rewrite(name, value, value)]
        return lines or [b"%b %b" % (name, quote(self.show(value)))]


class Switch(ValueType):
    """A choice of yes or no."""

    __slots__ = ()
    label = "yes, no"

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> bool:
        word = c_string(arguments[0]).lower()
        if word not in (b"yes", b"no"):
            raise ConfigError("argument must be 'yes' or 'no'")
        return word == b"yes"

    def show(self, value: bool) -> bytes:
        return b"yes" if value else b"no"


class ProtectedMode(Switch):
    """Yes or no, or None: the default of the image ``hashslot-redis``, which also accepts private addresses.

    No line can express None, so CONFIG REWRITE writes none. CONFIG GET shows ``yes``, because a tool that copies the
    value to another server must not open that server to the Internet.
    """

    __slots__ = ()

    def show(self, value: bool | None) -> bytes:
        return super().show(value is not False)

    def rewrite(self, name: bytes, value: bool | None, default: bool | None) -> list[RewriteLine]:
        return [] if value is None else super().rewrite(name, value, default)


class Notation(enum.Enum):
    """The notation of a number."""

    INTEGER = "integer"
    MEMORY = "memory"
    MEMORY_OR_PERCENT = "memory or percent"
    OCTAL = "octal"


@attrs.frozen(eq=False, repr=False)
class Number(ValueType):
    """An integer within bounds, both inclusive. A percentage is held as a negative number."""

    lower: int
    upper: int
    notation: Notation = Notation.INTEGER
    unsigned: bool = False
    clamp: tuple[int, int] | None = None
    """Bounds for the stored value: a value outside of them is accepted, but replaced by the nearer bound."""

    @property
    def label(self) -> str:
        return self.notation.value

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> int:
        value = self._number(arguments[0])
        self._check_bounds(value)
        if self.clamp:
            value = max(self.clamp[0], min(self.clamp[1], value))
        return value

    def _number(self, text: bytes) -> int:
        value: int | None
        match self.notation:
            case Notation.INTEGER:
                value, expected = parse_int64(text), "argument couldn't be parsed into an integer"
            case Notation.MEMORY:
                value, expected = memory_bytes(text), "argument must be a memory value"
            case Notation.MEMORY_OR_PERCENT:
                value, expected = memory_bytes(text), "argument must be a memory or percent value"
                if value is None and text.endswith(b"%") and not text.startswith(b"-"):
                    percent = parse_int64(text[:-1])
                    value = -percent if percent is not None else None
            case Notation.OCTAL:
                value, expected = lenient_integer(text, 8), "argument couldn't be parsed as an octal number"
        if value is None:
            raise ConfigError(expected)
        return value if 0 <= value <= LONG_MAX else value & ULONG_MAX if self.unsigned else signed(value)

    def _check_bounds(self, value: int) -> None:
        if value < 0 and self.notation is Notation.MEMORY_OR_PERCENT:
            if value < self.lower:
                raise ConfigError(f"percentage argument must be less or equal to {-self.lower}")
        elif not self.lower <= value <= self.upper:
            number = "o" if self.notation is Notation.OCTAL else "d"
            raise ConfigError(f"argument must be between {self.lower:{number}} and {self.upper:{number}} inclusive")

    def show(self, value: int) -> bytes:
        if self.notation is Notation.OCTAL:
            return b"%o" % value
        if value < 0 and self.notation is Notation.MEMORY_OR_PERCENT:
            return b"%d%%" % -value
        return b"%d" % value

    def rewrite(self, name: bytes, value: int, default: int) -> list[RewriteLine]:
        in_units = self.notation in (Notation.MEMORY, Notation.MEMORY_OR_PERCENT) and value >= 0
        text = memory_text(value) if in_units else self.show(value)
        return [(b"%b %b" % (name, text), value != default)]


@attrs.frozen(eq=False, repr=False)
class Choice(ValueType):
    """One word of a list. Each word in ``synonyms`` is accepted and replaced by the word it stands for."""

    words: tuple[str, ...]
    synonyms: Mapping[str, str] = attrs.field(factory=dict)

    @property
    def label(self) -> str:
        return ", ".join(self.words)

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> str:
        given = decode_text(c_string(arguments[0]).lower())
        word = next((word for word in self.words if word.lower() == given), None)
        if word is None:
            raise ConfigError(f"argument(s) must be one of the following: {', '.join(self.words)}")
        return self.synonyms.get(word, word)

    def show(self, value: str) -> bytes:
        return encode_text(value)


@attrs.frozen(eq=False, repr=False)
class Choices(ValueType):
    """Any number of a list's words, stored in the list's order. The first word stands for none of the others."""

    words: tuple[str, ...]
    check: Callable[[tuple[str, ...]], None]
    redis_words: tuple[str, ...]
    """The words that Redis knows, for the text of its error."""

    takes_many = True

    @property
    def label(self) -> str:
        return ", ".join(self.words)

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> tuple[str, ...]:
        chosen = {decode_text(c_string(argument).lower()) for argument in arguments}
        if not chosen or not chosen.issubset(self.words):
            raise ConfigError(f"argument(s) must be one of the following: {', '.join(self.redis_words)}")
        value = tuple(word for word in self.words[1:] if word in chosen)
        self.check(value)
        return value

    def show(self, value: tuple[str, ...]) -> bytes:
        return encode_text(" ".join(value) or self.words[0])


@attrs.frozen(eq=False, repr=False)
class PerCompatMode(ValueType):
    """A single value whose words or bounds depend on the compatibility mode."""

    usual: ValueType
    compat_modes: CompatModes
    other: ValueType
    """The kind in ``compat_modes``."""

    @property
    def label(self) -> str:
        return self.usual.label

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> Any:
        kind = self.other if settings.compatible_with in self.compat_modes else self.usual
        return kind.parse(arguments, settings, current)

    def show(self, value: Any) -> bytes:
        return self.usual.show(value)


class ChoicesPerCompatMode(PerCompatMode):
    """Any number of words from a list that depends on the compatibility mode."""

    takes_many = True


def _anything(value: str, settings: Settings) -> None:
    """Accept any value."""


@attrs.frozen(eq=False, repr=False)
class Text(ValueType):
    """Any text. With ``unset_when_empty``, an empty text means that the directive is not set."""

    unset_when_empty: bool = False
    binary: bool = False
    """True if NUL bytes are kept; otherwise the text ends at the first."""
    check: Callable[[str, Settings], None] = _anything
    label = "text"

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> str:
        value = decode_text(arguments[0] if self.binary else c_string(arguments[0]))
        self.check(value, settings)
        return value

    def show(self, value: str) -> bytes:
        return encode_text(value)

    def rewrite(self, name: bytes, value: str, default: str) -> list[RewriteLine]:
        if self.unset_when_empty and not value:
            return []
        return [(b"%b %b" % (name, quote(encode_text(value))), value != default)]
