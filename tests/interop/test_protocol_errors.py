"""Comparison of protocol errors with a real redis-server. The replies must be equal, and so must be the connection's
end.

The rows are requests that hiredis alone would parse differently from Redis. No test waits for a fixed time to see that
no more bytes come. Instead, another connection sends many requests and waits for their replies.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.base.resp.parser import FastParser, ParserLimits
from tests.support.servers import OurNode, RealRedis, Server
from tests.support.waiting import eventually
from tests.support.wire import RawConnection, encode

pytestmark = pytest.mark.real_redis

PASSWORD = "sesame"
PING = encode("PING")
SENTINEL = encode("ECHO", "the sentinel")
SETTLING_ROUNDS = 40  # Requests on the other connection. This is more than the reads that any row needs.


@attrs.frozen
class Outcome:
    """The results for a client: the answer to each chunk and to a final request, and whether the server closed."""

    answers: list[bytes]
    closed: bool
    sentinel: bytes = b""


class Pair:
    """One server with two connections. The second one shows when the server has processed the first one's row."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self._other = server.raw()

    def close(self) -> None:
        self._other.close()

    def exchange(self, *chunks: bytes) -> Outcome:
        answers = []
        with self.server.raw() as connection:
            for chunk in chunks:
                answer, closed = self._ask(connection, chunk)
                answers.append(answer)
                if closed:
                    return Outcome(answers, closed=True)
            answer, closed = self._ask(connection, SENTINEL)
            return Outcome(answers, closed=closed, sentinel=answer)

    def _ask(self, connection: RawConnection, data: bytes) -> tuple[bytes, bool]:
        """Send ``data``. Return the answers when it is processed, and whether the server has closed the connection."""
        connection.sock.settimeout(10)
        try:
            connection.sendall(data)
        except (ConnectionResetError, BrokenPipeError):
            pass  # The server closed the connection early. Its answers can still be read.
        for _ in range(SETTLING_ROUNDS):
            self._other.ask("PING")
        connection.sock.setblocking(False)
        answer = b""
        try:
            while chunk := connection.recv():
                answer += chunk
        except BlockingIOError:
            return answer, False
        except ConnectionResetError:
            pass
        return answer, True


def pairs(server: Server) -> Iterator[Pair]:
    with server:
        pair = Pair(server)
        yield pair
        pair.close()


@pytest.fixture(scope="module")
def real_one() -> Iterator[Pair]:
    yield from pairs(RealRedis())


@pytest.fixture(scope="module")
def our_one() -> Iterator[Pair]:
    yield from pairs(OurNode())


@pytest.fixture(scope="module")
def real_one_locked() -> Iterator[Pair]:
    yield from pairs(RealRedis(requirepass=PASSWORD))


@pytest.fixture(scope="module")
def our_one_locked() -> Iterator[Pair]:
    yield from pairs(OurNode(requirepass=PASSWORD))


