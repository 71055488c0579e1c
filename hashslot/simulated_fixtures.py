"""The pytest fixtures of a simulated test: sets them up again between runs, or inside each run if they need ``world``.

Pytest has no public way to do either, so this module uses the private fixture tables of a test's request.
"""

from __future__ import annotations

import contextlib
import inspect
import os
import unittest
from collections.abc import Callable, Iterable, Iterator
from types import MethodType
from typing import Any, Final

import pytest

from hashslot.real_redis_guard import guarded
from hashslot.simulated_addresses import configured_addresses, redis_addresses

__tracebackhide__ = True

_WORLDS: Final[list[object]] = []


def options_of(item: Any) -> Any:
    """Return the arguments of ``simulate`` if a pytest item is a simulated test outside a ``unittest.TestCase``."""
    options = _any_options_of(item)
    return None if not options or issubclass(item.cls or object, unittest.TestCase) else options


def _any_options_of(item: Any) -> Any:
    return getattr(item.obj, "__dict__", {}).get("_hashslot_options") if isinstance(item, pytest.Function) else None


def current_world() -> object:
    """Return the value of the fixture ``world``."""
    if not _WORLDS:
        raise LookupError("only a test with @hashslot.simulate, and its fixtures, can have the parameter `world`")
    return _WORLDS[0]


def needing_world(item: Any) -> list[str]:
    """Return the fixtures that depend on ``world``, unless the project has its own fixture of that name."""
    definitions = item._fixtureinfo.name2fixturedefs
    if "world" not in definitions or definitions["world"][-1].func.__module__ != "hashslot.pytest_plugin":
        return []
    needs = {name: {other for each in chain for other in each.argnames} for name, chain in definitions.items()}
    found = {"world"}
    while more := {name for name in needs if needs[name] & found} - found:
        found |= more
    return [name for name in item.fixturenames if name in found]


def wants_fresh(item: Any) -> bool:
    """Return whether each run of a simulated test gets new fixtures from the start."""
    chosen = options_of(item).application.fresh_fixtures
    return bool(needing_world(item) if chosen is None else chosen)


def defer(item: Any) -> None:
    """Keep pytest from setting up the fixtures that belong inside a run."""
    item.funcargs.update(dict.fromkeys(needing_world(item)))


@contextlib.contextmanager
def without_real_redis(item: Any, fixture: Any, test_servers: Iterable[Any]) -> Iterator[None]:
    """Guard the setup and the teardown of a fixture that a simulated test needs, unless it is inside a run."""
    if _WORLDS or not (options := _any_options_of(item)) or fixture.func.__module__ == "hashslot.pytest_plugin":
        yield
        return
    ports = _guarded_ports(options, test_servers)
    teardown = contextlib.ExitStack()
    fixture.addfinalizer(teardown.close)  # Finalizers run in reverse order.
    with guarded(fixture.argname, ports):
        yield
    fixture.addfinalizer(lambda: teardown.enter_context(guarded(fixture.argname, ports)))


def guard_test_case(item: Any, test_servers: Iterable[Any]) -> None:
    """Guard ``setUp`` and ``tearDown`` if a simulated test is in a ``unittest.TestCase``."""
    if (options := _any_options_of(item)) and not options_of(item):
        case, ports = item.obj.__self__, _guarded_ports(options, test_servers)
        for name in ("setUp", "tearDown"):
            setattr(case, name, guarded(name, ports)(getattr(case, name)))


def _guarded_ports(options: Any, test_servers: Iterable[Any]) -> set[int]:
    """Return the simulated ports, but not those of services, or of the disposable servers of the plugin and ``run``."""
    variables = [text for servers in test_servers for text in servers.environment.values()]
    own = redis_addresses(" ".join([f"redis://run:{os.environ.get('HASHSLOT_PORT') or 0}", *variables]))
    allowed = {*options.application.services, *(port for _, port in own)}
    return {6379, 26379, *(port for _, port in configured_addresses(options.application.urls))} - allowed


