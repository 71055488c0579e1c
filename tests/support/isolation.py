"""A process of its own for each test function with the marker `isolated`, as a pytest plugin.

Tests that count or trace steps, or refuse allocations, see all that happens in their process: other threads, garbage
collections, and caches that earlier tests have filled. So pytest forks a template process before its first test, and
the template forks a child for each such function. The child has one thread and no automatic garbage collection, and no
other test has run in it. The cases of a parametrized function share the child.
"""

from __future__ import annotations

import contextlib
import gc
import os
import signal
import traceback
import warnings
from collections.abc import Callable
from multiprocessing.connection import Connection, Pipe
from typing import Any, Final

import pytest
from _pytest.runner import runtestprotocol

from tests.support import processes

_is_shared = False
"""Whether this process runs the tests that lack the marker."""


def require_own_process() -> None:
    """Fail the test unless it has the marker."""
    if _is_shared:
        pytest.fail("this test counts steps or refuses allocations: mark it with `isolated` (tests/README.md)")


def _is_isolated(item: pytest.Item) -> bool:
    return item.get_closest_marker("isolated") is not None


def _share_child(item: pytest.Item, other: pytest.Item | None) -> bool:
    return other is not None and _is_isolated(other) and item.nodeid.partition("[")[0] == other.nodeid.partition("[")[0]


def _fork(main: Callable[[], None]) -> int:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # The child uses nothing of pytest-xdist's thread.
        if pid := os.fork():
            return pid
    try:
        main()
    except (EOFError, ConnectionError, KeyboardInterrupt):
        pass  # pytest has ended.
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(0)


class _Template:
    """The copy of pytest's process from before the first test."""

    def __init__(self, session: pytest.Session) -> None:
        self._session = session
        self._places = {item: place for place, item in enumerate(session.items)}
        self._child: int | None = None
        # Its first use empties the directory.
        session.config._tmp_path_factory.getbasetemp()  # type: ignore[attr-defined]
        self._ours, self._theirs = Pipe()
        self._pid = _fork(self._serve)
        self._theirs.close()

    def _serve(self) -> None:
        self._ours.close()
        while self._theirs.recv():
            _, status = os.waitpid(_fork(self._run_tests), 0)
            self._theirs.send(os.waitstatus_to_exitcode(status))

    def _run_tests(self) -> None:
        global _is_shared
        _is_shared = False
        gc.disable()
        config, items = self._session.config, self._session.items
        self._theirs.send(os.getpid())
        while True:
            place, following = self._theirs.recv()
            reports = runtestprotocol(items[place], log=False, nextitem=None if following is None else items[following])
            self._theirs.send([config.hook.pytest_report_to_serializable(config=config, report=r) for r in reports])
            if following is None:
                processes.kill_all()
                return

    def run(self, item: pytest.Item, following: pytest.Item | None) -> list[pytest.TestReport]:
        """Run a test in a child, which ends afterwards unless ``following`` is another case of the same function."""
        if self._child is None:
            self._ours.send(True)
            self._child = self._ours.recv()
        is_last = not _share_child(item, following)
        self._ours.send((self._places[item], None if is_last or following is None else self._places[following]))
        try:
            answer = self._ours.recv()
        except pytest.fail.Exception as timeout:
            self._kill_child()
            _exit_status(self._ours)
            return [_failure(item, str(timeout))]
        if isinstance(answer, int):
            self._child = None
            return [_failure(item, f"the process of this test has ended with status {answer}")]
        if is_last:
            self._child = None
            _exit_status(self._ours)
        return [item.config.hook.pytest_report_from_serializable(config=item.config, data=data) for data in answer]

    def _kill_child(self) -> None:
        if self._child is not None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._child, signal.SIGKILL)
            self._child = None

    def close(self) -> None:
        self._kill_child()
        with contextlib.suppress(ConnectionError):
            self._ours.send(False)
        self._ours.close()
        with contextlib.suppress(ChildProcessError):
            os.waitpid(self._pid, 0)


def _exit_status(connection: Connection[Any, Any]) -> int:
    while not isinstance(answer := connection.recv(), int):
        pass
    return answer


def _failure(item: pytest.Item, text: str) -> pytest.TestReport:
    return pytest.TestReport(item.nodeid, item.location, {}, "failed", text, "call")


_TEMPLATE: Final = pytest.StashKey[_Template]()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    global _is_shared
    session = item.session
    if not _is_shared and any(map(_is_isolated, session.items)):
        session.stash[_TEMPLATE] = _Template(session)
        session.config.add_cleanup(session.stash[_TEMPLATE].close)
    _is_shared = True
    if not _is_isolated(item):
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    for report in session.stash[_TEMPLATE].run(item, nextitem):
        item.ihook.pytest_runtest_logreport(report=report)
    session._setupstate.teardown_exact(nextitem)  # The fixtures that the previous test has kept for this file.
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True
