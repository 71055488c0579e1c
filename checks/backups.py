"""Checks that each backup under load, slot migrations and failovers is consistent, or fails with its cause.

    python -m checks.backups                                 100 backups, and 100 moments of a continuous backup
    python -m checks.backups --backups 0 --seed 7            only the moments (restore_points.py)
    python -m checks.backups --durable --keys 1000000        durable shards, and more data
    python -m checks.backups --kind real                     redis-server

A client writes 1, 2, 3 … to a ring of keys on all shards, each number after the reply for the one before. So at any
moment the ring has consecutive numbers. All other keys never change, and a backup must have each exactly once.
The control, ``redis-cli --cluster backup``, shows that this check can fail. Units: seconds.
"""

from __future__ import annotations

import argparse
import collections
import contextlib
import functools
import itertools
import json
import random
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from checks import restore_points
from cluster.admin.backups.manifest import read_manifest, verify
from cluster.store.persistence.rdb_reader import RdbParser, RdbSink, load_slices
from tests.support.clusters import SLOTS, ClusterFixture, key_slot
from tests.support.followers import Follower, now_ms
from tests.support.servers import OurNode, Server, hashslot_cli, redis_cli
from tests.support.waiting import Timeout, eventually
from tests.support.wire import ReplyError
from tests.support.writers import RETRY_PAUSE, RedirectingClient

TAGS: Final = tuple(b"{%d}" % number for number in range(12))
"""Each tag has a key of the ring, and TAGGED_KEYS others. Only the slots of these tags move."""
TAGGED_KEYS: Final = 100
WAIT_MAX: Final = 0.1


class _Values(RdbSink):
    def __init__(self) -> None:
        self.values: dict[bytes, Any] = {}

    def key(self, database: int, key: bytes, value: Any, *_details: object) -> None:
        self.values[key] = value


def read_rdb(path: Path) -> dict[bytes, Any]:
    """Return the keys and values of an RDB file."""
    sink = _Values()
    with path.open("rb") as file:
        collections.deque(load_slices(RdbParser(sink), file, 10_000), maxlen=0)
    return sink.values


def read_backup(directory: Path) -> dict[bytes, Any]:
    """Return the keys that count according to the manifest, with their values."""
    manifest = read_manifest(directory)
    verify(directory, manifest)
    of_owners: dict[bytes, Any] = {}
    of_importers: dict[bytes, Any] = {}
    for shard in manifest.shards:
        homes = dict.fromkeys(shard.owned_slots, of_owners) | dict.fromkeys(shard.importing, of_importers)
        for key, value in read_rdb(directory / shard.file.name).items():
            if (home := homes.get(key_slot(key))) is not None:
                home[key] = value
    return of_importers | of_owners


def fault_of(values: dict[bytes, Any], constant_keys: Collection[bytes]) -> str:
    """Return the reason for which these keys are no moment of the cluster, or nothing."""
    ring = sorted(int(values[tag]) for tag in TAGS if tag in values)
    if wrong := values.keys() ^ {*constant_keys, *TAGS}:
        return f"{len(wrong)} keys are missing or unknown, such as {min(wrong)!r}"
    if ring != list(range(ring[0], ring[0] + len(TAGS))):
        return f"the ring has never had the numbers {ring}"
    return ""


