"""Tests that the manual's change makes an init script like Debian's stop the server."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.pages import REPOSITORY
from tests.support.ports import lease_port
from tests.support.servers import package_path

PATH = os.pathsep.join([os.environ["PATH"], "/usr/sbin", "/sbin"])
SCRIPT = """
NAME=redis-server DAEMON=$PWD/redis-server PIDFILE=$PWD/server.pid
case $1 in
    start) start-stop-daemon --start --quiet --oknodo --pidfile $PIDFILE --exec $DAEMON -- $PWD/conf ;;
    stop) start-stop-daemon --stop --retry forever/TERM/1 --quiet --oknodo --pidfile $PIDFILE --exec $DAEMON ;;
esac
"""


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.skipif(shutil.which("start-stop-daemon", path=PATH) is None, reason="needs Debian's start-stop-daemon")
def test_the_changed_script_starts_one_server_and_stops_it(tmp_path: Path) -> None:
    page = (REPOSITORY / "docs/how-to/run-as-a-service.md").read_text()
    [change] = re.findall(r"^(sed .*) /etc/init\.d/redis-server$", page, re.M)
    (tmp_path / "init").write_text(SCRIPT)
    program = tmp_path / "redis-cluster-node"
    program.write_text(f"#!{sys.executable}\nfrom redis_cluster_node import main\nraise SystemExit(main())\n")
    program.chmod(0o755)
    (tmp_path / "redis-server").symlink_to(program)
    lease = lease_port()
    (tmp_path / "conf").write_text(
        f"port {lease.port}\nbind 127.0.0.1\ndaemonize yes\ndir {tmp_path}\nlogfile log\npidfile server.pid\n"
    )

    def shell(command: str) -> None:
        environment = os.environ | {"PATH": PATH, "PYTHONPATH": package_path()}
        subprocess.run(command, shell=True, check=True, cwd=tmp_path, env=environment, timeout=120)

    try:
        shell(f"{change} init && sh init start")
        shell("sh init start")  # A second server would fail, because the port is in use.
        shell("sh init stop")
        assert "DB saved on disk" in (tmp_path / "log").read_text()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", lease.port))
    finally:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int((tmp_path / "server.pid").read_text()), signal.SIGKILL)
        lease.release()
