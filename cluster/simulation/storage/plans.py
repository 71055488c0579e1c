"""The plans of the scenarios about files: a search, and the stories that it would need too many seeds for.

Words       A plan is a text. Each word is a kind of fault, with ``@`` and the indexes of its nodes, and with ``=`` and
            its value. A word without ``@`` hits the plan's victim. Node 0 is the master.
"""

from __future__ import annotations

from random import Random
from typing import Final

import attrs

from cluster.simulation.configurations import draw
from cluster.simulation.durable.storage_world import MemberWorld
from cluster.simulation.faults import Fault
from cluster.simulation.machines.server import PLAIN_PORT, Configuration
from cluster.simulation.scenarios import Scenario
from cluster.simulation.storage.steps import BACKLOG_BYTES
from cluster.simulation.storage.world import ChainWorld, StorageWorld

WORLDS: Final = {"chain": ChainWorld, "ordinary": StorageWorld, "durable": MemberWorld}
EPISODES: Final = 4
_COMMON: Final[Configuration] = {
    "repl_backlog_size": BACKLOG_BYTES,
    "loading_process_events_interval_bytes": 1024,
    "shutdown_timeout": 1,
    "repl_timeout": 3,
    "repl_ping_replica_period": 1,
}
_LOG: Final[Configuration] = {"appendonly": True}
_ALWAYS: Final = _LOG | {"appendfsync": "always"}
_NO_LOG: Final[Configuration] = {"appendonly": False}
_SWAP: Final[Configuration] = {"repl_diskless_load": "swapdb"}
_RESTART: Final = "kill-all start until-loaded=5000"

_MOMENTS: Final = (
    "pass=1",
    "until-fsync",
    "bgsave until-child",
    "bgsave until-child-end",
    "bgsave flush-all until-no-child",
    "rewrite",
    "rewrite until-child",
    "rewrite until-child-end",
    "switch-appendonly pass=100 switch-appendonly until-child-end",
    f"{_RESTART} pass=100",
    "kill-all start pass=150",
)
_REPLICA_MOMENTS: Final = (
    "resynchronise until-received",
    "resynchronise until-loading",
    "resynchronise until-in-step",
    "bgsave resynchronise until-in-step until-no-child",
    "rewrite resynchronise until-in-step until-child-end",
    "promote pass=100 demote until-loading",
)
_HITS: Final = (
    *("bgsave", "save-now", "rewrite", "switch-appendonly", "switch-appendfsync", "flush-all", "promote", "shut-down"),
    *("fill-disk={room}", "fill-disk={room} pass=100 repair-disk", "break-disk pass={pause} repair-disk"),
    *("edit-appendonly=0", "edit-appendonly=1"),
)
_PAUSES: Final = ("", "", "pass={pause}", "until-no-child pass={pause}", "until-loaded until-no-child")
_ENDS: Final = (
    *("kill-all", "cut-power", "cut-power", "shut-down until-exit", "shut-down until-exit unplug"),
    *("crash-later={calls} until-exit", "cut-power-later={calls} until-exit", "cut-power-later={calls} until-exit"),
)
_QUIET_ENDS: Final = (
    "",
    "rest@=800 pass@=60 rest@=3100 cut-power@",
    "slow-child@=3000 bgsave@ slow-child@=20 pass@=60 shut-down@ until-exit@ pass@=700",
    "pass@=200 stop@=300 flush-all@ resynchronise@ until-loading@ until-in-step@",
)
"""The last episode: the clients rest, a child outlasts its parent, or a replica misses a FLUSHALL."""


@attrs.frozen
class Plan:
    """A world with its nodes, and the faults."""

    world: str
    nodes: int
    settings: Configuration
    words: str
    load_ms: int = 0

    @property
    def faults(self) -> tuple[Fault, ...]:
        faults = []
        for word in self.words.split():
            name, _, value = word.partition("=")
            kind, _, nodes = name.partition("@")
            faults.append(Fault(-1, kind, tuple(map(int, nodes or "1")), int(value or 0)))
        return tuple(faults)


def search(rng: Random) -> Plan:
    """Return episodes that each wait for a moment of one node, hit it, end its process, and heal the world."""
    world, nodes = rng.choice((("chain", 2), ("chain", 2), ("chain", 3), ("ordinary", 2), ("durable", 3)))
    settings = draw(rng, int(world != "chain"), without=("migration", "follower")) | _COMMON
    if not settings["appendonly"] and rng.random() < 0.4:
        settings |= rng.choice((_LOG, _ALWAYS))
    everyone = "012"[:nodes]
    words = [f"slow-disk@{everyone}={rng.choice((0, 4, 30))}", *[f"strict-disk@{everyone}"] * rng.randrange(2)]
    for _ in range(EPISODES):
        victim = rng.randrange(nodes)
        moment = rng.choice(_MOMENTS + _REPLICA_MOMENTS * 2 * bool(victim))
        hits = rng.choices(_HITS, k=rng.choice((0, 1, 1, 2)))
        episode = ["slow-child={child}", "pass=200", moment, *hits, rng.choice(_PAUSES), rng.choice(_ENDS)]
        values = {"room": rng.randrange(300), "pause": rng.randrange(300), "calls": rng.randrange(16)}
        for word in " ".join(episode).format(child=rng.choice((20, 100, 400)), **values).split():
            kind, equals, value = word.partition("=")
            words.append(f"{kind}@{victim}{equals}{value}")
        if world != "durable" and rng.random() < 0.4:  # A durable shard without its majority may need an operator.
            words.append(f"{rng.choice(('kill-all', 'unplug'))}@{everyone}")
        words.append("heal@0")
    load_ms, victim = rng.choice((0, 200)), rng.randrange(nodes)
    words += [word.replace("@", f"@{victim}") for word in rng.choice(_QUIET_ENDS).split()]
    return Plan(world, nodes, settings, " ".join(words), load_ms)


