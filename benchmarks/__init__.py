"""Benchmarks that measure this package's nodes and redis-server in one run. See `python -m benchmarks --help`."""

from pathlib import Path

# Version 0.1 documents the checks as `python -m benchmarks.chaos` and so on. These commands keep working.
__path__.append(str(Path(__file__).parents[1] / "checks"))
