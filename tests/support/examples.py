"""The number of random examples of a property test, for tests that need more or fewer than Hypothesis's 100."""

from __future__ import annotations

import hypothesis


def examples(usual: int) -> int:
    """Return `usual`, scaled as the profile scales Hypothesis's default. `make test` draws a tenth."""
    return max(usual * hypothesis.settings().max_examples // 100, 1)
