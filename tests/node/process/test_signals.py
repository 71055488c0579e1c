"""Signals that arrive between the opening of the ports and the end of the start."""

import os
import signal
import subprocess
import sys

import pytest

from tests.support.ports import lease_port
from tests.support.servers import OurNode, package_path

pytestmark = pytest.mark.slow

MODES = {"standalone": [], "cluster": ["--cluster-enabled", "yes"], "sentinel": ["--sentinel"]}
SIGNALLED_START = """if True:
    import os, sys
    from cluster.node.clients import listening

    listen, numbers = listening.listen_at_start, sys.argv.pop().split()

    def listen_and_signal(*arguments):
        sockets = listen(*arguments)
        for number in numbers:
            os.kill(os.getpid(), int(number))
        return sockets

    listening.listen_at_start = listen_and_signal
    from cluster.node.startup import launch
    sys.exit(launch.run_process(sys.argv))
"""


def start_with_signals(directory, mode, *numbers):
    """Run a server that gets these signals as soon as its ports are open. Return its exit status and its log."""
    lease = lease_port()
    try:
        (directory / "conf").write_text(f"port {lease.port}\nbind 127.0.0.1\nunixsocket socket\npidfile pid\n")
        done = subprocess.run(
            [sys.executable, "-c", SIGNALLED_START, "conf", *MODES[mode], " ".join(str(int(n)) for n in numbers)],
            cwd=directory,
            env={**os.environ, "PYTHONPATH": package_path()},
            capture_output=True,
            text=True,
            timeout=200,
            check=False,
        )
    finally:
        lease.release()
    return done.returncode, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("mode", "number"), [("standalone", signal.SIGINT), ("cluster", signal.SIGTERM), ("sentinel", signal.SIGTERM)]
)
def test_only_a_shutdown_signal_ends_the_start_and_it_leaves_no_files(short_tmp_path, mode, number):
    status, log = start_with_signals(short_tmp_path, mode, signal.SIGHUP, signal.SIGALRM, number)

    assert status == 0, log
    assert not {"socket", "pid"} & set(os.listdir(short_tmp_path))


@pytest.mark.parametrize("mode", ["standalone", pytest.param("sentinel", marks=pytest.mark.release)])
def test_sigabrt_is_reported(short_tmp_path, mode):
    status, log = start_with_signals(short_tmp_path, mode, signal.SIGABRT)

    assert status == -signal.SIGABRT and "crashed by signal" in log


def test_a_signal_before_the_load_leaves_the_data_in_the_snapshot(short_tmp_path):
    with OurNode(dir=str(short_tmp_path)) as node:
        node.call("SET", "key", "the-value")
        node.call("SAVE")

    assert start_with_signals(short_tmp_path, "standalone", signal.SIGTERM)[0] == 0

    assert b"the-value" in (short_tmp_path / "dump.rdb").read_bytes()
