"""The steps of an operator in a simulation. routines.py puts them in order, and promises.py judges the result.

Invariants  A step returns when it is done, as a command in a shell does. A step that does not apply does nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.simulation.machines.server import DIR, SimulatedServer

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.faults import Perform

STOP_MS_MAX: Final = 60_000
REPEAT_MS: Final = 1000
SNAPSHOT: Final = f"{DIR}/dump.rdb"
_COPY: Final = "/backup/dump.rdb"
_AOF: Final = f"{DIR}/appendonlydir/appendonly.aof"


def _wait(world: AnySimulation, _machines: list[SimulatedServer], value: int) -> None:
    world.run(value)


def _stop(*words: str) -> Perform:
    def stop(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
        """Send the command, or SIGTERM without one, and wait for the end. A server can refuse, as in its first AOF."""
        told_ms: dict[SimulatedServer, int] = {}

        def have_ended() -> bool:
            for machine in machines:
                if machine.is_awake and world.now_ms >= told_ms.get(machine, 0) + REPEAT_MS:
                    told_ms[machine] = world.now_ms
                    if words and not machine.is_starting:
                        machine.request([list(words)], lambda _replies: None)
                    else:
                        machine.shut_down()
            return not any(machine.is_awake for machine in machines)

        world.run_until(have_ended, STOP_MS_MAX)

    return stop


def _send(*commands: str) -> Perform:
    def send(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
        def have_started() -> bool:
            return not any(machine.is_awake and machine.is_starting for machine in machines)

        world.run_until(have_started, STOP_MS_MAX)
        for machine in machines:
            for command in commands:
                machine.order(*command.split(" "))

    return send


def _flush(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """Send FLUSHALL to masters: the accident that a backup is for."""
    for server in machines:
        if server.is_awake and not server.is_loading and not server.replication.state.is_replica:
            world.history.flushed(server)
            server.order("FLUSHALL")


def _copy_data(_world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """Save a snapshot and keep a copy of it. Unlike ``back-up``, the copy has no nodes.conf."""
    for server in machines:
        if server.order("SAVE"):
            server.disk.write(_COPY, server.disk.read(SNAPSHOT))


def _put_data_back(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """Make the copy of the last ``copy-data`` the snapshot of a server that is down, and its whole append-only file."""
    for server in machines:
        if not server.is_running and (copy := server.disk.read(_COPY)) is not None:
            server.disk.write(SNAPSHOT, copy)
            if server.settings.appendonly:
                manifest = b"file appendonly.aof.1.base.rdb seq 1 type b\n"
                files = {f"{_AOF}.1.base.rdb": copy, f"{_AOF}.manifest": manifest}
                server.disk.replace_files(f"{DIR}/appendonlydir", files)
            world.history.restored(server)


OPERATOR_STEPS: Final[dict[str, Perform]] = {
    "wait": _wait,
    "sigterm": _stop(),
    "shutdown": _stop("SHUTDOWN"),
    "shutdown-save": _stop("SHUTDOWN", "SAVE"),
    "shutdown-nosave": _stop("SHUTDOWN", "NOSAVE"),
    "shutdown-now": _stop("SHUTDOWN", "NOW"),
    "save": _send("SAVE"),
    "flush": _flush,
    "copy-data": _copy_data,
    "put-data-back": _put_data_back,
    # With a wrong password, only the link to the master fails.
    "link-down": _send("CONFIG SET masterauth wrong", "CONFIG REWRITE", "CLIENT KILL TYPE master"),
    "link-up": _send("CONFIG SET masterauth ", "CONFIG REWRITE"),
}
"""The function for each step. ``kill-all`` and ``start`` of faults.py are steps too."""