class Load:
    """The keys of a cluster, the writer of the ring, and the disturbances."""

    def __init__(self, cluster: ClusterFixture, keys: int = 0) -> None:
        self._cluster = cluster
        self._rng = random.Random(1)
        self._numbers = itertools.count()
        self._client = RedirectingClient(node.port for node in cluster.nodes)
        self.longest_wait = 0.0
        self.crashes: list[tuple[float, float]] = []
        """The Unix milliseconds of each kill, and of the end of its failover."""
        self.disturbances: collections.Counter[str] = collections.Counter()
        self.constant_keys = [b"%b:%d" % (tag, number) for tag in TAGS for number in range(TAGGED_KEYS)]
        self.constant_keys += [b"{filler%d}:%d" % (number % 3000, number) for number in range(keys)]
        by_slot = collections.defaultdict(list)
        for key in self.constant_keys:
            by_slot[key_slot(key)].append(key)
        owners = {slot: cluster.by_id(name) for name, _, slots in cluster.slot_map(cluster.nodes[0]) for slot in slots}
        for slot, names in by_slot.items():
            owners[slot].call("MSET", *itertools.chain.from_iterable((name, b"v" * 32) for name in names))
        for _ in TAGS:
            self.write()

    def close(self) -> None:
        self._client.close()

    def write(self) -> None:
        """Write the next number, and repeat that until a master has acknowledged it."""
        number, began = next(self._numbers), time.monotonic()
        tag = TAGS[number % len(TAGS)]
        while True:
            try:
                self._client.call(tag.decode(), "SET", tag, number, slot=key_slot(tag))
                break
            except (ReplyError, OSError) as error:
                assert time.monotonic() - began < 60, f"no master takes the write: {error}"
                self._client.try_another_seed()
                time.sleep(RETRY_PAUSE)
        self.longest_wait = max(self.longest_wait, time.monotonic() - began)

    def _choose_move(self) -> tuple[int, Server, Server]:
        cluster, slot = self._cluster, key_slot(self._rng.choice(TAGS))
        source = cluster.master_of(slot)
        others = [node for node in cluster.nodes if node is not source and cluster.is_master(node)]
        return slot, source, self._rng.choice(others)

    def _finish(self, name: str, slot: int, master: Server) -> None:
        cluster = self._cluster
        eventually(lambda: all(cluster.master_of(slot, on=node) is master for node in cluster.nodes), timeout=60)
        self.disturbances[name] += 1

    def move_key_by_key(self) -> None:
        slot, source, target = self._choose_move()
        target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", self._cluster.node_id(source))
        source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", self._cluster.node_id(target))
        while keys := source.call("CLUSTER", "GETKEYSINSLOT", slot, 2):
            source.call("MIGRATE", "127.0.0.1", target.port, "", 0, 60_000, "KEYS", *keys)
        for node in (target, source):
            node.call("CLUSTER", "SETSLOT", slot, "NODE", self._cluster.node_id(target))
        self._finish("key-by-key migrations", slot, target)

    def migrate_atomically(self) -> None:
        slot, source, target = self._choose_move()

        def has_begun() -> bool:
            with contextlib.suppress(ReplyError):  # The last move of this slot may still delete its keys.
                source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", self._cluster.node_id(target))
                return True
            return False

        def has_ended(node: Server) -> bool:
            jobs = node.call("CLUSTER", "GETSLOTMIGRATIONS")
            return all(job[job.index(b"state") + 1] in (b"success", b"failed") for job in jobs)

        eventually(has_begun)
        eventually(lambda: has_ended(source) and has_ended(target), timeout=60)
        self._finish("atomic migrations", slot, target)

    def fail_over(self) -> None:
        self._cluster.wait_in_sync()
        slot = self._rng.randrange(SLOTS)
        master = self._cluster.master_of(slot)
        successor = eventually(lambda: self._cluster.replicas_of(master, on=master), timeout=60)[0]

        def has_taken_over() -> bool:
            if not self._cluster.is_master(successor):
                with contextlib.suppress(ReplyError):  # It has just become master.
                    successor.call("CLUSTER", "FAILOVER")
                with contextlib.suppress(Timeout):
                    eventually(lambda: self._cluster.is_master(successor), timeout=6)
            return self._cluster.is_master(successor)

        # Redis votes for the replicas of one master only once in two node timeouts.
        with self._cluster.detecting_failures():
            eventually(has_taken_over, timeout=60)
        self._finish("manual failovers", slot, successor)
        self._cluster.wait_in_sync(60)

    def crash(self) -> None:
        cluster, slot = self._cluster, self._rng.randrange(SLOTS)
        cluster.wait_in_sync()
        master = cluster.master_of(slot)
        with cluster.detecting_failures():
            killed_ms = now_ms()
            master.kill9()
            eventually(lambda: cluster.master_of(slot) is not master, timeout=60)
            self.crashes.append((killed_ms, now_ms()))
        master.restart()
        cluster.wait_ok(60)
        cluster.wait_in_sync(60)
        self.disturbances["crashes"] += 1


@contextlib.contextmanager
def repeating(*actions: Callable[[], None]) -> Iterator[None]:
    """Call the actions in turn, in another thread, during the block. Its failure is raised at the end."""
    stop = threading.Event()

    def repeat() -> None:
        for action in itertools.cycle(actions):
            if stop.is_set():
                return
            action()

    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
            result.result()


def _back_up(cluster: ClusterFixture, directory: Path) -> str:
    """Return the cause of a failure, or nothing."""
    result = hashslot_cli("backup", random.choice(cluster.running).address, str(directory), "--json")
    cause: str = json.loads(result.stdout).get("error", "")
    assert (result.returncode == 0) == (not cause) == directory.exists(), result
    assert "Traceback" not in result.stderr, result.stderr
    assert not list(directory.parent.glob(".*")), "a failed backup has left files"
    return cause


def _count_faults(cluster: ClusterFixture, load: Load, root: Path, count: int, title: str) -> int:
    """Take and verify backups. Return the number of wrong ones, or all if most have failed."""
    outcomes: collections.Counter[str] = collections.Counter()
    for number in range(count):
        directory = root / str(number)
        if cause := _back_up(cluster, directory):
            print(f"  {number}: failed: {cause}")
        elif fault := fault_of(read_backup(directory), load.constant_keys):
            print(f"  {number}: WRONG: {fault}")
        outcomes["failed" if cause else "wrong" if fault else "right"] += 1
        shutil.rmtree(directory, ignore_errors=True)
    print(f"{title}: {outcomes['right']} are consistent, {outcomes['failed']} failed, {outcomes['wrong']} are wrong")
    return count if outcomes["failed"] > count / 2 else outcomes["wrong"]


def _longest_wait(load: Load, action: Callable[[], object]) -> float:
    load.longest_wait = 0
    action()
    return load.longest_wait


