"""Tests of notify-keyspace-events: published classes, channels, and no work if no class is selected."""

from __future__ import annotations

import pytest

from cluster.store.keyspace.keyspace import Keyspace
from tests.support.sessions import HarnessClient, ServerHarness


def events(listener: HarnessClient) -> list[str]:
    """Return the new messages as ``channel payload``."""
    words = listener.read().split(b"\r\n")
    return [f"{words[at + 6].decode()} {words[at + 8].decode()}" for at in range(0, len(words) - 1, 9)]


def listen(bench: ServerHarness, classes: str) -> HarnessClient:
    listener = bench.connect()
    assert listener.ask("CONFIG", "SET", "notify-keyspace-events", classes) == b"+OK\r\n"
    listener.ask("PSUBSCRIBE", "__key*")
    return listener


def test_channels_name_the_database(bench: ServerHarness) -> None:
    listener, client = listen(bench, "KEA"), bench.connect()

    client.pipeline(("SELECT", 9), ("SET", "k", "v"))

    assert events(listener) == ["__keyspace@9__:k set", "__keyevent@9__:set k"]


@pytest.mark.parametrize(
    ("classes", "heard"),
    [
        ("E$", ["set k"]),
        ("Eg", ["expire k", "del k"]),
        ("El", ["lpush l"]),
        ("Em", ["keymiss k"]),
        ("En", ["new k", "new l"]),
        ("EA", ["set k", "expire k", "del k", "lpush l"]),
        ("EAmn", ["new k", "set k", "expire k", "del k", "keymiss k", "new l", "lpush l"]),
        ("E", []),
        ("A", []),
        ("Ex", []),
    ],
)
def test_only_the_classes_that_were_asked_for(bench: ServerHarness, classes: str, heard: list[str]) -> None:
    listener, client = listen(bench, classes), bench.connect()

    client.pipeline(*(("SET", "k", "v"), ("EXPIRE", "k", 100), ("DEL", "k"), ("GET", "k"), ("LPUSH", "l", "x")))

    assert events(listener) == [f"__keyevent@0__:{event}" for event in heard]


def test_expired_keys_are_announced_when_they_go(bench: ServerHarness) -> None:
    listener, client = listen(bench, "Kx"), bench.connect()
    client.ask("SET", "k", "v", "PX", 100_000)
    bench.server.keyspace.databases[0].set_expiry(b"k", 1)

    client.ask("GET", "k")

    assert events(listener) == ["__keyspace@0__:k expired"]


def test_a_client_hears_of_its_own_doings_before_the_reply(bench: ServerHarness) -> None:
    client = bench.connect()
    client.ask("CONFIG", "SET", "notify-keyspace-events", "E$")
    client.ask("HELLO", "3")
    client.ask("SUBSCRIBE", "__keyevent@0__:set")

    assert client.ask("SET", "k", "v") == b">3\r\n$7\r\nmessage\r\n$18\r\n__keyevent@0__:set\r\n$1\r\nk\r\n+OK\r\n"


def test_events_are_neither_replicated_nor_sent_to_the_cluster(
    bench: ServerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    listen(bench, "KEA")
    bench.server.keyspace.collects_effects = True
    replicated: list[tuple[int, list[bytes]]] = []
    monkeypatch.setattr(bench.server.event_loop, "replicate", replicated.extend)
    monkeypatch.setattr(
        bench.server.event_loop, "replicate_requests", lambda unit, _encoded=None: replicated.extend(unit)
    )

    bench.connect().ask("SET", "k", "v")

    assert replicated == [(0, [b"SET", b"k", b"v"])]


def test_nothing_is_called_unless_events_are_wanted(bench: ServerHarness) -> None:
    client, keyspace = bench.connect(), bench.server.keyspace

    def is_called() -> bool:
        return keyspace.notifier is not None

    assert not is_called()

    client.ask("CONFIG", "SET", "notify-keyspace-events", "KAn")
    assert is_called()
    assert all(database.announces_new for database in keyspace.databases)

    client.ask("CONFIG", "SET", "notify-keyspace-events", "")
    assert not is_called()
    assert not any(database.announces_new for database in keyspace.databases)


def test_new_is_said_of_keys_that_were_not_there() -> None:
    keyspace = Keyspace(1)
    (database,) = keyspace.databases
    heard: list[tuple[bytes, bytes]] = []
    keyspace.notifier = lambda _class, event, key, _index: heard.append((event, key))
    database.announce_new(True)

    database.put(b"a", b"1")
    database.put(b"a", b"2")
    database.put(b"b", b"1")
    database.set_expiry(b"b", 1)
    keyspace.now_ms = 2
    database.put(b"b", b"1")

    assert heard == [(b"new", b"a"), (b"new", b"b"), (b"expired", b"b"), (b"new", b"b")]


@pytest.mark.parametrize("name", ["__keyevent@0__:set", "__keyspace@0__:k", "*:k", "_?keyspace*", "\\__keyspace@*"])
def test_a_new_subscriber_gets_an_event_that_nobody_heard_before(bench: ServerHarness, name: str) -> None:
    listener, client = bench.connect(), bench.connect()
    client.ask("CONFIG", "SET", "notify-keyspace-events", "KEA")
    listener.ask("SUBSCRIBE", "other")
    client.ask("SET", "k", "v")

    listener.ask("PSUBSCRIBE" if "*" in name else "SUBSCRIBE", name)
    client.pipeline(("SELECT", 1), ("SET", "x", "v"), ("SELECT", 0), ("SET", "k", "v"), ("SET", "k", "v"))

    assert listener.read().count(b"@0__:") == 2


@pytest.mark.parametrize("earlier", ["news", None])
@pytest.mark.parametrize("pattern", ["__keyspace@0__:*", "__keyevent@0__:set"])
def test_a_new_subscriber_hears_an_event_that_nobody_heard_before(
    bench: ServerHarness, client: HarnessClient, earlier: str | None, pattern: str
) -> None:
    listener = bench.connect()
    client.ask("CONFIG", "SET", "notify-keyspace-events", "KEA")
    if earlier is not None:
        listener.ask("SUBSCRIBE", earlier)
    client.pipeline(*[("SET", "k", "v")] * 3)
    assert bench.server.keyspace.silent_events == {b"set": 0}

    listener.ask("PSUBSCRIBE", pattern)
    client.ask("SET", "k", "v")

    assert len(events(listener)) == 1
