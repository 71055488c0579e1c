"""The priority of short requests over the pipelines of batch clients.

Suppose that 20 batch clients each have 500 commands waiting when a GET arrives. In order of arrival, the GET would wait
for 10,000 commands. The reactor and the run queue instead serve the other clients between two slices of such pipelines,
so it waits for one slice. Requests of one connection never overtake each other.

Batch clients cannot starve, because short requests get only a share of the time: each slice of pipelines earns them
credit, and the time that they take when they go first is deducted. Without credit, they wait in order of arrival.
"""

from __future__ import annotations

from typing import Final, final

SHORT_REQUESTS_MAX: Final = 8
SHORT_INPUT_BYTES_MAX: Final = 4 * 1024
"""A client counts as a batch client if its last read had more requests or more bytes than these limits."""
_SHARE_DIVISOR: Final = 11
"""Short requests that go first get a twelfth of the node's time, which leaves over nine tenths to the pipelines."""
_CREDIT_NS_MAX: Final = 4_000_000
_DEBT_NS_MAX: Final = 50_000_000
"""One slow command, or a pause of the process, costs the priority for at most eleven times this long."""


@final
class ShortShare:
    """The time for which short requests may still go first."""

    def __init__(self) -> None:
        self._credit_ns = 0

    def has_credit(self) -> bool:
        return self._credit_ns > 0

    def earn(self, pipelines_ns: int) -> None:
        self._credit_ns = min(self._credit_ns + pipelines_ns // _SHARE_DIVISOR, _CREDIT_NS_MAX)

    def spend(self, short_ns: int) -> None:
        self._credit_ns = max(self._credit_ns - short_ns, -_DEBT_NS_MAX)