def _control_is_wrong(cluster: ClusterFixture, load: Load, directory: Path) -> bool:
    directory.mkdir()
    redis_cli(cluster.nodes[0].port, "--cluster", "backup", cluster.nodes[0].address, str(directory))
    values = {key: value for path in directory.glob("*.rdb") for key, value in read_rdb(path).items()}
    assert len(values) == len(load.constant_keys) + len(TAGS), "redis-cli has failed"
    return bool(fault_of(values, load.constant_keys))


def _check_moments(cluster: ClusterFixture, load: Load, root: Path, options: argparse.Namespace) -> bool:
    """Follow a disturbed cluster, and restore random moments. Return whether all is right."""
    rng, follower = random.Random(options.seed), Follower(cluster.nodes[0].address, root / "continuous")
    writers = restore_points.Writers([node.port for node in cluster.nodes], [tag + b":list" for tag in TAGS])
    moves = [load.migrate_atomically] * (options.kind in ("ours", "valkey-9.1"))
    moves += [load.move_key_by_key] * (not options.durable)

    def move_slots() -> None:
        end = time.monotonic() + 8
        while time.monotonic() < end:
            rng.choice(moves)()

    load.disturbances.clear()
    with follower, contextlib.closing(writers):
        first_ms = follower.await_point()
        with contextlib.ExitStack() as stack:
            for client in writers.clients:
                stack.enter_context(repeating(functools.partial(writers.write, client)))
            stack.enter_context(repeating(lambda: restore_points.kill_follower(follower, rng, load.disturbances)))
            stack.enter_context(repeating(move_slots, load.fail_over, move_slots, load.crash, move_slots))
            time.sleep(max(2 * options.moments, 40))
        last_ms = follower.await_point()
        assert follower.stop() == 0, "the follower fails at SIGTERM"
        record = restore_points.Record(writers.writes, writers.read_lists(), load.crashes)
    print("Meanwhile:", ", ".join(f"{count} {name}" for name, count in load.disturbances.items()), flush=True)
    cluster.close()  # A restore has only the directory.
    moments = sorted(rng.randint(first_ms, last_ms) for _ in range(options.moments))
    with OurNode() as target:
        outcomes = restore_points.restore_moments(follower, target, record, load.constant_keys, moments)
    print(
        f"{len(moments)} moments among {len(record.writes)} writes: {outcomes['right']} are right, "
        f"{outcomes['refused']} are refused with their gap, {outcomes['wrong']} are wrong"
    )
    has_passed = not outcomes["wrong"] and outcomes["right"] >= restore_points.RESTORED_SHARE_MIN * len(moments)
    if not has_passed:
        print(follower.list()["output"], follower.output())
    return has_passed


def _check_backups(cluster: ClusterFixture, load: Load, root: Path, options: argparse.Namespace) -> bool:
    """Take backups of a calm and of a disturbed cluster. Return whether all is right."""
    is_ours, few = options.kind == "ours", max(options.backups // 10, 2)
    with repeating(load.write):
        calm = _longest_wait(load, lambda: time.sleep(few))
        wait = _longest_wait(load, lambda: [_back_up(cluster, root / f"timed-{number}") for number in range(few)])
        print(f"Longest wait of a write: {wait * 1000:.0f} ms in {few} backups, {calm * 1000:.0f} ms without backups")
        caught = sum(_control_is_wrong(cluster, load, root / f"control-{number}") for number in range(few))
        print(f"Control: {caught} of {few} backups of redis-cli are inconsistent")
        migrations = [load.migrate_atomically] * is_ours + [load.move_key_by_key] * (not options.durable)
        # In other shards than ours, a crash can lose an acknowledged number, which would count against the backup.
        with repeating(*migrations * 4, load.fail_over, *migrations * 4, load.crash if is_ours else load.fail_over):
            wrong = _count_faults(cluster, load, root, options.backups, f"{options.backups} backups")
        print("Meanwhile:", ", ".join(f"{count} {name}" for name, count in load.disturbances.items()))
    return not wrong and bool(caught) and not (is_ours and wait > WAIT_MAX)


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--backups", type=int, default=100)
    parser.add_argument("--moments", type=int, default=100)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--keys", type=int, default=30_000)
    parser.add_argument("--kind", default="ours", choices=("ours", "real", "redis-8.0", "redis-8.8", "valkey-9.1"))
    parser.add_argument("--durable", action="store_true")
    options = parser.parse_args(argv)
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster = stack.enter_context(ClusterFixture(3, 1 + options.durable, options.kind)).prevent_failovers()
        cluster.each(lambda node: node.call("CONFIG", "SET", "repl-diskless-sync-delay", 0))
        if options.durable:
            masters = cluster.nodes[:3]
            for master in masters:
                master.call("CONFIG", "SET", "durable-writes", "yes")
            eventually(lambda: all(master.cluster_info().get("durable_state") == "ok" for master in masters))
        load = stack.enter_context(contextlib.closing(Load(cluster, options.keys)))
        cluster.wait_in_sync(120)
        are_backups_right = not options.backups or _check_backups(cluster, load, root, options)
        are_moments_right = not options.moments or _check_moments(cluster, load, root, options)
    return int(not (are_backups_right and are_moments_right))


if __name__ == "__main__":
    sys.exit(main())
