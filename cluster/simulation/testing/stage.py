"""One run of a test: its servers, the instances of its application, and its faults. ``hashslot.World`` shows it."""

from __future__ import annotations

import contextlib
import functools
import os
import re
from collections.abc import Callable, Iterator, Sequence
from types import TracebackType
from typing import Any, Final, TypeAlias

from cluster.simulation.application.hosting import Hosting, hosting
from cluster.simulation.application.instance import AppInstance
from cluster.simulation.machines.node import PORT
from cluster.simulation.machines.sentinel import MASTER, SENTINEL_PORT
from cluster.simulation.system.scheduler import EPOCH_MS
from cluster.simulation.testing import causes
from cluster.simulation.testing.endings import Endings
from cluster.simulation.testing.faults import Faults
from cluster.simulation.testing.logs import recorded_logs
from cluster.simulation.testing.plans import Planned
from cluster.simulation.testing.servers import Servers
from cluster.simulation.testing.traffic import Traffic

__tracebackhide__ = True

Allowed: TypeAlias = type[BaseException] | tuple[type[BaseException], ...]
RESTART_MS: Final = 1000
"""A worker that has raised an allowed exception starts again within this time."""
_STAGGER_MS: Final = 1000
_STARTERS: Final = ("cluster.sim", "asyncio.", "threading")
_ALL_HAVE_RAISED: Final = (
    "All instances raised an exception although no fault was injected, so `allow` does not cover this exception."
)
_LOCAL_PORT: Final = re.compile(r"(?:localhost|127\.0\.0\.1):(\d+)")


