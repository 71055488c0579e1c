"""A start reads its files once, and carries out its plan without changing a setting."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterable

import pytest

from cluster.node.data_set.records.file_digests import content_digest
from cluster.simulation.machines.node import DIR
from tests.node.data_set.records.test_ignored_files import Story
from tests.node.data_set.safety.harness import Scene

pytestmark = pytest.mark.ci


def count_digests(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    counts = Counter[str]()

    def counting(paths: Iterable[str]) -> str:
        counts.update(paths := list(paths))
        return content_digest(paths)

    for name, module in list(sys.modules.items()):
        if name.startswith("cluster.") and vars(module).get("content_digest") is content_digest:
            monkeypatch.setattr(module, "content_digest", counting)
    return counts


@pytest.mark.parametrize("set_up", [Scene.of_replication, Scene.of_cluster], ids=["standalone", "cluster"])
@pytest.mark.parametrize(
    ("before", "after", "end"),
    [
        ("snapshot", "snapshot", "stop"),
        ("snapshot", "snapshot", "crash"),
        ("snapshot", "aof", "crash"),
        ("aof", "aof", "stop"),
        ("aof", "snapshot", "crash"),
    ],
)
def test_start_digests_each_file_at_most_twice(set_up, before, after, end, monkeypatch) -> None:
    scene = set_up(before, failover_behavior="default")
    master = scene.shard[0]
    master.command("SAVE")
    scene.fill("new", 5)
    scene.stop(master) if end == "stop" else master.kill()
    master.directives["appendonly"] = after == "aof"
    counts = count_digests(monkeypatch)

    master.start()
    scene.until(lambda: master.is_ready)

    assert counts[f"{DIR}/dump.rdb"] and max(counts.values()) <= 2
    assert master.key_count == 25 or before != after


def test_start_from_an_aof_that_was_turned_on_at_run_time_changes_no_setting() -> None:
    story = Story(appendonly=False)
    story.send("CONFIG SET appendonly yes", *(f"SET key{number} 1" for number in range(3)))
    story.stop("kill")
    story.node.directives["key_load_delay"] = 300_000
    story.node.start()
    story.world.run_until(lambda: story.node.is_loading and story.node.key_count, 5000)

    assert story.node.command("CONFIG", "GET", "appendonly", wait_ms=500)[1] == b"no"
    story.world.run_until(lambda: story.node.is_ready, 5000)
    assert story.node.key_count == 3
    assert b"unsaved_directives:\r\n" in story.node.command("INFO", "unsaved")
