"""Tests of real nodes whose address space is limited, as by `ulimit -v`."""

from __future__ import annotations

import contextlib
import itertools
import re
import resource
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from cluster.base.machine.loop import STACK_BYTES
from tests.support.servers import OurNode, Server
from tests.support.waiting import eventually
from tests.support.wire import RawConnection, ReplyError, encode

pytestmark = [pytest.mark.slow, pytest.mark.linux]
_MIB = 1 << 20


def _limit(node: Server, spare_bytes: int) -> None:
    size = re.search(r"VmSize:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())
    assert size is not None
    resource.prlimit(node.pid, resource.RLIMIT_AS, (int(size[1]) * 1024 + spare_bytes, resource.RLIM_INFINITY))


def _fill(node: Server) -> int:
    """Write batches of 100 keys until the node exits. Return the number of acknowledged keys."""
    keys = 0
    with node.raw() as link, contextlib.suppress(OSError):
        _limit(node, _MIB)
        for batch in itertools.count():
            pairs: list[Any] = [word for number in range(100) for word in (f"{{k}}{batch}:{number}", "v" * 300)]
            assert link.call("MSET", *pairs)
            keys += 100
    assert node.wait_exit() == 1
    return keys


def test_a_master_exits_and_leaves_only_whole_writes() -> None:
    with (
        OurNode(appendonly="yes", repl_diskless_sync_delay=0) as master,
        OurNode(replicaof=f"127.0.0.1 {master.port}") as replica,
    ):
        with master.raw() as link:
            link.call("SET", "first", 1)
            eventually(lambda: link.call("WAIT", 1, 100) == 1)
        acknowledged = 1 + _fill(master)
        assert "Exiting without saving" in master.log_text()
        assert replica.call("DBSIZE") % 100 == 1
        master.restart()
        assert master.call("DBSIZE") in (acknowledged, acknowledged + 100)


def test_a_node_exits_if_only_its_scripts_are_refused_memory() -> None:
    with OurNode() as node, node.raw() as link:
        link.call("EVAL", "return 1", 0)
        _limit(node, _MIB)
        link.sendall(encode("EVAL", "return #string.rep('x', 2^26)", 0))
        assert node.wait_exit() == 1
        assert "Out Of Memory" in node.log_text()


def test_a_node_with_room_for_only_the_stack_of_a_thread_does_not_hang() -> None:
    with OurNode(appendonly="yes") as node, node.raw() as link:
        _limit(node, STACK_BYTES + 2 * resource.getpagesize())
        link.call("SET", "k", 1)
        assert link.call("WAITAOF", 1, 0, 0) == [1, 0]


_CRASH_WITH_STUCK_THREAD = """
import sys, threading
from cluster.node import cron
from cluster.node.startup import launch, start

async def crash(self):
    self._server.aof_adapter.in_background(threading.Event().wait)
    raise MemoryError

cron.Cron.run, start.CRASH_EXIT_S = crash, 1
sys.exit(launch.run_process(["node", "--port", "0", "--unixsocket", "sock"]))
"""


def test_a_crashed_task_ends_the_node_although_a_thread_never_returns(tmp_path: Path) -> None:
    command = [sys.executable, "-c", _CRASH_WITH_STUCK_THREAD]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, "A task has crashed" in ended.stdout) == (-signal.SIGALRM, True), ended


def _is_refused(link: RawConnection, *request: Any) -> bool:
    return isinstance(link.ask(*request), ReplyError)


def test_requests_for_much_memory_end_no_node() -> None:
    with OurNode() as node, node.raw() as link:
        link.call("MSET", "small", "x", "large", bytes(4 * _MIB))
        link.call("EVAL", "return 1", 0)
        _limit(node, 40 * _MIB)

        assert _is_refused(link, "SETRANGE", "new", 500_000_000, "x")
        assert _is_refused(link, "SETBIT", "small", 4_000_000_000, 1)
        assert _is_refused(link, "MGET", *["large"] * 100)
        assert _is_refused(link, "EVAL", "redis.call('set', 'a', 1) redis.call('setbit', 'b', 4e9, 1)", 0)
        link.sendall(encode("MULTI") + encode("SET", "c", 1) + encode("SETBIT", "d", 4 * 10**9, 1) + encode("EXEC"))
        assert isinstance([link.reply() for _ in range(4)][-1][1], ReplyError)
        link.sendall(encode("GET", "large") * 6)  # There is no room to join the replies.
        assert [len(link.reply()) for _ in range(6)] == [4 * _MIB] * 6

        assert sorted(link.call("KEYS", "*")) == [b"a", b"c", b"large", b"small"]
        assert link.call("GET", "small") == b"x"
