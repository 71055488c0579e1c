"""Tests of listening sockets: options, CONFIG SET bind, the file of the Unix socket."""

from __future__ import annotations

import select
import socket
import stat
import sys
from pathlib import Path

import pytest

from cluster.base.settings import Settings
from cluster.node.clients.listening import (
    PausedListener,
    clean_up_after_failure,
    listen_at_start,
    listen_on_tcp,
    remove_unix_socket,
)
from cluster.node.monitoring.log import Log
from tests.support.ports import lease_port
from tests.support.sessions import ServerHarness


def is_allowed(mark: int) -> bool:
    """Return whether this process may mark sockets."""
    with socket.socket() as sock:
        try:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
        except OSError:
            return False
        return True


@pytest.mark.linux
@pytest.mark.parametrize("mark", [0, 7])
def test_listeners_are_marked_where_that_is_allowed_and_open_in_any_case(mark: int) -> None:
    lease = lease_port()
    settings = Settings(bind=["127.0.0.1"], port=lease.port, socket_mark_id=mark)
    try:
        listeners = listen_on_tcp(settings, Log(settings))
        assert listeners is not None
        (listener,) = listeners
        with listener:
            seen = listener.getsockopt(socket.SOL_SOCKET, socket.SO_MARK)
    finally:
        lease.release()

    assert seen == (mark if is_allowed(7) else 0)


def test_a_bind_that_fails_leaves_the_server_where_it_was(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    with ServerHarness(bind=["localhost"], port=port, set_proc_title=False) as bench:
        server = bench.server
        for sock in listen_on_tcp(server.settings, server.log) or ():
            server.reactor.acceptor.listen(sock)
        client = bench.connect()

        def no_resolver(*_arguments: object, **_more: object) -> None:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

        # The name that was used at the start cannot be resolved any more.
        with monkeypatch.context() as patch:
            patch.setattr(
                socket,
                "getaddrinfo",
                lambda host, *rest, resolve=socket.getaddrinfo, **more: (
                    resolve(host, *rest, **more) if host[:1].isdigit() else no_resolver()
                ),
            )
            reply = client.ask("CONFIG", "SET", "bind", "redis-0..svc")

        assert reply == (
            b"-ERR CONFIG SET failed (possibly related to argument 'bind') - Failed to bind to specified addresses.\r\n"
        )
        assert client.ask("CONFIG", "GET", "bind") == b"*2\r\n$4\r\nbind\r\n$9\r\nlocalhost\r\n"
        socket.create_connection(("127.0.0.1", port), 5).close()


def test_the_unix_socket_takes_the_place_of_a_stale_one_and_goes_with_the_server(short_tmp_path: Path) -> None:
    path = short_tmp_path / "redis.sock"
    with socket.socket(socket.AF_UNIX) as earlier:
        earlier.bind(str(path))
    settings = Settings(port=0, unixsocket=str(path), unixsocketperm=0o700, logfile=str(short_tmp_path / "log"))
    log = Log(settings)

    listeners = listen_at_start(settings, log)
    assert listeners is not None
    (listener,) = listeners
    with listener, socket.socket(socket.AF_UNIX) as client:
        client.connect(str(path))
        assert stat.S_IMODE(path.stat().st_mode) == 0o700
    remove_unix_socket(settings, log)
    assert not path.exists()
    remove_unix_socket(settings, log)

    said = [
        line.partition(" * ")[2] or line.partition(" # ")[2] for line in Path(settings.logfile).read_text().splitlines()
    ]
    assert said == [
        "Removing the unix socket file.",
        "Removing the unix socket file.",
        "Error removing the unix socket file: No such file or directory",
    ]


@pytest.mark.parametrize(
    ("path", "reason"),
    [
        ("no/such/folder/redis.sock", "bind: No such file or directory"),
        ("x" * 108, f"unix socket path too long (108), must be under {108 if sys.platform == 'linux' else 104}"),
    ],
)
def test_a_unix_socket_that_cannot_be_had_is_told_with_the_reason(path: str, reason: str, tmp_path: Path) -> None:
    settings = Settings(port=0, unixsocket=path, logfile=str(tmp_path / "log"))
    assert listen_at_start(settings, Log(settings)) is None
    assert Path(settings.logfile).read_text().endswith(f" # Failed opening Unix socket: {reason}\n")


def test_a_failed_server_leaves_the_socket_file_of_a_later_one(short_tmp_path: Path) -> None:
    path = short_tmp_path / "redis.sock"
    settings = Settings(port=0, unixsocket=str(path), logfile=str(short_tmp_path / "log"))
    failed, later = (listen_at_start(settings, Log(settings)) for _ in range(2))
    assert failed and later

    with failed[0], later[0], socket.socket(socket.AF_UNIX) as client:
        clean_up_after_failure(failed, settings)
        client.connect(str(path))
        clean_up_after_failure(later, settings)
        assert not path.exists()


@pytest.mark.linux
@pytest.mark.parametrize("directive", ["port", "tls_port", "cluster_plain_port"])
@pytest.mark.parametrize("was_paused", [False, True])
def test_tcp_nodelay_and_keepalive_apply_to_a_connection_made_before_the_node_serves(directive, was_paused):
    lease = lease_port()
    settings = Settings(**{"bind": ["127.0.0.1"], "port": 0, "tcp_keepalive": 77, directive: lease.port})
    (listener,) = listen_at_start(settings, Log(settings))
    if was_paused:
        paused = PausedListener(listener)
        settings.tcp_keepalive = 88
        listener = paused.resume(settings)

    with listener, socket.create_connection(("127.0.0.1", lease.port)):
        assert select.select([listener], [], [], 30)[0]
        with listener.accept()[0] as early:
            assert early.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
            assert early.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
            assert early.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == settings.tcp_keepalive
    lease.release()
