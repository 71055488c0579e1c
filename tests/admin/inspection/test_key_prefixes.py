"""The sums of ``bigkeys --by prefix``."""

import itertools
import string

import pytest

from cluster.admin.inspection.key_prefixes import PrefixSums
from tests.admin.decisions import answers, has, succeeds

NAMES = ["".join(pair) for pair in itertools.product(string.ascii_lowercase, repeat=2)]


def sums_of(keys):
    sums = PrefixSums()
    for key in keys:
        sums.add(key.encode(), 10)
    return {prefix.decode(): (count, size) for prefix, count, size in sums}


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ([f"export:{n}" for n in range(50)], {"export:": 50}),
        ([f"app:export:{n % 3}:row" for n in range(9)] + ["app:cart:ann"], {"app:export:": 9, "app:cart:": 1}),
        ([f"user:{name}:cart" for name in NAMES], {"user:": len(NAMES)}),
        (["job1", "job22", "config"], {"job": 2, "": 1}),
        (["{job7}:a", "{job7}:b"], {"{job7}:": 2}),
    ],
)
def test_prefix_is_as_long_as_many_keys_share_it(keys, expected):
    assert sums_of(keys) == {prefix: (count, 10 * count) for prefix, count in expected.items()}


def test_number_of_prefixes_is_bounded_and_every_key_counts():
    sums = sums_of(f"{n}:x" for n in range(3000))

    assert (len(sums), sum(count for count, _ in sums.values())) == (2001, 3000)


def test_bigkeys_by_prefix_names_the_master_that_a_job_has_filled():
    keys = [b"export:%d" % number for number in range(30)]
    states = has("B", *keys), has("A", b"other"), answers("AB", "MEMORY USAGE", 100)

    succeeds("", "bigkeys A --by prefix", *states, says=["3000", "30  B", "export:*", "(other keys)"]).verify()
