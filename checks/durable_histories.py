"""A check of what the clients of a durable shard see, on real processes, while an operator does random things.

    python -m checks.durable_histories --minutes 10               with each kind of files in turn
    python -m checks.durable_histories --durable-writes no        must fail
    python -m checks.durable_histories --upgrade-from FOLDER      begins with the sources of another version

Clients append unique values to lists, and read their ends. No request is repeated. So the final list gives the order of
all writes, and each reply must agree with it. The operator harms one member at a time, or all if their files allow it.
Units: seconds.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import random
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from tests.support.clusters import NOT_YET, SLOTS
from tests.support.servers import OurNode, Server
from tests.support.waiting import eventually
from tests.support.wire import Argument, RawConnection, ReplyError

FILES: Final[Mapping[str, Mapping[str, str]]] = {
    "always": {"appendonly": "yes", "appendfsync": "always"},
    "everysec": {"appendonly": "yes"},
    "none": {},
}
KEYS: Final = ("{a}1", "{a}2", "{a}3")
MEMBERS: Final = 3
NODE_TIMEOUT: Final = 2.0
REPLY_SECONDS: Final = 8.0
HEAL_SECONDS: Final = 60.0
REQUEST_PAUSE: Final = 0.005
REQUESTS_PER_CONNECTION: Final = 100
_PUSH: Final = "return redis.call('rpush', KEYS[1], ARGV[1])"
_END: Final = "return {redis.call('llen', KEYS[1]), redis.call('lindex', KEYS[1], -1)}"
_REFUSALS: Final = ("CLUSTERDOWN", "MOVED", "LOADING", "READONLY")
"""The errors that promise that a request has changed nothing."""


# -- the history ------------------------------------------------------------------------------------------


class Seen(NamedTuple):
    """The end of a list, as a reply has shown it."""

    key: str
    length: int
    last: bytes | None
    least: int
    """The length that the replies before this request demand."""


def violations(seen: Sequence[Seen], refused: set[bytes], final: Mapping[str, Sequence[bytes]]) -> Iterator[str]:
    """Describe each reply that does not agree with the final lists, or with an earlier reply."""
    for key, length, last, least in seen:
        if length < least:
            yield f"stale: {key} has {length} values, and earlier replies demand {least}"
        if length and list(final[key][length - 1 : length]) != [last]:
            yield f"lost: {last!r}, which was value {length} of {key}"
    for value, count in Counter(itertools.chain(*final.values())).items():
        if count > 1:
            yield f"applied {count} times: {value!r}"
        if value in refused:
            yield f"refused, but applied: {value!r}"


def _push_in_transaction(connection: RawConnection, key: str, value: bytes) -> Any:
    connection.call("MULTI")
    connection.call("RPUSH", key, value)
    return connection.call("EXEC")[0]


_WRITES: Final[Sequence[Callable[[RawConnection, str, bytes], Any]]] = (
    lambda connection, key, value: connection.call("RPUSH", key, value),
    lambda connection, key, value: connection.call("EVAL", _PUSH, 1, key, value),
    _push_in_transaction,
)


class Clients:
    """Three writers, a reader of masters and a reader of any node. ``nodes`` may change meanwhile."""

    def __init__(self, nodes: Sequence[Server]) -> None:
        self.seen: list[Seen] = []
        self.refused: set[bytes] = set()
        self.writes = 0
        self._nodes = nodes
        self._lengths = dict.fromkeys(KEYS, 0)
        self._numbers = itertools.count()
        self._lock = threading.Lock()
        self._stop = threading.Event()
        requests = (self._write, self._write, self._write, self._read, self._read_anywhere)
        self._threads = [threading.Thread(target=self._repeat, args=(one,), daemon=True) for one in requests]
        for thread in self._threads:
            thread.start()

    def _repeat(self, request: Callable[[RawConnection, str], None]) -> None:
        while not self._stop.wait(4 * REQUEST_PAUSE):
            port = random.choice(list(self._nodes)).port
            with contextlib.suppress(OSError, ReplyError), RawConnection(port, timeout=REPLY_SECONDS) as connection:
                connection.ask("CLIENT", "DURABLE", "ON")
                for _ in range(REQUESTS_PER_CONNECTION):
                    request(connection, random.choice(KEYS))
                    if self._stop.wait(REQUEST_PAUSE):
                        return

    def _write(self, connection: RawConnection, key: str) -> None:
        value, least = b"%d" % next(self._numbers), self._lengths[key] + 1
        try:
            length = random.choice(_WRITES)(connection, key, value)
        except ReplyError as error:
            if str(error).startswith(_REFUSALS):
                self.refused.add(value)
            raise
        self._note(Seen(key, length, value, least), writes=1)

    def _read(self, connection: RawConnection, key: str) -> None:
        least = self._lengths[key]
        length, last = connection.call("EVAL_RO", _END, 1, key)
        self._note(Seen(key, length, last, least))

    def _read_anywhere(self, connection: RawConnection, key: str) -> None:
        connection.call("READONLY")
        length, last = connection.call("EVAL_RO", _END, 1, key)
        self._note(Seen(key, length, last, 0))  # A replica may be behind.

    def _note(self, seen: Seen, writes: int = 0) -> None:
        with self._lock:
            self.seen.append(seen)
            self.writes += writes
            self._lengths[seen.key] = max(self._lengths[seen.key], seen.length)

    def wait_for_service(self) -> None:
        goal = self.writes + 50
        eventually(lambda: self.writes >= goal, HEAL_SECONDS, message="acknowledged writes")

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()


# -- the operator -----------------------------------------------------------------------------------------


class Member(OurNode):
    """A node that can run the sources of another release."""

    sources: Path | None = None

    def environment(self) -> dict[str, str]:
        return super().environment() | ({"PYTHONPATH": str(self.sources)} if self.sources else {})


def _order(node: Server, *command: Argument) -> None:
    """Send a command that the node may refuse, or answer by closing the connection."""
    with contextlib.suppress(OSError, ReplyError):
        node.call(*command)


def _insist(node: Server, *command: Argument) -> None:
    eventually(lambda: node.call(*command), HEAL_SECONDS, interval=0.1, ignore=NOT_YET, message=f"{node}: {command}")


def _id_of(node: Server) -> str:
    return str(node.call("CLUSTER", "MYID").decode())


class Operator:
    """The operator of one shard. ``stack`` ends its nodes."""

    def __init__(self, stack: contextlib.ExitStack, files: str, mode: str, seed: int) -> None:
        self.nodes: list[Member] = []
        self.retired: list[Member] = []
        self._stack, self._files, self._mode = stack, files, mode
        self._rng = random.Random(seed)
        self.actions: dict[str, Callable[[], None]] = {
            "failover": self._fail_over,
            "failover force": partial(self._fail_over, "FORCE"),
            "failover takeover": partial(self._fail_over, "TAKEOVER"),
            "stop": partial(self._restart, Server.stop),
            "kill -9": partial(self._restart, Server.kill9),
            "freeze": self._freeze,
            "close the streams": lambda: _order(self.master(), "CLIENT", "KILL", "TYPE", "replica"),
            "replace a dead machine": partial(self._replace, is_dead=True),
            "replace a running machine": partial(self._replace, is_dead=False),
            "rewrite": partial(self._interrupt, ("BGREWRITEAOF",)),
        }
        if mode != "no":
            self.actions["change durable-writes"] = self._change_mode
        if FILES[files]:
            off, on = (("CONFIG", "SET", "appendonly", value) for value in ("no", "yes"))
            self.actions["appendonly off and on"] = partial(self._interrupt, off, on)
            self.actions["kill -9 of all"] = self._kill_all

    def create(self, sources: Path | None) -> None:
        """Start the shard, with the sources of another release if they are given."""
        master, *replicas = [self._new_node(sources) for _ in range(MEMBERS)]
        master.call("CLUSTER", "ADDSLOTSRANGE", 0, SLOTS - 1)
        for node in replicas:
            self._join(node, master)
        self.wait_until_whole()

    def _new_node(self, sources: Path | None = None) -> Member:
        timeout_ms = int(NODE_TIMEOUT * 1000)
        directives: dict[str, Any] = {"durable_writes": self._mode, "cluster_node_timeout": timeout_ms}
        directives.update(FILES[self._files])
        node = Member(cluster=True, **directives)
        node.sources = sources
        self.nodes.append(self._stack.enter_context(node))
        return node

    def _join(self, node: Member, master: Member) -> None:
        node.call("CLUSTER", "MEET", "127.0.0.1", master.port)
        _insist(node, "CLUSTER", "REPLICATE", _id_of(master))

    def master(self) -> Member:
        """Wait for a master that serves, and return it."""

        def serving() -> Member | None:
            for node in self.nodes:
                with contextlib.suppress(OSError, ReplyError):
                    node.call("EXISTS", KEYS[0])
                    return node
            return None

        master = eventually(serving, HEAL_SECONDS, interval=0.1, message="a master that serves")
        assert master is not None
        return master

    def wait_until_whole(self) -> None:
        """Wait until the shard has one master, and all nodes are members with complete data and files."""

        def is_ready(node: Server) -> bool:
            info = node.info() | node.cluster_info()
            is_member = self._mode == "no" or (
                info.get("durable_state") == "ok" and info["durable_members"].count(",") + 1 == len(self.nodes)
            )
            is_saved = info["aof_rewrite_in_progress"] == info["aof_rewrite_scheduled"] == "0"
            is_linked = info.get("master_link_status") == "up" or info["connected_slaves"] == str(len(self.nodes) - 1)
            return is_member and is_saved and is_linked and info["cluster_state"] == "ok"

        eventually(
            lambda: all(map(is_ready, self.nodes)),
            HEAL_SECONDS,
            interval=0.2,
            ignore=NOT_YET,
            message="a complete shard",
        )

    def upgrades(self, *, master_first: bool) -> Iterator[tuple[str, Callable[[], None]]]:
        """Yield a step for each node that runs another release, and a failover between any two steps."""
        master = self.master()
        for number, node in enumerate(sorted(self.nodes, key=lambda node: (node is master) != master_first)):
            if number:
                yield "failover", self._fail_over
            node.sources = None
            yield "upgrade", partial(self._restart, Server.stop, node)

    def _any_node(self) -> Member:
        return self._rng.choice([self.master(), self._rng.choice(self.nodes)])

    def _fail_over(self, *option: str) -> None:
        master = self.master()
        _order(self._rng.choice([node for node in self.nodes if node is not master]), "CLUSTER", "FAILOVER", *option)
        time.sleep(self._rng.random())

    def _restart(self, end: Callable[[Server], object], node: Member | None = None) -> None:
        node = node or self._any_node()
        end(node)
        time.sleep(self._rng.choice((0, NODE_TIMEOUT)))
        node.start()

    def _kill_all(self) -> None:
        for step in (Server.kill9, Server.start):
            for node in self._rng.sample(self.nodes, len(self.nodes)):
                step(node)

    def _freeze(self) -> None:
        node = self._any_node()
        node.pause()
        time.sleep(self._rng.choice((0.2, 1.5)) * NODE_TIMEOUT)
        node.resume()

    def _interrupt(self, *commands: Sequence[str]) -> None:
        """Send commands that begin a rewrite, and perhaps kill the node before it ends."""
        node = self._any_node()
        for command in commands:
            time.sleep(self._rng.random() / 3)
            _order(node, *command)
        if self._rng.random() < 0.5:
            self._restart(Server.kill9, node)

    def _change_mode(self) -> None:
        _order(self.master(), "CONFIG", "SET", "durable-writes", self._rng.choice(("yes", "on-request")))

    def _replace(self, *, is_dead: bool) -> None:
        """Add a new node, and remove an old one: before that if its machine is dead, otherwise afterwards."""
        master = self.master()
        # Without durable writes, a single shard elects no master.
        old = self._rng.choice([node for node in self.nodes if node is not master or self._mode != "no"])
        if is_dead:
            self._remove(old)
        master = self.master()
        self._join(self._new_node(), master)
        if not is_dead:
            self.wait_until_whole()
            self._remove(old)

    def _remove(self, old: Member) -> None:
        old_id = _id_of(old)
        old.kill9()
        self.nodes.remove(old)
        self.retired.append(old)
        self.master()
        for node in self.nodes:
            _insist(node, "CLUSTER", "FORGET", old_id)

    def random_steps(self, seconds: float) -> Iterator[tuple[str, Callable[[], None]]]:
        """Yield all actions in a random order, again and again, until the time is up."""
        end = time.monotonic() + seconds
        while True:
            for step in self._rng.sample(list(self.actions.items()), len(self.actions)):
                if time.monotonic() >= end:
                    return
                yield step


# -- a run ------------------------------------------------------------------------------------------------


def run(files: str, seconds: float, options: argparse.Namespace) -> list[str]:
    """Operate one shard under clients, and print the totals. Return the faults."""
    faults: list[str] = []
    with contextlib.ExitStack() as stack:
        operator = Operator(stack, files, options.durable_writes, options.seed)
        operator.create(options.upgrade_from)
        clients = Clients(operator.nodes)
        stack.callback(clients.stop)
        upgrades = operator.upgrades(master_first=options.master_first) if options.upgrade_from else ()
        done = ["the start"]
        try:
            clients.wait_for_service()
            for name, step in itertools.chain(upgrades, operator.random_steps(seconds)):
                print(f"{files}: {name}", file=sys.stderr, flush=True)
                done.append(name)
                step()
                operator.wait_until_whole()
                clients.wait_for_service()
            clients.stop()
            final = eventually(
                lambda: {key: operator.master().call("LRANGE", key, 0, -1) for key in KEYS},
                ignore=(OSError, ReplyError),
            )
            faults += dict.fromkeys(violations(clients.seen, clients.refused, final))
        except NOT_YET as failure:
            faults.append(f"no service after {done[-1]}: {failure}")
        for node in (*operator.nodes, *operator.retired):
            if "Traceback" in node.log_text():
                faults.append(f"{node} has logged an exception")
            if faults:
                print(f"--- {node}", *node.log_text().splitlines()[-60:], sep="\n", file=sys.stderr)
    reads = len(clients.seen) - clients.writes
    print(f"{files}: {len(done) - 1} actions, {clients.writes:,} writes, {reads:,} reads, {len(faults):,} faults")
    return faults


def main(arguments: list[str]) -> int:
    """Check a shard with each kind of files. Return 1 if a reply was wrong, or if a shard has not returned."""
    parser = argparse.ArgumentParser(
        prog="python -m checks.durable_histories", description="Check client histories under faults."
    )
    parser.add_argument("--minutes", type=float, default=10, help="total for all persistence modes (default: 10)")
    parser.add_argument("--seed", type=int, default=1, help="for the operator's choices (default: 1)")
    parser.add_argument("--files", action="append", choices=FILES, help="a persistence mode; repeatable")
    parser.add_argument("--durable-writes", choices=("yes", "no"), default="yes", help="no shows that the check fails")
    parser.add_argument("--upgrade-from", type=Path, metavar="DIR", help="begin with a checkout of another release")
    parser.add_argument("--master-first", action="store_true", help="upgrade the master before the replicas")
    options = parser.parse_args(arguments)
    if options.upgrade_from:
        options.upgrade_from = options.upgrade_from.resolve()
        if not (options.upgrade_from / "cluster" / "node").is_dir():
            parser.error(f"{options.upgrade_from} is not a checkout of Hashslot")
    kinds, has_failed = options.files or list(FILES), False
    for files in kinds:
        for fault in run(files, 60 * options.minutes / len(kinds), options)[:10]:
            print(f"  {fault}")
            has_failed = True
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
