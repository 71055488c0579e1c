"""The sockets of an application, real clients on them, and the refusal of all that is real."""

from __future__ import annotations

import _socket
import asyncio
import contextlib
import ctypes
import multiprocessing
import os
import select
import selectors
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import redis
import redis.asyncio
import valkey
import valkey.asyncio

from cluster.simulation.application import seccomp
from cluster.simulation.application.refusals import CannotSimulate

BLOCKING = [redis.Redis(), valkey.Valkey(), redis.Redis(connection_pool=redis.BlockingConnectionPool())]
WITH_ASYNCIO = [redis.asyncio.Redis(), valkey.asyncio.Valkey()]


@pytest.mark.ci
def test_a_socket_behaves_like_a_real_one(stage: Any) -> None:
    with stage(has_server=True), socket.create_connection(("localhost", 6379), 2) as sock:
        assert isinstance(sock, socket.socket) and socket.gethostname() == "test"
        with pytest.raises(TimeoutError):
            sock.recv(1)
        assert select.select([sock], [sock], [], 0) == ([], [sock], [])
        sock.sendall(b"PING\r\nQUIT\r\n")
        with selectors.DefaultSelector() as selector:
            selector.register(sock, selectors.EVENT_READ)
            assert len(selector.select(1)) == 1
        assert sock.recv(1, socket.MSG_PEEK) == b"+"
        with sock.makefile("rb") as file:
            assert file.read() == b"+PONG\r\n+OK\r\n"


@pytest.mark.ci
def test_each_instance_has_its_own_connection_in_a_global_client_and_runs_repeat(stage: Any) -> None:
    def blocking() -> Any:
        for client in BLOCKING:
            yield frozenset(client.client_id() for _ in range(5)), client.incr("count"), time.time()

    async def with_asyncio() -> Any:
        for client in WITH_ASYNCIO:
            yield frozenset([await client.client_id() for _ in range(5)]), await client.incr("count"), time.time()

    def results() -> Any:
        with stage(has_server=True) as s:
            s.run(blocking, instances=2)
            return s.run(with_asyncio, instances=2)

    first = results()
    ids = [number for numbers, _, _ in first for number in numbers]
    assert len(ids) == len(set(ids)) == len(first) == 10
    assert results() == first


@pytest.mark.slow
def test_the_test_reaches_an_instance_that_listens_and_sees_its_kill(stage: Any) -> None:
    def serve() -> None:
        with socket.create_server(("", 8000)) as listener, listener.accept()[0] as sock:
            sock.sendall(b"hello")
            time.sleep(60)

    with stage() as s:
        instance = s.start(serve)
        time.sleep(0.1)
        with socket.create_connection(("app0", 8000)) as sock:
            assert sock.recv(5, socket.MSG_WAITALL) == b"hello"
            instance.kill()
            assert sock.recv(1) == b""


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as sock:
        sock.setblocking(False)
        yield sock


async def connect_with_asyncio(port: int) -> None:
    await asyncio.open_connection("127.0.0.1", port)


DEEDS = {
    "the host db.invalid at port 6379": lambda _port: redis.Redis("db.invalid").ping(),
    "connects to localhost:": lambda port: redis.Redis(port=port).ping(),
    "a server outside": lambda port: asyncio.run(connect_with_asyncio(port)),
    "UDP": lambda _port: socket.socket(type=socket.SOCK_DGRAM),
    "Unix socket 'absent.invalid'": lambda _port: redis.Redis(unix_socket_path="absent.invalid").ping(),
    "TLS": lambda _port: __import__("ssl").SSLContext(16).wrap_socket(socket.socket(), server_hostname="a.invalid"),
    "opens a real socket": lambda port: _socket.socket().connect(("127.0.0.1", port)),
    "subprocess .*pass": lambda _port: subprocess.run([sys.executable, "-c", "pass"], check=False),
    "subprocess 'true'": lambda _port: os.system("true"),
    "forks": lambda _port: os.fork(),
    "multiprocessing": lambda _port: multiprocessing.Process().start(),
}


