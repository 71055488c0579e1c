"""Random sequences of faults under a correct client. After ``heal`` the set is whole, and has lost only what it may.

Set FAULT_SEEDS, for example to ``100-199``, to run other seeds. A seed fixes the choices, but not their timing.
"""

from __future__ import annotations

import itertools
import os
import random
import socket
import threading
import time

import pytest

import hashslot
from hashslot.resp import Reader, pack
from tests.support.waiting import eventually

KEYS = ["{b}1", "{b}2", "{b}3", "{c}1", "{c}2", "{a}1"]  # In each third of the slots.
DURABLE = {"durable-writes": "yes"}
SETS = {
    "cluster": hashslot.Cluster,
    "sentinel": hashslot.Sentinel,
    "replication": hashslot.Replication,
    "shard": hashslot.Shard,
    "node": hashslot.Node,
    "durable": lambda directives: hashslot.Cluster(2, 2, directives={**directives, **DURABLE}),
    "redis-cluster": lambda directives: hashslot.Cluster(directives=directives, server="redis-server"),
    "redis-sentinel": lambda directives: hashslot.Sentinel(directives=directives, server="redis-server"),
}
IN_CI = [("cluster", 0), ("sentinel", 0), ("shard", 0), ("redis-cluster", 0)]
FIRST_SEED, LAST_SEED = map(int, os.environ.get("FAULT_SEEDS", "0-5").split("-"))
ROUNDS, FAULTS_PER_ROUND = 2, 5
STOPPING = ("kill", "pause", "partition")
"""The faults after which a replica may take over without the last writes."""
STALLING = (*STOPPING, "lagging", "loading", "refuse_connections")
"""The faults during which a replica may fall behind."""


class Link:
    def __init__(self, port):
        self.socket, self.reader = socket.create_connection(("127.0.0.1", port), 0.5), Reader()

    def __call__(self, *words):
        self.socket.sendall(pack([str(word).encode() for word in words]))
        while not self.reader.replies:
            if not (data := self.socket.recv(65536)):
                raise ConnectionError
            self.reader.feed(data)
        return self.reader.replies.popleft()


class Client(threading.Thread):
    """Adds numbers to sets. It follows redirections, slowly, and tries the next server after any other error."""

    def __init__(self, ports, replicas):
        super().__init__(daemon=True)
        self.ports, self.replicas = itertools.cycle(ports), replicas
        self.port, self.links = next(self.ports), {}
        self.acknowledged = {key: set() for key in KEYS}
        self.replicated = {key: set() for key in KEYS}
        self.attempts = 0
        self.turn, self.stops = threading.Lock(), threading.Event()

    def run(self):
        while not self.stops.wait(0.01):
            with self.turn:
                try:
                    self.add(KEYS[self.attempts % len(KEYS)], self.attempts)
                except OSError:
                    self.hang_up()
                    self.port = next(self.ports)
                self.attempts += 1

    def add(self, key, number):
        port, redirection = self.port, ""
        for _ in range(5):
            link = self.links[port] = self.links.get(port) or Link(port)
            if redirection == "ASK":
                time.sleep(0.05)
                link("ASKING")
            reply = link("SADD", key, number)
            if not isinstance(reply, hashslot.ReplyError):
                self.acknowledged[key].add(number)
                if link("WAIT", self.replicas, 30) == self.replicas:
                    self.replicated[key].add(number)
                return
            redirection = reply.text.split()[0]
            if redirection not in ("ASK", "MOVED"):
                break
            port = int(reply.text.rpartition(":")[2])
        self.port = next(self.ports)

    def hang_up(self):
        while self.links:
            self.links.popitem()[1].socket.close()


