"""Changes of shared users and functions, and the loss of their files. No step waits for its reply."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.judges.sharing import FUNCTIONS_FILE, PASSWORD, USERS_FILE
from cluster.simulation.machines.server import SimulatedServer

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.faults import Perform

USERS: Final = 4
USER_LINES: Final = "\nuser ".join(f"user{number} on >{PASSWORD.decode()} +get" for number in range(USERS))
"""The value of the directive ``user``. Every start of a node proposes these users again."""


def library(name: str, function: str, result: int = 0) -> str:
    """Return the code of a library with one function."""
    return f"#!lua name={name}\nredis.register_function('{function}', function() return {result} end)"


def _send(machines: list[SimulatedServer], *words: Word) -> None:
    for machine in machines:
        if machine.is_running and not machine.is_starting:
            machine.request([list(words)], lambda _replies: None)


def _change_user(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Give a user a key. After its deletion, that creates a user without the password."""
    for machine in machines:
        _send([machine], "ACL", "SETUSER", f"user{value}", f"~{machine.name}:{world.now_ms}")


def _delete_user(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Delete a user. A node that is in no cluster yet promises nothing."""
    name = b"user%d" % value

    def answered(is_member: bool, replies: list[Reply]) -> None:
        if is_member and replies == [1]:
            world.shared.deleted.add(name)

    for machine in machines:
        if machine.is_running and not machine.is_starting:
            is_member = machine.server.forming is None or machine.server.forming.reason_to_wait() is None
            machine.request([["ACL", "DELUSER", name]], partial(answered, is_member))


def _load_library(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Load a library. Libraries of different names can have the same function."""
    for machine in machines:
        code = library(f"library{value}", f"function{world.rng.randrange(USERS)}", world.now_ms)
        _send([machine], "FUNCTION", "LOAD", "REPLACE", code)


def _delete_library(_world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    _send(machines, "FUNCTION", *(("DELETE", f"library{value}") if value else ("FLUSH",)))


def _lose_records(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """Delete the files with the shared records of a node that is down. It starts with its configured users."""
    for machine in machines:
        if not machine.is_running:
            machine.disk.write(USERS_FILE, None)
            machine.disk.write(FUNCTIONS_FILE, None)
            world.shared.disk_was_lost()


SHARING_STEPS: Final[dict[str, Perform]] = {
    "change-user": _change_user,
    "delete-user": _delete_user,
    "load-library": _load_library,
    "delete-library": _delete_library,
    "lose-records": _lose_records,
}
