"""Tests of INFO: sections, their selection, and the consistency of the numbers."""

from __future__ import annotations

import sys

import pytest

from cluster.base.settings import Settings
from cluster.node.monitoring.info import human
from cluster.node.monitoring.latency_monitor import SAMPLES_MAX, LatencyMonitor
from cluster.store.sessions.registry import LATENCY_BUCKETS
from cluster.store.sessions.statistics import Statistics, percentile_us
from tests.support.replication import follow, in_sync
from tests.support.servers import OurNode
from tests.support.sessions import ServerHarness
from tests.support.waiting import eventually


@pytest.mark.parametrize(
    ("size", "text"),
    [
        (0, "0B"),
        (1023, "1023B"),
        (1024, "1.00K"),
        (1536, "1.50K"),
        (1152 * 1024**2, "1.12G"),  # In the middle, printf rounds to the even digit.
        (1408 * 1024**2, "1.38G"),
        (1024**2 - 1, "1024.00K"),
        (1024**2, "1.00M"),
        (5 * 1024**3 // 2, "2.50G"),
        (1024**4, "1.00T"),
        (1024**5, "1.00P"),
    ],
)
def test_sizes_for_people(size: int, text: str) -> None:
    assert human(size) == text


@pytest.mark.slow
def test_sections_come_in_their_own_order_and_once(node: OurNode) -> None:
    text = node.call("INFO", "keyspace", "CPU", "cpu", "nonsense").decode()
    assert [line for line in text.splitlines() if line.startswith("#")] == ["# CPU", "# Keyspace"]
    assert node.call("INFO", "nonsense") == b""


@pytest.mark.slow
def test_default_leaves_out_what_is_long(node: OurNode) -> None:
    default = node.call("INFO").decode()
    assert "# Commandstats" not in default
    assert "# Latencystats" not in default
    assert "# Errorstats" in default
    everything = node.call("INFO", "everything").decode()
    assert "# Commandstats" in everything
    assert "# Latencystats" in everything


@pytest.mark.slow
def test_keyspace_shows_databases_with_keys(node: OurNode) -> None:
    with node.raw() as client:
        client.call("SET", "a", 1)
        client.call("SELECT", 3)
        client.call("MSET", "b", 1, "c", 2)
        client.call("EXPIRE", "b", 100)
    text = node.call("INFO", "keyspace").decode()
    assert [line.split(",avg_ttl")[0] for line in text.splitlines()[1:]] == [
        "db0:keys=1,expires=0",
        "db3:keys=2,expires=1",
    ]


@pytest.mark.slow
def test_commands_are_counted_by_name_and_outcome(node: OurNode) -> None:
    with node.raw() as client:
        client.call("CONFIG", "RESETSTAT")
        client.sendall(b"SET a 1\r\n" * 7 + b"GET a\r\n" * 3)
        for _ in range(10):
            client.reply()
        client.ask("GET")  # rejected
        client.ask("INCRBY", "a", "x")  # failed
        client.ask("NOSUCHCOMMAND")
        statistics = client.call("INFO", "commandstats").decode()
        counts = {
            line.split(":")[0]: [pair.split("=")[1] for pair in line.split(":")[1].split(",")]
            for line in statistics.splitlines()[1:]
        }
        assert counts["cmdstat_set"][0] == "7"
        assert (counts["cmdstat_get"][0], counts["cmdstat_get"][3]) == ("3", "1")
        assert (counts["cmdstat_incrby"][0], counts["cmdstat_incrby"][4]) == ("1", "1")
        assert counts["cmdstat_config|resetstat"][0] == "1"
        assert client.call("INFO", "errorstats") == b"# Errorstats\r\nerrorstat_ERR:count=3\r\n"
        histogram = client.call("LATENCY", "HISTOGRAM", "set", "get")
        assert histogram[0::2] == [b"set", b"get"]
        assert [entry[1] for entry in histogram[1::2]] == [7, 3]


@pytest.mark.slow
def test_errorstats_shows_the_bytes_of_a_code(node: OurNode) -> None:
    with node.raw() as client:
        client.call("CONFIG", "RESETSTAT")
        client.ask("EVAL", b"return redis.error_reply('\xff\xc3\xa9 oops')", 0)
        assert client.call("INFO", "errorstats") == b"# Errorstats\r\nerrorstat_\xff\xc3\xa9:count=1\r\n"


@pytest.mark.slow
def test_latency_tracking_can_be_turned_off(node: OurNode) -> None:
    with node.raw() as client:
        client.call("CONFIG", "SET", "latency-tracking", "no")
        client.call("CONFIG", "RESETSTAT")
        client.call("SET", "a", 1)
        client.call("DBSIZE")
        assert client.call("LATENCY", "HISTOGRAM") == []
        client.call("CONFIG", "SET", "latency-tracking", "yes", "latency-tracking-info-percentiles", "25 99.95")
        client.call("SET", "a", 1)
        text = client.call("INFO", "latencystats").decode()
    line = next(line for line in text.splitlines() if line.startswith("latency_percentiles_usec_set:"))
    assert [part.split("=")[0] for part in line.split(":")[1].split(",")] == ["p25", "p99.95"]


def test_percentiles_are_inside_the_right_bucket() -> None:
    buckets = [0] * LATENCY_BUCKETS
    buckets[11] = 98  # 1024 to 2047 ns
    buckets[21] = 2  # 2**20 to 2**21 - 1 ns
    assert 1.024 < percentile_us(buckets, 50) < 2.048
    assert 1.024 < percentile_us(buckets, 98) <= 2.048
    assert 1048.576 < percentile_us(buckets, 99) < 2097.152
    assert percentile_us(buckets, 100) == 2097.152
    assert percentile_us([0] * LATENCY_BUCKETS, 50) == 0


def test_spikes_below_the_threshold_are_not_kept() -> None:
    monitor = LatencyMonitor(Settings(latency_monitor_threshold=100), Statistics(lambda *_: None))
    monitor.note(b"command", 99_999)
    assert monitor.events == {}
    monitor.note(b"command", 100_000)
    monitor.note(b"command", 250_999)
    spikes = monitor.events[b"command"]
    assert spikes.worst_ms == 250
    # There is one sample per second, with the longest time. Two calls may be in two different seconds.
    assert spikes.samples[-1][1] == 250
    assert LatencyMonitor(Settings(), Statistics(lambda *_: None)).events == {}


def test_only_the_last_samples_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monitor = LatencyMonitor(Settings(latency_monitor_threshold=1), Statistics(lambda *_: None))
    now_ms = 1_000_000
    monkeypatch.setattr("cluster.base.clock.system_unix_ms", lambda: now_ms)
    for number in range(SAMPLES_MAX + 5):
        now_ms = 1_000_000 + 1000 * number
        monitor.note(b"fork", 1000 * (SAMPLES_MAX + 5 - number))
    spikes = monitor.events[b"fork"]
    assert len(spikes.samples) == SAMPLES_MAX
    assert spikes.samples[0] == [1005, SAMPLES_MAX]
    assert spikes.worst_ms == SAMPLES_MAX + 5


@pytest.mark.slow
def test_memory_adds_up(node: OurNode) -> None:
    node.call("DEBUG", "POPULATE", 1000)
    fields = node.info("memory")
    used, overhead = int(fields["used_memory"]), int(fields["used_memory_overhead"])
    assert int(fields["used_memory_dataset"]) == used - overhead
    assert int(fields["used_memory_startup"]) <= overhead <= used <= int(fields["used_memory_peak"])
    assert used < int(fields["used_memory_rss"])
    assert abs(int(fields["used_memory_rss"]) - node.resident_bytes()) < 8 << 20


@pytest.mark.slow
def test_a_small_node_reports_no_fragmentation(node: OurNode) -> None:
    """Common alerts fire above 1.5. The interpreter's memory must not count as fragmentation."""
    node.call("FLUSHALL")
    fields = node.info("memory")
    assert 0.7 < float(fields["mem_fragmentation_ratio"]) < 1.5
    resident, process = int(fields["allocator_resident"]), int(fields["used_memory_rss"])
    assert resident + int(fields["rss_overhead_bytes"]) == process
    assert int(fields["allocator_allocated"]) + int(fields["mem_fragmentation_bytes"]) == resident


def _size(value: object) -> int:
    return sys.getsizeof(value)


@pytest.mark.slow
def test_rates_follow_the_load(node: OurNode) -> None:
    with node.raw() as client:

        def is_busy() -> bool:
            client.sendall(b"PING\r\n" * 200)
            for _ in range(200):
                client.reply()
            return int(node.info("stats")["instantaneous_ops_per_sec"]) > 100

        eventually(is_busy)


def test_reads_and_writes_are_counted() -> None:
    with ServerHarness() as bench:
        clients = [bench.connect() for _ in range(3)]
        for client in clients:
            client.ask("SET", "k", "v")
            client.pipeline(("GET", "k"), ("GET", "k"))
        statistics = bench.server.statistics
        assert (statistics.reads_processed, statistics.writes_processed) == (6, 6)
        clients[0].close()
        bench.run()
        assert statistics.reads_processed == 7  # A server notices a closed connection by a read.


@pytest.mark.slow
def test_what_replication_sends_and_receives_is_counted_by_itself(node: OurNode) -> None:
    with OurNode() as replica:
        follow(replica, node)
        in_sync(node, replica)
        before = [int(node.info("stats")["total_net_repl_output_bytes"])]
        before.append(int(replica.info("stats")["total_net_repl_input_bytes"]))
        assert min(before) > 100  # These bytes are the snapshot.
        node.call("SET", "k", b"x" * 100_000)
        in_sync(node, replica)
        sent, received = node.info("stats"), replica.info("stats")
        for stats, name, earlier in zip((sent, received), ("output", "input"), before, strict=True):
            assert 100_000 < int(stats[f"total_net_repl_{name}_bytes"]) - earlier < 101_000
            assert int(stats[f"total_net_{name}_bytes"]) > int(stats[f"total_net_repl_{name}_bytes"])

        def is_seen() -> bool:
            node.call("SET", "k", b"x" * 10_000)
            rates = node.info("stats"), replica.info("stats")
            return all(
                float(stats[f"instantaneous_{name}_repl_kbps"]) > 1
                for stats, name in zip(rates, ("output", "input"), strict=True)
            )

        eventually(is_seen)


@pytest.mark.slow
def test_a_new_node_uses_some_memory() -> None:
    """Garbage of the start that was freed after the first measurement made this 0."""
    with OurNode() as new:
        memory = new.info("memory")
    assert int(memory["used_memory"]) > int(memory["used_memory_startup"]) / 2 > 20_000
