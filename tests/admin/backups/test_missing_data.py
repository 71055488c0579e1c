"""A backup of real nodes that do not have their data: it is refused, or has all keys."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from cluster.admin.backups import point_in_time
from cluster.admin.errors import Refused
from tests.support.clusters import ClusterFixture
from tests.support.durable import DurableCluster
from tests.support.loading import tool
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def few_attempts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(point_in_time, "ATTEMPTS", 2)


@pytest.mark.ci
def test_a_master_that_loads_gives_no_backup(tmp_path: Path) -> None:
    with ClusterFixture(1, key_load_delay=100_000, loading_process_events_interval_bytes=1024) as cluster:
        (node,) = cluster.nodes
        node.call("MSET", *(word for number in range(3000) for word in (f"{{a}}{number}", "v" * 2000)))
        node.call("CONFIG", "SET", "rdbcompression", "no")
        node.call("SAVE")
        node.kill9()
        node.start(wait=False)
        eventually(lambda: node.info("persistence")["loading"] in (1, "1"))
        with pytest.raises(Refused, match=r"(?i)No backup.* load"):
            tool("backup", node.address, tmp_path / "backup", "--pause", 5000)
        assert not (tmp_path / "backup").exists()


@pytest.mark.ci
def test_a_durable_master_without_its_data_gives_no_backup(tmp_path: Path) -> None:
    with DurableCluster(replicas=2, save='""', appendonly="no") as cluster:
        master = cluster.elected()
        master.call("SET", "k", "v")
        for node in cluster.nodes:
            if node is not master:
                node.kill9()
        master.kill9()
        shutil.rmtree(master.directory / "appendonlydir")
        master.start()
        assert master.call("DBSIZE") == 0
        with pytest.raises(Refused, match=r"No backup.*no elected master"):
            tool("backup", master.address, tmp_path / "backup", "--pause", 5000)
        assert not (tmp_path / "backup").exists()
