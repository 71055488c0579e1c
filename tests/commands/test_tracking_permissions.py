"""Tests that invalidations name only permitted keys, and that this leaves no client-side cache stale."""

from __future__ import annotations

import pytest

from tests.commands.test_tracking import OK, invalidated, tracking_client
from tests.support.sessions import HarnessClient, ServerHarness

both_modes = pytest.mark.parametrize("mode", [(), ("BCAST",)], ids=["default", "bcast"])


def log_in(bench: ServerHarness, name: str, *rules: str) -> HarnessClient:
    client = bench.connect()
    assert client.ask("ACL", "SETUSER", name, "on", ">secret", "+@all", *rules) == OK
    assert client.ask("HELLO", "3", "AUTH", name, "secret").startswith(b"%")
    return client


def change(bench: ServerHarness, *keys: str, database: int = 0) -> None:
    writer = bench.connect()
    assert writer.ask("SELECT", database) == OK
    assert writer.ask("MSET", *[word for key in keys for word in (key, "1")]) == OK
    bench.server.tracking.broadcast()


@pytest.mark.parametrize("options", [(), ("NOLOOP",)])
def test_a_broadcast_names_only_readable_keys(bench: ServerHarness, options: tuple[str, ...]) -> None:
    clients = [log_in(bench, "alice", "~a", "%W~b", "(%R~c +get)"), log_in(bench, "bob"), log_in(bench, "root", "~*")]
    for client in clients:
        assert client.ask("CLIENT", "TRACKING", "ON", "BCAST", *options) == OK

    change(bench, "a", "b", "c", "d")

    assert [client.read() for client in clients] == [invalidated("a", "c"), b"", invalidated("a", "b", "c", "d")]


def test_a_broadcast_names_only_keys_of_permitted_databases() -> None:
    with ServerHarness(compatible_with="valkey-9.1") as bench:
        client = log_in(bench, "alice", "~*", "db=0")
        client.ask("CLIENT", "TRACKING", "ON", "BCAST")

        change(bench, "other", database=1)
        change(bench, "own")

        assert client.read() == invalidated("own")


def test_a_redirect_does_not_lend_the_permissions_of_its_target(bench: ServerHarness) -> None:
    client, target = log_in(bench, "alice", "~a"), log_in(bench, "root", "~*")
    client.ask("CLIENT", "TRACKING", "ON", "BCAST", "REDIRECT", int(target.ask("CLIENT", "ID")[1:]))

    change(bench, "a", "b")

    assert target.read() == invalidated("a")


@both_modes
def test_a_target_without_permission_is_told_to_drop_all_keys(bench: ServerHarness, mode: tuple[str, ...]) -> None:
    target = log_in(bench, "alice", "~a")
    tracking_client(bench, *mode, "REDIRECT", str(int(target.ask("CLIENT", "ID")[1:]))).ask("MGET", "a", "b")

    change(bench, "a")
    change(bench, "b")

    assert target.read() == invalidated("a") + invalidated()


@both_modes
def test_only_a_lost_permission_invalidates_the_whole_cache(bench: ServerHarness, mode: tuple[str, ...]) -> None:
    client, admin = log_in(bench, "alice", "~a", "~b"), bench.connect()
    client.ask("CLIENT", "TRACKING", "ON", *mode)
    client.ask("MGET", "a", "b")

    admin.ask("ACL", "SETUSER", "alice", "~c", ">another")
    assert client.read() == b""
    admin.ask("ACL", "SETUSER", "alice", "resetkeys", "~a")
    assert client.read() == invalidated()
    change(bench, "a", "b")
    assert client.read() == invalidated("a")


@both_modes
def test_the_next_user_of_a_connection_gets_no_names_of_the_last(bench: ServerHarness, mode: tuple[str, ...]) -> None:
    log_in(bench, "alice", "~a")
    client = tracking_client(bench, *mode)
    client.ask("GET", "b")

    assert client.ask("AUTH", "alice", "secret") == OK + invalidated()
    change(bench, "b")
    assert client.read() == b""


def test_the_cached_length_of_a_write_only_key_is_invalidated(bench: ServerHarness) -> None:
    client = log_in(bench, "alice", "%W~a")
    client.ask("CLIENT", "TRACKING", "ON")
    assert client.ask("STRLEN", "a") == b":0\r\n"

    change(bench, "a")

    assert client.read() == invalidated("a")


def test_a_null_invalidation_uses_the_protocol_of_the_redirect_target(bench: ServerHarness) -> None:
    client, target = log_in(bench, "alice", "~a", "~b"), bench.connect()
    client.ask("CLIENT", "TRACKING", "ON", "REDIRECT", int(target.ask("CLIENT", "ID")[1:]))
    target.ask("SUBSCRIBE", "__redis__:invalidate")

    bench.connect().ask("ACL", "SETUSER", "alice", "resetkeys", "~a")
    assert target.read().endswith(b"invalidate\r\n$-1\r\n")
    client.ask("ACL", "SETUSER", "alice", "resetkeys")
    assert target.read().endswith(b"invalidate\r\n$-1\r\n")
