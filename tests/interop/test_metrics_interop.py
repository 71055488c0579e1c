"""The metrics port beside redis_exporter, and the checks of promtool for the metrics and the rules for alerts."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.support import real_servers
from tests.support.certificates import shared_certificates
from tests.support.durable import DurableCluster
from tests.support.metrics import exporter_of, get, metrics_ports, scrape, series_of
from tests.support.replication import follow
from tests.support.sentinels import LONG_DOWN_AFTER, SentinelGroup
from tests.support.servers import OurNode, Server
from tests.support.waiting import eventually

pytestmark = pytest.mark.real_redis

ROOT = Path(__file__).parents[2]
RULES = ROOT / "examples" / "monitoring" / "alerts.yml"
DASHBOARD = """
    up uptime_in_seconds connected_clients blocked_clients memory_used_bytes memory_max_bytes commands_total
    commands_duration_seconds_total keyspace_hits_total keyspace_misses_total net_input_bytes_total
    net_output_bytes_total db_keys db_keys_expiring expired_keys_total evicted_keys_total
"""
"""The metrics in the queries of contrib/grafana_prometheus_redis_dashboard.json of redis_exporter 1.88."""
OF_EXPORTER = ("redis_exporter_", "redis_target_", "redis_last_key_groups_scrape")
ZEROS = ("redis_cluster_token",)
"""The exporter shows 0 for a line of CLUSTER INFO that has no number."""
CHANGING = re.compile(
    r"cpu|mem(?!ory_max)|alloc|net_|_processed|connect|client|time|lag|ago|offset|backlog_h|ttl|messages|_bytes_"
    r'|error_replies|cmd="(?!set"|get")'
)
"""The series whose values change with the time, or with the exporter's own requests."""


@pytest.fixture(autouse=True)
def tools() -> None:
    real_servers.require(real_servers.EXPORTER)
    real_servers.require(real_servers.PROMTOOL)


def promtool(*words: object, text: str = "") -> subprocess.CompletedProcess[str]:
    command = [real_servers.program(real_servers.PROMTOOL, "promtool"), *map(str, words)]
    return subprocess.run(command, input=text, capture_output=True, text=True, check=False)


def compare_with_exporter(node: Server, *zeros: str) -> dict[str, float]:
    """Compare names, types, labels and the steady values, and let promtool read both texts. Return our series.

    ``zeros`` are the beginnings of further names for which only the exporter shows a 0.
    """
    with exporter_of(node) as port:

        def compare() -> tuple[str, str]:
            texts = get(node, "/metrics")[1], get(port, "/metrics")[1]
            ours, theirs = ({k: v for k, v in series_of(text).items() if k.startswith("redis_")} for text in texts)
            assert ours.keys() - theirs.keys() == set()
            lacking = theirs.keys() - ours.keys()
            assert [name for name in lacking if theirs[name] and not name.startswith(OF_EXPORTER)] == []
            assert [name for name in lacking if not name.startswith((*OF_EXPORTER, *ZEROS, *zeros))] == []
            steady = [name for name in ours if not CHANGING.search(name)]
            assert {name: ours[name] for name in steady} == pytest.approx({name: theirs[name] for name in steady})
            return texts

        ours, theirs = eventually(compare, interval=0.1, ignore=(AssertionError,))  # The first scrapes add commands.
    assert set(re.findall("# TYPE redis_.*", ours)) <= set(re.findall("# TYPE .*", theirs))
    # promtool dislikes some of the exporter's names, such as counters without _total. It must have no further remark.
    remarks = [set(promtool("check", "metrics", text=text).stderr.splitlines()) for text in (ours, theirs)]
    assert remarks[0] <= remarks[1]
    return series_of(ours)


def test_a_master_and_its_replica() -> None:
    master, replica = OurNode(appendonly="yes", latency_monitor_threshold=20, enable_debug_command="yes"), OurNode()
    with metrics_ports([master, replica]), master, replica, master.raw() as client:
        follow(replica, master)
        for request in ("SET a 1 EX 1000", "GET a", "GET", "SELECT 3", "SET b 1", "DEBUG SLEEP 0.03"):
            client.ask(*request.split())
        master.call("CONFIG", "SET", "latency-monitor-threshold", "0")  # A later slow command would replace the spike.
        found = compare_with_exporter(master)
        compare_with_exporter(replica)
    assert {f"redis_{name}" for name in DASHBOARD.split()} <= {name.partition("{")[0] for name in found}
    assert found['redis_latency_spike_duration_seconds{event_name="command"}'] >= 0.03


