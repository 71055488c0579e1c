"""The text of the ACL file (aclfile): written from users and parsed into users. Nothing here opens a file.

A line is ``user <name> <rules…>`` or empty. Comments are errors, because ACL SAVE would lose them. The error lists all
problems of a file. One problem is enough to refuse the whole file (ACLLoadFromFile in acl.c).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.acl.access import AccessControl
from cluster.acl.describe import describe_user
from cluster.acl.errors import DefinitionError, RuleError, UnknownCommandError
from cluster.acl.selectors import c_string, has_blanks
from cluster.acl.users import User, merge_selectors
from cluster.files.text_files import normalized_text
from cluster.resp.quoting import quote

_REFUSED: Final = b"WARNING: ACL errors detected, no change to the previously active ACL rules was performed"


def users_text(users: Iterable[User]) -> bytes:
    """Return the text that ACL SAVE writes."""
    return b"".join(_saved_line(user) + b"\n" for user in users)


def user_line(user: User) -> bytes:
    """Return a user as a line of ACL LIST."""
    return b"user %b %b" % (user.name, describe_user(user))


def _saved_line(user: User) -> bytes:
    """Return a user as a line of the ACL file."""
    return b"user %b %b" % (user.name, saved_rules(user))


def saved_rules(user: User) -> bytes:
    """Return a user's rules as in ACL LIST, but rewritten where that text would load as other rules.

    ACL LIST shows the pattern ``%RW~*`` as ``~*``. That means ``allkeys``, which allows more (SORT with BY), and which
    no other pattern may follow.
    """
    root, *selectors = [
        text if selector.all_keys else b" ".join([b"%RW~*" if word == b"~*" else word for word in text.split(b" ")])
        for text, selector in zip(describe_user(user).split(b" ("), user.selectors, strict=True)
    ]
    return b" (".join([root, *[_quoted_selector(text) for text in selectors]])


def _quoted_selector(text: bytes) -> bytes:
    """Quote the rules of a selector that contains quotes. ``text`` follows the opening parenthesis.

    Redis writes ``(~it's +get)``, and loads that as an empty selector. It loads ``("~it's" "+get")`` correctly.
    """
    if b"'" not in text and b'"' not in text:
        return text
    return b" ".join([quote(word) for word in text[:-1].split(b" ")]) + b")"


def configuration_line(user: User) -> bytes:
    """Return a user as a line of redis.conf, where words with quotes must be quoted.

    Redis writes ``~it's*`` without quotes and then refuses to start with that file.
    """
    words = _saved_line(user).split(b" ")
    return b" ".join([quote(word) if not word or b"'" in word or b'"' in word else word for word in words])


def parse_users(acl: AccessControl, text: bytes, path: bytes) -> list[User]:
    """Parse the text of an ACL file. Raises DefinitionError with all problems in one line."""
    users: dict[bytes, User] = {}
    problems: list[bytes] = []
    for number, raw in enumerate(normalized_text(text).split(b"\n"), start=1):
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
