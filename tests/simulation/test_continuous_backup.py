"""``backup --follow`` in the simulator, and the bugs that its check must find."""

from __future__ import annotations

import pytest

from cluster.admin.continuous import follower
from cluster.admin.continuous.steering import new_branches
from cluster.simulation.script import Script, run, steps_in

pytestmark = pytest.mark.slow

FAILOVER_WITH_LOST_WRITES = """
    cluster 2 1 1; clients log; burst 300; wait 300
    meanwhile wait 1200, lock-out node3, burst 900 50, wait 5000, kill node0, until node3 master 4000, let-in node3
    continuous-backup 2000 none
"""
KEY_BY_KEY = """
    cluster 1 1; clients log; burst 300; wait 300
    meanwhile wait 600, burst 3000 30, move-keys
    continuous-backup 1000 cut-power
"""


@pytest.mark.parametrize("script", [FAILOVER_WITH_LOST_WRITES, KEY_BY_KEY], ids=["failover", "key-by-key migration"])
def test_continuous_backup_restores_its_points(script: str) -> None:
    assert run(Script(1, steps_in(script))).writes


def test_follower_that_does_not_rewind_after_a_failover_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def at_the_end_of_the_parent(catalog, nodes, has_point):
        found = new_branches(catalog, nodes, has_point=has_point)
        return [one._replace(offset=catalog.end_of(one.parent)) for one in found]

    monkeypatch.setattr(follower, "new_branches", at_the_end_of_the_parent)

    with pytest.raises(Exception, match=r"the restore point of|has no new restore point|temporary server|command"):
        run(Script(1, steps_in(FAILOVER_WITH_LOST_WRITES)))
