"""The types of values with several parts: those of save, bind, replicaof, client-output-buffer-limit and others.

Source: config.c: ``setConfig*Option``, ``getConfig*Option``, ``rewriteConfig*Option``; notify.c; util.c.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from cluster.base.errors import ConfigError
from cluster.base.net.hosts import MEMBERS_MAX, parse_member
from cluster.base.resp.parser import split_inline
from cluster.base.resp.quoting import c_string, quote
from cluster.base.settings import (
    EVENT_CLASSES,
    NOTIFY_ALL,
    NOTIFY_KEY_MISS,
    NOTIFY_KEYEVENT,
    NOTIFY_KEYSPACE,
    MasterAddress,
    OutputBufferLimit,
    SavePoint,
    Settings,
    decode_text,
    encode_text,
)
from cluster.node.config.value_types import (
    RewriteLine,
    Text,
    ValueType,
    lenient_integer,
    memory_bytes,
    memory_text,
    signed,
)
from cluster.store.sessions.arguments import read_double

WRONG_NUMBER: Final = "wrong number of arguments"
BIND_ADDRESSES_MAX: Final = 16


def _word(text: str) -> bytes:
    """Return an address for the file: without quotes, as Redis writes it, unless it would not be read as one word."""
    word = encode_text(text)
    return word if word and split_inline(word) == [word] else quote(word)


_CHANGES_MAX = 2**31 - 1
"""In Redis a greater number overflows, and the server then saves after every change."""


class SavePoints(ValueType):
    """``save <seconds> <changes> ...``, or ``save ""`` for none. The loader adds up repeated lines."""

    takes_many = True
    label = "pairs of seconds and changes"

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> list[SavePoint]:
        if len(arguments) == 1 and not c_string(arguments[0]):
            return []
        numbers = [lenient_integer(argument) for argument in arguments]
        points = []
        for seconds, changes in zip(numbers[::2], numbers[1::2], strict=False):
            if seconds is None or seconds < 1 or changes is None or changes < 0:
                raise ConfigError("Invalid save parameters")
            points.append(SavePoint(seconds, min(changes, _CHANGES_MAX)))
        if len(numbers) % 2:
            raise ConfigError("Invalid save parameters")
        return points

    def show(self, value: list[SavePoint]) -> bytes:
        return b" ".join(b"%d %d" % (point.seconds, point.changes) for point in value)

    def rewrite(self, name: bytes, value: list[SavePoint], default: list[SavePoint]) -> list[RewriteLine]:
        # Always written: without a line, the next start would use the default of its version.
        if not value:
            return [(name + b' ""', True)]
        return [(b"%b %d %d" % (name, point.seconds, point.changes), True) for point in value]

    def explicit_lines(self, name: bytes, value: list[SavePoint]) -> list[bytes]:
        """Return a single line, because ``save`` lines after an ``include`` replace one another."""
        return [name + b"".join(line.removeprefix(name) for line in super().explicit_lines(name, value))]


class OutputBufferLimits(ValueType):
    """``client-output-buffer-limit <class> <hard> <soft> <seconds> ...``; other classes keep their limits."""

    takes_many = True
    label = "class, hard limit, soft limit, seconds"

    def parse(
        self, arguments: Sequence[bytes], settings: Settings, current: dict[str, OutputBufferLimit]
    ) -> dict[str, OutputBufferLimit]:
        if len(arguments) % 4:
            raise ConfigError("Wrong number of arguments in buffer limit configuration.")
        limits = dict(current)
        for start in range(0, len(arguments), 4):
            client_class = decode_text(c_string(arguments[start]).lower())
            if client_class == "slave":
                client_class = "replica"
            if client_class not in limits:
                raise ConfigError("Invalid client class specified in buffer limit configuration.")
            hard, soft = memory_bytes(arguments[start + 1]), memory_bytes(arguments[start + 2])
            seconds = lenient_integer(arguments[start + 3])
            if seconds is not None:
                seconds = signed(seconds, 32)
            if hard is None or soft is None or seconds is None or seconds < 0:
                raise ConfigError("Error in hard, soft or soft_seconds setting in buffer limit configuration.")
            limits[client_class] = OutputBufferLimit(hard, soft, seconds)
        return limits

    def show(self, value: dict[str, OutputBufferLimit]) -> bytes:
        return b" ".join(
            b"%b %d %d %d"
            % (b"slave" if name == "replica" else name.encode(), limit.hard_bytes, limit.soft_bytes, limit.soft_seconds)
            for name, limit in value.items()
        )

    def rewrite(
        self, name: bytes, value: dict[str, OutputBufferLimit], default: dict[str, OutputBufferLimit]
    ) -> list[RewriteLine]:
        lines = []
        for client_class, limit in value.items():
            sizes = memory_text(limit.hard_bytes), memory_text(limit.soft_bytes)
            line = b"%b %b %b %b %d" % (name, client_class.encode(), *sizes, limit.soft_seconds)
            lines.append((line, limit != default[client_class]))
        return lines


class OomScores(ValueType):
    """``oom-score-adj-values <master> <replica> <child>``."""

    takes_many = True
    label = "three integers"

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> tuple[int, int, int]:
        if len(arguments) != 3:
            raise ConfigError(WRONG_NUMBER)
        scores = []
        for argument in arguments:
            score = lenient_integer(argument)
            if score is None or not -2000 <= score <= 2000:
                raise ConfigError("Invalid oom-score-adj-values, elements must be between -2000 and 2000.")
            scores.append(score)
        master, replica, child = scores
        return master, replica, child

    def show(self, value: tuple[int, int, int]) -> bytes:
        return b"%d %d %d" % value


_EVENT_TARGETS = {"K": NOTIFY_KEYSPACE, "E": NOTIFY_KEYEVENT}
_EVENT_LETTERS = {"A": NOTIFY_ALL, **EVENT_CLASSES, **_EVENT_TARGETS}


class EventClasses(ValueType):
    """``notify-keyspace-events <letters>``."""

    label = "letters of Ag$lshzxeKEtmdn"

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> int:
        mask = 0
        for letter in c_string(arguments[0]).decode("latin-1"):
            if letter not in _EVENT_LETTERS:
                raise ConfigError("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")
            mask |= _EVENT_LETTERS[letter]
        return mask

    def show(self, value: int) -> bytes:
        has_all = value & NOTIFY_ALL == NOTIFY_ALL
        listed = value & ~NOTIFY_KEY_MISS & ~(NOTIFY_ALL if has_all else 0)
        letters = "A" * has_all + "".join(letter for letter, bit in EVENT_CLASSES.items() if listed & bit)
        letters += "".join(letter for letter, bit in _EVENT_TARGETS.items() if value & bit)
        return (letters + ("m" if value & NOTIFY_KEY_MISS else "")).encode()

    def rewrite(self, name: bytes, value: int, default: int) -> list[RewriteLine]:
        return [(b"%b %b" % (name, quote(self.show(value))), value != default)]


class Addresses(ValueType):
    """``bind <address> ...``; with one empty argument, or none, the server listens nowhere."""

    takes_many = True
    label = "addresses"

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> list[str]:
        if len(arguments) > BIND_ADDRESSES_MAX:
            raise ConfigError("Too many bind addresses specified.")
        if len(arguments) == 1 and not arguments[0]:
            return []
        return [decode_text(c_string(argument)) for argument in arguments]

    def show(self, value: list[str]) -> bytes:
        return encode_text(" ".join(value))

    def rewrite(self, name: bytes, value: list[str], default: list[str]) -> list[RewriteLine]:
        if value == default:
            return []  # An old line is removed, too.
        return [(b"%b %b" % (name, b" ".join(map(_word, value)) or b'""'), True)]


class Members(ValueType):
    """``cluster-members <host>:<port> ...``; commas separate too, and one empty argument stands for none."""

    takes_many = True
    label = "host:port of each node"

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> tuple[str, ...]:
        words = decode_text(b" ".join(arguments)).replace(",", " ").split()
        if len(words) > MEMBERS_MAX:
            raise ConfigError(f"The list has more than {MEMBERS_MAX} members")
        try:
            members = tuple(str(parse_member(word)) for word in words)
        except ValueError as problem:
            raise ConfigError(str(problem)) from None
        if twice := [member for member in members if members.count(member) > 1]:
            raise ConfigError(f"The list has {twice[0]} twice")
        return members

    def show(self, value: tuple[str, ...]) -> bytes:
        return encode_text(" ".join(value))

    def rewrite(self, name: bytes, value: tuple[str, ...], default: tuple[str, ...]) -> list[RewriteLine]:
        return [(b"%b %b" % (name, self.show(value)), True)] if value else []


class Master(ValueType):
    """``replicaof <host> <port>`` or ``replicaof no one``."""

    takes_many = True
    label = "host and port"

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> MasterAddress | None:
        if len(arguments) != 2:
            raise ConfigError(WRONG_NUMBER)
        host = c_string(arguments[0])
        if host.lower() == b"no" and c_string(arguments[1]).lower() == b"one":
            return None
        port = lenient_integer(arguments[1])
        if port is None or not 0 <= signed(port, 32) <= 65535:
            raise ConfigError(settings.compat_mode.invalid_master_port)
        return MasterAddress(decode_text(host), signed(port, 32))

    def show(self, value: MasterAddress | None) -> bytes:
        return encode_text(f"{value.host} {value.port}") if value else b""

    def rewrite(self, name: bytes, value: MasterAddress | None, default: MasterAddress | None) -> list[RewriteLine]:
        return [(b"%b %b %d" % (name, _word(value.host), value.port), True)] if value else []

    def explicit_lines(self, name: bytes, value: MasterAddress | None) -> list[bytes]:
        return super().explicit_lines(name, value) if value else [name + b" no one"]


class Percentiles(ValueType):
    """``latency-tracking-info-percentiles <percentile> ...``; one empty argument stands for none."""

    takes_many = True
    label = "percentiles"

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> tuple[float, ...]:
        if len(arguments) == 1 and not arguments[0]:
            return ()
        percentiles = []
        for argument in arguments:
            percentile = read_double(argument)
            if percentile is None:
                raise ConfigError("Invalid latency-tracking-info-percentiles parameters")
            if not 0.0 <= percentile <= 100.0:
                raise ConfigError("latency-tracking-info-percentiles parameters should sit between [0.0,100.0]")
            percentiles.append(percentile)
        return tuple(percentiles)

    def show(self, value: tuple[float, ...]) -> bytes:
        return b" ".join((b"%f" % percentile).rstrip(b"0").rstrip(b".") for percentile in value)

    def rewrite(self, name: bytes, value: tuple[float, ...], default: tuple[float, ...]) -> list[RewriteLine]:
        return [(b"%b %b" % (name, self.show(value) or b'""'), True)]


class Directory(Text):
    """``dir <path>``. Config enters the directory, and refuses the value if that fails."""

    label = "path"

    def rewrite(self, name: bytes, value: str, default: str) -> list[RewriteLine]:
        # Absolute and always written: the next start may happen in another directory.
        return [(b"%b %b" % (name, quote(encode_text(value))), True)] if value else []
