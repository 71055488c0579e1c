"""The incremental request parser.

:class:`RequestParser` defines which bytes are a valid request. :class:`FastParser` leaves requests in their usual
spelling to the kernel's ``scan``, which returns the same arguments for them.

hiredis does not parse requests. It accepts some that Redis refuses, and a client could make it allocate unlimited
memory.

The requests and the error do not depend on how the stream is divided into chunks. No input raises an exception. A
header alone never allocates memory: an incomplete bulk string takes only as much as has arrived. After an error nothing
more is parsed. The client gets the error, and its connection is closed.

Source: networking.c (processInlineBuffer, processMultibulkBuffer), sds.c (sdssplitargs), util.c (string2ll).

Two properties of Redis are kept. Redis searches line ends with strchr, so a NUL byte hides all line ends behind it.
Such a header or inline line is never complete and ends as too big. A header ends with a CR and any byte, and the two
bytes behind a bulk string are skipped unchecked.

One difference is deliberate. A line that has not ended within 65,537 bytes is too big, whatever its chunks are. Redis
checks the length after each read, so it may accept a longer line whose end came with the same read.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Callable
from io import BytesIO
from typing import Final, final

from cluster.base.errors import ProtocolError
from cluster.base.native import kernel

MAX_LINE_BYTES: Final = 64 * 1024  # The limit for an unfinished header or inline line (PROTO_INLINE_MAX_SIZE).
BIG_BULK_BYTES: Final = 32 * 1024  # From this size on, a bulk string has its own buffer (PROTO_MBULK_BIG_ARG).
MAX_ARGUMENTS: Final = 2**31 - 1
UNAUTHENTICATED_MAX_ARGUMENTS: Final = 10
UNAUTHENTICATED_MAX_BULK_BYTES: Final = 16 * 1024

# The canonical forms of headers, which are looked up and not parsed.
BULK_SIZES: Final = {b"$%d" % size: size for size in range(2048)}
ARGUMENT_COUNTS: Final = {b"*%d" % count: count for count in range(1, 1025)}

_ASTERISK: Final = ord("*")
_DOLLAR: Final = ord("$")
_EMPTY_LINES_BYTES: Final = 256
_scan: Final = kernel.scan

# Error text for the client → its name in the log, where the two differ.
_LOG_REASONS: Final = {
    b"unbalanced quotes in request": "unbalanced quotes in inline request",
    b"invalid multibulk length": "invalid mbulk count",
    b"unauthenticated multibulk length": "unauth mbulk count",
    b"unauthenticated bulk length": "unauth bulk length",
}


class ParserLimits:
    """The limits that CONFIG SET can change. All parsers share one instance."""

    __slots__ = ("max_bulk_bytes",)

    def __init__(self, max_bulk_bytes: int = 512 * 1024 * 1024) -> None:
        if max_bulk_bytes < 1024 * 1024:
            raise ValueError("max_bulk_bytes is at least one MiB")
        self.max_bulk_bytes = max_bulk_bytes
        """The setting proto-max-bulk-len. A master's stream has no limit: 2**63 - 1."""


