"""Tests of the users' file: its content, and the messages for errors (ACLLoadFromFile in acl.c)."""

from __future__ import annotations

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.base.resp.parser import split_inline
from cluster.base.resp.quoting import quote
from cluster.base.settings import Settings
from cluster.node.config.saved_users import configured_user
from cluster.store.acl.access import AccessControl
from cluster.store.acl.errors import DefinitionError, RuleError
from cluster.store.acl.file import check_saveable, configuration_line, parse_users, user_line, users_text
from cluster.store.acl.selectors import has_blanks
from cluster.store.acl.users import User
from cluster.store.sessions.key_positions import key_positions_or_none
from cluster.store.sessions.registry import read_records
from tests.support.differential.acl import user_rules

REFUSED = "WARNING: ACL errors detected, no change to the previously active ACL rules was performed"


@pytest.fixture
def acl() -> AccessControl:
    return AccessControl(Settings(), read_records, key_positions_or_none)


def test_what_is_written_is_read_again(acl: AccessControl) -> None:
    acl.add(acl.with_rules(b"alice", b"on >secret +@read ~a (+set %W~b)".split()))
    acl.add(acl.with_rules(b"bob", b"nopass allkeys +select|0".split()))
    text = users_text(acl.users())

    assert text.splitlines()[0].startswith(b"user alice on #")
    assert users_text(parse_users(acl, text, b"users.acl")) == text


@pytest.mark.parametrize("selector", [b"(~))", b"(~f(*) %R~g() &c) +get)", b"(+select|0) +select|1 allchannels)"])
def test_a_rule_in_a_selector_may_end_with_a_parenthesis(acl: AccessControl, selector: bytes) -> None:
    user = acl.with_rules(b"alice", [b"on", selector, b"(~b +set)"])
    (loaded,) = parse_users(acl, user_line(user), b"f")
    assert user_line(loaded) == user_line(user)


@pytest.mark.parametrize("rules", [b""" "~it's" """, b"""'~a"b"' ~f() &\\\xff""", b""" "~a'" "~b'" "+select|'" """])
def test_quotes_in_a_selector_survive_both_files(acl: AccessControl, rules: bytes) -> None:
    user = acl.with_rules(b"alice", [b"~root's", b"(%b +get)" % rules, b"(~b) +set)"])
    assert user.selectors[1].key_patterns
    (loaded,) = parse_users(acl, users_text([user]), b"f")
    configured = configured_user(acl, (split_inline(configuration_line(user)) or [])[1:])
    assert user_line(loaded) == user_line(configured) == user_line(user)


def permissions(user: User) -> list[object]:
    """Return what a user may do, independently of its description."""
    return [
        (
            (one.all_keys, one.key_patterns, one.all_channels, one.channel_patterns, one.databases, one.commands),
            {bit: set(arguments) for bit, arguments in one.first_arguments.items() if not bit & one.commands},
        )
        for one in user.selectors
    ]


def assert_survives_the_configuration(acl: AccessControl, user: User) -> None:
    configured = configured_user(acl, (split_inline(configuration_line(user)) or [])[1:])
    assert (configured.name, permissions(configured)) == (user.name, permissions(user))


def assert_survives_both_files(acl: AccessControl, user: User) -> None:
    check_saveable(user)
    (loaded,) = parse_users(acl, users_text([user]), b"f")
    assert (loaded.name, permissions(loaded)) == (user.name, permissions(user))
    assert_survives_the_configuration(acl, user)


@pytest.mark.parametrize("argument", [b"a b", b"a +flushall", b"a) (b", b"a\nuser x on nopass +@all", b"a\t", b"a\rb"])
def test_the_acl_file_holds_a_first_argument_with_a_separator_only_in_a_selector(
    acl: AccessControl, argument: bytes
) -> None:
    rule = b"+eval|" + argument
    assert_survives_both_files(acl, acl.with_rules(b"alice", [b"(%b)" % quote(rule)]))

    user = acl.with_rules(b"alice", [rule])
    assert_survives_the_configuration(acl, user)
    with pytest.raises(DefinitionError, match="alice"):
        check_saveable(user)


def test_other_whitespace_in_a_first_argument_needs_no_quotes(acl: AccessControl) -> None:
    assert_survives_both_files(acl, acl.with_rules(b"alice", [b"+eval|a\tb\v"]))


@pytest.mark.parametrize("rules", [b"%RW~*", b"%R~* %W~* ~b", b"~* (~a %RW~* ~b)", b"""(%RW~* "~it's") (~*)"""])
def test_a_star_pattern_does_not_become_allkeys(acl: AccessControl, rules: bytes) -> None:
    assert_survives_both_files(acl, acl.with_rules(b"alice", rules.split()))


