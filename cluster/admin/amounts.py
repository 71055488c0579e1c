"""Numbers, sizes and lists as short texts."""

from collections.abc import Iterable

from cluster.base.plurals import counted

__all__ = ["counted", "listed", "short_bytes", "short_count"]


def listed(items: Iterable[object], most: int = 3) -> str:
    """Return a text such as ``a, b and c``, or ``a, b, c and 9 more``."""
    names = list(map(str, items))
    if len(names) > most + 1:
        names[most:] = [f"{len(names) - most} more"]
    return " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))


def short_count(number: int) -> str:
    """Format a number as in ``999``, ``12.3k`` or ``4.5M``, with at most five characters up to 999 G."""
    for unit in ("", "k", "M", "G"):
        if abs(number) < 999.5 or unit == "G":
            return f"{number:.0f}{unit}" if not unit or number >= 99.95 else f"{number:.1f}{unit}"
        number /= 1000  # type: ignore[assignment]
    raise AssertionError("unreachable")


def short_bytes(count: int) -> str:
    """Format a size as in ``512 B`` or ``1.5 MB``, with at most seven characters up to 999 GB."""
    size = float(count)
    for unit in ("B", "kB", "MB", "GB"):
        if size < 999.5 or unit == "GB":
            return f"{size:.0f} {unit}" if unit == "B" or size >= 99.95 else f"{size:.1f} {unit}"
        size /= 1024
    raise AssertionError("unreachable")
