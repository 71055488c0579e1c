"""``rolling-restart`` of three shards, each of which gets writes as fast as it takes them.

    python -m checks.rolling_restart                                 Hashslot, without and with each fault
    python -m checks.rolling_restart --server real --aof             Redis 7.0, which needs an AOF for a crash
    python -m checks.rolling_restart --durable --secure              durable shards, with a password and TLS

After a fault, the check continues with the ``--resume`` that the CLI has printed. In the end, every node must have
restarted and have its first role and settings, and no acknowledged write may be lost.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from typing import Any, Final

from tests.support.certificates import shared_certificates
from tests.support.clusters import NOT_YET, ClusterFixture
from tests.support.restarts import restart_command
from tests.support.servers import REPOSITORY, Server, hashslot_cli
from tests.support.waiting import eventually
from tests.support.wire import ReplyError, encode

FAULTS: Final = ("none", "no-return", "crash", "kill", "interrupt")
_KEYS: Final = ("{b}count", "{c}count", "{a}count")
"""One key for each shard."""
_PIPELINE: Final = 200
_PASSWORD: Final = "restart-secret"
_RUNS_MAX: Final = 60


class Counter(threading.Thread):
    """A client that increments one key in pipelines. A reply that is no greater than the last one shows a loss."""

    def __init__(self, key: str, shard: Sequence[Server]) -> None:
        super().__init__(daemon=True)
        self._key, self._shard = key, list(shard)
        self.is_stopped = False
        self.writes = self.lost = self._value = 0
        self.longest_pause_s = 0.0
        self._written_at = time.monotonic()

    def run(self) -> None:
        while not self.is_stopped:
            with contextlib.suppress(OSError, ReplyError), self._shard[0].raw() as connection:
                while not self.is_stopped:
                    connection.sendall(encode("INCR", self._key) * _PIPELINE)
                    replies = [self._note(connection.reply()) for _ in range(_PIPELINE)]
                    if not all(replies):
                        break
            self._shard.append(self._shard.pop(0))
            time.sleep(0.005)

    def _note(self, reply: object) -> bool:
        if not isinstance(reply, int):
            return False
        now = time.monotonic()
        self.longest_pause_s, self._written_at = max(self.longest_pause_s, now - self._written_at), now
        self.writes, self.lost, self._value = self.writes + 1, self.lost + max(self._value + 1 - reply, 0), reply
        return True


class Trial:
    """One rolling restart under a fault."""

    def __init__(self, cluster: ClusterFixture, fault: str, rng: random.Random, login: Sequence[str]) -> None:
        self._cluster, self._fault, self._rng, self._login = cluster, fault, rng, login
        self._victim_turn = rng.randrange(len(cluster.nodes))
        self.restarted: list[Server] = []
        self.runs = 0

    def _restart(self, node: Server) -> None:
        is_due = len(self.restarted) == self._victim_turn
        self.restarted.append(node)
        node.stop()
        if is_due and self._fault == "crash":  # The master of this node's shard, which has no other replica.
            master = next(one for one in _shard_of(self._cluster, node) if one is not node and _is_master(one))
            master.kill9()
            master.start(wait=False)
        if not (is_due and self._fault == "no-return"):
            node.start()

    def run(self) -> bool:
        """Run the CLI until it succeeds."""
        resume: list[str] = []
        with restart_command(self._cluster.nodes, self._restart) as command:
            while self.runs < _RUNS_MAX:
                self.runs += 1
                contact = self._rng.choice(self._cluster.running).address
                wait_s = 30 if self._fault == "no-return" else 120
                words = [contact, "--command", command, "--yes", "--wait", str(wait_s), *self._login]
                words += [word for option in resume for word in option.split()]
                status, output = self._run_cli(words)
                if status == 0:
                    return True
                print(f"    {' '.join(re.findall(r'^(?:.ERR|[*]{3} [SI]).*', output, re.MULTILINE)) or 'killed'}")
                resume = [*resume, *re.findall(r"(?<=with: )--resume \S+", output)][-1:]
                for node in self._cluster.nodes if self._fault == "no-return" else ():
                    if not node.running:
                        node.start()
        return False

    def _run_cli(self, words: Sequence[str]) -> tuple[int, str]:
        """Run the CLI. A signal comes shortly after the beginning of one of its first steps."""
        program = [sys.executable, str(REPOSITORY / "tools" / "redis_cluster_cli.py"), "rolling-restart", *words]
        number = {"kill": signal.SIGKILL, "interrupt": signal.SIGINT}.get(self._fault)
        step, output = f">>> Step {self._rng.choice((1, 2, 2, 3))} ", ""
        with subprocess.Popen(program, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
            for line in process.stdout or ():
                output += line
                if number and line.startswith(step):
                    time.sleep(self._rng.random() ** 2)
                    process.send_signal(number)
        return process.returncode, output


def _is_master(node: Server) -> bool:
    return node.info("replication")["role"] == "master"


def _persistence(cluster: ClusterFixture) -> list[object]:
    return [node.call("CONFIG", "GET", name) for node in cluster.nodes for name in ("appendonly", "appendfsync")]


def _shard_of(cluster: ClusterFixture, node: Server) -> list[Server]:
    return cluster.nodes[cluster.nodes.index(node) % len(_KEYS) :: len(_KEYS)]


def _check(options: argparse.Namespace, fault: str) -> bool:
    directives: dict[str, Any] = {"save": "3600 1 300 100 60 10000", "cluster_node_timeout": 15_000}  # The defaults.
    if options.aof:
        directives |= {"appendonly": "yes", "auto_aof_rewrite_min_size": "8mb"}
    login = []
    if options.secure:
        directives |= {"tls": shared_certificates(), "password": _PASSWORD}
        login = [*shared_certificates().options(), "-a", _PASSWORD]
    with ClusterFixture(len(_KEYS), 1 + options.durable, options.server, **directives) as cluster:
        masters = cluster.nodes[: len(_KEYS)]
        for master in masters if options.durable else ():
            eventually(lambda one=master: one.call("CONFIG", "SET", "durable-writes", "yes"), ignore=NOT_YET)  # type: ignore[misc]
        counters = [Counter(key, _shard_of(cluster, master)) for key, master in zip(_KEYS, masters, strict=True)]
        trial, started = Trial(cluster, fault, random.Random(f"{options.seed} {fault}"), login), time.monotonic()
        settings = _persistence(cluster)
        for counter in counters:
            counter.start()
        is_done = trial.run() and set(trial.restarted) == set(cluster.nodes) and all(map(_is_master, masters))
        is_done &= options.durable or _persistence(cluster) == settings
        compared = hashslot_cli("compare", masters[0].address, "--replicas", *login)
        if is_done and compared.returncode:
            is_done = False
            print(compared.stdout + compared.stderr)
        for counter in counters:
            counter.is_stopped = True
            counter.join()
    lost, pause_s = sum(one.lost for one in counters), max(one.longest_pause_s for one in counters)
    print(
        f"{fault}: {'done' if is_done else 'NOT DONE'} after {trial.runs} runs, {len(trial.restarted)} restarts and "
        f"{time.monotonic() - started:.0f} s; {sum(one.writes for one in counters):,} writes, {lost} lost, "
        f"longest pause {pause_s:.2f} s",
        flush=True,
    )
    return is_done and not lost


def main(arguments: list[str]) -> int:
    """Run a rolling restart for each fault. Return 1 if one has failed."""
    parser = argparse.ArgumentParser(prog="python -m checks.rolling_restart", description="Rolling restarts.")
    parser.add_argument("--server", choices=("ours", "real", "valkey-9.1"), default="ours", help="real is Redis 7.0")
    parser.add_argument("--fault", action="append", choices=FAULTS, help="repeatable (default: all)")
    parser.add_argument("--aof", action="store_true", help="appendonly yes (default: snapshots)")
    parser.add_argument("--durable", action="store_true", help="durable shards of three members")
    parser.add_argument("--secure", action="store_true", help="a password and TLS")
    parser.add_argument("--seed", type=int, default=0, help="chooses the moments of the faults (default: 0)")
    options = parser.parse_args(arguments)
    results = [_check(options, fault) for fault in options.fault or FAULTS]
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