class Round:
    """Some faults and a ``heal``, with the losses that these faults allow."""

    def __init__(self, servers, choices, is_persistent):
        self.servers, self.choices, self.is_persistent = servers, choices, is_persistent
        self.is_cluster = isinstance(servers, hashslot.Cluster)
        self.data_nodes = [node for node in servers.nodes if not node.name.startswith("sentinel")]
        self.injected = set()
        self.moved_tags = set()
        self.exposed_tags = set()
        """The hash tags whose keys may have moved to a master without its replicas."""

    def active(self, *names):
        return [fault for fault in self.servers.faults if fault.state == "active" and fault.name in names]

    def inject(self):
        """Inject one fault. The set may refuse one that other faults prevent."""
        while True:
            name, arguments, options = self.choose()
            log(name, *arguments, options)
            try:
                getattr(self.servers, name)(*arguments, **options)
                break
            except hashslot.FaultError:
                raise
            except (ValueError, LookupError, RuntimeError, hashslot.Unsupported) as refusal:
                assert not isinstance(refusal, hashslot.StartError | KeyError | IndexError), refusal
                log("refused:", refusal)
        is_abrupt = name == "fail_over" and (options.get("real") or isinstance(self.servers, hashslot.Sentinel))
        self.injected.add("kill" if is_abrupt else name)
        if name in ("half_migrate", "move_slot"):
            self.moved_tags.add(arguments[0][:3])
            if self.active(*STALLING):
                self.exposed_tags.add(arguments[0][:3])
        if self.active(*STALLING):
            moving = {fault.slot for fault in self.active("moving_slot")}
            self.exposed_tags |= {key[:3] for key in KEYS if moving and self.servers.slot_of(key) in moving}

    def choose(self):
        pick, servers = self.choices.choice, self.servers
        node, anyone, key, coin = pick(self.data_nodes), pick(servers.nodes), pick(KEYS), pick([True, False])
        is_calm = not self.active(*STALLING)
        faults = [
            ("restart", [anyone], {}),
            ("pause", [anyone], {"noticed": coin}),
            (
                "partition",
                [self.choices.sample(servers.nodes, min(pick([1, 2]), len(servers.nodes)))],
                {"noticed": coin},
            ),
            ("delay", [node, 0.05], {}),
            (pick(["refuse_connections", "loading", "read_only", "out_of_memory"]), [node], {}),
            ("lagging", [node], {}),
            (pick(["lose_reply", "fail_next"]), [], {"key": key}),
            *(("restart", fault.servers, {}) for fault in self.active("kill")),
            *(("resume", fault.servers, {}) for fault in self.active("pause")),
        ]
        # Without persistence, a master that restarts before its failover may lose everything.
        if self.is_persistent or is_calm:
            faults += 2 * [("kill", [anyone], {"noticed": coin or not self.is_persistent})]
        if len(servers.nodes) > 1:
            can_be_real = is_calm and type(servers) is not hashslot.Replication
            faults += 2 * [("fail_over", [node], {"real": True} if can_be_real and coin else {})]
        if servers.master_count > 1:
            faults += 2 * [("move_slot", [key], {"back_and_forth": coin})]
            faults += 2 * [("half_migrate", [key], {})] * ("durable-writes" not in servers.directives)
        return pick(faults)

    def heal(self):
        killed = [node for node in self.servers.nodes if not node.is_running]
        if killed and self.choices.random() < 0.5:
            log("heal")
            try:
                self.servers.heal()
            except TimeoutError as outage:
                assert "until you restart one of" in str(outage)
        for node in killed:
            log("restart", node)
            self.servers.restart(node)
        log("heal")
        self.servers.heal()

    def must_survive(self, client, key, earlier):
        """Return the numbers that a key must have, given those that it had before this round."""
        is_durable = isinstance(self.servers, hashslot.Shard) or "durable-writes" in self.servers.directives
        if not self.servers.is_hashslot and key[:3] in self.moved_tags and self.injected & {*STOPPING, "fail_over"}:
            return set()  # A replica of Redis 7.0 takes over without knowing that the slot is open.
        if is_durable or not self.injected.intersection(STOPPING):
            return earlier | client.acknowledged[key]
        return set() if key[:3] in self.exposed_tags else earlier | client.replicated[key]


def log(*words):
    """Print a step, for the report of a failure. The servers' logs have the same clock."""
    print(time.strftime("%H:%M:%S"), *words, flush=True)


def settings(servers):
    names = ("maxmemory", "maxmemory-policy", "cluster-node-timeout")
    nodes = [node for node in servers.nodes if not node.name.startswith("sentinel")]
    return [node.call_with_retry("CONFIG", "GET", name) for node in nodes for name in names]


def assert_whole(servers):
    assert [str(fault) for fault in servers.faults if fault.state != "ended"] == []
    assert all(node.is_reachable for node in servers.nodes)
    assert (len(servers.masters), len(servers.replicas)) == (
        servers.master_count,
        servers.master_count * servers.replica_count,
    )
    if isinstance(servers, hashslot.Cluster):
        assert [node for node in servers.masters if b"[" in node.call("CLUSTER", "NODES")] == []
    for key in KEYS:
        link = Link(servers.master_of(key).port)
        with link.socket:
            link.socket.settimeout(60)
            assert link("SET", f"{key}:probe", 1) == b"OK"
            assert link("WAIT", servers.replica_count, 50_000) == servers.replica_count


def cases():
    for name, seed in itertools.product(SETS, range(FIRST_SEED, LAST_SEED + 1)):
        marks = [pytest.mark.real_redis if name.startswith("redis") else pytest.mark.slow]
        yield pytest.param(name, seed, marks=[*marks, pytest.mark.ci if (name, seed) in IN_CI else pytest.mark.release])


@pytest.mark.parametrize(("topology", "seed"), list(cases()))
@pytest.mark.filterwarnings("ignore:the fault .* has not affected any command")
def test_a_set_is_whole_after_random_faults(topology, seed):
    choices = random.Random(f"{topology} {seed}")
    is_persistent = topology in ("node", "replication", "shard", "durable") or seed % 2 == 1
    with SETS[topology](directives={"appendonly": is_persistent}) as servers:
        nodes = [node for node in servers.nodes if not node.name.startswith("sentinel")]
        client = Client(
            [(servers.plain(node) if topology == "shard" else node).port for node in nodes], servers.replica_count
        )
        first_settings = settings(servers)
        stored = {key: set() for key in KEYS}
        client.start()
        try:
            for _ in range(ROUNDS):
                eventually(lambda: all(client.acknowledged.values()), 120)
                one = Round(servers, choices, is_persistent)
                for _ in range(FAULTS_PER_ROUND):
                    one.inject()
                    goal = client.attempts + choices.choice([0, 2, 6])
                    eventually(lambda goal=goal: client.attempts >= goal, 120)
                one.heal()
                with client.turn:
                    assert_whole(servers)
                    assert settings(servers) == first_settings
                    for key in KEYS:
                        found = set(map(int, servers.master_of(key).call("SMEMBERS", key)))
                        assert sorted(one.must_survive(client, key, stored[key]) - found) == [], key
                        stored[key] = found
                        client.acknowledged[key].clear()
                        client.replicated[key].clear()
        except BaseException:
            print(servers.logs())
            raise
        finally:
            client.stops.set()
            client.join()
            client.hang_up()
