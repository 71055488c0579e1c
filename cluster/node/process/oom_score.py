"""oom-score-adj: the score by which Linux chooses which process to kill if memory runs out (setOOMScoreAdj, server.c).

Masters, replicas and forked children have a value each. ``relative`` (also ``yes``) adds the value to the score that
the process had when the directive was turned on. Turning it off restores that score.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from cluster.base import system
from cluster.base.errors import ConfigError, reason_of

if TYPE_CHECKING:
    from cluster.node.server import Server

_LOWEST, _HIGHEST = -1000, 1000
_MASTER: Final = 0
_REPLICA: Final = 1
_CHILD: Final = 2


class OomScore:
    """The score of one server and its children."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._before: int | None = None
        """The process's original score; None while the directive is off."""

    def settings_changed(self) -> None:
        """Apply CONFIG SET. Raises ConfigError if the system does not allow the score."""
        if not self.apply():
            raise ConfigError("Failed to set current oom_score_adj. Check server logs.")

    def apply(self) -> bool:
        """Set the server's score for its settings and its role; return False if that fails (the reason is logged)."""
        settings = self._server.settings
        if settings.oom_score_adj == "no":
            before, self._before = self._before, None
            return before is None or self._write(os.getpid(), before)
        try:
            if self._before is None:
                self._before = system.read_oom_score()
        except (OSError, ValueError) as failure:
            self._server.log.warning(f"Unable to read oom_score_adj: {reason_of(failure)}")
            return False
        role = _REPLICA if self._server.replication.state.is_replica else _MASTER
        return self._write(os.getpid(), self._score(role))

    def adjust_child(self, pid: int) -> None:
        if self._before is not None:
            self._write(pid, self._score(_CHILD))

    def _score(self, process_class: int) -> int:
        settings = self._server.settings
        score = settings.oom_score_adj_values[process_class]
        if settings.oom_score_adj != "absolute":
            score += self._before or 0
        return min(max(score, _LOWEST), _HIGHEST)

    def _write(self, pid: int, score: int) -> bool:
        try:
            system.write_oom_score(pid, score)
        except OSError as failure:
            self._server.log.warning(f"Unable to write oom_score_adj: {reason_of(failure)}")
            return False
        return True
