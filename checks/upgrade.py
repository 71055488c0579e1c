"""An upgrade of a running cluster from the last release, node by node, while a client writes.

    python -m checks.upgrade                    from the last release, which git supplies
    python -m checks.upgrade --from FOLDER      from another checkout
    python -m checks.upgrade --only crashes     one part: ordinary, crashes, files or durable

One of three ordinary shards gets a new master, and slots move between the two versions in both directions. Then
`rolling-restart` upgrades all nodes. No acknowledged write, key or user may be lost, and `doctor` must tell the
versions apart. They do so again with a password, which must cause no further failover, and must close the bus at the
end, and a third time with shared users too, which both versions change meanwhile. Then checks.chaos upgrades a durable
shard, once with the replicas first and once with the master first.

A cluster with append-only files is upgraded node by node, with a crash before and after each step. Finally, each
release that has changed the format of a file leaves the directory of a master and of its replica, and this checkout
must start with all of their data.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from checks.chaos import runs
from checks.chaos.shard_operator import Member
from cluster import __version__
from tests.support.clusters import NOT_YET, ClusterFixture, key_slot
from tests.support.restarts import restart_command
from tests.support.servers import REPOSITORY, OurNode, Server, hashslot_cli
from tests.support.waiting import eventually
from tests.support.wire import Argument
from tests.support.writers import Account, ContinuousWriter, RedirectingClient

LAST_RELEASE: Final = "40f31686"
"""The commit of version 0.9."""
FORMATS: Final = (
    "7c3e6b8",
    "fa12688",
    "e05634e",
    "45cff42",
    "029be39",
    "09f5eb4",
    "98b6db5",
    "229b2ff",
    "c2a826d",
    LAST_RELEASE,
)
"""A commit for each earlier format of the data directory."""
PARTS: Final = ("ordinary", "crashes", "files", "durable")
PASSWORD: Final = "upgrade-secret"
SHARDS: Final = 3
MOVED_SLOTS: Final = 500
WRITES_MAX: Final = 400_000
"""The writer uses each key once, so that no later write hides a lost one."""
FAR_MS: Final = 4_102_444_800_123
SAMPLES: Final[dict[str, tuple[tuple[Argument, ...], tuple[Argument, ...]]]] = {
    "text": (("SET", "x", "PXAT", FAR_MS), ("PEXPIRETIME",)),
    "list": (("RPUSH", "a", "b", "c"), ("LRANGE", 0, -1)),
    "scores": (("ZADD", 1.5, "a", 2, "b"), ("ZRANGE", 0, -1, "WITHSCORES")),
    "fields": (("HSETEX", "PXAT", FAR_MS, "FIELDS", 1, "a", "b"), ("HPEXPIRETIME", "FIELDS", 1, "a")),
    "stream": (("XADD", "1-1", "a", "b"), ("XRANGE", "-", "+")),
    "vectors": (("VADD", "VALUES", 2, 1, 0, "a"), ("VEMB", "a")),
}
"""For each kind of key, the command that writes it and the command that reads it. The key is the second word."""
WRITE, READ = 0, 1


class UpgradedCluster(ClusterFixture):
    """A cluster that begins with the sources of another release."""

    def __init__(
        self, sources: Path, password: str = "", shares_users: bool = False, shards: int = SHARDS, **directives: Any
    ) -> None:
        super().__init__(masters=0)
        self.masters, self.replicas = shards, 1
        self._login = ("-a", password) if password else ()
        directives |= {"save": "3600 1", "user": "app on >secret ~* +@all -@admin"}
        if shares_users:  # The second line opens the bus of 0.9.
            directives |= {"cluster_share_users": "yes", "cluster_bus_port_protected_mode": "no"}
        for _ in range(2 * shards):
            node = Member(cluster=True, password=password, repl_diskless_sync_delay=0, **directives)
            node.sources = sources
            self._stack.callback(node.close)
            self.nodes.append(node)

    def upgrade(self, replica: Server) -> None:
        """Restart a replica with the sources of this checkout."""
        assert isinstance(replica, Member)
        replica.sources = None
        replica.restart()
        assert replica.info("server")["hashslot_version"] == __version__

    def crash(self, node: Server, *, upgrades: bool = False, torn_bytes: int = 0) -> None:
        """Kill a node, cut the end off its AOF as a power cut does, start it, and wait for its shard."""
        assert isinstance(node, Member)
        node.kill9()
        incr = max(node.directory.glob("appendonlydir/*.incr.aof"), key=lambda path: int(path.name.split(".")[-3]))
        os.truncate(incr, incr.stat().st_size - torn_bytes)
        node.sources = None if upgrades else node.sources
        node.start()
        self.settle()

    def settle(self) -> None:
        """Wait until all nodes serve, and each replica has its link and a complete AOF."""

        def is_settled(node: Server) -> bool:
            info = node.info()
            is_rewriting = "1" in (info["aof_rewrite_in_progress"], info["aof_rewrite_scheduled"])
            return info.get("master_link_status", "up") == "up" and not is_rewriting

        self.wait_ok()
        eventually(lambda: all(map(is_settled, self.nodes)), ignore=NOT_YET, message="the replicas' syncs")

    def upgrade_all(self) -> None:
        with restart_command(self.nodes, self.upgrade) as command:
            done = hashslot_cli("rolling-restart", self.nodes[0].address, "--command", command, "--yes", *self._login)
        assert done.returncode == 0, done.stdout + done.stderr

    def promote(self, replica: Server) -> None:
        done = hashslot_cli("switchover", replica.address, *self._login)
        assert done.returncode == 0, done.stdout + done.stderr
        self.wait_ok()
        self.wait_in_sync()

    def move_slots(self, source: Server, target: Server) -> None:
        words = ("--from", self.node_id(source), "--to", self.node_id(target), "--slots", str(MOVED_SLOTS), "--yes")
        done = hashslot_cli("reshard", source.address, *words, *self._login)
        assert done.returncode == 0, done.stdout + done.stderr
        self.wait_ok()

    def has_mixed_versions(self) -> bool:
        """Return whether `doctor` says so."""
        done = hashslot_cli("doctor", self.nodes[0].address, *self._login)
        return "different versions of Hashslot" in done.stdout + done.stderr


def _samples(
    client: RedirectingClient, step: int, kinds: Iterable[str] = SAMPLES, numbers: range = range(200)
) -> dict[str, Any]:
    """Write or read keys of each kind, and return the replies."""
    replies = {}
    for kind in kinds:
        name, *arguments = SAMPLES[kind][step]
        for key in (f"{kind}:{number}" for number in numbers):
            replies[key] = client.call(key, name, key, *arguments, slot=key_slot(key.encode()))
    return replies


def _lost_writes(client: RedirectingClient, account: Account) -> Iterator[str]:
    for key, value in account.acknowledged.items():
        if client.call(key, "GET", key, slot=key_slot(key.encode())) != value.encode():
            yield f"the acknowledged write of {key} is lost"


def _faults_of_the_bus(cluster: UpgradedCluster) -> Iterator[str]:
    """Check an upgraded cluster that has a password."""
    first = cluster.nodes[0]
    for node in cluster.nodes:
        if (unproven := node.cluster_info()["cluster_unproven_nodes"]) != "0":
            yield f"{unproven} members have not proved the password to {node}"
        if "Refused a link" in node.log_text():
            yield f"{node} has refused a member"
    with OurNode(cluster=True) as stranger:
        stranger_id = stranger.call("CLUSTER", "MYID")
        stranger.call("CLUSTER", "MEET", "127.0.0.1", first.port)
        eventually(lambda: "Refused a link" in first.log_text() or stranger_id in first.call("CLUSTER", "NODES"))
        if stranger_id in first.call("CLUSTER", "NODES"):
            yield "a node without the password has joined"


def upgrade_ordinary_shards(sources: Path, password: str = "", *, shares_users: bool = False) -> list[str]:
    """Upgrade a cluster shard by shard, and return the faults."""
    faults, users = [], {b"app"}
    with UpgradedCluster(sources, password, shares_users) as cluster:
        cluster.prevent_failovers().each(lambda node: node.call("CONFIG", "REWRITE"))
        masters, replicas = cluster.nodes[:SHARDS], cluster.nodes[SHARDS:]
        ports = [node.port for node in cluster.nodes]
        with contextlib.closing(RedirectingClient(ports, password=password)) as client:
            _samples(client, WRITE)
            before = _samples(client, READ)
            keys = (f"written:{number}" for number in range(WRITES_MAX))
            of_writer = RedirectingClient(ports, password=password)
            with ContinuousWriter(ports, keys, key_slot, pause=0.001, client=of_writer) as writer:
                cluster.upgrade(replicas[0])
                cluster.wait_ok()
                if not cluster.has_mixed_versions():
                    faults.append("doctor does not tell the versions apart")
                for user, node in {b"of-old": masters[1], b"of-new": replicas[0]}.items() if shares_users else ():
                    node.call("ACL", "SETUSER", user, "on", ">secret")
                    users.add(user)
                cluster.promote(replicas[0])
                cluster.move_slots(replicas[0], masters[1])
                cluster.move_slots(masters[2], replicas[0])
                cluster.upgrade_all()
                writer.wait_for_writes(500)
            after = _samples(client, READ)
            faults += [f"{key} has changed" for key in before if after[key] != before[key]]
            faults += _lost_writes(client, writer.account)
        if cluster.has_mixed_versions():
            faults.append("doctor finds different versions after the upgrade")
        for node in cluster.nodes:
            if not users.issubset(node.call("ACL", "USERS")):
                faults.append(f"{node} has lost a user")
            if "Traceback" in node.log_text():
                faults.append(f"{node} has logged an exception")
        if [node for node in cluster.nodes if cluster.is_master(node)] != [*masters[1:], replicas[0]]:
            faults.append("the masters are not those from before the rolling restart")
        if password:
            faults += _faults_of_the_bus(cluster)
    account = writer.account
    name = "with shared users" if shares_users else "with a password" if password else "ordinary shards"
    print(f"{name}: {account.writes:,} writes, longest wait {account.longest_gap:.1f} s, {len(faults)} faults")
    return faults


def upgrade_through_crashes(sources: Path) -> list[str]:
    """Upgrade a cluster with AOFs node by node, with a crash at each step, and return the faults."""
    # With everysec, the former release can lose the writes that wait for an fsync, as Redis does.
    with UpgradedCluster(sources, appendonly="yes", appendfsync="always") as cluster:
        cluster.prevent_failovers()
        for node in cluster.nodes:
            node.call("CONFIG", "REWRITE")
            node.keeps_conf = True
        masters, replicas = cluster.nodes[:SHARDS], cluster.nodes[SHARDS:]
        ports, keys = [node.port for node in cluster.nodes], (f"written:{number}" for number in range(WRITES_MAX))
        with contextlib.closing(RedirectingClient(ports)) as client:
            _samples(client, WRITE)
            before = _samples(client, READ)
            with ContinuousWriter(ports, keys, key_slot, pause=0.01) as writer:
                for number, (master, replica) in enumerate(zip(masters, replicas, strict=True)):
                    first, second = (master, replica) if number == 1 else (replica, master)
                    for node, other in ((first, second), (second, first)):
                        cluster.crash(node)
                        if number == SHARDS - 1:  # A shutdown leaves an exact record of the AOF's position.
                            cluster.upgrade(node)
                        cluster.crash(node, upgrades=True)
                        cluster.crash(other)
                        writer.wait_for_writes(50)
                    cluster.crash(master, torn_bytes=3)  # Only the replica has that write now.
                writer.wait_for_writes(50)
            after = _samples(client, READ)
            faults = [f"{key} has changed" for key in before if after[key] != before[key]]
            faults += _lost_writes(client, writer.account)
        faults += [f"{node} has logged an exception" for node in cluster.nodes if "Traceback" in node.log_text()]
    print(f"with crashes: {writer.account.writes:,} writes, {len(faults)} faults")
    return faults


def open_files_of(sources: Path, name: str, *, has_aof: bool) -> list[str]:
    """Start this checkout with the directories that another release has left, and return the faults.

    The master is killed if it has an AOF, and shut down otherwise. Each node starts alone, so that no sync helps it.
    """
    with UpgradedCluster(sources, shards=1, appendonly="yes" if has_aof else "no") as cluster:
        master, replica = cluster.nodes
        kinds = [kind for kind, commands in SAMPLES.items() if master.call("COMMAND", "INFO", commands[WRITE][0])[0]]
        with contextlib.closing(RedirectingClient([master.port])) as client:
            _samples(client, WRITE, kinds, range(10))
            master.call("BGREWRITEAOF" if has_aof else "SAVE")
            cluster.settle()
            _samples(client, WRITE, kinds, range(10, 20))
            before = _samples(client, READ, kinds, range(20))
        cluster.wait_in_sync()
        ids = cluster.each(cluster.node_id)
        replica.stop()
        master.kill9() if has_aof else master.stop()
        faults = []
        for node, node_id in zip(cluster.nodes, ids, strict=True):
            node.directives["cluster-allow-reads-when-down"] = "yes"
            cluster.upgrade(node)
            with node.raw() as connection:
                connection.call("READONLY")
                for key, reply in before.items():
                    command, *arguments = SAMPLES[key.partition(":")[0]][READ]
                    if connection.ask(command, key, *arguments) != reply:
                        faults.append(f"{name}: {key} has changed on {node}")
            if node.call("CLUSTER", "MYID").decode() != node_id or node.call("DBSIZE") != len(before):
                faults.append(f"{name}: {node} has another id or other keys")
            node.kill9()
    print(f"files of {name}, {'AOF' if has_aof else 'snapshot'}: {len(before)} keys, {len(faults)} faults")
    return faults


def open_all_formats() -> Iterator[str]:
    for commit in FORMATS:
        with release(commit) as sources:
            for has_aof in (False, True):
                yield from open_files_of(sources, commit, has_aof=has_aof)


@contextlib.contextmanager
def release(commit: str) -> Iterator[Path]:
    """Yield a directory with the sources of a commit."""
    with tempfile.TemporaryDirectory(prefix="hashslot-release-") as directory:
        archive = subprocess.run(["git", "archive", commit], cwd=REPOSITORY, capture_output=True, check=False)
        if archive.returncode:
            sys.exit(f"git cannot supply the commit {commit}. Use a full clone, or give --from DIR.")
        subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
        yield Path(directory)


def main(arguments: list[str]) -> int:
    """Run the upgrades. Return 1 if one has a fault."""
    parser = argparse.ArgumentParser(prog="python -m checks.upgrade", description="Upgrades under checked clients.")
    parser.add_argument("--from", dest="sources", type=Path, metavar="DIR", help="a checkout of another version")
    parser.add_argument("--only", choices=PARTS, help="run one part (default: all)")
    options = parser.parse_args(arguments)
    parts, faults, statuses = [options.only] if options.only else PARTS, list[str](), []
    with contextlib.nullcontext(options.sources.resolve()) if options.sources else release(LAST_RELEASE) as sources:
        if "ordinary" in parts:
            faults += upgrade_ordinary_shards(sources) + upgrade_ordinary_shards(sources, PASSWORD)
        if "crashes" in parts:
            faults += upgrade_through_crashes(sources)
        if "files" in parts:
            faults += open_all_formats()
        for fault in faults[:10]:
            print(f"  {fault}")
        if "durable" in parts:
            ways = (["--only", "shard-everysec"], ["--only", "shard-none", "--master-first"])
            statuses = [runs.main(["--upgrade-from", str(sources), *way]) for way in ways]
    return int(bool(faults) or any(statuses))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