ROWS: Mapping[str, bytes] = {
    "inline CRLF": b"PING\r\n",
    "inline LF": b"PING\n",
    "inline with quotes": b'SET k "a b\\x41"\r\nGET k\r\n',
    "empty line": b"\r\n",
    "empty lines": b"\n \r\n\r\n\t\n" * 100,
    **{f"array of {count}": b"*%d\r\n" % count for count in (0, -1, -10)},
    "double quote open": b'SET k "a\r\n',
    "single quote open": b"SET k 'a\r\n",
    "quote closed inside a word": b'SET k "a"b\r\n',
    **{
        f"top-level {line.decode()}": line + b"\r\n"
        for line in (b"+OK", b":1", b"-x", b"$4", b"_", b"#t", b"%1", b"~1", b">1", b"=8", b",1.5", b"(1", b"!5", b"|1")
    },
    **{
        f"argument {item!r}": b"*2\r\n$4\r\nECHO\r\n" + item
        for item in (
            *(b"+PING\r\n", b":5\r\n", b"#t\r\n", b"_\r\n", b"*1\r\n$1\r\na\r\n", b"%1\r\n+a\r\n:1\r\n"),
            *(b"~1\r\n", b">1\r\n"),
            *(b"=8\r\ntxt:PING\r\n", b"a\r\n", b"\r\n", b"\n\r\n", b"\xff\r\n", b" $1\r\na\r\n", b"-x\r\n"),
            b"%1\r\n*0\r\n",
        )
    },
    "first argument a status": b"*1\r\n+PING\r\n",
    **{
        f"bulk length {size.decode()!r}": b"*1\r\n$%b\r\nPING\r\n" % size
        for size in (
            *(b"-1", b"-5", b"abc", b"", b"+4", b"04", b"00", b"-0", b" 4", b"4 ", b"4\n", b"0x4"),
            *(b"536870913", b"1" * 21),
            *(b"9223372036854775807", b"9223372036854775808", b"18446744073709551620"),
        )
    },
    **{
        f"multibulk length {count.decode()!r}": b"*%b\r\n$4\r\nPING\r\n" % count
        for count in (
            *(b"abc", b"", b"+1", b"01", b"00", b"-0", b"-", b" 1", b"1 ", b"1\n", b"2147483648"),
            b"-9223372036854775809",
            *(b"9223372036854775808", b"-01", b"1" * 21, b"-9223372036854775808"),
        )
    },
    "greatest bulk length": b"*1\r\n$536870912\r\n",
    "greatest multibulk length": b"*2147483647\r\n",
    "two thousand million arguments": b"*2000000000\r\n",
    "two thousand million arguments, begun": b"*2000000000\r\n$4\r\nPING\r\n",
    "inline too long": b"a" * 65537,
    "inline just not too long": b"a" * 65535 + b"\r\n",
    "count too long": b"*" + b"1" * 65536,
    "count just not too long": b"*" + b"1" * 65535 + b"\r\n",
    "size too long": b"*1\r\n$" + b"1" * 65536,
    "size just not too long": b"*1\r\n$" + b"1" * 65535 + b"\r\n",
    "HTTP POST": PING + b"POST / HTTP/1.1\r\n" + PING,
    "HTTP Host": b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
    "HTTP POST as an array": encode("post", "/"),
    "bulk not followed by CRLF": b"*2\r\n$4\r\nECHOab$2\r\nhi\n\r",
    "size too small": b"*2\r\n$4\r\nECHO\r\n$2\r\nhello\r\n",
    "header ended by CR and something": b"*1\rX$4\rYPING\r\n",
    "header ended by LF": b"*1\n$4\nPING\n",
    "NUL in an inline line": b"PING\0\r\n",
    "NUL in a count": b"*1\0\r\n",
    "NUL in a size": b"*1\r\n$4\0\r\nPING\r\n",
    "NUL in an argument": encode("ECHO", b"a\0b"),
    "NUL in an unknown command": encode(b"no\0where", b"a\0b", "c"),
    "arrays nested 1024 deep": b"*1\r\n" * 1024,
    "requests before an error": PING * 3 + b"*1\r\n$x\r\n" + PING,
    "a request after empty ones": b"\r\n*0\r\n*-1\r\n\n" + PING,
    "vertical tabs": b'"PING"\v"a"\f\r\n\vPING\r\nPING\va\r\n',
}

LOCKED_ROWS: Mapping[str, bytes] = {
    "eleven arguments": b"*11\r\n",
    "ten arguments": b"*10\r\n" + b"$1\r\na\r\n" * 10,
    "too many arguments": b"*2147483648\r\n",
    "a long argument": b"*2\r\n$4\r\nECHO\r\n$16385\r\n",
    "a just not long argument": b"*2\r\n$4\r\nECHO\r\n$16384\r\n" + b"x" * 16384 + b"\r\n",
    "too long an argument": b"*1\r\n$536870913\r\n",
    "inline with twelve arguments": b"a " * 12 + b"\r\n",
    "AUTH, then eleven arguments": encode("AUTH", PASSWORD) + encode("MSET", *["a"] * 10) + PING,
    "AUTH refused, then eleven arguments": encode("AUTH", "wrong") + encode("MSET", *["a"] * 10) + PING,
    "AUTH, then a long argument": encode("AUTH", PASSWORD) + encode("ECHO", "x" * 16385),
    "RESET, then eleven arguments": encode("AUTH", PASSWORD) + encode("RESET") + encode("MSET", *["a"] * 10) + PING,
}


