"""The chart of RESULTS.md: a bar for each figure, which shows Hashslot's cost as a multiple of the real server's."""

from __future__ import annotations

import math
from typing import Final

from benchmarks.support.figures import is_saved, ratio, saved_row

BARS: Final = (
    ("failover after a crash", "outage", "SIGKILL"),
    ("rebalancing a cluster", "cluster-life", "rebalance"),
    ("memory of a key", "key-memory", "string of 64 bytes"),
    ("failover after a hang", "outage", "SIGSTOP"),
    ("atomic migration, CPU time", "whole-moves", "2,000,000 keys"),
    ("everyday requests, CPU time", "everyday", "all cases, -P 16"),
    ("production node, CPU time", "production", "production, master"),
    ("every command, CPU time", "every-command", "all cases, -P 16"),
    ("memory of an idle node", "memory", "resident memory"),
    ("startup time", "start", "exec to first PONG"),
)
"""The text of each bar, its file, and its name in this file. All are costs, so less is better."""

_WIDTH: Final = 820
_EVEN_X: Final = 530
_DOUBLING_WIDTH: Final = 42
_TOP: Final = 48
_ROW_HEIGHT: Final = 26
_TICKS: Final = {1 / 16: "1/16", 1 / 4: "1/4", 1: "equal", 4: "4 ×", 16: "16 ×"}


def _x_of(share: float) -> float:
    return _EVEN_X + _DOUBLING_WIDTH * math.log2(share)


def _text(x: float, y: float, anchor: str, text: str) -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{text}</text>'


def chart() -> str:
    """Return the chart as SVG, on a logarithmic scale."""
    shares = sorted((ratio(saved_row(*row)[1]) or 1.0, text) for text, *row in BARS if is_saved(*row))
    bottom = _TOP + _ROW_HEIGHT * len(shares)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{_WIDTH}" height="{bottom + 34}"'
        ' font-family="sans-serif" font-size="13" fill="#222">',
        '<rect width="100%" height="100%" fill="#fff"/>',
        _text(_EVEN_X - 12, _TOP - 20, "end", "← Hashslot needs less"),
        _text(_EVEN_X + 12, _TOP - 20, "start", "Hashslot needs more →"),
    ]
    for share, label in _TICKS.items():
        colour = "#222" if share == 1 else "#ddd"
        parts.append(f'<path d="M{_x_of(share):.0f} {_TOP - 8}V{bottom}" stroke="{colour}"/>')
        parts.append(_text(_x_of(share), bottom + 18, "middle", label))
    for number, (share, text) in enumerate(shares):
        x, y, is_less = _x_of(share), _TOP + _ROW_HEIGHT * number, share < 1
        colour = "#2a7ab0" if is_less else "#d9822b"
        parts.append(f'<path d="M{_EVEN_X} {y + 9}H{x:.0f}" stroke="{colour}" stroke-width="16"/>')
        parts.append(_text(12, y + 14, "start", text))
        parts.append(_text(x - 6 if is_less else x + 6, y + 14, "end" if is_less else "start", f"{share:.2f} ×"))
    return "\n".join([*parts, "</svg>\n"])