@pytest.mark.ci
@pytest.mark.parametrize("text", DEEDS)
def test_a_refusal_names_the_deed_and_cannot_be_caught(stage: Any, listener: socket.socket, text: str) -> None:
    port = listener.getsockname()[1]

    def main() -> None:
        with contextlib.suppress(BaseException):
            DEEDS[text](port)

    with pytest.raises(CannotSimulate, match=f"app0 .*{text}"), stage() as s:
        s.run(main)
    with pytest.raises(CannotSimulate, match=f"test .*{text}"), stage():
        main()
    with pytest.raises(BlockingIOError):
        listener.accept()


def test_a_connection_from_before_the_run_is_refused(stage: Any, listener: socket.socket) -> None:
    with socket.create_connection(listener.getsockname()) as sock:
        with pytest.raises(CannotSimulate, match="a real socket from outside the run"), stage() as s:
            s.run(lambda: sock.sendall(b"x"))
        select.select([listener], [], [], 60)
    with listener.accept()[0] as accepted:
        accepted.setblocking(True)
        assert accepted.recv(1) == b""


def test_a_socket_of_a_library_in_c_is_reported(stage: Any) -> None:
    with pytest.raises(CannotSimulate, match="a library in C"), stage() as s:
        s.run(lambda: ctypes.CDLL(None).socket(socket.AF_INET, socket.SOCK_STREAM, 0))
    os.close(s.results[0])


def call_in_c(name: str, *arguments: object) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments) < 0:
        raise RuntimeError(os.strerror(ctypes.get_errno()))


@pytest.mark.ci
@pytest.mark.parametrize("is_in_thread", [False, True])
def test_code_in_c_can_neither_connect_nor_send(stage: Any, listener: socket.socket, is_in_thread: bool) -> None:
    with ThreadPoolExecutor(1) as pool:
        if not pool.submit(seccomp.install_filter).result():
            pytest.skip("this system has no seccomp filters")
    host, port = listener.getsockname()
    address = struct.pack("H2s4s8x", socket.AF_INET, port.to_bytes(2), socket.inet_aton(host))
    near, far = socket.socketpair()

    with near, far, socket.socket() as fresh:
        for call in (("connect", fresh.fileno(), address, len(address)), ("send", near.fileno(), b"x", 1, 0)):
            with pytest.raises(CannotSimulate, match="app0 uses a real socket through a library in C"), stage() as s:
                thread = threading.Thread(target=call_in_c, args=call)
                s.start(thread.start if is_in_thread else thread.run).on_uncaught = lambda _failure, _part: None
                time.sleep(1)
        with pytest.raises(BlockingIOError):
            listener.accept()
        call_in_c("send", near.fileno(), b"y", 1, 0)
        assert far.recv(9) == b"y"


def test_with_services_code_in_c_can_send_on_a_connection_but_to_no_address(listener: socket.socket) -> None:
    near, far = socket.socketpair()
    with near, far, socket.socket() as fresh, ThreadPoolExecutor(1) as pool:
        if not pool.submit(seccomp.install_filter, allows_send=True).result():
            pytest.skip("this system has no seccomp filters")
        assert pool.submit(near.send, b"x").result() == 1
        assert seccomp.has_caused(pool.submit(fresh.connect, listener.getsockname()).exception())
        assert seccomp.has_caused(pool.submit(fresh.sendto, b"x", listener.getsockname()).exception())


@pytest.mark.ci
@pytest.mark.linux
@pytest.mark.parametrize(
    ("has_keepalive", "outage_s", "error", "seconds"),
    [(1, 99, "Connection timed out", 45), (1, 33, "reset", 35), (1, 0, "^timed out", 60), (0, 99, "^timed out", 60)],
)
def test_keepalive_detects_a_power_cut(stage: Any, has_keepalive: int, outage_s: int, error: str, seconds: int) -> None:
    def serve() -> None:
        with socket.create_server(("", 8000)):
            time.sleep(99)

    with stage() as s:
        peer = s.start(serve)
        time.sleep(0.1)
        with socket.create_connection(("app0", 8000), 60) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, has_keepalive)
            for option, value in {socket.TCP_KEEPIDLE: 30, socket.TCP_KEEPINTVL: 5, socket.TCP_KEEPCNT: 3}.items():
                sock.setsockopt(socket.IPPROTO_TCP, option, value)
            if outage_s:
                peer.cut_power()
                s.world.scheduler.after(outage_s * 1000, peer.start)
            began_s = time.monotonic()
            with pytest.raises(OSError, match=error):
                sock.recv(1)
            assert round(time.monotonic() - began_s) in (seconds, seconds + 1)