class RequestParser:
    """The parser of a connection.

    ``feed`` returns all complete requests. ``next`` returns one at a time. Use ``next`` while a request may change the
    meaning of the bytes after it (AUTH), or may prevent later requests from running (the client is blocked, paused or
    being closed). Do not mix the two: after ``next``, call ``next()`` until it returns None, or ``feed(b"")``.

    ``error`` is set after the requests before the invalid bytes have been returned. The caller then sends ``-ERR
    Protocol error: <error.message>`` and closes the connection.
    """

    __slots__ = (
        "_arguments",
        "_backlog",
        "_big_bulk",
        "_buffer",
        "_bulk_bytes",
        "_counted",
        "_counted_bytes",
        "_missing",
        "_position",
        "authenticated",
        "error",
        "is_exact",
        "limits",
        "pending",
    )

    def __init__(self, limits: ParserLimits, authenticated: bool = True) -> None:
        self.limits = limits
        self.authenticated = authenticated
        """False while the client must still authenticate; only small requests are valid then. May change between
        calls."""
        self.error: ProtocolError | None = None
        self.pending = False
        """True while there is input that belongs to no returned request."""
        self.is_exact = False
        """True if the last ``feed`` took a chunk of whole requests in their canonical form and nothing else. The chunk
        is then the same as the encoding of its requests, so it can be passed on instead."""
        self._buffer = b""
        self._position = 0
        """The position up to which the buffer has been parsed."""
        self._backlog = bytearray()
        """Input that arrived while ``_buffer`` was not fully parsed."""
        # The request being read: its arguments so far, and the number of missing ones (0 between requests).
        self._arguments: list[bytes] = []
        self._missing = 0
        self._bulk_bytes = -1
        """The size of the argument at ``_position``. -1: its header has not been read."""
        self._big_bulk: BytesIO | None = None
        """The beginning of a large argument. It will include the line end."""
        self._counted = 0
        """The number of arguments whose sizes ``argument_bytes`` has added up in ``_counted_bytes``."""
        self._counted_bytes = 0

    # --- in and out ---------------------------------------------------------------------------------------------------

    def feed(self, data: bytes) -> list[list[bytes]]:
        """Take ``data`` and return all requests that are complete now."""
        if self.error is not None:
            return []
        self.receive(data)
        requests = []
        while (request := self._read_request()) is not None or self._refill():
            if request:
                requests.append(request)
        self._settle()
        return requests

    def next(self, data: bytes = b"") -> list[bytes] | None:
        """Take ``data`` and return the first complete request, or None."""
        if self.error is not None:
            return None
        self.receive(data)
        while (request := self._read_request()) is not None or self._refill():
            if request:
                break
        self._settle()
        return request

    def receive(self, data: bytes) -> None:
        """Store ``data`` for later, while the client may not run commands."""
        if self.error is not None or not data:
            return  # Input after an error is never read.
        if self._position == len(self._buffer) and not self._backlog:
            self._buffer = data
            self._position = 0
        else:
            self._backlog += data
        self.pending = True

    @property
    def buffered_bytes(self) -> int:
        """The size of the input that is in no argument yet (client-query-buffer-limit, ``qbuf`` in CLIENT LIST)."""
        gathered = self._big_bulk.tell() if self._big_bulk is not None else 0
        return len(self._buffer) - self._position + len(self._backlog) + gathered

    @property
    def missing_bulk_bytes(self) -> int:
        """The number of bytes that a large bulk string still lacks, a good size for the next read; else 0."""
        return 0 if self._big_bulk is None else self._bulk_bytes + 2 - self._big_bulk.tell()

    @property
    def argument_bytes(self) -> int:
        """The size of the arguments of an incomplete request (``argv-mem`` in CLIENT LIST).

        With ``maxmemory-clients``, the node asks after each read. So only new arguments are added up.
        """
        if not self._counted:
            self._counted_bytes = 0
        self._counted_bytes += sum(map(len, self._arguments[self._counted :]))
        self._counted = len(self._arguments)
        return self._counted_bytes if self._counted else 0

    @property
    def error_reason(self) -> str:
        """The name of the error in Redis's log: ``Protocol error (<reason>) from client: …``."""
        if self.error is None:
            return ""
        if self.error.message.startswith(b"expected '$'"):
            return "expected $ but got something else"
        return _LOG_REASONS.get(self.error.message) or self.error.message.decode()

    def unread(self, limit: int) -> bytes:
        """Return the first ``limit`` unparsed bytes. After an error they begin with the invalid line."""
        return self._buffer[self._position : self._position + limit]

    def _refill(self) -> bool:
        """Append the backlog to the rest of the buffer; return False if there is none, or after an error."""
        if not self._backlog or self.error is not None:
            return False
        self._buffer = self._take_unread()
        return True

    def _settle(self) -> None:
        """Release a fully parsed buffer, and update ``pending``."""
        if self._position == len(self._buffer):
            self._buffer = b""
            self._position = 0
            self.pending = bool(self._missing or self._backlog)
        else:
            self.pending = True

    def _take_unread(self) -> bytes:
        """Remove and return all unparsed input."""
        unread = self._buffer[self._position :]
        if self._backlog:
            unread += self._backlog
            self._backlog = bytearray()
        self._buffer = b""
        self._position = 0
        return unread

    def _fail(self, message: bytes) -> None:
        self.error = ProtocolError(message)

    # --- requests -----------------------------------------------------------------------------------------------------

    def _read_request(self) -> list[bytes] | None:
        """Return the request at ``_position``, ``[]`` for an empty one, or None if it is incomplete or invalid."""
        if not self._missing:
            buffer = self._buffer
            start = self._position
            end = buffer.find(b"\r", start, start + 6)
            count = ARGUMENT_COUNTS.get(buffer[start:end]) if 0 < end < len(buffer) - 1 else None
            if count is None or not self.authenticated:  # The header is unusual or incomplete, or the limits are lower.
                if start == len(buffer):
                    return None
                if buffer[start] != _ASTERISK:
                    return self._read_inline(start)
                count = self._read_argument_count(start)
                if count is None or count <= 0:
                    return None if count is None else []
            else:
                self._position = end + 2
            self._missing = count
            self._counted = 0
        if not (self._read_arguments() if self._big_bulk is None else self._gather_big_bulk()):
            return None
        request, self._arguments = self._arguments, []
        return request

    def _read_inline(self, start: int) -> list[bytes] | None:
        """Read an inline request, which ends with LF or CRLF. ``split_inline`` treats the CR as a blank."""
        end = self._line_end(b"\n", start, b"too big inline request")
        if end < 0:
            return None
        words = split_inline(self._buffer[start:end])
        if words is None:
            self._fail(b"unbalanced quotes in request")
        else:
            self._position = end + 1
            if not words:
                self._skip_empty_lines()
        return words

    def _skip_empty_lines(self) -> None:
        """Skip further empty lines at once, so that a megabyte of line ends does not take a second."""
        ahead = self._buffer[self._position : self._position + _EMPTY_LINES_BYTES]
        blank = len(ahead) - len(ahead.lstrip())
        self._position += ahead.rfind(b"\n", 0, blank) + 1

    def _read_argument_count(self, start: int) -> int | None:
        """Read ``*<number>`` at ``start`` and return the number; 0 or less means an empty request."""
        end = self._line_end(b"\r", start, b"too big mbulk count string")
        if end < 0 or end + 2 > len(self._buffer):
            return None
        count = kernel.parse_int64(self._buffer[start + 1 : end])
        if count is None or count > MAX_ARGUMENTS:
            self._fail(b"invalid multibulk length")
            return None
        if count > UNAUTHENTICATED_MAX_ARGUMENTS and not self.authenticated:
            self._fail(b"unauthenticated multibulk length")
            return None
        self._position = end + 2
        return count

    def _read_arguments(self) -> bool:
        """Read bulk strings until the request is complete; return False if bytes are missing, or on an error."""
        buffer = self._buffer
        available = len(buffer)
        position = self._position
        size = self._bulk_bytes
        arguments = self._arguments
        missing = self._missing
        while missing:
            if size < 0:
                end = buffer.find(b"\r", position, position + 6)
                header_size = BULK_SIZES.get(buffer[position:end]) if 0 < end < available - 1 else None
                if header_size is None:  # The header is unusual or incomplete.
                    self._position = position
                    self._missing = missing
                    self._bulk_bytes = -1
                    size = self._read_bulk_size(position)
                    if size < 0:
                        return False
                    position = self._position
                else:
                    size = header_size
                    position = end + 2
            stop = position + size
            if stop + 2 > available:
                self._position = position
                self._missing = missing
                self._bulk_bytes = size
                if size < BIG_BULK_BYTES:
                    return False
                self._big_bulk = BytesIO()
                return self._gather_big_bulk()
            arguments.append(buffer[position:stop])
            position = stop + 2
            size = -1
            missing -= 1
        self._position = position
        self._missing = 0
        self._bulk_bytes = -1
        return True

    def _read_bulk_size(self, start: int) -> int:
        """Read ``$<number>`` at ``start`` and return the number; -1 if it is incomplete, or on an error."""
        buffer = self._buffer
        end = self._line_end(b"\r", start, b"too big bulk count string")
        if end < 0 or end + 2 > len(buffer):
            return -1
        if buffer[start] != _DOLLAR:
            got = buffer[start : start + 1].translate(_LINE_ENDS_TO_SPACES)
            self._fail(b"expected '$', got '%b'" % got)
            return -1
        size = kernel.parse_int64(buffer[start + 1 : end])
        if size is None or not 0 <= size <= self.limits.max_bulk_bytes:
            self._fail(b"invalid bulk length")
            return -1
        if size > UNAUTHENTICATED_MAX_BULK_BYTES and not self.authenticated:
            self._fail(b"unauthenticated bulk length")
            return -1
        self._position = end + 2
        return size

    def _gather_big_bulk(self) -> bool:
        """Move bytes from the buffer to the large bulk string. When it is complete, read the other arguments.

        BytesIO returns its memory without a copy at the end. Each byte is thus copied once, and the value is in memory
        once.
        """
        gathered = self._big_bulk
        assert gathered is not None
        wanted = self._bulk_bytes + 2 - gathered.tell()
        position = self._position
        if position == 0 and len(self._buffer) <= wanted:
            taken = gathered.write(self._buffer)
        else:
            taken = gathered.write(memoryview(self._buffer)[position : position + wanted])
        self._position = position + taken
        if taken < wanted:
            return False
        gathered.truncate(self._bulk_bytes)
        self._arguments.append(gathered.getvalue())
        self._big_bulk = None
        self._bulk_bytes = -1
        self._missing -= 1
        return self._read_arguments()

    def _line_end(self, mark: bytes, start: int, too_big: bytes) -> int:
        """Return the position of ``mark``, which ends the line at ``start``, or -1. Fail if the line is too long."""
        buffer = self._buffer
        end = buffer.find(mark, start, start + MAX_LINE_BYTES + 1)
        if end >= 0 and b"\0" not in buffer[start:end]:
            return end
        if len(buffer) - start > MAX_LINE_BYTES:
            self._fail(too_big)
        return -1


