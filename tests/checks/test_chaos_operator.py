"""Which failures of ``fix`` the chaos check accepts."""

import pytest

from checks.chaos.cluster_operator import has_only_left_other_values

LEFT_OUT = "[ERR] Left out: key k: it stays on a:1, because the owner b:1 has a different value, which clients see"


@pytest.mark.parametrize(
    ("lines", "is_accepted"),
    [
        ([">>> Fixing multiple owners for slot 0...", LEFT_OUT], True),
        ([LEFT_OUT, "[ERR] b:1 has not taken slot 0 yet."], False),
        ([LEFT_OUT, "Traceback (most recent call last):"], False),
        ([], False),
    ],
)
def test_only_keys_with_different_values_may_be_left_out(lines, is_accepted):
    assert has_only_left_other_values("\n".join(lines)) == is_accepted