def test_a_sentinel() -> None:
    group = SentinelGroup(sentinels=["ours"], nodes=["real", "real"], sentinel_lines=[LONG_DOWN_AFTER])
    with metrics_ports(group.sentinels), group:
        assert (
            compare_with_exporter(group.sentinels[0], "redis_db_keys", "redis_slowlog", "redis_last_slow")[
                "redis_sentinel_masters"
            ]
            == 1
        )
        assert get(group.sentinels[0], "/ready")[0] == 200


def test_a_cluster_has_the_metrics_of_the_rules_and_the_manual() -> None:
    cluster = DurableCluster(1, 1, cluster_token="0123456789abcdef")
    with metrics_ports(cluster.nodes), cluster:
        cluster.wait_in_sync()
        master, replica = cluster.nodes
        found = compare_with_exporter(master)
        master.call("FT.CREATE", "index", "SCHEMA", "title", "TEXT")
        with master.raw() as client:
            client.ask("GET")  # There is no series of errors before the first one.
        found |= scrape(master) | scrape(replica)
    secure = OurNode(
        cluster=True,
        cluster_members="127.0.0.1:1 127.0.0.1:2 127.0.0.1:3",
        tls_replication="yes",
        **shared_certificates().directives(),
    )
    with metrics_ports([secure]), secure:
        found |= scrape(secure)
        assert (found["hashslot_forming"], get(secure, "/ready")[0]) == (1, 503)
    names = {name.partition("{")[0] for name in found}
    assert set(re.findall(r"\b(?:redis|hashslot)_\w+", RULES.read_text())) <= names
    manual = (ROOT / "docs" / "reference" / "monitoring.md").read_text()
    assert set(re.findall(r"^\| `(hashslot_\w+)", manual, re.MULTILINE)) == {n for n in names if "hashslot_" in n}


STORIES: dict[str, list[tuple[str, str, str]]] = {
    "NodeDown": [("up", "1", "0")],
    "NodeNotReady": [("hashslot_ready", "1", "0")],
    "ClusterDown": [("redis_cluster_state", "1", "0")],
    "ClusterNotFormed": [("hashslot_forming", "0", "1")],
    "DurableShardInTrouble": [('hashslot_durable_state{state="fail"}', "0", "1")],
    "DurableMemberSilent": [("hashslot_durable_silent_members", "0", "1")],
    "ReplicaDisconnected": [("redis_master_link_up", "1", "0")],
    "ReplicaBehind": [('hashslot_replica_lag_bytes{slave_state="online"}', "5000", "100000000")],
    "MasterWithoutReplica": [("redis_connected_slaves", "1", "0"), ('redis_instance_info{role="master"}', "1", "1")],
    "UnplannedFailover": [
        ('hashslot_failovers_total{cause="crash"}', "0", "0+1"),
        ('hashslot_failovers_total{cause="command"}', "0+1", "0"),
    ],
    "WritesLost": [("hashslot_lost_writes_total", "7", "0+1")],
    "KeysErased": [("hashslot_kept_files_with_missing_keys", "0", "1")],
    "KeysPossiblyErased": [("hashslot_kept_files_unverified", "0", "1")],
    "ShardLost": [("hashslot_shard_lost_timestamp_seconds", "0", "7000")],
    "ShardEmptied": [
        ('hashslot_shard_keys{first_slot="0"}', "5000+0x50 4000", "5000+0x50 3"),
        ("redis_uptime_in_seconds", "60", "60"),
    ],
    "MoveStuck": [("hashslot_open_slots", "0", "1")],
    "MemoryNearlyFull": [("redis_memory_used_bytes", "95", "95"), ("redis_memory_max_bytes", "0", "100")],
    "RequestsRefused": [('redis_errors_total{err="OOM"}', "7", "0+1"), ('redis_errors_total{err="MOVED"}', "0+9", "0")],
    "ManyErrors": [
        ('redis_errors_total{err="ERR"}', "0+1", "0+10"),
        ("redis_commands_processed_total", "0+99", "0+99"),
    ],
    "KeysEvicted": [("redis_evicted_keys_total", "7", "0+1")],
    "CommandsSlow": [("redis_slowlog_last_id", "0+1", "0+60")],
    "SaveFailed": [("redis_aof_last_write_status", "1", "0")],
    "ClientsRejected": [("redis_rejected_connections_total", "7", "0+1")],
    "BackupOld": [("hashslot_last_backup_timestamp_seconds", "60", "-100000")],
    "RestorePointOld": [("hashslot_restore_point_timestamp_seconds", "0+120", "60")],
    "CertificateEndsSoon": [("hashslot_certificate_end_timestamp_seconds", "9000000", "90000")],
    "BusLinksRefused": [("redis_cluster_token_refusals", "7", "0+1")],
}
"""For each alert: series with their values in a healthy job, and in a job for which it fires. The clock begins at 0."""


