"""The order of the kinds of persistence."""

from __future__ import annotations

from cluster.base.settings import SavePoint, Settings
from cluster.gossip.extensions import persistence_levels


def test_persistence_level_ranks_aof_before_snapshots_before_no_persistence() -> None:
    best_first = [
        Settings(appendonly=True, appendfsync="always"),
        Settings(appendonly=True, shutdown_on_sigterm=("nosave",)),
        Settings(appendonly=True, appendfsync="no"),
        Settings(save=[SavePoint(0, 1)]),
        Settings(save=[SavePoint(3600, 1), SavePoint(60, 10000)]),
        Settings(save=[SavePoint(900, 1)]),
        Settings(save=[], shutdown_on_sigterm=("save",)),
        Settings(save=[]),
    ]
    found = [persistence_levels.my_persistence_level(settings) for settings in best_first]

    assert found == sorted(set(found))
    assert found[0] > persistence_levels.UNKNOWN
    assert (
        persistence_levels.my_persistence_level(Settings(save=[SavePoint(10**9, 1)])) < persistence_levels.SAVES_NOTHING
    )
    assert persistence_levels.my_persistence_level(
        Settings(shutdown_on_sigterm=("nosave",))
    ) > persistence_levels.my_persistence_level(Settings())
