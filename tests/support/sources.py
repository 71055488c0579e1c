"""Finds source files for the tests and checks that read them."""

from pathlib import Path


def matching(root: Path, *patterns: str) -> list[Path]:
    """Return the files of each glob pattern. One that matches nothing raises, so no guard passes after a move."""
    found = {pattern: sorted(root.glob(pattern)) for pattern in patterns}
    if empty := [pattern for pattern, paths in found.items() if not paths]:
        raise FileNotFoundError(f"nothing in {root} matches {', '.join(empty)}")
    return [path for paths in found.values() for path in paths]
