"""The rules by which a backup displaces older ones."""

from __future__ import annotations

import attrs
import pytest

from cluster.admin.backups.manifest import File, Manifest, ShardFile, SingleServer
from cluster.admin.backups.rotation import Backup, decide_retention, is_much_fuller, is_same_cluster


def backup(*keys: int, masters: str = "abcd", replicas: str = "", accepts: bool = False) -> Manifest:
    """Return a manifest with so many keys in its shards. Each letter is a node."""
    shards = tuple(
        ShardFile(File("f", 0, ""), ((index, index),), (), (), {0: count}, masters[index], "", "", 0)
        for index, count in enumerate(keys)
    )
    return Manifest(1, 0, shards, None, None, node_ids=tuple(masters[: len(keys)] + replicas), allows_shrinking=accepts)


def fates(keep: int, *manifests: Manifest) -> str:
    """Return the verdicts on all backups but the first, which is the new one."""
    new, *older = (Backup("", manifest) for manifest in manifests)
    return " ".join(verdict.name.lower() for _, verdict in decide_retention(new, older, keep))


@pytest.mark.parametrize(
    ("before", "after", "is_fuller"),
    [
        ((900,), (600,), False),
        ((900,), (599,), True),
        ((1,), (0,), True),
        ((0,), (0,), False),
        ((10,), (1,), False),
        ((100, 100, 100, 100), (100, 100, 100, 0), True),
        ((100, 100, 100, 2), (100, 100, 100, 0), False),
    ],
)
def test_far_more_keys(before: tuple[int, ...], after: tuple[int, ...], is_fuller: bool) -> None:
    assert is_much_fuller(backup(*before), backup(*after)) is is_fuller


def test_emptier_backups_displace_only_their_like() -> None:
    full, half = backup(100), backup(50)
    assert fates(2, full, full, full) == "recent displaced"
    assert fates(2, half, full, full) == "recent fuller"
    assert fates(2, half, half, half, full, full) == "recent displaced fuller fuller"
    assert fates(2, full, half, half, full, full) == "recent displaced recent displaced"


def test_an_accepted_shrinking_lasts_and_covers_no_further_loss() -> None:
    full, half, accepted = backup(100), backup(50), backup(50, accepts=True)
    assert fates(3, accepted, full, full, full) == "recent recent displaced"
    assert fates(3, half, accepted, full, full) == "recent recent displaced"
    assert fates(2, backup(0), accepted, full) == "recent fuller"
    assert fates(1, accepted, backup(100, masters="x")) == "foreign"


def test_a_node_that_has_gone_to_another_cluster_does_not_join_the_two() -> None:
    assert fates(1, backup(1, 1, 1, masters="xyz", replicas="a"), backup(1, 1, 1)) == "foreign"


def test_nodes_can_be_replaced_one_by_one() -> None:
    steps = [backup(1, 1, 1, masters=masters) for masters in ("xyz", "xyc", "xbc", "abc")]
    assert fates(3, *steps) == "recent recent displaced"
    assert is_same_cluster(backup(1, masters="a", replicas="bc"), backup(1, masters="b", replicas="cd"))


def test_a_backup_without_the_ids_of_all_nodes_is_known_by_its_masters() -> None:
    assert is_same_cluster(attrs.evolve(backup(1, 1, 1), node_ids=()), backup(1, 1, 1, masters="xyc", replicas="ab"))


@pytest.mark.parametrize(
    ("server", "is_same"),
    [
        pytest.param(SingleServer("run", 0, ("new id",)), True, id="same process"),
        pytest.param(SingleServer("other", 200, ("new id", "id")), True, id="restarted with its data"),
        pytest.param(SingleServer("other", 200, ("new id",)), False, id="other data at the same address"),
        pytest.param(SingleServer("other", 50, ("new id", "id")), False, id="clone that ran at the same time"),
        pytest.param(None, False, id="unknown"),
    ],
)
def test_backup_of_a_single_server_is_displaced_only_by_its_own_history(
    server: SingleServer | None, is_same: bool
) -> None:
    shard = ShardFile(File("f", 0, ""), ((0, 16383),), (), (), {}, "", "127.0.0.1:6379", "", 0)
    plain = Manifest(1, 100, (shard,), None, None)
    older, newer = attrs.evolve(plain, server=SingleServer("run", 0, ("id",))), attrs.evolve(plain, server=server)
    assert fates(1, newer, older) == ("displaced" if is_same else "foreign")
