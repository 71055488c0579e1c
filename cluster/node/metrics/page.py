"""The text of one scrape, in Prometheus's format 0.0.4.

A metric has at most SERIES_MAX series, and no two of them have the same labels. Prometheus refuses a scrape for invalid
UTF-8, and clients choose some values of labels.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import islice
from typing import Final

from cluster.base.resp.info_text import safe_value

SERIES_MAX: Final = 2000
LABEL_CHARACTERS_MAX: Final = 256


def labels(**values: object) -> str:
    """Return the labels of a series as they follow its name."""
    return "{" + ",".join([f'{name}="{_escaped(str(value))}"' for name, value in values.items()]) + "}"


def _escaped(text: str) -> str:
    valid = text[:LABEL_CHARACTERS_MAX].encode("utf-8", "replace").decode()
    return safe_value(valid.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n"))


def heading(name: str, kind: str, meaning: str) -> str:
    """Return the lines before the series of a metric."""
    return f"# HELP {name} {meaning}\n# TYPE {name} {kind}\n"


class Page:
    """The metrics of one scrape."""

    def __init__(self) -> None:
        self.parts: list[str] = []

    def add(self, name: str, meaning: str, series: Mapping[str, float] | float, kind: str = "gauge") -> None:
        """Add a metric with one value, or with a value for each text of :func:`labels`."""
        if isinstance(series, int | float):
            self.parts.append(f"{heading(name, kind, meaning)}{name} {series + 0}\n")  # The sum turns True into 1.
        elif series:
            self.parts.append(heading(name, kind, meaning))
            self.parts += [f"{name}{which} {value + 0}\n" for which, value in islice(series.items(), SERIES_MAX)]

    def text(self) -> str:
        return "".join(self.parts)