class Stage:
    """The parts of one run.

    ``is_trial`` marks the run without faults that precedes runs with faults. With ``is_staggered``, the instances of
    each ``run`` start a second apart.
    """

    def __init__(
        self, world: Servers, plan: Sequence[Planned], *, is_trial: bool = False, is_staggered: bool = False
    ) -> None:
        self.world, self._is_trial, self._is_staggered = world, is_trial, is_staggered
        self.causes: list[tuple[BaseException, causes.Cause | None]] = []
        """The common causes that only the moment of a failure reveals, each with its exception."""
        self._workers: list[AppInstance] = []
        self.traffic, self.endings = Traffic(world), Endings(world)
        self._wanted: list[AppInstance] = []
        """The instances of the present ``run``, and the workers."""
        self._allowed: dict[AppInstance, Allowed] = {}
        self._uncaught: list[BaseException] = []
        """The exceptions of further threads and tasks that the test does not allow."""
        self.faults = Faults(world, self.traffic, plan, self._wanted)
        self._hosting: Hosting | None = None

    def play(self, test: Callable[[Stage], object]) -> None:
        """Start the servers, and run the test in the calling thread."""
        self.world.start()
        ports, isolated = self._local_ports(), self.world.setup.isolated
        with (
            _variables(self.environment),
            recorded_logs(self.world),
            hosting(
                self.world, local_ports=ports, is_server_name=self.world.is_alias, isolated=isolated
            ) as self._hosting,
        ):
            try:
                test(self)
            except BaseException as failure:
                if isinstance(failure, Exception):
                    self._raise_failure_of_instance()  # The end of a worker explains more than the test's assertion.
                self._note_hang(failure, self._workers)
                raise
            else:
                self._raise_failure_of_instance()
            finally:
                self._hosting = None

    # -- addresses --------------------------------------------------------------------------------------

    @property
    def environment(self) -> dict[str, str]:
        """The variables of the pytest plugin."""
        kind, addresses, plain_url = self.world.setup.kind, self.world.addresses, f"redis://localhost:{PORT}"
        sentinel_url = ";".join(f"sentinel://{address}" for address in addresses)
        variables = {
            "REDIS_URL": sentinel_url if kind == "sentinel" else plain_url,
            "REDIS_PLAIN_URL": plain_url,
            "REDIS_HOST": "localhost",
            "REDIS_PORT": str(PORT),
            "REDIS_NODES": ",".join(addresses),
            "REDIS_SENTINEL_SERVICE": MASTER if kind in ("sentinel", "shard") else "",
            "REDIS_SENTINEL_URL": sentinel_url if kind == "shard" else "",
        }
        return {name: value for name, value in variables.items() if value}

    def add_service(self, address: int | str) -> None:
        """Let the application reach a real port of localhost, or a real Unix socket."""
        if self._hosting is None or self.world.scheduler.is_running:
            raise RuntimeError("only the test and its fixtures can add a service, and only to the current world")
        self._hosting.add_service(address)

    def _local_ports(self) -> dict[int, Callable[[], tuple[str, int]]]:
        """Return the usual ports, and those of the real variables, which an import may have read."""
        world = self.world
        ports = {
            port: world.sentinel_endpoint if is_sentinel else world.endpoint
            for (_, port), is_sentinel in world.setup.aliases.items()
        }
        ports[PORT] = world.endpoint
        for name in ("REDIS_NODES", "REDIS_URL", "REDIS_PLAIN_URL"):
            text = os.environ.get(name, "")
            is_sentinel = name == "REDIS_NODES" or text.startswith("sentinel:")
            target = world.sentinel_endpoint if is_sentinel else world.endpoint
            ports |= dict.fromkeys(map(int, _LOCAL_PORT.findall(text)), target)
        return ports | ({SENTINEL_PORT: world.sentinel_endpoint} if world.setup.kind in ("sentinel", "shard") else {})

    # -- instances --------------------------------------------------------------------------------------

    def start(self, main: Callable[[], object], count: int, allowed: Allowed) -> list[Any]:
        """Start workers. Return the list to which they add their results."""
        instances, results = self._add(main, count, allowed, is_worker=True)
        self._workers += instances

        def restart() -> None:
            self.world.scheduler.after(RESTART_MS, restart)
            for instance in instances:
                if not instance.is_running and _is_allowed(instance.failure, allowed):
                    instance.start()

        restart()
        return results

    def run(self, main: Callable[[], object], count: int, allowed: Allowed, limit_s: float) -> list[Any]:
        """Run instances to their end while the faults hit, and let the servers recover. Return the results."""
        world = self.world
        instances, results = self._add(main, count, allowed)

        def have_ended() -> bool:
            return all(instance.has_finished and not instance.is_running for instance in instances)

        self.faults.is_armed = True
        end_ms = world.now_ms + int(limit_s * 1000)
        world.scheduler.run_until(end_ms, lambda: have_ended() or self._uncaught or self._failed_instance())
        self.faults.is_armed = False
        failure = self._take_failure_of_instance()
        if failure is None and not have_ended():
            places = "\n".join(filter(None, (instance.where() for instance in self._wanted)))
            failure = TimeoutError(
                f"the instances did not finish within {limit_s:g} virtual seconds. They are waiting at\n{places}"
            )
            self._note_hang(failure, self._wanted)
        if failure is None and self._is_trial and all(instance.failure is not None for instance in instances):
            failure = self._take_failure_of(instances[0])
            failure.add_note(_ALL_HAVE_RAISED)
        for instance in instances:
            self._wanted.remove(instance)
            instance.kill()
        world.settle()
        self._end_dead_connections()
        if failure is not None:
            raise failure
        self._raise_failure_of_instance()
        return results

    def _note_hang(self, failure: BaseException, instances: list[AppInstance]) -> None:
        if self.world.recording is not None:
            self.causes.append((failure, causes.hung_client(self.world.recording, instances)))

    def _end_dead_connections(self) -> None:
        """End the test's connections that have died in a power cut, so that a pool replaces them unused.

        Lost machines refuse the test's new connections, since its client may have no timeout.
        """
        assert self._hosting is not None
        network = self.world.network
        network.rejected |= {
            (self._hosting.test.ip, ip): True for ip, host in network.hosts.items() if not host.is_powered
        }
        for end in list(self._hosting.test.endpoints):
            if end.peer is not None and end.peer.is_broken and not end.is_broken:
                end.fail(0)

    def _add(
        self, main: Callable[[], object], count: int, allowed: Allowed, *, is_worker: bool = False
    ) -> tuple[list[AppInstance], list[Any]]:
        """Start instances. Return them and their results: a yielded value is one, and a returned list has several."""
        if self._hosting is None or self.world.scheduler.is_running:
            raise RuntimeError("only the test itself can start instances, and only with the world of its current run")
        results: list[Any] = []
        instances = [self._hosting.add(main) for _ in range(count)]
        self._wanted += instances
        self._allowed |= dict.fromkeys(instances, allowed)
        for number, instance in enumerate(instances):
            instance.on_yield = results.append
            instance.on_return = lambda value: results.extend(value if isinstance(value, list) else [value])
            self.endings.watch(instance, main, is_worker=is_worker)
            instance.on_uncaught = functools.partial(self._note_uncaught, instance)
            if self._is_staggered and number and not is_worker:
                self.world.scheduler.after(number * _STAGGER_MS, instance.start)
            else:
                instance.start()
        return instances, results

    def _note_uncaught(self, instance: AppInstance, failure: BaseException, part: str) -> None:
        self.endings.note(instance, f"{part} of", failure)
        if not _is_allowed(failure, self._allowed[instance]):
            self.causes.append((failure, causes.of_exception(failure, f"the {part} of {instance}", is_worker=False)))
            self._uncaught.append(_with_origin(failure, f"{instance}, in its {part}", self.world.now_ms))

    def _failed_instance(self) -> AppInstance | None:
        for instance in self._wanted:
            if instance.failure is not None and not _is_allowed(instance.failure, self._allowed[instance]):
                return instance
        return None

    def _take_failure_of_instance(self) -> BaseException | None:
        instance = self._failed_instance()
        failures = [*([] if instance is None else [self._take_failure_of(instance)]), *self._uncaught]
        self._uncaught.clear()
        return next(iter(failures), None)

    def _take_failure_of(self, instance: AppInstance) -> BaseException:
        failure, instance.failure = instance.failure, None
        assert failure is not None
        self.causes.append((failure, causes.of_exception(failure, instance.name, is_worker=instance in self._workers)))
        return _with_origin(failure, str(instance), self.world.now_ms if instance.is_running else instance.ended_ms)

    def _raise_failure_of_instance(self) -> None:
        if (failure := self._take_failure_of_instance()) is not None:
            raise failure


