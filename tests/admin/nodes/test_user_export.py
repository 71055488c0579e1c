"""``copy-config``, and ``backup`` with ``restore``, give a user exactly its permissions or refuse it by name."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.admin.nodes.user_export import why_inexact
from cluster.admin.nodes.user_rules import portable_rules
from cluster.base.compat.table import COMPAT_MODES
from cluster.base.settings import Settings
from cluster.store.acl.access import AccessControl
from cluster.store.acl.describe import describe_user, rules_by_selector
from cluster.store.acl.file import selector_text
from cluster.store.sessions.key_positions import key_positions_or_none
from cluster.store.sessions.registry import read_records
from tests.support.servers import Kind, OurNode, make_server
from tools.redis_cluster_cli import main

pytestmark = pytest.mark.slow

ACLS = [AccessControl(Settings(compatible_with=mode), read_records, key_positions_or_none) for mode in COMPAT_MODES]
_PARTS = [b"a", b"*a", b"'", b'"', b"(", b")", b"\\", b"\xff", b"\xc2\xa0"]
_PATTERNS = st.lists(st.sampled_from(_PARTS), max_size=3).map(b"".join)
_ARGUMENTS = st.lists(st.sampled_from([*_PARTS, b" ", b" +get", b" (~*", b"\n"]), min_size=1, max_size=3).map(b"".join)
_RULES = st.lists(
    st.one_of(
        st.tuples(st.sampled_from([b"~", b"%R~", b"&"]), _PATTERNS).map(b"".join),
        _ARGUMENTS.map(b"+select|".__add__),
        st.sampled_from([b"%RW~*", b"+get", b"+config|get", b"+@hash", b"-hset"]),
    ),
    max_size=4,
)


@given(st.sampled_from(ACLS), _RULES, st.lists(_RULES, max_size=2))
def test_a_line_that_counts_as_exact_gives_the_same_user(
    acl: AccessControl, root: list[bytes], selectors: list[list[bytes]]
) -> None:
    user = acl.with_rules(b"app", root + [selector_text(rules) for rules in selectors])
    line = describe_user(user).decode("utf-8", "surrogateescape")
    if why_inexact("app", line, None) is None:
        assert rules_by_selector(acl.with_rules(b"app", portable_rules(line))) == rules_by_selector(user)


EXACT = {
    "quoted": ["""("~'*'" +get)"""],
    "bracket": ["""("~a)" "+select|0)" +get)"""],
    "star": ["%RW~*", "~a", "+get"],
    "arguments": ["~*", "+select|0", "+set|key", "+zadd", "+config|get", "+zcard", "(+select|1)", "(+get)"],
}
INEXACT = {
    "spaced": ["~*", "+select|0 +flushall"],
    "nested": ['("+set|key +@all")'],
    "selector": ["+select|0 (~* +@all)"],
}


@pytest.mark.parametrize("server", ["ours", pytest.param("valkey-9.1", marks=pytest.mark.newer_servers)])
def test_an_overridden_rule_with_a_space_adds_no_permission(server: Kind) -> None:
    """Newer servers list the rules that they were given. Valkey crashes if the misread text allows other commands."""
    rule = "+select|0 +flushall" if server == "ours" else "+select|0 ~*"
    users = {
        "overridden": [rule, "-@connection"],
        "repeated": [rule, "-@connection", "+select|0"],
        "elsewhere": ["(+select|0)", rule, "-@connection"],
        "removed": ["+select|0 ~*", "-select"],
        "plain": ["+select|0", "+@read", "-@dangerous"],
    }
    source = OurNode(compatible_with="valkey-9.1") if server == "ours" else make_server(server)
    with source, OurNode() as target:
        for name, rules in users.items():
            source.call("ACL", "SETUSER", name, *rules)
        assert main(["copy-config", source.address, target.address, *(f"--acl-user={name}" for name in users)]) == 1
        assert set(target.call("ACL", "USERS")) - {b"removed"} == {b"default", b"plain"}
        assert b"~*" not in b"".join(line for line in target.call("ACL", "LIST") if b"default" not in line)


@pytest.mark.parametrize("server", ["ours", pytest.param("real", marks=pytest.mark.real_redis)])
def test_users_arrive_exactly_or_are_named(server: Kind, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def left_out(*words: object) -> set[str]:
        capsys.readouterr()
        status = main([*map(str, words), "--json"])
        names = {each["name"] for each in json.loads(capsys.readouterr().out).get("left_out", [])}
        assert status == bool(names)
        return names

    with make_server(server, repl_diskless_sync_delay=0) as source, OurNode() as target:
        expected = {}
        for name, rules in (EXACT | INEXACT).items():
            source.call("ACL", "SETUSER", name, "reset", "on", ">secret", *rules)
            target.call("ACL", "SETUSER", name, "reset", "on", ">secret", *rules)
            expected[name] = target.call("ACL", "GETUSER", name)[2:]

        def arrived() -> set[str]:
            names = {name.decode() for name in target.call("ACL", "USERS")} - {"default"}
            assert all(target.call("ACL", "GETUSER", name)[2:] == expected[name] for name in names)
            target.call("ACL", "DELUSER", *expected)
            return names

        arrived()
        options = [f"--acl-user={name}" for name in expected]
        assert left_out("copy-config", source.address, target.address, *options) == set(INEXACT)
        assert arrived() == set(EXACT)
        backup = tmp_path / "backup"
        assert left_out("backup", source.address, backup) == set(INEXACT)
        assert not left_out("restore", target.address, backup, "--users")
        assert arrived() == set(EXACT)

        manifest = json.loads((backup / "manifest.json").read_text())
        del manifest["has_exact_users"]  # As in a backup of 0.4, whose source cannot be asked.
        (backup / "manifest.json").write_text(json.dumps(manifest))
        refused = left_out("restore", target.address, backup, "--users")
        assert "arguments" in refused
        assert arrived() == set(EXACT) - refused >= {"quoted", "star"}