_LINE_ENDS_TO_SPACES: Final = bytes.maketrans(b"\r\n", b"  ")


@final
class FastParser(RequestParser):
    """A faster RequestParser with the same results."""

    __slots__ = ()

    def feed(self, data: bytes) -> list[list[bytes]]:
        """Take ``data`` and return all requests that are complete now."""
        if self.pending or not self.authenticated:
            return self._feed_behind(data)
        requests: list[list[bytes]] = []
        taken: int = _scan(data, requests)
        self.is_exact = taken == len(data) > 0
        if taken < len(data) and data[taken] != _ASTERISK:
            taken += _scan_single_words(data[taken:], requests)
        if taken < len(data):
            requests += RequestParser.feed(self, data[taken:])  # The request is incomplete or unusual.
        return requests

    def _feed_behind(self, data: bytes) -> list[list[bytes]]:
        """Complete the pending request, then parse the rest like a new chunk."""
        requests: list[list[bytes]] = []
        if (request := self.next(data)) is not None:
            rest = self._take_unread()
            self.pending = False
            requests = [request, *(self.feed(rest) if self.authenticated else RequestParser.feed(self, rest))]
        self.is_exact = False
        return requests


def _scan_single_words(data: bytes, requests: list[list[bytes]]) -> int:
    """Append the inline requests of one bare word at the start, such as a health check's PING; return their size."""
    taken = 0
    for line in data.split(b"\r\n")[:-1]:
        if not line.isalnum() or len(line) >= MAX_LINE_BYTES:
            break
        requests.append([line])
        taken += len(line) + 2
    return taken