def test_each_alert_fires_for_its_trouble_only(tmp_path: Path) -> None:
    assert list(STORIES) == re.findall(r"alert: (\w+)", RULES.read_text())
    assert promtool("check", "rules", RULES).returncode == 0
    inputs, expected = [], []
    for alert, story in STORIES.items():
        expected.append({"labels": f'{{alertname="{alert}",job="hashslot-{alert}"}}', "value": 1})
        for series, *values in story:
            name, _, labels = series.removesuffix("}").partition("{")
            for job, value in zip((f"hashslot-healthy-{alert}", f"hashslot-{alert}"), values, strict=True):
                steps = value if "+" in value.split()[-1] else f"{value}+0"
                inputs.append({"series": f'{name}{{job="{job}",instance="a",{labels}}}', "values": f"{steps}x90"})
    question = {"expr": 'count by (alertname, job) (ALERTS{alertstate="firing"})', "eval_time": "130m"}
    test = {"interval": "2m", "input_series": inputs, "promql_expr_test": [{**question, "exp_samples": expected}]}
    file = tmp_path / "test.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "2m", "tests": [test]}))
    done = promtool("test", "rules", file)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_loss_of_a_shard_fires_although_its_nodes_come_back_as_new_instances(tmp_path: Path) -> None:
    series = {
        'hashslot_shard_keys{job="hashslot",instance="old",first_slot="0"}': "5000x10 stale",
        'hashslot_shard_keys{job="hashslot",instance="new",first_slot="0"}': "_x15 3x10",
        'hashslot_shard_keys{job="hashslot",instance="other",first_slot="8192"}': "5000x25",
        'hashslot_shard_lost_timestamp_seconds{job="hashslot",instance="new"}': "_x15 890x10",
        'redis_uptime_in_seconds{job="hashslot",instance="new"}': "_x15 10+60x10",
    }
    fired = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in ("ShardLost", "ShardEmptied")]
    expr = 'count by (alertname) (ALERTS{alertstate="firing"})'
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [
            {"expr": expr, "eval_time": "13m", "exp_samples": []},
            {"expr": expr, "eval_time": "16m", "exp_samples": fired},
        ],
    }
    file = tmp_path / "test.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    done = promtool("test", "rules", file)
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_move_to_an_empty_master_and_the_expiry_of_keys_are_no_loss_of_a_shard(tmp_path: Path) -> None:
    series = {
        'hashslot_shard_keys{job="hashslot",instance="source",first_slot="0",slots="5461"}': "5000x10 stale",
        'hashslot_shard_keys{job="hashslot",instance="target",first_slot="0",slots="100"}': "_x11 90x10",
        'redis_uptime_in_seconds{job="hashslot",instance="target"}': "10+60x20",
        'hashslot_shard_keys{job="hashslot",instance="cache",first_slot="5461",slots="5462"}': "5000x10 3x10",
        'redis_uptime_in_seconds{job="hashslot",instance="cache"}': "9000+60x20",
    }
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [{"expr": "ALERTS", "eval_time": "16m", "exp_samples": []}],
    }
    file = tmp_path / "test.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    done = promtool("test", "rules", file)
    assert done.returncode == 0, done.stdout + done.stderr
