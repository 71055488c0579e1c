"""The measurement of ``rebalance --by memory``, and the keys that it names."""

from __future__ import annotations

import pytest

from cluster.admin.nodes.view import load_view
from cluster.admin.slots.slot_costs import MEASURES
from tests.admin.decisions import K0, K1, World, has


@pytest.mark.parametrize("neighbours", [0, 99, 399], ids=["alone", "above the first sample", "above the second sample"])
def test_a_large_key_is_named_as_text_and_counts_once(neighbours: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.admin.slots.slot_costs._KEYS_OF_A_LARGE_SLOT", 200)
    world = World(())
    small = [K0 + b"%d" % number for number in range(neighbours)]
    world.apply([has("A", K0 + b"\x1b\n", value=bytes(5000)), has("A", K1, *small)])
    view = load_view(world.user.context, world.nodes["A"].address)
    view.contact.slots = {0, 1}

    costs = MEASURES["memory"].read(world.user.context, [view.contact])

    assert costs == {0: pytest.approx(5000 + neighbours, rel=0.01), 1: 1}
    (warning,) = world.output.splitlines()
    assert "Slot 0 of A" in warning and warning.endswith(r"found there: {06S}\x1b\x0a")


def test_a_slot_is_not_named_if_only_its_first_sample_makes_it_large() -> None:
    world = World(())
    small = [K0 + b"%d" % number for number in range(319)]
    world.apply([has("A", K0, value=bytes(1000)), has("A", *small), has("A", K1, value=bytes(9000))])
    view = load_view(world.user.context, world.nodes["A"].address)
    view.contact.slots = {0, 1}

    MEASURES["memory"].read(world.user.context, [view.contact])

    assert "Slot 1 of A" in world.output and "Slot 0" not in world.output
