"""Runs a simulated test: imports the simulator, applies the options and reports a failure."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import math
import os
import re
import sys
import warnings
import zlib
from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from hashslot import real_time
from hashslot.errors import LeakedState, StartError, UnrepeatableRun, UnusedFault
from hashslot.simulated_addresses import configured_addresses
from hashslot.simulation import SimulationOptions
from hashslot.world import World

if TYPE_CHECKING:
    import pytest

    from cluster.simulation.testing.search import Finding, Search

__tracebackhide__ = True

PAGES: Final = "hashslot-pages"
SEARCH_ON_CPU_S: Final = 10
SEARCH_ON_S: Final = 30
"""After its first failure, a search goes on for this CPU time. The second limit is for a busy machine."""
_ONLY_THE_KIT: Final = (
    "a simulated test runs the servers inside the test's process, and this environment has only hashslot-kit. "
    "Install the distribution hashslot here too"
)
_OTHER_MODULE: Final = (
    "a simulated test needs Hashslot's package `cluster`, but that name refers to {}. "
    "Rename that module, or move it into a package"
)
_NO_REQUESTS: Final = (
    "no fault can be injected, because no instance sends a request to the servers during world.run. "
    "Pass the application to world.run, or choose faults=[]"
)
_LEAK: Final = (
    "State that outlives a run seems to change what the application sends, so the seeds may have missed a bug. {}\n"
)
_USE_ISOLATE: Final = "Use isolate=True, and reset databases and files in a function-scoped fixture."
_ISOLATE_MORE: Final = (
    "Name the installed packages that keep state, as in isolate=['name'], and reset databases and files in a "
    "function-scoped fixture."
)
_NOT_ISOLATED: Final = (
    "The installed package {0} sends the application's requests, but all instances and runs share its state, which can "
    "hide a bug. Add it, as in isolate=['{0}']."
)
_BROKEN_BASELINE: Final = "Hint: seed 0 passed at first and fails now, so state seems to outlive a run. {}"
_HASH_ORDER: Final = (
    "If that command passes, the order of a set or of SCAN matters. Search again with PYTHONHASHSEED=0."
)


class Caller:
    """A script, or unittest. Its options are variables."""

    def __init__(self, name: str) -> None:
        self.name, self.directory = name, Path.cwd()

    def option(self, name: str) -> str | None:
        """Return the value of ``seed``, ``seeds``, ``faults``, ``keep_going`` or ``trace``."""
        return os.environ.get(f"HASHSLOT_{name.upper()}") or None

    def command(self, seed: int, faults: str) -> str:
        """Return the command that reproduces a run."""
        return f"HASHSLOT_SEED={seed} HASHSLOT_FAULTS={_command(faults)} {_command(*sys.orig_argv)}"

    def spare_time_s(self) -> float:
        """Return the time since its start within which a failed test may look for other failures."""
        return math.inf

    def forget_output(self) -> None:
        """Drop what the runs so far have printed and logged, if that is possible."""

    def show_page(self, page: str) -> None:
        """Report the trace file of a run that has passed."""
        print(f"Page of {self.name}: {page}", file=sys.stderr)


def _command(*words: str) -> str:
    from cluster.base.shell_commands import shell_command  # The kit alone lacks this package.

    return shell_command(*words)


class PytestCaller(Caller):
    """A test under pytest, with the plugin."""

    def __init__(self, item: pytest.Item) -> None:
        self._item, self._config = item, item.config
        self.name, self.directory = item.nodeid, item.config.rootpath

    def option(self, name: str) -> str | None:
        value = self._config.getoption(f"hashslot_{name}")
        return super().option(name) if value is None else str(value)

    def command(self, seed: int, faults: str) -> str:
        path = os.path.relpath(self._path, self._config.invocation_params.dir)
        test = "::".join([path, *self.name.split("::", 1)[1:]])
        words = getattr(self._config, "workerinput", {}).get("mainargv", sys.argv)  # pytest-xdist sets the former.
        is_module = Path(words[0]).name == "__main__.py"  # Then imports search the working directory too.
        program = ["python", "-m", "pytest"] if is_module else ["pytest"]
        return _command(*program, test, f"--hashslot-seed={seed}", f"--hashslot-faults={faults}")

    @property
    def _path(self) -> str:
        return str(getattr(self._item, "path", None) or vars(self._item)["fspath"])  # Pytest 6 has no path.

    def spare_time_s(self) -> float:
        from hashslot.pytest_plugin import time_left_s

        marks = self._item.iter_markers("xfail")
        is_xfail = any(all(mark.args) and mark.kwargs.get("condition", True) for mark in marks)
        if is_xfail and not self._config.getoption("runxfail", False):
            return 0  # pytest shows no report.
        return time_left_s(self._item) / 2

    def forget_output(self) -> None:
        plugins = self._config.pluginmanager
        if (capture := plugins.get_plugin("capturemanager")) is not None and capture.is_globally_capturing():
            capture.read_global_capture()
        if (logs := plugins.get_plugin("logging-plugin")) is not None:
            for handler in (logs.report_handler, logs.caplog_handler):
                handler.reset()

    def show_page(self, page: str) -> None:
        self._item.user_properties.append(("hashslot_page", page))


class _Body:
    """The code of a test, with its fixtures if pytest has called it."""

    def __init__(self, call: Callable[..., object], test: object, simulation: SimulationOptions, item: object) -> None:
        self._call, self._is_async, self._options = call, inspect.iscoroutinefunction(test), simulation.application
        self._fixtures, self._last_seed = None, 0
        if item is not None:
            from hashslot import simulated_fixtures

            if simulated_fixtures.options_of(item) is simulation:
                self._fixtures = simulated_fixtures.Fixtures(item)

    def before_run(self, caller: Caller) -> None:
        caller.forget_output()
        if self._fixtures is not None:
            try:
                self._fixtures.before_run()
            except Exception as error:
                error.add_note(f"Raised by a fixture after the run of seed {self._last_seed}.")
                raise

    def run(self, stage: Any) -> None:
        world = World(stage, is_async=self._is_async)
        self._last_seed = world.seed
        for address in self._options.services:
            world.add_service(address)
        with contextlib.closing(asyncio.Runner()) as runner, contextlib.ExitStack() as stack:
            if self._fixtures and self._options.isolate is not None:
                stack.enter_context(self._fixtures.undoing_patches())
            values = stack.enter_context(self._fixtures.inside(world, runner.run)) if self._fixtures else {}
            if inspect.iscoroutine(result := self._call(world, values)):
                runner.run(result)

    @property
    def has_independent_runs(self) -> bool:
        """True if the test has asked for isolation or fresh fixtures. Any other test may notice an additional run."""
        has_fresh_fixtures = self._fixtures.are_fresh if self._fixtures else self._options.fresh_fixtures
        return bool(has_fresh_fixtures) or self._options.isolate is not None


def run_test(
    call: Callable[..., object], test: Callable[..., object], simulation: SimulationOptions, *, is_reported: bool
) -> None:
    """Run the seeds of a test. Raise its failure, with the report as a note."""
    _require_simulator()
    from cluster.simulation.testing import report, search, servers

    item = getattr(sys.modules.get("hashslot.pytest_plugin"), "running_item", lambda: None)()
    caller = Caller(f"{test.__module__}.{test.__qualname__}") if item is None else PytestCaller(item)
    isolate = simulation.application.isolate
    setup = servers.Setup(
        simulation.servers,
        simulation.masters,
        simulation.replicas,
        simulation.sentinels,
        simulation.is_durable,
        simulation.directives,
        configured_addresses(simulation.application.urls),
    ).for_test(test, isolate)
    body = _Body(call, test, simulation, item)
    runs = search.Search(body.run, setup, simulation.faults, functools.partial(body.before_run, caller))
    for name in isolate or ():
        if name not in sys.modules and find_spec(name.partition(".")[0]) is None:
            raise ValueError(f"isolate names {name!r}, which cannot be imported")
    if unfit := [kind for kind in simulation.named_faults if kind not in runs.kinds]:
        raise ValueError(f"the fault {unfit[0]} does not apply to these servers: it needs replicas, or several masters")
    seed, faults, wants_page = _number(caller, "seed", 0), caller.option("faults"), bool(caller.option("trace"))
    seeds = _number(caller, "seeds", 1) or simulation.seeds
    if seed is not None:
        finding = runs.replay(seed, faults)
    elif faults is not None:
        raise ValueError("--hashslot-faults and HASHSLOT_FAULTS need a seed")
    else:
        goes_on = _patience(caller, simulation.keep_going if is_reported else bool(simulation.keep_going))
        finding = runs.explore(seeds, records=wants_page, goes_on=goes_on)
        _warn_of_leak(finding, runs, body, simulation)

    if finding.has_no_requests:
        raise UnusedFault(_NO_REQUESTS)
    run = finding.run
    hints = _hints_of(runs, simulation)
    if run.failure is None:
        for hint in hints:
            _advise(UserWarning(hint), stacklevel=4)
        if wants_page:
            caller.show_page(report.save_page(finding, _page_path(caller, run.seed), caller.name))
        if finding.difference:
            warnings.warn(report.no_repetition(finding), UnrepeatableRun, stacklevel=3)
        if faults is not None and (unused := [fault for fault in run.plan if fault not in run.accounts]):
            warnings.warn(
                f"the fault {unused[0]} was not triggered: its request was never sent", UnusedFault, stacklevel=3
            )
        return
    _add_report(run.failure, _report_of(finding, caller, runs.last_seed, seeds, hints))
    raise run.failure


def _patience(caller: Caller, keep_going: bool | None) -> Callable[[], bool]:
    """Return the function that tells, after a failure, whether to try another seed."""
    option = caller.option("keep_going")
    if keep_going or option not in (None, "0"):
        return lambda: True
    if keep_going is not None or option is not None:
        return lambda: False
    limit_s = real_time.monotonic() + caller.spare_time_s()

    @functools.cache
    def ends_s() -> tuple[float, float]:
        """Return both deadlines, which count from the first call."""
        return os.times().user + SEARCH_ON_CPU_S, min(real_time.monotonic() + SEARCH_ON_S, limit_s)

    return lambda: os.times().user < ends_s()[0] and real_time.monotonic() < ends_s()[1]


def _report_of(first: Finding, caller: Caller, last_seed: int, seeds: int, hints: list[str]) -> str:
    """Write the page of each failure, and return the text that explains them."""
    from cluster.simulation.testing import plans, report

    hashes, findings = os.environ.get("PYTHONHASHSEED", ""), report.in_order(first)
    prefix = f"PYTHONHASHSEED={hashes} " if hashes.isdigit() else ""
    lines, pages = [*hints, *report.overview(first, last_seed)], set()
    for number, finding in enumerate(findings, 1):
        run, path = finding.run, _page_path(caller, finding.run.seed)
        pages.add(path := path.with_stem(f"{path.stem}-{number}") if path in pages else path)
        lines += ["", *report.heading(finding, number, len(findings)), *report.describe(finding)]
        lines.append(f"Page: {report.save_page(finding, path, caller.name)}")
        lines.append(f"Repeat: {prefix}{caller.command(run.seed, plans.text_of(run.plan))}")
    return "\n".join([*lines, *[_HASH_ORDER] * (not prefix), *report.summary(first, last_seed, seeds)])


def _warn_of_leak(finding: Finding, runs: Search, body: _Body, simulation: SimulationOptions) -> None:
    has_passed = finding.run.failure is None and not (finding.difference or finding.has_no_requests)
    if has_passed and (leak := runs.leaked_state(may_rerun=body.has_independent_runs)):
        _advise(LeakedState(_LEAK.format(_remedy_for_leaks(simulation)) + leak), stacklevel=5)


def _remedy_for_leaks(simulation: SimulationOptions) -> str:
    return _USE_ISOLATE if simulation.application.isolate is None else _ISOLATE_MORE


def _hints_of(runs: Search, simulation: SimulationOptions) -> list[str]:
    """Return the remarks about the test itself."""
    hints = [runs.hint * (simulation.servers == "cluster"), *map(_NOT_ISOLATED.format, runs.shared_applications())]
    hints += [_BROKEN_BASELINE.format(_remedy_for_leaks(simulation))] * runs.has_broken_baseline
    return [hint for hint in (*hints, runs.interruption) if hint]


def _advise(warning: Warning, stacklevel: int) -> None:
    """Warn of something that a correct test can do too, such as caching a script's SHA in a global.

    ``-W error`` therefore only shows the warning. A filter has to name ``LeakedState`` to make that an error.
    """
    try:
        warnings.warn(warning, stacklevel=stacklevel)
    except Warning:
        errors = [category for action, _, category, _, _ in warnings.filters if action == "error"]
        if isinstance(warning, LeakedState) and LeakedState in errors:
            raise
        with warnings.catch_warnings(action="always"):
            warnings.warn(warning, stacklevel=stacklevel)


def _require_simulator() -> None:
    """Raise StartError unless ``cluster`` is Hashslot's package. Import no other module of that name."""
    loaded = sys.modules.get("cluster")
    spec = find_spec("cluster") if loaded is None else loaded.__spec__
    if spec is None and loaded is None:
        raise StartError(_ONLY_THE_KIT)
    directories = list((spec and spec.submodule_search_locations) or ())
    if not any(Path(directory, "simulation", "testing", "search.py").is_file() for directory in directories):
        raise StartError(_OTHER_MODULE.format((spec and spec.origin) or next(iter(directories), loaded)))


def _number(caller: Caller, name: str, least: int) -> int | None:
    if (text := caller.option(name)) is None:
        return None
    if not text.isdecimal() or int(text) < least:
        raise ValueError(
            f"--hashslot-{name} and HASHSLOT_{name.upper()} take a number of at least {least}, not {text!r}"
        )
    return int(text)


def _page_path(caller: Caller, seed: int) -> Path:
    """Return a path that no other test uses."""
    short = re.sub(r"[^A-Za-z0-9_]+", "-", caller.name.rpartition(".py::")[2])[:80].strip("-")
    return caller.directory / PAGES / f"{short}-{zlib.crc32(ascii(caller.name).encode()):08x}-seed-{seed}.html"


def _add_report(failure: BaseException, text: str) -> None:
    if getattr(failure, "pytrace", True):
        failure.add_note(text)
    else:
        vars(failure)["msg"] = f"{failure}\n{text}"  # After pytest.fail(pytrace=False), pytest shows no notes.
