"""Several processes that share one collection of the tests, as a pytest plugin.

With `--workers N`, pytest collects the tests and then forks N workers, each of which runs one file after the other.
The workers of pytest-xdist would each import and collect all files again, which takes a quarter of a minute.
If a worker dies, its test fails, and a new worker runs the rest of the file.
"""

from __future__ import annotations

import atexit
import contextlib
import io
import itertools
import os
import sys
import traceback
import warnings
from collections import deque
from collections.abc import Iterator
from multiprocessing.connection import Connection, Pipe, wait
from typing import Any, NoReturn

import attrs
import pytest
from _pytest._io import TerminalWriter

from tests.support import tiers


@attrs.define
class _Result:
    """What a worker sends after a test."""

    reports: list[dict[str, Any]] = attrs.Factory(list)
    warnings: list[tuple[str, str, str, int]] = attrs.Factory(list)


class _Worker:
    """The side of a forked process. It sends None to ask for the places of more tests in `session.items`."""

    def __init__(self, session: pytest.Session, connection: Connection[Any, Any]) -> None:
        self._session, self._config, self._connection = session, session.config, connection
        self._result = _Result()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._result.reports.append(self._config.hook.pytest_report_to_serializable(config=self._config, report=report))

    def pytest_warning_recorded(self, warning_message: warnings.WarningMessage, when: str) -> None:
        if when == "runtest":
            found = warning_message
            self._result.warnings.append((str(found.message), found.category.__name__, found.filename, found.lineno))

    def run(self, name: str) -> NoReturn:
        """Run tests until there are no more, or until pytest has ended or stopped. Then exit."""
        status: int = pytest.ExitCode.INTERNAL_ERROR
        try:
            self._detach(name)
            try:
                with contextlib.suppress(EOFError, ConnectionError, KeyboardInterrupt):
                    self._run_tests()
            finally:
                self._config.hook.pytest_sessionfinish(session=self._session, exitstatus=self._session.exitstatus)
                self._config._ensure_unconfigure()
                atexit._run_exitfuncs()
            status = self._session.exitstatus
        except BaseException:
            traceback.print_exc()
        finally:
            with contextlib.suppress(OSError, ValueError):
                sys.stdout.flush()
                sys.stderr.flush()
            os._exit(status)

    def _detach(self, name: str) -> None:
        """Stop sharing the terminal, the files of captured output and the temporary directory with pytest."""
        config: Any = self._config
        config.workerinput = {"workerid": name}  # pytest's plugins then leave the cache and the reports to the parent.
        config.pluginmanager.get_plugin("terminalreporter")._tw = TerminalWriter(io.StringIO())
        capture = config.pluginmanager.get_plugin("capturemanager")
        capture.stop_global_capturing()
        capture.start_global_capturing()
        capture.suspend_global_capture()
        config._tmp_path_factory._basetemp = config._tmp_path_factory.mktemp(name, numbered=False)
        config.pluginmanager.register(self)

    def _run_tests(self) -> None:
        for item, following in itertools.pairwise(itertools.chain(self._items(), [None])):
            self._config.hook.pytest_runtest_protocol(item=item, nextitem=following)
            self._connection.send(self._result)
            self._result = _Result()

    def _items(self) -> Iterator[pytest.Item]:
        while True:
            self._connection.send(None)
            if not (places := self._connection.recv()):
                return
            yield from (self._session.items[place] for place in places)


