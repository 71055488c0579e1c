"""The directives of the cluster token."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from cluster.base.errors import CommandError, ConfigError
from cluster.base.settings import NO_TOKEN, bus_tokens
from tests.node.config.config_support import loaded, quiet_config
from tests.support.sessions import ServerHarness

NEW, OLD = "secret-new-0123456789", "secret-old-0123456789"


@pytest.mark.parametrize(
    "content", [NEW.encode(), f"{NEW}\n".encode(), f"{NEW}\r\n".encode("utf-8-sig"), f"{NEW}\r\n".encode("utf-16")]
)
def test_a_file_as_editors_write_it(content: bytes, tmp_path: Path) -> None:
    (tmp_path / "token").write_bytes(content)

    assert bus_tokens(loaded(f"cluster-token-file {tmp_path}/token").settings) == (NEW.encode(),)


@pytest.mark.parametrize(
    ("name", "cause"),
    [("missing", "No such file"), ("empty", "is empty"), ("short", "at least 16"), ("pipe", "not a regular file")],
)
def test_a_file_that_cannot_be_used(name: str, cause: str, tmp_path: Path) -> None:
    (tmp_path / "empty").write_text("\r\n")
    (tmp_path / "short").write_text("secret")
    os.mkfifo(tmp_path / "pipe")

    with pytest.raises(ConfigError, match=f"token file '{tmp_path}/{name}': .*{cause}"):
        loaded(f"cluster-token-file {tmp_path}/{name}")


def test_config_set_reads_the_file_again_and_a_refusal_keeps_the_tokens(tmp_path: Path) -> None:
    file = tmp_path / "token"
    file.write_text(OLD)
    config = loaded(f"cluster-token-file {file}")
    file.write_text(f"{NEW}\nNONE\n")
    config.set([(b"cluster-token-file", bytes(file))])
    file.unlink()
    with pytest.raises(CommandError, match="No such file"):
        config.set([(b"cluster-token-file", bytes(file))])

    assert bus_tokens(config.settings) == (NEW.encode(), NO_TOKEN)
    file.write_text(OLD)
    with pytest.raises(ConfigError, match="not both"):
        loaded(f"cluster-token-file {file}\ncluster-token {NEW}")


@pytest.mark.parametrize(
    "line",
    [
        "cluster-token secret",
        'cluster-token ""',
        f'cluster-token "{NEW}\\xff"',
        f'cluster-token "{NEW}',
        f"cluster_token {NEW}",
        f"cluster-token {NEW} {OLD} none",
    ],
)
def test_the_error_about_a_line_shows_no_token(line: str) -> None:
    with pytest.raises(ConfigError) as error:
        loaded(line)

    assert "secret" not in str(error.value)


@pytest.mark.parametrize("value", [NEW, f"{NEW} {OLD}", f"{NEW} none", "none", f"#{NEW}\\n"])
def test_config_rewrite_keeps_the_tokens(value: str, tmp_path: Path) -> None:
    (file := tmp_path / "redis.conf").write_text(f"cluster-token {OLD}\n")
    config, again = quiet_config(), quiet_config()
    config.read(str(file))
    config.set([(b"cluster-token", value.encode())])
    config.rewrite()
    again.read(str(file))

    assert bus_tokens(again.settings) == tuple(value.encode().split())


def test_no_reply_and_no_record_shows_the_token(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with ServerHarness(slowlog_log_slower_than=0, enable_debug_command="yes") as bench:
        client, monitor = bench.connect(), bench.connect()
        monitor.ask("MONITOR")
        assert client.ask("DEBUG", "FAULT", "RECORD", "1") == b"+OK\r\n"
        refusal = client.ask("CONFIG", "SET", "cluster-token", NEW, OLD, NEW)
        client.ask("CONFIG", "SET", "cluster_token", NEW)
        replies = [client.ask("CONFIG", "SET", "Cluster-Token", *words) for words in ([NEW, OLD], [f"{NEW} {OLD}"])]
        assert replies[1] == b"+OK\r\n"
        for request in ("CONFIG GET cluster-token", "CONFIG GET *", "INFO everything", "SLOWLOG GET 100", "ACL LOG"):
            replies.append(client.ask(*request.split()))

        client.ask("DEBUG", "FAULT", "RECORD", "0")
        record = Path("commands.record").read_bytes()
        assert b"secret-" not in b"".join([refusal, *replies, monitor.ask("PING"), record])
        assert b"quotes" in refusal and b"SLOWLOG" in record
        assert b"(redacted) (redacted)" in replies[2]
