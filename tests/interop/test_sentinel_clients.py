"""Tests of clients that find the master through our Sentinels or HAProxy, before and after a failover."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
import redis.asyncio
import redis.asyncio.sentinel
import redis.sentinel

from tests.support import processes, real_servers
from tests.support.ports import lease_port
from tests.support.sentinels import LONG_DOWN_AFTER, NAME, SentinelGroup
from tests.support.waiting import PATIENCE, eventually

PASSWORD = "a-good-one"
WATCHER = (
    "watcher on >another-one allchannels +multi +slaveof +ping +exec +subscribe +config|rewrite +role +publish +info "
    "+client|setname +client|kill +script|kill"
)
"""The user of the Sentinels, with the permissions that docs/reference/sentinel.md names."""
PASSWORDS = {
    "node_directives": {"requirepass": PASSWORD, "masterauth": PASSWORD, "user": WATCHER},
    "sentinel_lines": [f"auth-pass {NAME} another-one", f"auth-user {NAME} watcher", LONG_DOWN_AFTER],
}


@pytest.fixture(params=["open", "passwords"])
def group(request: pytest.FixtureRequest) -> Iterator[SentinelGroup]:
    options = PASSWORDS if request.param == "passwords" else {"sentinel_lines": [LONG_DOWN_AFTER]}
    with SentinelGroup(sentinels=["ours"] * 3, nodes=["ours"] * 3, **options) as group:  # type: ignore[arg-type]
        yield group


def password_of(group: SentinelGroup) -> str | None:
    return str(group.master.directives["requirepass"]) if "requirepass" in group.master.directives else None


@pytest.mark.release(except_for=["passwords"])
def test_redis_py_follows_a_failover(group: SentinelGroup) -> None:
    addresses = [("127.0.0.1", sentinel.port) for sentinel in group.sentinels]
    password = password_of(group)
    finder = redis.sentinel.Sentinel(addresses, socket_timeout=PATIENCE, password=password)
    client = finder.master_for(NAME)
    client.set("key", "before")
    replicas = sorted(("127.0.0.1", node.port) for node in group.nodes[1:])
    eventually(lambda: sorted(finder.discover_slaves(NAME)) == replicas)
    eventually(lambda: finder.slave_for(NAME).get("key") == b"before")

    async def use_asyncio(value: str) -> bytes:
        async_finder = redis.asyncio.sentinel.Sentinel(addresses, socket_timeout=PATIENCE, password=password)
        async_client = async_finder.master_for(NAME)
        try:
            await async_client.set("other", value)
            return bytes(await async_client.get("other"))
        finally:
            await async_client.aclose()
            for sentinel in async_finder.sentinels:
                await sentinel.aclose()

    assert asyncio.run(use_asyncio("before")) == b"before"
    group.master.kill9()
    group.detect_failures()
    group.await_new_master(group.master)

    unreachable = (redis.ConnectionError, redis.TimeoutError, redis.ReadOnlyError)
    eventually(lambda: client.set("key", "after") and client.get("key") == b"after", ignore=unreachable)
    eventually(lambda: asyncio.run(use_asyncio("after")) == b"after", ignore=unreachable)


HAPROXY = """\
defaults
    mode tcp
    timeout connect 5s
    timeout client 1m
    timeout server 1m
    timeout check 5s
frontend redis-read
    bind 127.0.0.1:{read_port}
    default_backend redis-online
frontend redis-write
    bind 127.0.0.1:{write_port}
    default_backend redis-master
backend redis-online
    balance roundrobin
    option tcp-check
    {auth}
    tcp-check send PING\\r\\n
    tcp-check expect string +PONG
    tcp-check send QUIT\\r\\n
{servers}
backend redis-master
    balance first
    option tcp-check
    {auth}
    tcp-check send info\\ replication\\r\\n
    tcp-check expect string role:master
    tcp-check send QUIT\\r\\n
{servers}
"""


@pytest.mark.release(except_for=["open"])
def test_haproxy_follows_a_failover(group: SentinelGroup, tmp_path: Path) -> None:
    real_servers.require(real_servers.HAPROXY)
    password = password_of(group)
    reading, writing = lease_port(), lease_port()
    servers = "\n".join(f"    server redis-{node.port} {node.address} check inter 200ms" for node in group.nodes)
    auth = f"tcp-check send AUTH\\ {password}\\r\\n" if password else ""
    conf = tmp_path / "haproxy.cfg"
    conf.write_text(HAPROXY.format(read_port=reading.port, write_port=writing.port, servers=servers, auth=auth))
    proxy = processes.spawn(["haproxy", "-db", "-f", str(conf)], cwd=tmp_path, log=tmp_path / "log")
    try:

        def ask(port: int, *words: str) -> object:
            with redis.Redis(port=port, password=password, socket_timeout=PATIENCE) as client:
                return client.execute_command(*words)

        ignored = (redis.RedisError,)
        eventually(lambda: ask(writing.port, "SET", "key", "before"), ignore=ignored)
        eventually(lambda: ask(reading.port, "GET", "key") == b"before", ignore=ignored)
        group.master.kill9()
        group.detect_failures()
        group.await_new_master(group.master)

        eventually(
            lambda: ask(writing.port, "SET", "key", "after") and ask(reading.port, "GET", "key") == b"after",
            ignore=ignored,
        )
    finally:
        processes.end(proxy, grace=5.0)
        reading.release()
        writing.release()
