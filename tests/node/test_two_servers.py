"""Tests of two servers in one process. Commands to one must not affect the other."""

from __future__ import annotations

import pytest

from tests.support.sessions import HarnessClient, ServerHarness

SOURCES = [
    ("hash", "HSET", ["f", "v"], "listpack", "hashtable"),
    ("set", "SADD", ["1", "2"], "intset", "hashtable"),
    ("zset", "ZADD", ["1", "m"], "listpack", "skiplist"),
]


def _payload(reply: bytes) -> bytes:
    return reply.split(b"\r\n", 1)[1][:-2]


@pytest.mark.parametrize(("key", "command", "words", "compact", "big"), SOURCES)
def test_each_server_encodes_what_it_loads_as_its_own_settings_say(
    key: str, command: str, words: list[str], compact: str, big: str
) -> None:
    limits = {"hash_max_listpack_entries": 0, "set_max_intset_entries": 0, "zset_max_listpack_entries": 0}
    with ServerHarness() as first, ServerHarness(**limits) as second:
        one, two = first.connect(), second.connect()
        one.ask(command, key, *words)
        payload = _payload(one.ask("DUMP", key))
        for client, encoding in ((one, compact), (two, big)):
            assert client.ask("RESTORE", "copy", "0", payload) == b"+OK\r\n"
            assert client.ask("OBJECT", "ENCODING", "copy") == b"$%d\r\n%b\r\n" % (len(encoding), encoding.encode())


def test_each_server_cuts_its_lists_into_nodes_of_its_own_size() -> None:
    with ServerHarness(list_max_listpack_size=1) as first, ServerHarness(list_max_listpack_size=100) as second:
        counts = []
        for bench in (first, second):
            client = bench.connect()
            client.ask("RPUSH", "l", "a", "b", "c")
            counts.append(_payload(client.ask("DUMP", "l"))[1])
        assert counts == [3, 1]


def test_each_server_counts_its_own_commands_and_has_its_own_names() -> None:
    with ServerHarness() as first, ServerHarness() as second:
        second.server.commands.rename(b"get", b"fetch")
        one, two = first.connect(), second.connect()
        assert one.ask("GET", "k") == b"$-1\r\n"
        assert two.ask("GET", "k").startswith(b"-ERR unknown command")
        assert two.ask("FETCH", "k") == b"$-1\r\n"
        assert _calls(one) == _calls(two) == 1


def _calls(client: HarnessClient) -> int:
    answer = client.ask("INFO", "commandstats")
    return int(answer.split(b"cmdstat_get:calls=")[1].split(b",")[0])
