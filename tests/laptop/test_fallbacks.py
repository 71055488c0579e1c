"""Tests of the fallbacks that the story does not reach: the limits of macOS, and the choice of the build."""

from __future__ import annotations

import errno
import fcntl
import os
import resource
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.base import system
from cluster.base.settings import Settings
from cluster.node.clients.listening import PausedListener, TlsListener, listen_on_tls, raise_descriptor_limit
from cluster.node.monitoring.log import Log
from tests.support.ports import lease_port
from tests.support.servers import REPOSITORY
from tests.support.sessions import ServerHarness

PLAIN = "the compiled build is tested on Linux only (HASHSLOT_COMPILE=1 tries it)"


@pytest.mark.parametrize(
    ("failure", "expected"),
    [(0, ["full"]), (errno.ENOTSUP, ["full", "fsync"]), (errno.EIO, ["full", "error"])],
    ids=["local disk", "network folder", "broken disk"],
)
def test_macos_empties_the_cache_of_the_drive(
    monkeypatch: pytest.MonkeyPatch, failure: int, expected: list[str]
) -> None:
    calls = []

    def control(_descriptor: int, command: str) -> None:
        calls.append(command)
        if failure:
            raise OSError(failure, os.strerror(failure))

    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "darwin")
        patch.setattr(fcntl, "F_FULLFSYNC", "full", raising=False)
        patch.setattr(fcntl, "fcntl", control)
        patch.setattr(os, "fsync", lambda _descriptor: calls.append("fsync"))
        try:
            system.sync_data(7)
        except OSError:
            calls.append("error")
    assert calls == expected


@pytest.mark.parametrize(("maxclients", "granted"), [(10_000, 10_000), (50_000, 10_208)])
def test_the_limit_of_open_files_rises_as_far_as_macos_allows(
    monkeypatch: pytest.MonkeyPatch, maxclients: int, granted: int
) -> None:
    limits = [(256, resource.RLIM_INFINITY)]

    def set_limit(_resource: int, wanted: tuple[int, int]) -> None:
        if wanted[0] > 10_240:
            raise ValueError("current limit exceeds maximum limit")
        limits.append(wanted)

    monkeypatch.setattr(resource, "getrlimit", lambda _resource: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    settings = Settings(maxclients=maxclients)
    raise_descriptor_limit(settings, Log(settings))
    assert (settings.maxclients, limits[-1]) == (granted, (granted + 32, resource.RLIM_INFINITY))


def test_a_client_gets_tcp_keepalive_without_inheriting_it(
    bench: ServerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(system, "INHERITS_KEEPALIVE", False)
    acceptor, option = bench.server.reactor.acceptor, (socket.IPPROTO_TCP, getattr(socket, system.KEEPALIVE_IDLE))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        acceptor.listen(listener)
        listener.setsockopt(*option, 7200)
        with socket.create_connection(listener.getsockname()):
            acceptor.serve(listener.fileno())
            (client,) = bench.server.sessions.by_id.values()
            assert client.sock.getsockopt(*option) == bench.server.settings.tcp_keepalive == 300
        acceptor.release_listeners()


def test_a_listener_that_was_closed_for_a_pause_still_demands_tls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(system, "IS_LINUX", False)
    lease = lease_port()
    settings = Settings(bind=["127.0.0.1"], tls_port=lease.port)
    (listener,) = listen_on_tls(settings, Log(settings))
    with PausedListener(listener).resume(settings) as resumed:
        assert isinstance(resumed, TlsListener) and resumed is not listener
        assert resumed.getsockname() == ("127.0.0.1", lease.port)
    lease.release()


@pytest.mark.parametrize("choice", [None, "1"])
def test_make_compiles_on_macos_only_on_request(tmp_path: Path, choice: str | None) -> None:
    (tmp_path / "uname").write_text("#!/bin/sh\necho Darwin\n")
    (tmp_path / "uname").chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.defpath}", "CC": "true", **({"HASHSLOT_COMPILE": choice} if choice else {})}
    command = [REPOSITORY / "tools/setup/can-compile", "true"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, PLAIN in done.stderr) == ((0, False) if choice else (1, True))


def test_the_environment_is_outside_a_dot_directory_where_icloud_could_hide_it(tmp_path: Path) -> None:
    for name, line in (("chflags", ""), ("python", '[ "$2" != venv ] || mkdir "$3" "$3/bin"')):
        (tmp_path / name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / name).chmod(0o755)
    command = ["sh", REPOSITORY / "tools/setup/make-venv", "python", ".venv"]
    for _ in range(2):  # make repeats this when an upgrade has removed the environment's Python.
        subprocess.run(command, cwd=tmp_path, env={"PATH": f"{tmp_path}:{os.defpath}"}, check=True)
        assert [path.resolve() for path in (tmp_path / ".venv").iterdir()] == [tmp_path / "venv.nosync" / "bin"]


def test_pip_installs_the_python_build_on_macos() -> None:
    program = (
        "import runpy, sys; from unittest.mock import MagicMock; sys.platform = 'darwin';"
        "sys.modules.update(dict.fromkeys(['setuptools', 'setuptools.command.build_ext'], MagicMock()));"
        "runpy.run_path('setup.py'); print(sys.modules['setuptools'].setup.call_args)"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], cwd=REPOSITORY, env={}, capture_output=True, text=True, check=False
    )
    assert (done.stdout, PLAIN in done.stderr) == ("call()\n", True), done.stderr
