"""INCREX of Redis 8.8: an increment with bounds and an expiry time. Replicas get its result as SET."""

from __future__ import annotations

from fractions import Fraction
from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.table import PlainText
from cluster.base.resp.encode import array, bulk, integer
from cluster.commands.strings import TIMES, absolute_expiry, expire_by_command
from cluster.store.keyspace import long_double
from cluster.store.keyspace.strings import INT64_MAX, INT64_MIN, StringValue, content_of, parse_int64
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.metadata import KEY_ARGUMENT, Metadata, key_range, option
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_GROUPS: Final = {
    **dict.fromkeys((b"BYINT", b"BYFLOAT"), b"BY"),
    **dict.fromkeys((*TIMES, b"PERSIST"), b"EXPIRY"),
    **{word: word for word in (b"LBOUND", b"UBOUND", b"SATURATE", b"ENX")},
}
"""The group of each option. A request has at most one option of a group."""
_WITHOUT_ARGUMENT: Final = frozenset({b"PERSIST", b"SATURATE", b"ENX"})
_CROSSED_BOUNDS: Final = b"ERR LBOUND can't be greater than UBOUND"


def _integer(text: bytes, name: bytes) -> int:
    return parse_integer(text, b"ERR %b is not an integer or out of range" % name)


def _float(text: bytes, name: bytes) -> Fraction:
    number = long_double.exact(text)
    if number is None:
        raise CommandError(b"ERR %b is not a valid float" % name)
    return number


def _parse_options(argv: list[bytes]) -> dict[bytes, bytes]:
    """Return the options with their arguments. Raises CommandError."""
    options: dict[bytes, bytes] = {}
    groups: set[bytes] = set()
    words = iter(argv[2:])
    for word in words:
        name = word.upper()
        argument = b"" if name in _WITHOUT_ARGUMENT else next(words, None)
        if name not in _GROUPS or _GROUPS[name] in groups or argument is None:
            raise CommandError(errors.SYNTAX)
        groups.add(_GROUPS[name])
        options[name] = argument
        if b"ENX" in options and b"PERSIST" in options:
            raise CommandError(errors.SYNTAX)
        if name == b"BYINT":
            _integer(argument, b"Increment")
        elif name == b"BYFLOAT" and abs(_float(argument, b"Increment")) == long_double.INFINITY:
            raise CommandError(b"ERR BYFLOAT increment cannot be Infinity")
    return options


_Outcome = tuple[bytes, bytes | None]
"""The reply of an increment, and the new value, which is None if the bounds forbid the increment."""


class _IntegerStep:
    """An increment of 64-bit integers. The methods raise CommandError."""

    def __init__(self, options: dict[bytes, bytes]) -> None:
        self._amount = parse_integer(options.get(b"BYINT", b"1"))
        self._lowest = _integer(options[b"LBOUND"], b"LBOUND") if b"LBOUND" in options else INT64_MIN
        self._highest = _integer(options[b"UBOUND"], b"UBOUND") if b"UBOUND" in options else INT64_MAX
        self._saturates = b"SATURATE" in options
        if self._lowest > self._highest:
            raise CommandError(_CROSSED_BOUNDS)

    def apply(self, value: StringValue | None) -> _Outcome:
        old = 0 if value is None else value if isinstance(value, int) else parse_int64(value)
        if old is None:
            raise CommandError(errors.NOT_AN_INTEGER)
        new = min(max(old + self._amount, self._lowest), self._highest)
        if new != old + self._amount and not self._saturates:
            return array([integer(old), integer(0)]), None
        if not INT64_MIN <= new - old <= INT64_MAX:
            raise CommandError(b"ERR applied increment would overflow")
        return array([integer(new), integer(new - old)]), b"%d" % new