def split_inline(line: bytes) -> list[bytes] | None:
    r"""Split a line into words like a shell, up to the first NUL; return None if quotes are not balanced.

    In ``"…"`` the escapes are \n \r \t \b \a and \xHH; any other escaped byte stands for itself. In ``'…'`` the only
    escape is \'. A closing quote ends the word, and only a blank may follow.
    """
    if b"\0" in line:
        line = line[: line.index(b"\0")]
    if b'"' not in line and b"'" not in line and b"\v" not in line and b"\f" not in line:
        return line.split()
    match_word, unescape = _quoting()
    words = []
    position = 0
    while match := match_word(line, position):
        unquoted, double, single = match.groups()
        if double is not None:
            unquoted += unescape(double)
        elif single is not None:
            unquoted += single.replace(b"\\'", b"'")
        words.append(unquoted)
        position = match.end()
    return words if not line[position:].strip() else None


@functools.cache
def _quoting() -> tuple[Callable[[bytes, int], re.Match[bytes] | None], Callable[[bytes], bytes]]:
    """Return a function that matches a word and one that resolves escapes. Compiled at the first use, which is rare."""
    # A word is: blanks, bare bytes, perhaps one quoted part, the end of the word. VT and FF are blanks between words
    # only. Possessive quantifiers try nothing twice, so the time for a hostile line is proportional to its length.
    word = re.compile(
        rb"""\s*+(?!\Z)([^ \t\r\n"']*+)(?:"((?:[^"\\]++|\\.)*+)"|'((?:[^'\\]++|\\'|\\(?!'))*+)')?(?=\s|\Z)""", re.DOTALL
    )
    escape = re.compile(rb"\\(x[0-9a-fA-F]{2}|.)", re.DOTALL)
    meanings = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}

    def resolve(match: re.Match[bytes]) -> bytes:
        escaped = match[1]
        return bytes.fromhex(escaped[1:].decode()) if len(escaped) == 3 else meanings.get(escaped, escaped)

    return word.match, functools.partial(escape.sub, resolve)