STORIES: Final = {
    "a load begins while a shutdown waits": Plan(
        "chain",
        3,
        _NO_LOG,
        "pass=600 save-now stop@2=1500 pass=300 shut-down resynchronise until-exit=3000",
        400,
    ),
    "a scheduled rewrite meets a load": Plan(
        "chain",
        2,
        _LOG,
        "pass=600 switch-appendonly slow-child=300 bgsave rewrite resynchronise until-loading until-loaded "
        f"until-child until-no-child {_RESTART}",
        400,
    ),
    "a file begins while a received snapshot is synced": Plan(
        "chain",
        2,
        _NO_LOG,
        "pass=200 slow-disk=30 resynchronise until-received switch-appendonly until-in-step "
        f"pass=300 edit-appendonly=1 {_RESTART}",
    ),
    "a delayed start of the file meets a load beside the old data": Plan(
        "chain",
        2,
        _SWAP,
        "pass=200 break-disk resynchronise until-loading until-loaded pass=20 repair-disk "
        f"slow-child@0=2500 resynchronise until-loading=3000 until-loaded=3000 pass=1600 {_RESTART}",
    ),
    "a promotion follows the account of lost writes": Plan(
        "chain",
        2,
        _SWAP | _NO_LOG,
        "pass=1100 promote pass=200 slow-disk=200 demote until-lost-writes promote pass=50",
    ),
    "the master dies in FLUSHALL": Plan(
        "durable", 3, _NO_LOG, "pass=200 slow-disk@0=1 flush-all@0 pass=1 kill-all@0 pass=1000"
    ),
    "a start with a wrong setting": Plan(
        "durable",
        3,
        _ALWAYS | {"cluster_plain_port": PLAIN_PORT},
        "pass=600 kill-all@012 edit-databases@012=1 start@012 pass=100 kill-all@012 edit-databases@012=16",
    ),
    "the end of a file is cut off": Plan("durable", 3, _ALWAYS, "pass=600 kill-all tear-file=3000"),
    "nodes.conf cannot withdraw its promise": Plan(
        "durable", 3, _ALWAYS, "pass=200 break-disk switch-appendonly pass=200 kill-all"
    ),
    "the promise rises before the file is synced": Plan(
        "durable",
        3,
        _ALWAYS,
        "pass=200 slow-disk=2 switch-appendfsync pass=200 switch-appendfsync until-nodes-conf cut-power",
    ),
    "the power fails after the start from an outdated file": Plan(
        "durable", 3, _LOG, f"pass=200 switch-appendonly pass=200 partition {_RESTART} pass=50 cut-power"
    ),
    "the power fails just after a rewrite has begun": Plan(
        "chain", 2, _LOG, "slow-disk@0=100 slow-child@0=400 pass=300 rewrite@0 pass=290 cut-power@0"
    ),
    "the power fails after a second first rewrite": Plan(
        "chain",
        2,
        _LOG,
        "slow-child=400 resynchronise until-in-step pass=200 slow-child=50 resynchronise until-in-step "
        "until-no-child cut-power",
    ),
}
_SINGLE_STORIES: Final = {
    "storage-flush": (
        "FLUSHALL meets a child that saves",
        Plan("chain", 2, _NO_LOG, "pass=300 slow-child@0=100 bgsave@0 pass=20 flush-all@0 pass=200 kill-all@0"),
    ),
    "storage-old-master": (
        "a master restarts from its snapshot, and writes more than its replica has",
        Plan(
            "chain", 2, _NO_LOG, "pass=200 save-now@0 pass=100 stop=600 kill-all@0 start@0 pass=700 expect-whole-stream"
        ),
    ),
    "storage-torn-stream": (
        "the link of a replica breaks inside transactions",
        Plan("chain", 2, _NO_LOG, "until-transaction=10000 drop-master-link pass=100 expect-whole-stream " * 2),
    ),
}
"""The stories that are scenarios of their own, because a further row of STORIES gives its seeds other stories."""


def plan_of(scenario: str, rng: Random, seed: int) -> Plan:
    """Return the plan of one of these scenarios for a seed."""
    if scenario == "storage":
        return search(rng)
    plan = _SINGLE_STORIES[scenario][1] if scenario in _SINGLE_STORIES else list(STORIES.values())[seed % len(STORIES)]
    return attrs.evolve(plan, settings=_COMMON | plan.settings)


SCENARIOS: Final = {
    "storage": Scenario(
        "orders, full disks and crashes while a node saves or loads", lambda rng, *_: [*search(rng).faults]
    ),
    "storage-stories": Scenario("rare moments of loads and syncs; the seed names the story", lambda *_: []),
    **{name: Scenario(text, lambda *_: []) for name, (text, _) in _SINGLE_STORIES.items()},
}
