"""Comparison of the newer compatibility modes with Redis 8.0 and Valkey 9.1: random requests, scripts and stories.

The requests are those of the comparisons with Redis 7.0. docs/reference/compatibility-modes.md lists the main
differences.
"""

from __future__ import annotations

import re
from pathlib import Path
from random import Random, randrange

import pytest
from hypothesis import settings

from cluster.base.compat.table import REDIS_7_0, REDIS_8_0, VALKEY_9_1
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.registry import load_command_table
from tests.support.differential import scenario
from tests.support.differential.grammar_pair import GrammarPair, run_step
from tests.support.differential.pair import CONNECTIONS
from tests.support.differential.scripts import CORPUS
from tests.support.differential.servers import BothServers
from tests.support.differential.vocabulary import Request

pytestmark = pytest.mark.newer_servers

_LONG_DOUBLE = re.compile(rb"(?:\$\d+\r\n|,)(-?(?=[\d.]{17})\d+\.\d+(?:e[+-]\d+)?|-?\d{19,})(?=\r\n)")
_WAYS = ("plain", "plain", "script", "transaction", "keys", "permission")
_TABLE = load_command_table(REDIS_7_0)
_LEFT_OUT = re.compile(
    rb"""
    script\ help | module\ list | client\ setname\ \0 | z.*\ (0x1p3|\ 1)
    | (sadd\ \S* | smove\ \S*\ \S*) \ .*[^-\d\ ]    # A union of such sets has a random order.
    | lset\ \S*\ -?\d{19}                            # The real servers cut the index to 32 bits.
    | b[lrz].*\ 0\b(?!\.) | xread.*\ block\ 0\b        # These could wait for ever.
    """,
    re.VERBOSE,
)
_STRING_ENCODING = re.compile(rb"\$\d\r\n(int|embstr)\r\n")
_INACTIVE = re.compile(rb"(?<=inactive\r\n):\d+")
_HINCRBYFLOAT_EFFECT = re.compile(
    rb"^\*7\r\n\$6\r\nHSETEX(.*?)\$7\r\nKEEPTTL\r\n\$6\r\nFIELDS\r\n\$1\r\n1\r\n", re.DOTALL
)
_STEP_LEFT_OUT = re.compile(
    r"^\w+: (HELLO|DUMP|FUNCTION DUMP|MODULE LIST|DEBUG DICT|\w+ DOCTOR|\w+ HELP).*", re.MULTILINE
)


def collate_alike(both: BothServers) -> None:
    """Give both servers one locale for SORT ALPHA. The node starts with the machine's, the real server with C."""
    for server in both.servers:
        server.call("CONFIG", "SET", "locale-collate", "C")


class CompatModePair(GrammarPair):
    """Two servers, compared except for their known differences."""

    def connect(self) -> None:
        collate_alike(self)
        super().connect()

    def may_ask(self, request: Request) -> bool:
        if _LEFT_OUT.match(b" ".join(request).lower()):
            return False
        row = _TABLE.resolve(list(request))
        if self.cluster and self.compat_mode == VALKEY_9_1 and row is not None and row.accepts(len(request)):
            # After one call with keys of two slots, Valkey 9.1.2 refuses all further calls of scripts.
            if not all(key.startswith(b"{t}") for key in keys_of(row, list(request))):
                return False
        return super().may_ask(request)

    def assert_same_reply(self, connection: int, request: Request, *, about: tuple[Request, ...] = ()) -> bytes:
        if self.compat_mode == VALKEY_9_1:  # Its Lua has another order in the tables that stand for maps and sets.
            request = tuple(word.replace(b"setresp(3)", b"setresp(2)") for word in request)
        return super().assert_same_reply(connection, request, about=about)

    def _end_of_stream(self, side: object) -> list[bytes]:
        """Return the stream with HSET for HINCRBYFLOAT, which Redis 7.0 can run, and in upper case."""
        return [
            _HINCRBYFLOAT_EFFECT.sub(rb"*4\r\n$4\r\nHSET\1", command).upper()
            for command in super()._end_of_stream(side)
        ]

    def questions_about(self, key: bytes) -> list[Request]:
        *questions, digest = super().questions_about(key)
        is_sorted_set = self.sides[0].observer.ask(b"TYPE", key) == b"+zset\r\n"
        return [*questions, (b"ZRANGE", key, b"0", b"-1", b"WITHSCORES") if is_sorted_set else digest]

    def same(self, what: str, ours: object, theirs: object) -> None:
        super().same(what, self._comparable(ours), self._comparable(theirs))

    def _comparable(self, reply: object) -> object:
        if not isinstance(reply, bytes):
            return reply
        if self.compat_mode == VALKEY_9_1:  # It does not encode the numbers that scripts store.
            reply = _STRING_ENCODING.sub(b"<short string>", reply)
        # Several texts of 16 or 17 digits stand for the same double.
        reply = _LONG_DOUBLE.sub(lambda found: found[0][:1] + float(found[1]).hex().encode(), reply)
        return _INACTIVE.sub(b"<idle>", reply)


