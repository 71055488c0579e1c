"""A secret goes only to a user that could set it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.admin.nodes.user_rules import differ
from cluster.base.resp.encode import OK
from cluster.store.acl.passwords import concealed, hash_password
from tests.support.sentinels import OurSentinel
from tests.support.servers import OurNode
from tests.support.sessions import HarnessClient, ServerHarness

SECRET = "s3cr3t-of-the-admin"
HASH = hash_password(SECRET.encode())
HELLO = "__sentinel__:hello"


@pytest.fixture
def bench() -> Iterator[ServerHarness]:
    with ServerHarness(requirepass=SECRET, masterauth=SECRET, tls_key_file_pass=SECRET) as harness:
        yield harness


def admin_of(bench: ServerHarness) -> HarnessClient:
    client = bench.connect()
    assert client.ask("AUTH", SECRET) == OK
    return client


def user_with(bench: ServerHarness, rules: str) -> HarnessClient:
    assert admin_of(bench).ask("ACL", "SETUSER", "user", "on", ">own", *rules.split()) == OK
    client = bench.connect()
    assert client.ask("AUTH", "user", "own") == OK
    return client


@pytest.mark.parametrize("pattern", ["*", "RequirePass", "masterauth", "tls-key-file-pass"])
@pytest.mark.parametrize(
    ("rules", "may_read"),
    [("+config|get", False), ("+@all -config|set", False), ("+@all -acl|setuser", False), ("+config +acl", True)],
)
def test_config_get_shows_passwords_only_to_a_user_that_may_run_config_set_and_acl_setuser(
    bench: ServerHarness, pattern: str, rules: str, may_read: bool
) -> None:
    reply = user_with(bench, rules).ask("CONFIG", "GET", pattern)
    assert (SECRET.encode() in reply, b"(redacted)" in reply) == (may_read, not may_read)


@pytest.mark.parametrize("request_text", ["ACL LIST", "ACL GETUSER default"])
@pytest.mark.parametrize(("rules", "may_read"), [("+acl -acl|setuser", False), ("+acl", True)])
def test_acl_shows_the_hash_of_an_administrator_only_to_a_user_that_may_run_acl_setuser(
    bench: ServerHarness, request_text: str, rules: str, may_read: bool
) -> None:
    reply = user_with(bench, rules).ask(*request_text.split())
    assert (HASH in reply, concealed(b"default", HASH) in reply) == (may_read, not may_read)


def test_config_set_refuses_the_placeholder_of_a_hidden_password(bench: ServerHarness) -> None:
    client = user_with(bench, "+config")
    assert client.ask("CONFIG", "SET", "hz", "20", "requirepass", "(redacted)").startswith(b"-ERR CONFIG SET failed")
    assert bench.connect().ask("AUTH", SECRET) == OK


@pytest.mark.parametrize("rules", ["on +psync", "off +@all"])
@pytest.mark.parametrize("request_text", ["ACL LIST", "ACL GETUSER other"])
def test_acl_hides_the_hash_of_another_user_with_the_same_password(bench, request_text: str, rules: str) -> None:
    admin_of(bench).ask("ACL", "SETUSER", "other", f">{SECRET}", *rules.split())
    reply = user_with(bench, "+acl -acl|setuser").ask(*request_text.split())
    assert HASH not in reply and concealed(b"other", HASH) in reply


def test_acl_list_lets_other_clients_run_while_it_salts_many_passwords(bench: ServerHarness) -> None:
    admin, auditor = admin_of(bench), user_with(bench, "+acl|list")
    admin.ask("ACL", "SETUSER", "many", *(f">{number}" for number in range(30)))
    bench.clock.per_look_ms = 1
    reply = auditor.ask("ACL", "LIST")
    assert not reply and admin.ask("PING") == b"+PONG\r\n"
    for _ in range(10):
        bench.clock.pass_ms(10)
        bench.server.timers.run_due(bench.clock.monotonic_ns() // 1_000_000)
        bench.run()
    assert auditor.read().count(b"#5a17ed") >= 30


@pytest.mark.parametrize(
    ("rules", "is_allowed"), [("+slaveof", True), ("+replicaof", True), ("+replicaof|no", False), ("+ping", False)]
)
def test_failover_is_allowed_to_a_user_that_may_run_replicaof(bench, rules: str, is_allowed: bool) -> None:
    assert user_with(bench, rules).ask("FAILOVER").startswith(b"-ERR FAILOVER requires" if is_allowed else b"-NOPERM")


def test_concealed_hash_restores_the_password_and_compares_equal_to_its_hash(bench: ServerHarness) -> None:
    rule = "#" + concealed(b"root", HASH).decode()
    assert admin_of(bench).ask("ACL", "SETUSER", "root", "on", rule) == OK
    assert bench.connect().ask("AUTH", "root", SECRET) == OK
    assert not differ(b"root", f"on {rule} +@all", f"on #{HASH.decode()} +@all", {})
    assert differ(b"root", f"on {rule} +@all", f"on #{'0' * 64} +@all", {})


@pytest.mark.parametrize(
    ("rules", "is_allowed"),
    [("+@all -@admin", False), ("+publish +eval +replicaof|no", False), ("+publish +eval +slaveof", True)],
)
def test_publish_of_a_sentinel_hello_needs_the_permission_for_replicaof(
    bench: ServerHarness, rules: str, is_allowed: bool
) -> None:
    client = user_with(bench, f"allchannels {rules}")
    assert client.ask("PUBLISH", "news", "x") == b":0\r\n"
    assert client.ask("PUBLISH", HELLO, "x").startswith(b":0" if is_allowed else b"-NOPERM")
    assert (client.ask("EVAL", f"return redis.call('publish', '{HELLO}', 'x')", "0") == b":0\r\n") is is_allowed


@pytest.mark.parametrize(
    "request_text",
    [
        "CONFIG SET masterauht {}",
        "CONFIG SET masterauth two {}",
        "ACL DRYRUN default AUTH {}",
        "ACL DRYRUN nobody CONFIG SET requirepass {}",
        "COMMAND GETKEYS MIGRATE host 1 key 0 0 AUTH {}",
        "COMMAND GETKEYSANDFLAGS ACL SETUSER name >{}",
        "HELLO 2 AUHT default {}",
        "HELLO {}",
        "HELLO {} SETNAME me",
        "MIGRATE host 1 key 0 0 AUHT {}",
        "MIGRATE host 1 key 0 0 AUTH user {}",
        "MIGRATE host 1 key 0 AUTH {}",
        "MIGRATE host 1 key AUTH {}",
        "MIGRATE host 1 key 0 0 KEYS a AUTH {}",
        "CONFIG SET requirepass={} now",
    ],
)
def test_slowlog_and_monitor_hide_a_password_in_a_mistyped_or_inspected_command(
    bench: ServerHarness, request_text: str
) -> None:
    monitor, client = admin_of(bench), admin_of(bench)
    client.ask("CONFIG", "SET", "slowlog-log-slower-than", "0")
    monitor.ask("MONITOR")
    client.ask(*request_text.format(SECRET).split())
    entry = client.ask("SLOWLOG", "GET", "1")
    assert b"(redacted)" in entry
    assert SECRET.encode() not in entry + monitor.read()


@pytest.mark.parametrize(
    ("line", "acl_file"),
    [
        ("user default on nopass ~* &* +@all", ""),
        ("aclfile {}", "user shop on >shop ~shop:* +@read"),
        ("aclfile {}", "user default on nopass ~* &* +@all"),
    ],
)
def test_requirepass_wins_against_nopass_and_a_missing_line(tmp_path: Path, line: str, acl_file: str) -> None:
    (tmp_path / "users.acl").write_text(acl_file)
    (tmp_path / "redis.conf").write_text(f"requirepass {SECRET}\n{line.format(tmp_path / 'users.acl')}\n")
    with ServerHarness(str(tmp_path / "redis.conf")) as bench:
        assert bench.connect().ask("PING").startswith(b"-NOAUTH")
        assert (admin_of(bench).ask("ACL", "LOAD") == OK) is bool(acl_file)
        assert bench.connect().ask("PING").startswith(b"-NOAUTH")


@pytest.mark.parametrize("is_included", [False, True])
@pytest.mark.parametrize("removal", [("ACL", "SETUSER", "default", "nopass"), ("CONFIG", "SET", "requirepass", "")])
def test_config_rewrite_keeps_a_removed_password_removed(tmp_path: Path, removal, is_included: bool) -> None:
    (included := tmp_path / "included.conf").write_text(f"requirepass {SECRET}\n")
    (path := tmp_path / "redis.conf").write_text(f"include {included}\n" if is_included else included.read_text())
    with ServerHarness(str(path)) as bench:
        client = admin_of(bench)
        assert client.ask(*removal) == client.ask("CONFIG", "REWRITE") == OK
    with ServerHarness(str(path)) as bench:
        assert bench.connect().ask("PING") == b"+PONG\r\n"


@pytest.mark.ci
def test_aof_and_its_directory_are_closed_to_other_local_users() -> None:
    with OurNode(appendonly="yes") as node:
        directory = node.directory / "appendonlydir"
        paths = [directory, *directory.glob("*.rdb"), *directory.glob("*.aof")]
        assert [path.stat().st_mode & 0o007 for path in paths] == [0, 0, 0]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("rules", "follows"), [("nopass +@all", False), (">own +publish", False), (">own +@all", True)]
)
def test_sentinel_follows_a_hello_to_an_unknown_master_only_after_the_login_of_an_administrator(
    rules: str, follows: bool
) -> None:
    with (
        OurNode() as master,
        OurNode() as other,
        OurSentinel(sentinel=[f"monitor one 127.0.0.1 {master.port} 1", f"auth-pass one {SECRET}"]) as sentinel,
    ):
        sentinel.call("ACL", "SETUSER", "peer", "on", "allchannels", *rules.split())
        with sentinel.raw() as peer:
            assert peer.call("AUTH", "peer", "own") == b"OK"
            assert peer.call("PUBLISH", HELLO, f"127.0.0.1,{other.port},{'a' * 40},1,one,127.0.0.1,{other.port},1") == 1
        assert (
            int(sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "one")[1]) == (other if follows else master).port
        )


@pytest.mark.parametrize(("rules", "may_read"), [("+acl|log", False), ("+acl", True)])
def test_acl_log_shows_the_name_of_an_unknown_user_only_to_a_user_that_may_run_acl_setuser(
    bench: ServerHarness, rules: str, may_read: bool
) -> None:
    assert bench.connect().ask("AUTH", SECRET, "default").startswith(b"-WRONGPASS")
    assert bench.connect().ask("AUTH", "default", "wrong").startswith(b"-WRONGPASS")
    reply = user_with(bench, rules).ask("ACL", "LOG")
    assert (SECRET.encode() in reply, b"username\r\n$7\r\ndefault" in reply) == (may_read, True)
