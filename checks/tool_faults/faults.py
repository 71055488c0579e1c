"""The faults of one node, and the way to heal each."""

from __future__ import annotations

import contextlib
import os
import resource
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

import attrs

from checks.tool_faults.site import Site
from tests.support.clusters import NOT_YET
from tests.support.servers import Server
from tests.support.waiting import eventually


@attrs.define
class Trouble:
    """A fault in one run. The tool's connections look at the two sets of ports."""

    site: Site
    victim: Server
    cut_ports: set[int] = attrs.field(factory=set)
    """The tool's connections to these ports break, and new ones are refused."""
    unresponsive_ports: set[int] = attrs.field(factory=set)
    """The tool gets its timeout at once when it waits for these ports."""
    synced_bytes: dict[Path, int] = attrs.field(init=False)
    """The sizes of the victim's append-only files before the command."""

    def __attrs_post_init__(self) -> None:
        self.synced_bytes = {path: path.stat().st_size for path in self.victim.directory.glob("appendonlydir/*.aof")}


Heal = Callable[[], object]


@attrs.frozen
class Fault:
    """A kind of fault."""

    strike: Callable[[Trouble], Heal]
    words: str = ""
    """A pattern for the name of the cause. The victim's address counts too."""
    is_from_start: bool = False
    """True if the fault begins before the command, and lasts until its end."""
    skips_waits: bool = True
    """True if the tool's clock runs fast while the tool waits under the fault."""


def _nothing(_trouble: Trouble) -> Heal:
    return lambda: None


def _down(trouble: Trouble) -> Heal:
    trouble.victim.kill9()
    return trouble.victim.start


def _crash(trouble: Trouble) -> Heal:
    """Kill the victim, and start it again before the tool's next request."""
    trouble.victim.kill9()
    trouble.victim.start()
    return lambda: None


def _power_cut(trouble: Trouble) -> Heal:
    """Do the same as ``_crash``, but lose the writes since the command's start, as ``appendfsync no`` allows."""
    trouble.victim.kill9()
    for path, size_bytes in trouble.synced_bytes.items():
        if path.exists():
            os.truncate(path, min(size_bytes, path.stat().st_size))
    trouble.victim.start()
    return lambda: None


def _loading(trouble: Trouble) -> Heal:
    trouble.victim.call("DEBUG", "FAULT", "LOAD")
    return _while_running(trouble.victim, lambda: trouble.victim.call("DEBUG", "FAULT", "HEAL"))


def _full(trouble: Trouble) -> Heal:
    """Leave no memory, or room for a few keys."""
    victim = trouble.victim
    room_bytes = trouble.site.rng.choice((0, 0, 4000, 30_000))
    victim.call(
        "CONFIG", "SET", "maxmemory", int(victim.info("memory")["used_memory"]) + room_bytes if room_bytes else 1
    )
    return _while_running(victim, lambda: victim.call("CONFIG", "SET", "maxmemory", 0))


def _full_disk(trouble: Trouble) -> Heal:
    def limit(size_bytes: int) -> None:
        prlimit = vars(resource)["prlimit"]  # Only Linux has it.
        prlimit(trouble.victim.pid, resource.RLIMIT_FSIZE, (size_bytes, resource.RLIM_INFINITY))

    limit(0)
    return _while_running(trouble.victim, lambda: limit(resource.RLIM_INFINITY))


def _cut(trouble: Trouble) -> Heal:
    """Cut the tool off from the victim, or from all nodes."""
    site = trouble.site
    ports = site.rng.choice((trouble.cut_ports, trouble.unresponsive_ports))
    ports.update(server.port for server in site.rng.choice(([trouble.victim], list(site.servers.values()))))
    return ports.clear


def _empty(trouble: Trouble) -> Heal:
    """Restart the master without its files. It waits for its replica, which has the keys and is loading."""
    master, replica = trouble.site["first"], trouble.site["replica"]
    replica.call("DEBUG", "FAULT", "LOAD")
    trouble.unresponsive_ports.add(replica.port)
    master.kill9()
    shutil.rmtree(master.directory / "appendonlydir")
    (master.directory / "dump.rdb").unlink(missing_ok=True)
    master.start(wait=False)
    eventually(lambda: master.info("persistence")["loading"] == "1", ignore=NOT_YET)

    def heal() -> None:
        trouble.unresponsive_ports.clear()
        replica.call("DEBUG", "FAULT", "HEAL")

    return heal


def _while_running(server: Server, heal: Heal) -> Heal:
    def heal_unless_stopped() -> None:
        with contextlib.suppress(ConnectionError, ProcessLookupError):  # The command shutdown has ended the fault.
            if server.running:
                heal()

    return heal_unless_stopped


OTHER_VERSION: Final = "other-version"
EMPTY: Final = "empty"
NONE: Final = "none"
CRASH: Final = "crash"
POWER_CUT: Final = "power-cut"
FAULTS: Final = {
    NONE: Fault(_nothing, is_from_start=True, skips_waits=False),  # The control: each command must succeed.
    "down": Fault(_down, "IOERR .* target instance"),  # MIGRATE names the target by its role, as in Redis.
    CRASH: Fault(_crash, "IOERR .* target instance", skips_waits=False),
    POWER_CUT: Fault(_power_cut, skips_waits=False),
    "loading": Fault(_loading, "LOADING|loading its data"),
    "full": Fault(_full, r"\bOOM\b|maxmemory"),
    OTHER_VERSION: Fault(_nothing, is_from_start=True, skips_waits=False),  # The victim is Redis 7.0 or Valkey 9.1.
    "cut": Fault(_cut, "Could not connect|Lost the connection|does not answer"),
    "full-disk": Fault(_full_disk, "MISCONF|File too large"),
    EMPTY: Fault(_empty, "LOADING|loading its data|Lost the connection", is_from_start=True),
}
