"""Tests of the permission checks for requests (ACLCheckAllUserCommandPerm in acl.c of Redis 7.0.15)."""

from __future__ import annotations

import pytest

from cluster.base.compat.table import COMPAT_MODES, REDIS_7_0, VALKEY_9_1
from cluster.base.settings import Settings
from cluster.store.acl.access import AccessControl
from cluster.store.acl.checks import Denial, Reason
from cluster.store.sessions.key_positions import key_positions_or_none
from cluster.store.sessions.registry import load_command_table, read_records

ROWS = {row.name.decode(): row for row in load_command_table(REDIS_7_0).all_rows()}


def denial(rules: str, request: str, *, row: str | None = None) -> Denial | None:
    acl = AccessControl(Settings(), read_records, key_positions_or_none)
    acl.add(acl.with_rules(b"someone", rules.encode().split()))
    user = acl.find(b"someone")
    assert user is not None
    argv = request.encode().split()
    return acl.check(user, ROWS[row or argv[0].decode().lower()], argv)


@pytest.mark.parametrize(
    ("rules", "request_", "reason"),
    [
        ("", "GET a", Reason.COMMAND),
        ("+get", "GET a", Reason.KEY),
        ("+get ~a*", "GET abc", None),
        ("+get ~a*", "GET b", Reason.KEY),
        ("+get %R~a", "GET a", None),
        ("+get %W~a", "GET a", Reason.KEY),
        ("+set %W~a", "SET a v", None),
        ("+set %W~a", "SET a v GET", Reason.KEY),
        ("+set %R~a %W~a", "SET a v GET", None),
        ("+set %R~a* %W~*b", "SET ab v GET", Reason.KEY),
        ("+@all %R~a %W~b", "COPY a b", None),
        ("+@all %R~a %W~b", "COPY b a", Reason.KEY),
        ("+mget ~a ~b", "MGET a b", None),
        ("+mget ~a", "MGET a b", Reason.KEY),
        ("+@all %R~a", "STRLEN a", None),
        ("+@all", "PING", None),
        ("+ping", "PING", None),
        ("-@all", "AUTH x", None),
        ("-@all", "QUIT", None),
        ("+subscribe", "SUBSCRIBE c", Reason.CHANNEL),
        ("+subscribe &c*", "SUBSCRIBE c cd", None),
        ("+subscribe &c*", "SUBSCRIBE c d", Reason.CHANNEL),
        ("+psubscribe &c*", "PSUBSCRIBE c*", None),
        ("+psubscribe &c*", "PSUBSCRIBE cd", Reason.CHANNEL),
        ("+publish &c", "PUBLISH c d", None),
        ("+publish &d", "PUBLISH c d", Reason.CHANNEL),
        ("+spublish &c", "SPUBLISH c d", None),
        ("+unsubscribe", "UNSUBSCRIBE c", None),
        ("+select|0", "SELECT 0", None),
        ("+select|0", "SELECT 1", Reason.COMMAND),
        ("+debug|SEGFAULT", "DEBUG segfault", None),
        ("+sort ~a", "SORT a BY x* STORE b", Reason.KEY),
        ("+get (~a +set)", "GET a", Reason.KEY),
        ("+get (~a +set)", "SET a b", None),
        ("~a (~b +get)", "GET a", Reason.KEY),
        ("+get ~a (+get ~b)", "GET b", None),
        ("+@all ~a &c (+@all ~b &d)", "PUBLISH e m", Reason.CHANNEL),
    ],
)
def test_requests(rules: str, request_: str, reason: Reason | None) -> None:
    found = denial(rules, request_)
    assert (found.reason if found else None) == reason


@pytest.mark.parametrize(
    ("rules", "row", "request_", "is_allowed"),
    [
        ("+config|get", "config|get", "CONFIG GET x", True),
        ("+config|get", "config|set", "CONFIG SET x y", False),
        ("+config", "config|set", "CONFIG SET x y", True),
        ("+@all -config|set", "config|set", "CONFIG SET x y", False),
        ("+@connection", "client|setinfo", "CLIENT SETINFO LIB-NAME x", True),
        ("-@all", "client|setinfo", "CLIENT SETINFO LIB-NAME x", False),
    ],
)
def test_subcommands(rules: str, row: str, request_: str, is_allowed: bool) -> None:
    assert (denial(rules, request_, row=row) is None) == is_allowed