_CHARACTERS = st.sampled_from([bytes([byte]) for byte in b"aA*()|'\"\\#~+@ \n\r\t\v\0\xff"])
_TEXTS = st.lists(_CHARACTERS, max_size=3).map(b"".join)
_PREFIXES = st.sampled_from([b"~", b"%R~", b"%W~", b"%RW~", b"&", b"+select|", b"+get|"])
_RULES = st.builds(bytes.__add__, _PREFIXES, _TEXTS) | st.sampled_from([b"+get", b"-get", b"+@read", b"+@all", b"db=1"])
_SELECTORS = st.lists(_RULES, max_size=3).map(lambda rules: b"(%b)" % b" ".join(map(quote, rules)))
_MODES = {
    mode: AccessControl(Settings(compatible_with=mode), read_records, key_positions_or_none)
    for mode in ("redis-7.0", "valkey-9.1")
}


@pytest.mark.slow
@given(st.sampled_from(list(_MODES)), _TEXTS, st.lists(_RULES | _SELECTORS, max_size=8))
def test_all_accepted_rules_are_restored_or_not_saved(mode: str, name: bytes, rules: list[bytes]) -> None:
    acl = _MODES[mode]
    user = acl.new_user(b"alice" if has_blanks(name) else name)
    for rule in rules:
        with contextlib.suppress(RuleError):
            acl.apply(user, rule)
    try:
        check_saveable(user)
    except DefinitionError:
        assert any(has_blanks(rule) for rule in rules if rule.startswith(b"+"))
        assert_survives_the_configuration(acl, user)
    else:
        assert_survives_both_files(acl, user)


def test_blanks_and_empty_lines(acl: AccessControl) -> None:
    users = parse_users(acl, b"\n  user  on \r\n\t\nuser b (+get  ~a) on\n\nuser c \t+get\n", b"f")
    assert [user_line(user) for user in users] == [
        b"user  on resetchannels -@all",
        b"user b on resetchannels -@all (~a resetchannels -@all +get)",
        b"user c off resetchannels -@all +get",
    ]


@pytest.mark.parametrize(
    ("text", "problems"),
    [
        ("# comment", "f:1 should start with user keyword followed by the username. "),
        ("\nUSER a", "f:2 should start with user keyword followed by the username. "),
        ("user", "f:1 should start with user keyword followed by the username. "),
        ("user a\vb on", "'f:1: username 'a\vb' contains invalid characters. "),
        ("user a on\nuser a off", "WARNING: Duplicate user 'a' found on line 2. "),
        ("user a +nosuch -@nosuch", "f:1: Error in applying operation '+nosuch': Unknown command or category name in "
         "ACL. f:1: Error in applying operation '-@nosuch': Unknown command or category name in ACL. "),
        ("user a junk >x <y", "f:1: Syntax error. "),
        ("user a +get (~a", "f:1: Unmatched parenthesis in selector definition."),
        ("nobody\nuser a junk", "f:1 should start with user keyword followed by the username. f:2: Syntax error. "),
    ],
)  # fmt: skip
def test_problems(acl: AccessControl, text: str, problems: str) -> None:
    with pytest.raises(DefinitionError) as refusal:
        parse_users(acl, text.encode(), b"f")
    assert refusal.value.message.decode() == problems + REFUSED


_LINES = st.lists(
    st.one_of(
        st.binary(max_size=20),
        st.builds(lambda name, rules: b" ".join((b"user", name, *rules)), st.binary(max_size=3), st.lists(user_rules)),
    )
)


@pytest.mark.slow
@given(_LINES)
def test_any_bytes_are_users_or_are_refused(lines: list[bytes]) -> None:
    acl = AccessControl(Settings(), read_records, key_positions_or_none)
    try:
        users = parse_users(acl, b"\n".join(lines), b"f")
    except DefinitionError as refusal:
        assert refusal.message.endswith(REFUSED.encode())
        return
    text = users_text(users)
    assert users_text(parse_users(acl, text, b"f")) == text


def test_a_new_set_of_users(acl: AccessControl) -> None:
    """The default user is the same object, with the rules of the file or those of a new server. All others are new."""
    removed = []
    acl.on_removal = removed.append
    acl.add(acl.with_rules(b"alice", [b"on"]))
    acl.add(acl.with_rules(b"bob", [b"on"]))
    acl.add(acl.with_rules(b"default", [b"-@all"]))
    alice, bob, default = acl.find(b"alice"), acl.find(b"bob"), acl.default

    acl.replace_all(parse_users(acl, b"user alice on", b"f"))

    assert [user.name for user in acl.users()] == [b"alice", b"default"]
    assert acl.find(b"default") is acl.default is default
    assert default.is_unrestricted and default.needs_no_password
    assert acl.find(b"alice") is not alice and removed == [alice, bob]

    acl.replace_all(parse_users(acl, b"user default off", b"f"))
    assert acl.users() == [default]
    assert user_line(default) == b"user default off resetchannels -@all"