class _FloatStep:
    """An increment of long doubles. The methods raise CommandError."""

    def __init__(self, options: dict[bytes, bytes], is_resp3: bool) -> None:
        self._amount = _float(options[b"BYFLOAT"], b"Increment")
        self._lowest = _float(options[b"LBOUND"], b"LBOUND") if b"LBOUND" in options else -long_double.GREATEST
        self._highest = _float(options[b"UBOUND"], b"UBOUND") if b"UBOUND" in options else long_double.GREATEST
        self._saturates = b"SATURATE" in options
        self._is_resp3 = is_resp3
        if self._lowest > self._highest:
            raise CommandError(_CROSSED_BOUNDS)

    def apply(self, value: StringValue | None) -> _Outcome:
        old = _float(b"0" if value is None else bytes(content_of(value)[: long_double.TOO_LONG_BYTES]), b"value")
        if abs(old) == long_double.INFINITY:
            raise CommandError(b"ERR value cannot be Infinity")
        total = long_double.rounded(old + self._amount)
        new = min(max(total, self._lowest), self._highest)
        if (new != total or abs(total) == long_double.INFINITY) and not self._saturates:
            return self._reply(long_double.text_of(old), b"0"), None
        applied = long_double.rounded(new - old)
        if long_double.INFINITY in (abs(new), abs(applied)):
            raise CommandError(b"ERR applied increment would be Infinity")
        text = long_double.text_of(new)
        return self._reply(text, long_double.text_of(applied)), text

    def _reply(self, value: bytes, applied: bytes) -> bytes:
        return array([b",%b\r\n" % text if self._is_resp3 else bulk(text) for text in (value, applied)])


def _expiry_ms(client: Session, options: dict[bytes, bytes]) -> int | None:
    """Return the expiry time that the options give, or None. Raises CommandError."""
    for unit in TIMES:
        if unit in options:
            return absolute_expiry(client, unit, options[unit], b"increx")
    if b"ENX" in options:
        raise CommandError(b"ERR ENX flag requires an expiration")
    return None


@command(
    "increx",
    metadata=Metadata(
        -2,
        "write denyoom fast",
        "string",
        keys=[key_range("RW", "access", "update")],
        docs={
            "summary": "Add to a number within bounds, and change its expiry time",
            "since": "8.8.0",
            "group": "string",
            "arguments": [
                KEY_ARGUMENT,
                option("increment", BYFLOAT="double", BYINT="integer"),
                option("saturate", SATURATE="pure-token"),
                option("lowerbound", LBOUND="string"),
                option("upperbound", UBOUND="string"),
                option("expiry", EX="integer", PX="integer", EXAT="unix-time", PXAT="unix-time", PERSIST="pure-token"),
                option("enx", ENX="pure-token"),
            ],
        },
    ),
)
def increx(client: Session, argv: list[bytes]) -> bytes:
    """Handle INCREX: return the new value, and the amount that was added."""
    db, key, options = client.db, argv[1], _parse_options(argv)
    is_float = b"BYFLOAT" in options
    step = _FloatStep(options, client.encoder.version == 3) if is_float else _IntegerStep(options)
    at_ms = _expiry_ms(client, options)
    value = db.string_to_change(key)
    reply, text = step.apply(value)
    if text is None:
        return reply
    if b"ENX" in options and db.expire_at(key) is not None:
        at_ms = None
    if at_ms is not None and client.is_already_expired(at_ms):
        if value is not None:
            expire_by_command(client, key)
        return reply
    db.put(key, int(text) if not is_float else text if b"." in text else PlainText(text), keep_ttl=True)
    db.notify("$", b"incrbyfloat" if is_float else b"incrby", key)
    expiry = [b"KEEPTTL"]
    if at_ms is not None:
        db.set_expiry(key, at_ms)
        db.notify("g", b"expire", key)
        expiry = [b"PXAT", b"%d" % at_ms]
    elif b"PERSIST" in options:
        if db.persist(key):
            db.notify("g", b"persist", key)
        expiry = []
    client.propagated_commands = [[b"SET", key, text, *expiry]]
    return reply
