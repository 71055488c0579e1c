"""Numbers of random examples and sizes of test data, which grow with the tier."""

from __future__ import annotations

import hypothesis


def examples(usual: int) -> int:
    """Return `usual`, scaled as the profile scales Hypothesis's default. `make test` draws a tenth."""
    return max(usual * hypothesis.settings().max_examples // 100, 1)


def scaled(full: int) -> int:
    """Return a tenth of a size in `make test`, a quarter in `make test-all`, and else all. Mark the test `scaled`."""
    return min(examples(full), full)
