"""Generated command lines mean the same to the CLI and to redis-cli --cluster.

Each tool gets its own model cluster at the same addresses. Set LINE_SEEDS, for example to ``100-199``, for other lines.
"""

from __future__ import annotations

import io
import os
import random
import re
import shlex
import sys
from collections.abc import Iterator, Sequence

import pytest

from hashslot.ports import lease_ports
from tests.admin.cluster_model import ModelCluster, ModelNode
from tests.support.examples import scaled
from tests.support.servers import redis_cli
from tools.redis_cluster_cli import main

pytestmark = [pytest.mark.real_redis, pytest.mark.scaled]

IDS = [letter * 40 for letter in "abcdef"]
JOBS = [  # The command with its arguments, and the options that decide its effect. @0 and #0 are an address and an id.
    ("check @0", "--cluster-simulate"),
    ("info 127.0.0.1 {port}", "-n 3, --cluster-from all"),
    ("create @0 @1 @2 @3 @4 @5", "--cluster-replicas 1"),
    ("fix @0", "--cluster-pipeline 2, --cluster-timeout 777"),
    ("reshard @1", "--cluster-from #0, --cluster-to #2, --cluster-slots 2, --cluster-slots 3, --cluster-yes"),
    ("rebalance @0", "--cluster-weight #0=1.001 #1=0.999, --cluster-threshold 0.01"),
    ("rebalance @0", "--cluster-weight #0=1.1, --cluster-simulate"),
    ("add-node @4 @0", "--cluster-slave, --cluster-master-id #2"),
    ("del-node @0 #3", "--cluster-yes"),
    ("set-timeout @0 4321", "--cluster-timeout 5, --cluster-yes"),
    ("call @0 CONFIG SET check 'a b'", "--cluster-only-masters"),
    ("call @0 CONFIG SET name", "--cluster-only-replicas, -x"),
    ("call @0 CONFIG SET fix fix", "-X fix"),
]
WITHOUT_EFFECT = (
    "-c, -e, -2, -n 0, -r 2, -i 0.1, -d ;, -D ;, -h localhost, -p {port}, -u redis://localhost:{port}, --raw, "
    "--no-raw, --csv, --quoted-input, --show-pushes no, --no-auth-warning, --insecure, --sni info, --cluster-replace, "
    "--cluster-use-empty-masters, --cluster-from-user reset, --cluster-from-pass -p, --cluster-timeout 999, "
    "--cluster-fix-with-unreachable-masters"
)
PASSWORDS = ["secret", "call", "up", "-p", "--cluster", "--cluster-yes", "--help", "a=b c"]
INPUT = "no\n"
"""The argument of -x. It also rejects the plan of create, whose replicas redis-cli would shuffle."""


def generated_line(job: tuple[str, str], password: str, port: int, choices: random.Random) -> list[str]:
    def words(text: str) -> list[str]:
        text = re.sub(r"@(\d)", lambda node: f"127.0.0.1:{port + int(node[1])}", text.format(port=port))
        return shlex.split(re.sub(r"#(\d)", lambda node: IDS[int(node[1])], text))

    name, *arguments = words(job[0])
    parts = [words(text) for text in (*job[1].split(", "), *choices.sample(WITHOUT_EFFECT.split(", "), 4))]
    parts.append([choices.choice(["-a", "--pass"]), password])
    choices.shuffle(parts)
    first, second = sorted(choices.choices(range(len(parts) + 1), k=2))
    if reads := [index for index, part in enumerate(parts) if part[0] in ("-x", "-X")]:
        first = second = max(first, reads[0] + 1)  # redis-cli supports these only before the command and its arguments.
    parts = [*parts[:first], ["--cluster", name], *parts[first:second], arguments, *parts[second:]]
    return [word for part in parts for word in part]


def given_cluster(name: str, password: str, port: int) -> ModelCluster:
    cluster = ModelCluster()
    nodes = [cluster.add("127.0.0.1", port + index, IDS[index]) for index in range(4)]
    if name != "create":
        a, b, c, d = (str(node.address) for node in nodes)
        cluster.form({a: range(5461), b: range(5461, 10923), c: range(10923, 16384)}, {d: a})
        nodes[0].data = {b"{06S}%d" % number: b"" for number in range(3)}  # Slot 0.
    if name == "fix":
        nodes[0].migrating[0], nodes[1].importing[0] = IDS[1], IDS[0]
    for node in [*nodes, *(cluster.add("127.0.0.1", port + index, IDS[index]) for index in (4, 5))]:
        node.password = password
        node.settings["cluster-node-timeout"] = "15000"
        node.info["config_file"] = "/etc/redis.conf"
    return cluster


def effect(cluster: ModelCluster, output: str) -> object:
    nodes = [(len(node.slots), node.master_id, sorted(node.known), sorted(node.data)) for node in cluster.nodes]
    plan = re.findall(r"^(?:Master\[|Adding replica|Moving \d+ slots|>>> Performing|\[OK\] \d+ keys).*", output, re.M)
    return nodes, sorted(cluster.trace), plan


@pytest.fixture
def port() -> Iterator[int]:
    ports = lease_ports(len(IDS), "127.0.0.1")
    yield ports.first
    ports.release()


@pytest.fixture(autouse=True)
def traced_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    """Record CONFIG SET, and the timeout and keys of each MIGRATE. Let the nodes gossip before they report."""
    execute = ModelNode.execute

    def traced(node: ModelNode, command: Sequence[bytes]) -> object:
        if command[0] == b"MIGRATE":
            node.cluster.trace.append((node.node_id, [command[5], *command[command.index(b"KEYS") :]]))
        elif b" ".join(command[:2]).upper() == b"CONFIG SET":
            node.cluster.trace.append((node.node_id, list(command[2:])))
        elif command[1:] == [b"NODES"]:
            node.cluster.gossip()
        return execute(node, command)

    monkeypatch.setattr(ModelNode, "execute", traced)


@pytest.mark.parametrize("job", JOBS, ids=lambda job: job[0].split()[0])
@pytest.mark.slow
def test_a_command_line_has_the_same_effect(
    job: tuple[str, str], port: int, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    name = job[0].split()[0]
    first, last = map(int, os.environ.get("LINE_SEEDS", f"1-{scaled(8)}").split("-"))
    for seed in range(first, last + 1):
        choices = random.Random(f"{job} {seed}")
        password = choices.choice(PASSWORDS)
        line = generated_line(job, password, port, choices)
        theirs, ours = given_cluster(name, password, port), given_cluster(name, password, port)
        with theirs.serve():
            done = redis_cli(port, *line, stdin=INPUT)
        assert done.returncode == 0, (line, done.stdout, done.stderr)
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(INPUT.encode())))
        with ours.serve():
            status = main(line)
        output, errors = capsys.readouterr()
        assert status == (name == "create"), (line, output, errors)  # A rejected plan is a failure here.
        assert effect(ours, output) == effect(theirs, done.stdout), line