def test_the_refusal_told_is_that_of_the_selector_that_came_furthest() -> None:
    found = denial("+mget ~a (+mget ~a ~b) (+get)", "MGET a b c")
    assert found == Denial(Reason.KEY, b"mget", 3)
    assert found.subject([b"MGET", b"a", b"b", b"c"]) == b"c"


def test_the_words_of_refusals() -> None:
    found = denial("", "GET a")
    assert found is not None
    assert found.subject([b"GET", b"a"]) == b"get"
    assert found.reply_text() == b"NOPERM this user has no permissions to run the 'get' command"
    assert found.dry_run_text([b"GET", b"a"]) == b"This user has no permissions to run the 'get' command"
    key = Denial(Reason.KEY, b"get", 1)
    assert key.reply_text() == b"NOPERM this user has no permissions to access one of the keys used as arguments"
    assert key.dry_run_text([b"GET", b"a\0b"]) == b"This user has no permissions to access the 'a' key"
    channel = Denial(Reason.CHANNEL, b"publish", 1)
    assert channel.reply_text().endswith(b"access one of the channels used as arguments")
    assert channel.dry_run_text([b"PUBLISH", b"c"]) == b"This user has no permissions to access the 'c' channel"
    assert (
        channel.script_text() == b"The user executing the script can't publish to the channel mentioned in the command"
    )
    assert channel.exec_text().endswith(b"reason: no permission to access one of the channels used as arguments")


@pytest.mark.parametrize(
    ("rules", "may"),
    [
        ("+sort ~*", True),
        ("+sort %R~*", True),
        ("+sort %W~* %R~a", False),
        ("+sort ~a", False),
        ("+sort ~a (%R~* +get)", False),
        ("+sort ~a (%R~* +sort)", True),
        ("~*", False),
    ],
)
def test_sort_may_read_everything_or_use_no_patterns(rules: str, may: bool) -> None:
    acl = AccessControl(Settings(), read_records, key_positions_or_none)
    acl.add(acl.with_rules(b"someone", rules.encode().split()))
    user = acl.find(b"someone")
    assert user is not None
    assert acl.may_read_all_keys(user, ROWS["sort"], [b"SORT", b"a", b"BY", b"x*"], 0) == may


def test_a_later_rule_applies_to_a_request_that_was_allowed() -> None:
    acl = AccessControl(Settings(), read_records, key_positions_or_none)
    user = acl.new_user(b"someone")
    for rules, request, reason in (
        ("+get +publish ~a* &a*", "GET ab", None),
        ("", "PUBLISH ab text", None),
        ("~b*", "GET bc", None),
        ("resetkeys ~b*", "GET ab", Reason.KEY),
        ("resetchannels &b*", "PUBLISH ab text", Reason.CHANNEL),
        ("-get", "GET bc", Reason.COMMAND),
        ("+get|bc", "GET bc", None),
        ("", "GET bd", Reason.COMMAND),
    ):
        for rule in rules.encode().split():
            acl.apply(user, rule)
        found = acl.check(user, ROWS[request.split()[0].lower()], request.encode().split())
        assert (found and found.reason) == reason, rules


def test_a_database_rule_judges_every_command_even_if_acl_rules_cannot_name_it() -> None:
    acl = AccessControl(Settings(compatible_with=VALKEY_9_1), read_records, key_positions_or_none)
    user = acl.with_rules(b"someone", [b"+@all", b"&*", b"~*", b"db=0"])

    refused = {row.name for row in load_command_table(VALKEY_9_1).all_rows() if acl.check(user, row, [b"0"] * 5, 1)}

    assert refused >= {b"get", b"eval", b"scan", b"clusterscan", b"json.get"}
    assert refused.isdisjoint({b"hotkeys|get", b"ping", b"spublish", b"ssubscribe", b"sunsubscribe"})


@pytest.mark.slow
@pytest.mark.parametrize("compat_mode", COMPAT_MODES)
def test_a_forbidden_key_is_refused_at_every_position_of_every_command(compat_mode: str) -> None:
    """The shortcut for users with full access to the keys must find the same keys as the key specs."""
    acl = AccessControl(Settings(), read_records, key_positions_or_none)
    user = acl.with_rules(b"someone", [b"+@all", b"&*", b"~2"])
    for row in filter(lambda row: row.has_keys, load_command_table(compat_mode).all_rows()):
        for length in filter(row.accepts, range(2, 9)):
            for position in range(1, length):
                argv = [b"secret" if index == position else b"2" for index in range(length)]
                keys = [index for index, flags in key_positions_or_none(row, argv) if "not_key" not in flags]

                assert (acl.check(user, row, argv) is not None) == (position in keys), (row.name, argv)
