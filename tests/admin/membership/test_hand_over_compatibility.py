"""The comparison of modes and commands before a hand-over, and ``--simulate``."""

from __future__ import annotations

import pytest

from checks.tool_faults.tool import run_cli
from cluster.admin.membership.hand_over_compatibility import lost_mode
from tests.support.clusters import ClusterFixture
from tests.support.servers import OurNode

REDIS_7, REDIS_7_2, REDIS_8 = ({"redis_version": version} for version in ("7.0.15", "7.2.4", "8.0.6"))
VALKEY = {**REDIS_7_2, "valkey_version": "9.1.2"}
OURS = {"hashslot_version": "0.10.0"}


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (VALKEY, REDIS_7 | OURS, "compatible-with valkey-9.1"),
        (VALKEY | OURS, REDIS_8 | OURS, "compatible-with valkey-9.1"),
        (VALKEY | OURS, REDIS_8, "server.call would fail"),
        (REDIS_7_2, REDIS_7 | OURS, "compatible-with redis-8.0"),
        (REDIS_8, REDIS_7 | OURS, "compatible-with redis-8.0"),
        (VALKEY, VALKEY | OURS, ""),
        (REDIS_8, VALKEY | OURS, ""),
        (REDIS_7, REDIS_7 | OURS, ""),
        (REDIS_7 | OURS, VALKEY, ""),
    ],
)
def test_hand_over_names_the_mode_that_keeps_the_behaviour_of_the_old_node(old, new, expected: str) -> None:
    text = lost_mode(old, new, has_run_scripts=True)

    assert expected in text and bool(text) is bool(expected)
    assert lost_mode(old, new, has_run_scripts=False) == (text if "hashslot_version" in new else "")


@pytest.mark.slow
@pytest.mark.newer_servers
def test_simulate_refuses_only_unknown_commands_that_have_succeeded_and_changes_nothing() -> None:
    with (
        ClusterFixture(masters=1, kind="redis-8.8") as cluster,
        OurNode(cluster=True, compatible_with="redis-8.0") as new,
    ):
        (old,) = cluster.nodes
        words = ["hand-over", old.address, new.address, "--simulate"]
        old.call("HSETEX", "h", "EX", 900, "FIELDS", 1, "f", "v")
        old.call("CLIENT", "SETINFO", "lib-name", "app")
        for _ in range(2):  # The commands of the first run are in the statistics too.
            assert (ending := run_cli(words)).status == 0, ending
        assert new.cluster_info()["cluster_known_nodes"] == old.cluster_info()["cluster_known_nodes"] == "1"

        old.call("ARLEN", "absent")

        assert (ending := run_cli(words)).status == 1 and "RESETSTAT: ARLEN" in ending.err, ending
