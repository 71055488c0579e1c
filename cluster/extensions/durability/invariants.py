"""Runtime assertions about a member's Raft state.

A violation is a bug; no input can cause one. It goes to ``report_exception``, which ends a simulation. A real node logs
it and withdraws from the shard until it restarts: it sends no acknowledgements, shard messages or replies that need a
majority, so the other members treat it as failed.
"""

from __future__ import annotations

from cluster.extensions.durability.commits import Commits
from cluster.extensions.durability.shard import Shard


class InvariantError(AssertionError):
    """A state that the rules cannot lead to."""


class Invariants:
    """The checks of one node, with the state at the previous check."""

    def __init__(self, shard: Shard, commits: Commits) -> None:
        self._shard = shard
        self._commits = commits
        self._stream = shard.replication.state
        self._shard_id = ""
        self._term = 0
        self._voted_for = ""
        self._committed = 0
        """The committed index of this node as the master of ``_term``."""

    def check(self) -> None:
        """Check the state. Call this after each shard message, and before a log marker or a reply is sent."""
        shard = self._shard
        if (
            shard.term != self._term
            or shard.voted_for != self._voted_for
            or shard.shard_config.shard_id != self._shard_id
        ):
            self._check_ballot()
        committed = self._commits.committed
        if shard.leads and self._stream.master_host is None:
            if not shard.has_data:
                self._halt("a master has incomplete data")
            if shard.position[0] != shard.term or shard.voted_for != shard.my_id:
                self._halt("a master was not elected in its term")
            if committed < self._committed:
                self._halt("the committed index has decreased")
            self._committed = committed
        if committed > shard.position[1] and shard.has_data:
            self._halt("the committed index is beyond the position")

    def _check_ballot(self) -> None:
        shard = self._shard
        is_same_shard = shard.shard_config.shard_id == self._shard_id
        if is_same_shard and shard.term < self._term:
            self._halt("the term has decreased")
        if is_same_shard and shard.term == self._term and self._voted_for:
            self._halt("the vote of a term has changed")
        self._shard_id, self._term, self._voted_for = shard.shard_config.shard_id, shard.term, shard.voted_for
        self._committed = 0

    def check_members(self, old: tuple[str, ...]) -> None:
        """Check the members of a shard configuration that this master has just issued.

        A peer's shard configuration may skip any number.
        """
        if len(old) > 1 and len(set(old).symmetric_difference(self._shard.shard_config.members)) > 1:
            self._halt("a shard configuration changes more than one member")

    def _halt(self, defect: str) -> None:
        shard = self._shard
        if shard.is_halted:
            return
        shard.is_halted, shard.leads = True, False
        shard.log(f"{defect}. This node stays out of its shard until it is restarted. Please report this bug.")
        try:
            raise InvariantError(f"{defect} (term {shard.term}, position {shard.position})")
        except InvariantError:
            shard.ctx.report_exception()