def _is_allowed(failure: BaseException | None, allowed: Allowed) -> bool:
    """Return whether a test allows an exception. ``Exception`` does not cover a failed assertion."""
    classes = allowed if isinstance(allowed, tuple) else (allowed,)
    if isinstance(failure, AssertionError):
        classes = tuple(each for each in classes if issubclass(each, AssertionError))
    return isinstance(failure, classes)


def _with_origin(failure: BaseException, place: str, at_ms: int) -> BaseException:
    failure.add_note(f"Raised in the instance {place}, at {(at_ms - EPOCH_MS) / 1000:.3f} s.")
    return failure.with_traceback(_without_simulator(failure.__traceback__))


def _without_simulator(traceback: TracebackType | None) -> TracebackType | None:
    """Return an instance's traceback from the first line of the application on."""
    rest = traceback
    while rest is not None and str(rest.tb_frame.f_globals.get("__name__")).startswith(_STARTERS):
        rest = rest.tb_next
    return rest or traceback


@contextlib.contextmanager
def _variables(variables: dict[str, str]) -> Iterator[None]:
    before = {name: os.environ[name] for name in variables if name in os.environ}
    os.environ.update(variables)
    try:
        yield
    finally:
        for name in variables:
            os.environ.pop(name, None)
        os.environ.update(before)
