"""The text of the ACL file (aclfile): written from users and parsed into users. Nothing here opens a file.

A line is ``user <name> <rules…>`` or empty. Comments are errors, because ACL SAVE would lose them. The error lists all
problems of a file. One problem is enough to refuse the whole file (ACLLoadFromFile in acl.c).
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from cluster.base.resp.quoting import c_string, quote
from cluster.store.acl.access import AccessControl
from cluster.store.acl.describe import describe_user, rules_by_selector
from cluster.store.acl.errors import DefinitionError, RuleError, UnknownCommandError
from cluster.store.acl.selectors import has_blanks
from cluster.store.acl.users import User, merge_selectors

_REFUSED: Final = b"WARNING: ACL errors detected, no change to the previously active ACL rules was performed"
_NEEDS_QUOTES: Final = re.compile(rb"""['"\s]""")
_SPLIT_OR_TRIMMED: Final = re.compile(rb"[ \r\n]|\t\Z")
"""What ``parse_users`` does not read as part of a rule. Only a first argument can contain it."""


def users_text(users: Iterable[User]) -> bytes:
    """Return the text that ACL SAVE writes, if the users pass ``check_saveable``."""
    return b"".join(b"user %b %b\n" % (user.name, saved_rules(user)) for user in users)


def user_line(user: User) -> bytes:
    """Return a user as a line of ACL LIST."""
    return b"user %b %b" % (user.name, describe_user(user))


def check_saveable(user: User) -> None:
    """Raise DefinitionError if the ACL file and shared records, which quote only in selectors, cannot hold a user."""
    if rule := next(filter(_SPLIT_OR_TRIMMED.search, rules_by_selector(user)[0]), None):
        raise DefinitionError(
            b"The user '%b' cannot be saved or shared, because its rule %b contains whitespace. Remove the rule, or "
            b"move it in quotes into a selector" % (user.name, quote(rule))
        )


def saved_rules(user: User) -> bytes:
    """Return a user's rules as in ACL LIST, but rewritten where that text would load as other rules.

    A rule that ``check_saveable`` refuses is quoted, so that a reader refuses it instead of splitting it.
    """
    return b" ".join([_escaped(word) if _SPLIT_OR_TRIMMED.search(word) else word for word in _saved_words(user)])


def _saved_words(user: User) -> list[bytes]:
    """Return the words from which ``merge_selectors`` restores a user's rules.

    ACL LIST shows the pattern ``%RW~*`` as ``~*``. That means ``allkeys``, which allows more (SORT with BY), and which
    no other pattern may follow.
    """
    root, *selectors = [
        [b"%RW~*" if rule == b"~*" and not selector.all_keys else rule for rule in rules]
        for rules, selector in zip(rules_by_selector(user), user.selectors, strict=True)
    ]
    return root + [word for rules in selectors for word in selector_text(rules).split(b" ")]


def selector_text(rules: list[bytes]) -> bytes:
    """Return a selector in parentheses, with its rules quoted if one would be misread.

    Redis writes ``(~it's +get)``, and loads that as an empty selector. It loads ``("~it's" "+get")`` correctly.
    """
    if any(_NEEDS_QUOTES.search(rule) or rule.endswith(b")") for rule in rules):
        rules = [_escaped(rule) for rule in rules]
    return b"(%b)" % b" ".join(rules)


def _escaped(rule: bytes) -> bytes:
    """Quote a rule as one word, because readers split a line at spaces before they look at quotes."""
    return quote(rule).replace(b" ", b"\\x20")


def configuration_line(user: User) -> bytes:
    """Return a user as a line of redis.conf, where words with quotes or whitespace must be quoted.

    Redis writes ``~it's*`` without quotes and then refuses to start with that file.
    """
    words = [b"user", user.name, *_saved_words(user)]
    return b" ".join([quote(word) if not word or _NEEDS_QUOTES.search(word) else word for word in words])


def parse_users(acl: AccessControl, text: bytes, path: bytes) -> list[User]:
    """Parse the text of an ACL file. Raises DefinitionError with all problems in one line."""
    users: dict[bytes, User] = {}
    problems: list[bytes] = []
    for number, raw in enumerate(text.split(b"\n"), start=1):
        line = c_string(raw).strip(b" \t\r")
        if not line:
            continue
        word, *rest = line.split(b" ")
        where = b"%b:%d" % (path, number)
        if word != b"user" or not rest:
            problems.append(where + b" should start with user keyword followed by the username. ")
            continue
        name, *words = rest
        if has_blanks(name):
            problems.append(b"'%b: username '%b' contains invalid characters. " % (where, name))
        elif name in users:
            problems.append(b"WARNING: Duplicate user '%b' found on line %d. " % (name, number))
        else:
            users[name] = acl.new_user(name)
            problems += _apply_rules(acl, users[name], words, where)
    if problems:
        raise DefinitionError(b"".join(problems) + _REFUSED)
    return list(users.values())


def _apply_rules(acl: AccessControl, user: User, words: list[bytes], where: bytes) -> list[bytes]:
    """Apply the rules of a line and return its problems: each unknown command, and the first other mistake.

    Only unknown commands are quoted, because any other refused rule may contain a password.
    """
    try:
        rules = merge_selectors(words)
    except DefinitionError:
        return [where + b": Unmatched parenthesis in selector definition."]
    problems = []
    has_other_mistake = False
    for rule in rules:
        rule = rule.strip(b"\t\r")
        try:
            acl.apply(user, rule)
        except UnknownCommandError as refusal:
            problems.append(b"%b: Error in applying operation '%b': %b. " % (where, rule, str(refusal).encode()))
        except RuleError as mistake:
            if not has_other_mistake:
                problems.append(b"%b: %b. " % (where, str(mistake).encode()))
                has_other_mistake = True
    return problems
