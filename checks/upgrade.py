"""An upgrade of a running cluster from the last release, node by node, while a client writes.

    python -m checks.upgrade                    from the last release, which git supplies
    python -m checks.upgrade --from FOLDER      from another checkout

One of three ordinary shards gets a new master, and slots move between the two versions in both directions. Then
`rolling-restart` upgrades all nodes. No acknowledged write, key or user may be lost, and `doctor` must tell the
versions apart. They do so again with a password, which must cause no further failover, and must close the bus at the
end, and a third time with shared users too, which both versions change meanwhile. Then checks.chaos upgrades a durable
shard, once with the replicas first and once with the master first.
"""

from __future__ import annotations

import argparse
import contextlib
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from checks.chaos import runs
from checks.chaos.shard_operator import Member
from cluster import __version__
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.restarts import restart_command
from tests.support.servers import REPOSITORY, OurNode, Server, hashslot_cli
from tests.support.waiting import eventually
from tests.support.wire import Argument
from tests.support.writers import ContinuousWriter, RedirectingClient

LAST_RELEASE: Final = "40f31686"
"""The commit of version 0.9."""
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

    def __init__(self, sources: Path, password: str, shares_users: bool) -> None:
        super().__init__(masters=0)
        self.masters, self.replicas = SHARDS, 1
        self._login = ("-a", password) if password else ()
        directives: dict[str, Any] = {"save": "3600 1", "user": "app on >secret ~* +@all -@admin"}
        if shares_users:  # The second line opens the bus of 0.9.
            directives |= {"cluster_share_users": "yes", "cluster_bus_port_protected_mode": "no"}
        for _ in range(2 * SHARDS):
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


def _samples(client: RedirectingClient, step: int) -> dict[str, Any]:
    """Write or read 200 keys of each kind, and return the replies."""
    replies = {}
    for kind, commands in SAMPLES.items():
        name, *arguments = commands[step]
        for key in (f"{kind}:{number}" for number in range(200)):
            replies[key] = client.call(key, name, key, *arguments, slot=key_slot(key.encode()))
    return replies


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
            for key, value in writer.account.acknowledged.items():
                if client.call(key, "GET", key, slot=key_slot(key.encode())) != value.encode():
                    faults.append(f"the acknowledged write of {key} is lost")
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


@contextlib.contextmanager
def last_release() -> Iterator[Path]:
    """Yield a directory with the sources of the last release."""
    with tempfile.TemporaryDirectory(prefix="hashslot-release-") as directory:
        archive = subprocess.run(["git", "archive", LAST_RELEASE], cwd=REPOSITORY, capture_output=True, check=False)
        if archive.returncode:
            sys.exit(f"git cannot supply the commit {LAST_RELEASE}. Use a full clone, or give --from DIR.")
        subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
        yield Path(directory)


def main(arguments: list[str]) -> int:
    """Run the upgrades. Return 1 if one has a fault."""
    parser = argparse.ArgumentParser(prog="python -m checks.upgrade", description="Upgrades under checked clients.")
    parser.add_argument("--from", dest="sources", type=Path, metavar="DIR", help="a checkout of another version")
    options = parser.parse_args(arguments)
    with contextlib.nullcontext(options.sources.resolve()) if options.sources else last_release() as sources:
        faults = upgrade_ordinary_shards(sources) + upgrade_ordinary_shards(sources, PASSWORD)
        faults += upgrade_ordinary_shards(sources, PASSWORD, shares_users=True)
        for fault in faults[:10]:
            print(f"  {fault}")
        durable = ["--upgrade-from", str(sources)]
        ways = (["--only", "shard-everysec"], ["--only", "shard-none", "--master-first"])
        statuses = [runs.main([*durable, *way]) for way in ways]
    return int(bool(faults) or any(statuses))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
