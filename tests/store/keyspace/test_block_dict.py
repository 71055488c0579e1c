"""Tests of the mapping that grows one block at a time."""

import random
from itertools import pairwise

import pytest

from cluster.store.keyspace.block_dict import BLOCK_ENTRIES, BlockDict, with_room
from cluster.store.keyspace.reclaim import RECLAIMER


def filled(count):
    mapping = {}
    for number in range(count):
        mapping = with_room(mapping)
        mapping[b"%d" % number] = number
    return mapping


@pytest.mark.slow
def test_it_behaves_as_a_dict_while_no_block_grows_large():
    rng, mapping, model = random.Random(1), BlockDict({}), {}
    for step in range(12 * BLOCK_ENTRIES):
        key = b"%d" % rng.randrange(20 * BLOCK_ENTRIES)
        assert (mapping.get(key), key in mapping) == (model.get(key), key in model)
        if step % 5:
            mapping[key] = model[key] = step
        elif step % 2 and key in model:
            assert mapping[key] == model.pop(key)
            del mapping[key]
        else:
            assert mapping.pop(key, None) == model.pop(key, None)
    assert (len(mapping), sorted(mapping)) == (len(model), sorted(model))
    assert (sorted(mapping.items()), sorted(mapping.values())) == (sorted(model.items()), sorted(model.values()))
    assert max(map(len, mapping.blocks)) < 3 * BLOCK_ENTRIES < len(model)


@pytest.mark.slow
def test_a_reader_of_the_blocks_misses_nothing_during_splits():
    mapping = filled(3 * BLOCK_ENTRIES)
    wanted, seen = set(mapping), set()
    for index, block in enumerate(mapping.blocks):
        seen.update(block)
        for number in range(BLOCK_ENTRIES if index < 3 else 0):
            mapping[b"new %d %d" % (index, number)] = 0
    assert len(mapping.blocks) == 6
    assert wanted <= seen


def test_a_large_mapping_is_freed_in_steps():
    mapping = filled(2 * BLOCK_ENTRIES)
    blocks = mapping.blocks
    mapping.clear()
    assert (len(mapping), list(mapping), mapping.get(b"1")) == (0, [], None)
    assert RECLAIMER.queue[-1].container is blocks


def test_a_large_mapping_without_references_is_freed_in_steps():
    blocks = filled(2 * BLOCK_ENTRIES).blocks
    assert RECLAIMER.queue[-1].container is blocks


def test_a_small_mapping_stays_a_dict():
    assert type(filled(BLOCK_ENTRIES)) is dict


def test_after_a_late_first_split_the_others_catch_up_one_at_a_time():
    mapping, split_at = BlockDict({}, 4 * BLOCK_ENTRIES), []
    for number in range(6 * BLOCK_ENTRIES):
        mapping[b"%d" % number] = number
        if len(mapping.blocks) > len(split_at) + 1:
            split_at.append(number)
    assert (split_at[0], len(mapping.blocks)) == (4 * BLOCK_ENTRIES, 6)
    assert min(later - earlier for earlier, later in pairwise(split_at)) >= BLOCK_ENTRIES // 4
    assert all(mapping[b"%d" % number] == number for number in range(6 * BLOCK_ENTRIES))
