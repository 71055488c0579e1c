"""The closing lines of ``create`` for nodes with plain ports, with a model of a cluster."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from cluster.admin.membership.create import describe_plain_ports
from tests.admin.cluster_model import ModelCluster, ModelNode
from tests.admin.fake_user import person_at

SERVING = "[OK] Plain ports, for clients without cluster support: 10.0.0.1:6379"


@pytest.mark.parametrize(
    ("nodes", "masters", "lines", "port_count"),
    [
        (["0 jobs", "0 jobs"], 1, [], 0),
        (["6379 jobs", "6380 jobs"], 1, [f"{SERVING} 10.0.0.2:6380", "for the master 'jobs'"], 2),
        (["6379 jobs", "6379 mymaster"], 1, [SERVING, "differ in cluster-plain-name"], 2),
        (["6379 jobs", "6379 jobs"], 2, ["they need one master, and there are 2"], 0),
    ],
)
def test_the_plain_ports_are_named_with_their_problems(
    nodes: list[str], masters: int, lines: list[str], port_count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = ModelCluster()
    settings = {cluster.add(f"10.0.0.{index + 1}", 7000).address: text.split() for index, text in enumerate(nodes)}

    def config_get(node: ModelNode, command: Sequence[bytes]) -> list[bytes]:
        values = settings[node.address]
        names = (b"cluster-plain-port", b"cluster-plain-name")
        return [command[2], values[names.index(command[2])].encode()]

    monkeypatch.setattr(ModelNode, "do_config", config_get)
    person = person_at(cluster)

    assert len(describe_plain_ports(person.context, list(settings), masters)) == port_count
    for part, line in zip(lines, (person.seen + person.complaints).splitlines(), strict=True):
        assert part in line