@pytest.mark.parametrize("data", ROWS.values(), ids=ROWS)
def test_a_real_server_closes_where_our_parser_says_so(real_one: Pair, data: bytes) -> None:
    parser = FastParser(ParserLimits())
    requests = parser.feed(data) + parser.feed(SENTINEL)
    http = any(request[0].lower() in (b"post", b"host:") for request in requests)

    outcome = real_one.exchange(data)

    assert outcome.closed == (parser.error is not None or http)
    if parser.error is not None:
        answer = b"".join([*outcome.answers, outcome.sentinel])
        assert answer.endswith(b"-ERR Protocol error: %b\r\n" % parser.error.message)


@pytest.mark.parametrize("data", ROWS.values(), ids=ROWS)
def test_the_same_answer_and_the_same_end(real_one: Pair, our_one: Pair, data: bytes) -> None:
    assert our_one.exchange(data) == real_one.exchange(data)


@pytest.mark.parametrize("data", ROWS.values(), ids=ROWS)
@pytest.mark.slow
def test_the_same_in_two_pieces(real_one: Pair, our_one: Pair, data: bytes) -> None:
    pieces = data[: len(data) // 2], data[len(data) // 2 :]

    assert our_one.exchange(*pieces) == real_one.exchange(*pieces)


@pytest.mark.parametrize("data", LOCKED_ROWS.values(), ids=LOCKED_ROWS)
def test_the_same_before_authentication(real_one_locked: Pair, our_one_locked: Pair, data: bytes) -> None:
    assert our_one_locked.exchange(data) == real_one_locked.exchange(data)


@pytest.mark.xfail(reason="an authenticated client's chunk is parsed as a whole, before RESET in it lowers the limits")
def test_reset_lowers_the_limits_of_what_follows_in_the_same_chunk(real_one_locked: Pair, our_one_locked: Pair) -> None:
    chunks = encode("AUTH", PASSWORD), encode("RESET") + encode("MSET", *["a"] * 10) + PING

    assert our_one_locked.exchange(*chunks) == real_one_locked.exchange(*chunks)


def test_http_is_noted_in_the_log(our_one: Pair) -> None:
    our_one.exchange(b"POST / HTTP/1.1\r\n")

    eventually(lambda: "Possible SECURITY ATTACK detected" in our_one.server.log_text())


# Commands with a fixed answer, and many bytes that are no command.
tokens = st.sampled_from(
    [
        *(b"*1\r\n", b"*2\r\n", b"*3\r\n", b"*0\r\n", b"*-1\r\n", b"*", b"$", b"\r\n", b"\r", b"\n", b"\0"),
        *(b" ", b"'", b'"'),
        *(b"$0\r\n", b"$1\r\n", b"$4\r\n", b"$-1\r\n", b"$01\r\n", b"+", b"-", b":", b"_", b"#t", b"%1", b"\\"),
        b"\\x41",
        *(b"$4\r\nPING\r\n", b"$4\r\nECHO\r\n", b"$1\r\nk\r\n", b"a", b"1", b"\xff", b"\v", b"PING\r\n", b"ECHO a\n"),
        *(PING, encode("ECHO", "a"), encode("no", "such", "thing"), encode("SET", "k", "v"), encode("GET", "k")),
    ]
)


@given(st.lists(st.lists(tokens, min_size=1, max_size=10).map(b"".join), min_size=1, max_size=3))
def test_any_bytes_in_any_pieces(real_one: Pair, our_one: Pair, chunks: list[bytes]) -> None:
    assert our_one.exchange(*chunks) == real_one.exchange(*chunks)


def test_a_value_bigger_than_every_buffer_in_pieces(real_one: Pair, our_one: Pair) -> None:
    data = encode("SET", "big", "x" * 300_000) + encode("STRLEN", "big") + encode("DEL", "big")
    edges = [0, 20, 21, 100_000, 299_000, len(data) - 30, len(data)]
    chunks = [data[start:end] for start, end in itertools.pairwise(edges)]

    assert our_one.exchange(*chunks) == real_one.exchange(*chunks)
    assert b"".join(our_one.exchange(*chunks).answers) == b"+OK\r\n:300000\r\n:1\r\n"
