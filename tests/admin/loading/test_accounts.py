"""``import``, ``restore``, ``reshard`` and ``hand-over`` with running nodes that are not what the command expects."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from checks.tool_faults.tool import run_cli
from cluster.admin.errors import Refused, UsageError
from cluster.admin.loading import key_loader
from cluster.admin.slots.transfers import Transfers
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.loading import Before, saved, tool
from tests.support.servers import OurNode, Server

pytestmark = pytest.mark.slow
TWICE = b"REDIS0009\xfe\x00\x00\x04cart\x05first%b\x00\x04cart\x06second\xff" + bytes(8)


@pytest.fixture
def source() -> Iterator[Server]:
    with OurNode() as server:
        server.call("MSET", *(word for number in range(20) for word in (number, "v")))
        yield server


def advance(server: Server, seconds: int) -> None:
    server.call("DEBUG", "FAULT", "CLOCK", seconds * 1000)


@pytest.mark.ci
@pytest.mark.parametrize("event", ["restarted", "FLUSHALL"])
def test_import_fails_if_its_target_loses_keys_that_it_had_acknowledged(source, event, monkeypatch) -> None:
    monkeypatch.setattr(key_loader, "BATCH_KEYS", 5)
    with ClusterFixture(masters=1) as cluster:
        (target,) = cluster.nodes

        def lose_keys() -> None:
            if event == "restarted":
                target.kill9()
                target.start()
            else:
                target.call("FLUSHALL")

        with pytest.raises(Refused, match=f"{target.address} has .*{event}"):
            tool("import", target.address, "--from", source.address, before=Before("INFO", "replication", lose_keys, 3))
        assert target.call("DBSIZE") < 20

        assert "Imported 20 keys" in tool("import", target.address, "--from", source.address)


@pytest.mark.ci
def test_reshard_fails_if_its_target_restarts_without_the_moved_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    with ClusterFixture(masters=2) as cluster:
        donor = cluster.prevent_failovers().master_of(slot := key_slot(b"a"))
        target, end = next(node for node in cluster.nodes if node is not donor), Transfers.end
        donor.call("SET", "a", 1)
        monkeypatch.setattr(Transfers, "end", lambda *arguments: (end(*arguments), target.kill9(), target.start()))

        ending = run_cli(["reshard", donor.address, "--to", target.address, "--ranges", str(slot), "--yes"])

        assert ending.status == 1 and "the moved slots had 1 keys, and have 0" in ending.err, ending


@pytest.mark.ci
def test_target_whose_clock_is_ahead_gets_no_keys_that_it_would_drop(source: Server, tmp_path: Path) -> None:
    source.call("SET", "session", 1, "EX", 100)
    with OurNode() as target:
        advance(target, 120)

        with pytest.raises(Refused, match=r"1[12]\d seconds ahead"):
            tool("import", target.address, "--from", source.address)
        with pytest.raises(Refused, match="'session' has expired by one clock"):
            tool("restore", target.address, saved(source, tmp_path / "short.rdb"))
        assert target.call("DBSIZE") == 0

        source.call("EXPIRE", "session", 9000)
        assert "Restored 21 keys" in tool("restore", target.address, saved(source, tmp_path / "long.rdb"))


@pytest.mark.ci
def test_slots_move_key_by_key_to_a_clock_that_is_ahead_and_doctor_names_it() -> None:
    with ClusterFixture(masters=2) as cluster, OurNode(cluster=True) as new:
        donor = cluster.prevent_failovers().master_of(slot := key_slot(b"a"))
        target = next(node for node in cluster.nodes if node is not donor)
        donor.call("SET", "a", 1, "EX", 100)
        advance(target, 120), advance(new, 120)

        assert f"the clock of {target.address} is" in run_cli(["doctor", donor.address]).out
        with pytest.raises(Refused, match="expire early"):
            tool("hand-over", donor.address, f"{donor.address}={new.address}", "--simulate", "--yes")
        run_cli(["reshard", donor.address, "--to", target.address, "--ranges", str(slot), "--yes"])

        assert target.call("TTL", "a") > 50


@pytest.mark.ci
def test_hash_with_expiring_fields_does_not_move_to_a_clock_that_is_ahead() -> None:
    with ClusterFixture(masters=2) as cluster, OurNode() as server:
        donor = cluster.prevent_failovers().master_of(slot := key_slot(b"a"))
        target = next(node for node in cluster.nodes if node is not donor)
        donor.call("HSET", "a", "short", 1, "lasting", 2)
        donor.call("HEXPIRE", "a", 100, "FIELDS", 1, "short")
        advance(target, 120), advance(server, 120)

        with pytest.raises(Refused, match="Fields of the hash a would expire early"):
            tool("reshard", donor.address, "--to", target.address, "--ranges", slot, "--yes")
        with pytest.raises(Refused, match="expire early"):
            tool("import", server.address, "--from", donor.address)

        assert donor.call("HLEN", "a") == 2


@pytest.mark.parametrize(
    "words", ["import {} --from a:1", "-u {} import --from a:1", "restore {} x", "call redis://a,{} FLUSHDB"]
)
@pytest.mark.ci
def test_url_with_another_database_is_refused_before_any_connection(words: str) -> None:
    with pytest.raises(UsageError, match="names database 2"):
        tool(*words.format("redis://target.invalid/2").split())


@pytest.mark.ci
def test_file_with_a_key_twice_in_one_database_is_refused(tmp_path: Path) -> None:
    file, node = tmp_path / "merged.rdb", tmp_path / "node"
    node.mkdir()
    file.write_bytes(TWICE % b"\xfe\x01")
    assert "Keys: 2," in tool("restore", "--check", file)

    file.write_bytes(TWICE % b"")

    for words in (["--check"], ["--offline", node]):
        with pytest.raises(Refused, match="the key 'cart' twice"):
            tool("restore", *words, file)
    assert not list(node.iterdir())