class _Pool:
    """The side of pytest's own process, which hands out the files and reports the results."""

    def __init__(self, session: pytest.Session) -> None:
        self._session, self._config = session, session.config
        files = itertools.groupby(range(len(session.items)), lambda place: session.items[place].path)
        self._files = deque(list(places) for _, places in files)
        self._pids: dict[Connection[Any, Any], int] = {}
        self._unfinished: dict[Connection[Any, Any], deque[int]] = {}
        self._numbers = itertools.count()

    def run(self, count: int) -> None:
        """Run all tests in ``count`` workers, or until an option such as -x ends the run."""
        session = self._session
        self._config._tmp_path_factory.getbasetemp()  # type: ignore[attr-defined]
        try:
            for _ in range(min(count, len(self._files))):
                self._fork()
            while self._pids and not (session.shouldfail or session.shouldstop):
                for connection in wait(list(self._pids)):
                    self._serve(connection)  # type: ignore[arg-type]
        finally:
            for connection in self._pids:
                connection.close()
            for pid in self._pids.values():
                os.waitpid(pid, 0)
        if session.shouldfail:
            raise session.Failed(session.shouldfail)
        if session.shouldstop:
            raise session.Interrupted(session.shouldstop)

    def _fork(self) -> None:
        ours, theirs = Pipe()
        name = f"worker{next(self._numbers)}"
        self._config.get_terminal_writer().flush()
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # numpy's threads are prepared for a fork.
            pid = os.fork()
        if not pid:
            for connection in (ours, *self._pids):
                connection.close()
            _Worker(self._session, theirs).run(name)
        theirs.close()
        self._pids[ours], self._unfinished[ours] = pid, deque()

    def _serve(self, connection: Connection[Any, Any]) -> None:
        try:
            result = connection.recv()
        except (EOFError, OSError):
            self._on_exit(connection)
            return
        if result is None:
            places = self._files.popleft() if self._files else []
            self._unfinished[connection].extend(places)
            with contextlib.suppress(ConnectionError):
                connection.send(places)
            return
        item, hook = self._session.items[self._unfinished[connection].popleft()], self._config.hook
        _log(item, [hook.pytest_report_from_serializable(config=self._config, data=data) for data in result.reports])
        for text, category, filename, line in result.warnings:
            message = warnings.WarningMessage(text, type(category, (Warning,), {}), filename, line)
            arguments = {"warning_message": message, "when": "runtest", "nodeid": item.nodeid, "location": None}
            hook.pytest_warning_recorded.call_historic(kwargs=arguments)

    def _on_exit(self, connection: Connection[Any, Any]) -> None:
        connection.close()
        status = os.waitstatus_to_exitcode(os.waitpid(self._pids.pop(connection), 0)[1])
        text = f"a worker has ended with status {status}"
        if unfinished := self._unfinished.pop(connection):
            item = self._session.items[unfinished.popleft()]
            _log(item, [pytest.TestReport(item.nodeid, item.location, {}, "failed", f"in this test, {text}", "call")])
            if unfinished:
                self._files.appendleft(list(unfinished))
            if self._files:
                self._fork()
        elif status:
            self._config.hook.pytest_collectreport(report=pytest.CollectReport("worker", "failed", text, []))


def _log(item: pytest.Item, reports: list[pytest.TestReport]) -> None:
    hook = item.config.hook
    hook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    for report in reports:
        hook.pytest_runtest_logreport(report=report)
    hook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--workers",
        default=0,
        type=lambda word: word if word == "auto" else int(word),
        help="fork this many processes after the collection; auto chooses by the tier and the cores",
    )


def count_of(config: pytest.Config) -> int:
    """Return the number of workers to fork. pytest-xdist's option -n takes precedence."""
    if hasattr(config, "workerinput") or config.getoption("numprocesses", None) is not None or config.option.usepdb:
        return 0
    count: int | str = config.option.workers
    return tiers.pytest_xdist_auto_num_workers(config) if isinstance(count, str) else count


@pytest.hookimpl(trylast=True)
def pytest_configure(config: pytest.Config) -> None:
    if count_of(config) and (reporter := config.pluginmanager.get_plugin("terminalreporter")):
        reporter.showfspath = False  # The files alternate.


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    options, count = session.config.option, count_of(session.config)
    if not count or options.collectonly or (session.testsfailed and not options.continue_on_collection_errors):
        return None
    _Pool(session).run(count)
    return True