def use_transactional_db(item: Any) -> None:
    """Make pytest-django flush its database and reset the sequences.

    Its usual rollback covers only the test's own connection, and each instance has another. Without the reset,
    each run would send other ids.
    """
    names = item.fixturenames
    is_marked = "django_db_blocker" in names and item.get_closest_marker("django_db") is not None
    if is_marked or "_django_db_helper" in names:
        # In place, because pytest 7 reads this list through another attribute.
        names += [name for name in ("transactional_db", "django_db_reset_sequences") if name not in names]


class Fixtures:
    """The function-scoped fixtures of the running test."""

    def __init__(self, item: Any) -> None:
        self._item, self._request = item, item._request
        self._active: dict[str, Any] = self._request._fixture_defs
        self._deferred = needing_world(item)
        self.are_fresh = wants_fresh(item)
        self._are_used = False

    def before_run(self) -> None:
        """Replace the fixtures that a run has used, if each run gets fresh ones."""
        if self.are_fresh and self._are_used:
            self._tear_down(self._active)
            defer(self._item)
            self._request._fillfixtures()
        self._are_used = True

    @contextlib.contextmanager
    def inside(self, world: object, run_async: Callable[[Any], Any]) -> Iterator[dict[str, object]]:
        """Set up the fixtures that need ``world`` for one run, and provide the values of all fixtures."""
        outside = set(self._active)
        _WORLDS.append(world)
        try:
            with contextlib.ExitStack() as stack:
                for each in (each for name in self._deferred for each in self._definitions(name)):
                    stack.callback(setattr, each, "func", each.func)
                    each.func = _synchronous(each.func, run_async)
                values = {name: self._request.getfixturevalue(name) for name in self._deferred}
            yield self._item.funcargs | values
        finally:
            _WORLDS.clear()
            if self._deferred:
                self._tear_down([name for name in self._active if name not in outside])

    @contextlib.contextmanager
    def undoing_patches(self) -> Iterator[None]:
        """Undo what ``monkeypatch`` and ``mocker`` patch within the block, and keep their earlier patches.

        ``isolate`` reverts those changes at the end of a run, after which deleting an added attribute would fail.
        """
        with contextlib.ExitStack() as stack:
            for name, undo, arguments in (("monkeypatch", "undo", ()), ("mocker", "stopall", (self._item.config,))):
                if hasattr(patcher := self._item.funcargs.get(name), undo):
                    stack.callback(vars(patcher).update, dict(vars(patcher)))
                    stack.callback(getattr(patcher, undo))
                    patcher.__init__(*arguments)
            yield

    def _definitions(self, name: str) -> list[Any]:
        """Return the definition of a fixture, after those that it overrides."""
        return list(self._item._fixtureinfo.name2fixturedefs.get(name) or [self._active[name]])

    def _tear_down(self, names: Iterable[str]) -> None:
        # The teardown of tmp_path deletes an entry that only pytest's reports create.
        stash = getattr(getattr(self._item, "stash", None), "_storage", {})
        before = dict(stash)
        with contextlib.ExitStack() as stack:
            stack.callback(lambda: stash.update(before | stash))
            stack.callback(getattr(self._request, "_arg2index", {}).clear)  # Before pytest 8.1.
            for name in [name for name in names if self._active[name].scope == "function"]:
                self._item.funcargs.pop(name, None)
                stack.callback(self._active.pop, name)
                for each in self._definitions(name):
                    if each.scope == "function":
                        stack.callback(each.finish, self._request)


def _synchronous(fixture: Callable[..., Any], run_async: Callable[[Any], Any]) -> Callable[..., Any]:
    """Return a fixture function that runs an asynchronous one in the test's event loop."""
    if inspect.ismethod(fixture):  # Pytest rebinds a method to the instance of the running test.
        return MethodType(_synchronous(fixture.__func__, run_async), fixture.__self__)

    async def advance(steps: Any) -> Any:
        return await anext(steps, None)

    def with_teardown(*instance: object, **arguments: object) -> Iterator[object]:
        steps = fixture(*instance, **arguments)
        yield run_async(advance(steps))
        run_async(advance(steps))

    if inspect.iscoroutinefunction(fixture):
        return lambda *instance, **arguments: run_async(fixture(*instance, **arguments))
    return with_teardown if inspect.isasyncgenfunction(fixture) else fixture