@pytest.fixture(scope="module", params=[REDIS_8_0, VALKEY_9_1])
def compat_mode(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.mark.hypothesis
@pytest.mark.parametrize("cluster", [False, True], ids=["followed", "cluster"])
def test_random_requests_have_the_same_effect(compat_mode: str, cluster: bool) -> None:
    """The profile of Hypothesis gives the number of runs, and says whether they are new ones each time."""
    first = 0 if settings().derandomize else randrange(1 << 32)
    with CompatModePair(cluster=cluster, compat_mode=compat_mode) as pair:
        for seed in range(first, first + settings().max_examples // 2):
            random = Random(2 * seed + cluster)
            pair.begin()
            for _step in range(20):
                run_step(pair, random, random.randrange(CONNECTIONS), random.choice(_WAYS))
            pair.compare_state()


def test_scripts_are_answered_alike(compat_mode: str) -> None:
    with CompatModePair(compat_mode=compat_mode) as pair:
        for body in CORPUS:
            if "REDIS_VERSION" not in body:  # The real server may be a later patch release.
                pair.assert_same_reply(0, (b"EVAL", body.encode("latin-1"), b"0"))
        for body in ("{server == redis, server.SERVER_NAME, server.call('PING')}", "type(os.clock())", "os.time()"):
            pair.assert_same_reply(0, (b"EVAL", b"return " + body.encode(), b"0"))
        for call in (
            b"server.register_function('f', function() return server.call('PING') end)",
            b"redis.register_function()",
        ):
            pair.assert_same_reply(0, (b"FUNCTION", b"LOAD", b"#!lua name=lib\n" + call))
            pair.assert_same_reply(0, (b"FCALL", b"f", b"0"))


def test_rare_calls_are_answered_alike(compat_mode: str) -> None:
    text = Path(scenario.__file__).with_name("stories_calls.txt").read_text()
    with scenario.Stage(compat_mode=compat_mode) as stage:
        collate_alike(stage)
        for story in scenario.stories(_STEP_LEFT_OUT.sub("", text)).values():
            stage.check(story)


_CHANGED_STORIES = """
# HELLO applies only its last options, and none if one is invalid
hide (?s)server.*
a: HELLO 2 AUTH nobody x AUTH default x SETNAME one SETNAME two
a: HELLO 2 SETNAME three SETNAME 'not valid'
a: HELLO 2 SETNAME four AUTH nobody x
a: CLIENT GETNAME

# The time stands still in a script
a: EVAL "local first = redis.call('TIME') for i = 1, 9999 do end return first[2] == redis.call('TIME')[2]" 0

# A blocked client loses its permission
x: ACL SETUSER u on nopass +@all ~l
a: AUTH u x
a: BLPOP l 0
x: ACL SETUSER u resetkeys
x: RPUSH l 1
x: LLEN l

# Tracking follows the keys that a script reads
a3: CLIENT TRACKING ON
a3: EVAL "return redis.call('GET', 'read')" 1 declared
x: SET declared 1
x: SET read 1
a3: EVAL_RO "return redis.call('GET', 'read')" 1 declared
x: SET declared 2
x: SET read 2

# Messages to oneself follow the reply
x: CONFIG SET notify-keyspace-events Kl$
a3: PSUBSCRIBE *
a3: SET k 1
a3: PUBLISH news 1
a3: EVAL "redis.call('PUBLISH', 'news', 2) return 'done'" 0
a3: BLPOP l 0
x: RPUSH l 1
x: CONFIG SET notify-keyspace-events ''
b3: MULTI
b3: SUBSCRIBE news
b3: PUBLISH news 3
b3: PING
b3: EXEC
b3: DEBUG PROTOCOL push

# A blocked command counts when its wait ends
hide (?s)# Commandstats.*?(?=cmdstat_blpop|\\Z)|(?<=failed_calls=\\d).*|usec(_per_call)?=[\\d.]+
x: ACL SETUSER v on nopass +@all ~l
a: AUTH v x
a: BLPOP l 0
x: INFO commandstats
x: RPUSH l 1
x: INFO commandstats
a: BLPOP l 0
x: ACL SETUSER v resetkeys
x: RPUSH l 1
x: INFO commandstats
"""


def test_behaviour_that_changed_after_redis_7_0(compat_mode: str) -> None:
    with scenario.Stage(compat_mode=compat_mode) as stage:
        for story in scenario.stories(_CHANGED_STORIES).values():
            stage.check(story)
