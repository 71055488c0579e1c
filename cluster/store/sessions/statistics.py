"""The counters of INFO stats."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

SAMPLE_COUNT = 16  # STATS_METRIC_SAMPLES
ERROR_CODES_MAX = 128


class RateMeter:
    """The rate per second of a growing counter, from its last 16 samples (trackInstantaneousMetric)."""

    __slots__ = ("_last_ms", "_last_value", "_samples")

    def __init__(self) -> None:
        self._samples: deque[float] = deque(maxlen=SAMPLE_COUNT)
        self._last_ms = 0
        self._last_value = 0

    def sample(self, value: int, now_ms: int) -> None:
        """Add a sample of the counter. It counts once for each 100 ms since the last one, and at least once."""
        if self._last_ms and now_ms > self._last_ms:
            elapsed_ms = now_ms - self._last_ms
            weight = min(max(elapsed_ms // 100, 1), SAMPLE_COUNT)
            self._samples.extend([(value - self._last_value) * 1000 / elapsed_ms] * weight)
        self._last_ms = now_ms
        self._last_value = value

    def per_second(self) -> float:
        """Return the mean rate of the samples."""
        return sum(self._samples) / len(self._samples) if self._samples else 0.0


class Statistics:
    """The counters that CONFIG RESETSTAT resets."""

    def __init__(self, code_above_limit: Callable[[bytes, bool], bytes | None]) -> None:
        self._code_above_limit = code_above_limit
        """Decides about a new error code while ERROR_CODES_MAX are counted: cluster.node.monitoring.error_codes."""
        self.errors_by_code: dict[bytes, int] = {}
        self.reset()

    def reset(self) -> None:
        """Reset all counters to zero (CONFIG RESETSTAT)."""
        self.commands = 0
        self.connections_received = 0
        self.rejected_connections = 0
        self.net_input_bytes = 0
        self.net_output_bytes = 0
        self.error_replies = 0
        self.errors_by_code.clear()
        self.counts_error_codes = True
        self.internal_errors = 0
        self.expired_time_cap_reached = 0
        self.expire_cycle_us = 0
        self.net_repl_input_bytes = 0
        self.net_repl_output_bytes = 0
        self.dump_payload_sanitizations = 0
        self.reads_processed = 0
        self.writes_processed = 0
        self.evicted_clients = 0
        self.evicted_scripts = 0
        self.query_limit_disconnections = 0
        self.output_limit_disconnections = 0
        self.iterations = 0
        self.iterations_ns = 0
        self.longest_iteration_ns = 0
        self.most_commands_in_iteration = 0
        self.cron_ns = 0
        self.aof_us = 0
        self.denials: dict[int, int] = {}
        """The number of requests that the ACL refused, by cluster.store.acl.checks.Reason."""

    def count_error(self, message: bytes, *, is_of_script: bool = False) -> None:
        """Count an error reply under its error code (INFO errorstats). ``is_of_script``: a script chose the code."""
        self.error_replies += 1
        if not self.counts_error_codes:
            return
        # A redirection passes only its code.
        code = message if message in self.errors_by_code else message.partition(b" ")[0]
        count = self.errors_by_code.get(code, 0)
        if not count:
            code = code.partition(b"\r")[0]
            if code not in self.errors_by_code and len(self.errors_by_code) >= ERROR_CODES_MAX:
                other = self._code_above_limit(code, is_of_script)
                if other is None:
                    return
                code = other
            count = self.errors_by_code.get(code, 0)
        self.errors_by_code[code] = count + 1

    def stop_counting_error_codes(self) -> dict[bytes, int]:
        """Count no codes until the next reset. Return the counts so far, which are no longer shown."""
        counts, self.errors_by_code = self.errors_by_code, {}
        self.counts_error_codes = False
        return counts

    def time_iteration(self, elapsed_ns: int, commands: int) -> None:
        """Record the duration of one event-loop cycle: a reactor iteration or a cron run."""
        self.iterations_ns += elapsed_ns
        self.longest_iteration_ns = max(self.longest_iteration_ns, elapsed_ns)
        self.most_commands_in_iteration = max(self.most_commands_in_iteration, commands)


def percentile_us(buckets: list[int], percentile: float) -> float:
    """Return the duration in µs that ``percentile`` percent of the calls did not exceed; 0 without calls."""
    calls = sum(buckets)
    wanted = max(calls * min(percentile, 100.0) / 100, 1.0)
    below = 0
    for bucket, count in enumerate(buckets):
        if count and below + count >= wanted:
            low, high = (1 << bucket) >> 1, 1 << bucket
            return (low + (high - low) * (wanted - below) / count) / 1000
        below += count
    return 0.0
