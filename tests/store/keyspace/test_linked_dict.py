"""Tests of the mapping that keeps the order of its keys."""

import random
from collections import OrderedDict

from cluster.store.keyspace import block_dict
from cluster.store.keyspace.linked_dict import LinkedDict


def test_it_keeps_the_order_of_an_ordered_dict(monkeypatch):
    monkeypatch.setattr(block_dict, "BLOCK_ENTRIES", 2)
    rng, mapping, model = random.Random(1), LinkedDict(), OrderedDict()
    for step in range(2000):
        key = b"%d" % rng.randrange(8)
        if rng.random() < 0.5:
            assert mapping.remove(key) == (model.pop(key, None) is not None)
        elif key in model:
            mapping.move_to_end(key)
            model.move_to_end(key)
        else:
            mapping.move_to_end(key)
            mapping.append(key, step)
            model[key] = step
        assert len(mapping) == len(model)
        assert not model or mapping.first() == next(iter(model.values()))
    assert len(mapping._links.blocks) > 1
