"""Passwords, users and TLS: the directives for servers, and the matching settings for clients.

A test's ACL users may lack any permission, so servers with users get an additional one, ``hashslot``, which this
package, replicas and Sentinels authenticate as.
"""

from __future__ import annotations

import dataclasses
import hashlib
import os
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from hashslot.certificates import Certificates
from hashslot.config_files import acl_lines
from hashslot.connection import as_bytes
from hashslot.directives import Directives, quoted, values_of, word_of, words, write_private
from hashslot.errors import StartError

LOGIN_DIRECTIVES: Final = ("requirepass", "user", "aclfile")
"""The directives that ``Access`` writes in place of the given ones."""
_OPERATOR: Final = "hashslot"
_ACL_FILE: Final = "users.acl"


class Login(NamedTuple):
    """A user and a password. Without a name, the user is ``default``."""

    username: str | None = None
    password: str | None = None

    @property
    def in_url(self) -> str:
        """The part of a URL before the host."""
        if not self.password:
            return ""
        return f"{quote(self.username or '', safe='')}:{quote(as_bytes(self.password), safe='')}@"

    @property
    def options(self) -> dict[str, Any]:
        """``username`` and ``password``, as far as they are set."""
        return {name: value for name, value in self._asdict().items() if value}


@dataclasses.dataclass(frozen=True)
class Access:
    """The credentials and TLS settings for connecting to a server."""

    application: Login
    operator: Login
    """The login with all permissions."""
    certificates: Certificates | None = None
    requirepass: str | None = None
    users: tuple[str, ...] = ()
    """The name and the rules of each user."""
    has_acl_file: bool = False
    acl_lines: tuple[str, ...] = ()
    """The lines of the given ACL file, which come before ``users`` in a server's copy."""

    def directives(self, port: int) -> dict[str, Any]:
        """Return the directives for a server on this port."""
        texts = {
            "requirepass": self.requirepass,
            "masteruser": self.operator.username,
            "masterauth": self.operator.password,
        }
        others: dict[str, Any] = {"aclfile": _ACL_FILE} if self.has_acl_file else {"user": self.users}
        if self.certificates is not None:
            texts.update(zip(("tls-ca-cert-file", "tls-cert-file", "tls-key-file"), self.certificates, strict=True))
            others |= {"port": 0, "tls-port": port, "tls-auth-clients": "optional"}
            others |= {"tls-replication": True, "tls-cluster": True}
        return {"port": port, **{name: quoted(text) for name, text in texts.items() if text}, **others}

    def write_files(self, directory: Path) -> None:
        """Write the files that the directives name. Each server has its own copy of an ACL file."""
        if self.has_acl_file:
            lines = [*self.acl_lines, *(f"user {user}" for user in self.users)]
            write_private(directory / _ACL_FILE, "".join(f"{line}\n" for line in lines))

    @property
    def tls_options(self) -> dict[str, Any]:
        """The arguments of redis-py that name the certificates."""
        if self.certificates is None:
            return {}
        return dict(zip(("ssl_ca_certs", "ssl_certfile", "ssl_keyfile"), self.certificates, strict=True))

    @property
    def client_options(self) -> dict[str, Any]:
        """The arguments of redis-py."""
        return {**self.application.options, **({"ssl": True} if self.certificates else {}), **self.tls_options}


def plan_access(login: Login, directives: Directives, certificates: Certificates | None, directory: Path) -> Access:
    """Return the access to servers with these directives. Without a given login, the directives decide on it."""
    acl_file = word_of(directives, "aclfile")
    users = values_of(directives, "user")
    requirepass = (None if login.username else login.password) or word_of(directives, "requirepass") or None
    if not users and not acl_file and not login.username:
        return Access(Login(None, requirepass), Login(None, requirepass), certificates, requirepass)

    lines = _lines_in(acl_file) if acl_file else ()
    in_file = [line.split(" ")[1:] for line in lines if line.startswith("user ")]
    rules = {name: rest for name, *rest in filter(None, [*map(words, users), *in_file])}
    if login.username and login.username not in rules:
        if not login.password or login.username.split() != [login.username]:
            raise StartError(f"the user {login.username!r} needs a password, and a name without spaces")
        users.append(_with_all_permissions(login.username, login.password))
        if "default" not in (*rules, login.username) and not requirepass:
            users.append("default off")
    if requirepass and "default" not in (*rules, login.username):
        users.append(_with_all_permissions("default", requirepass))  # An ACL file overrides requirepass.
    secret = _operator_password(directory)
    users.append(_with_all_permissions(_OPERATOR, secret))
    application = login if login.password else _login_from(rules, login.username, requirepass)
    operator = Login(_OPERATOR, secret)
    return Access(application, operator, certificates, requirepass, tuple(users), bool(acl_file), lines)


def _lines_in(acl_file: str) -> tuple[str, ...]:
    """Return the lines for a server's copy. A server refuses comments, so they become empty lines."""
    try:
        return tuple("" if line.startswith("#") else line for line in acl_lines(acl_file))
    except OSError as failure:
        advice = "" if os.path.isabs(acl_file) else ". Give an absolute path, because each server has its own directory"
        raise StartError(f"aclfile {acl_file}: {failure.strerror}{advice}") from None


def _login_from(rules: dict[str, list[str]], username: str | None, requirepass: str | None) -> Login:
    """Return the login of the given user, else of the default user, else of the first user that is enabled."""
    if username or "default" in rules:
        for name in [username] if username else ["default", *rules]:
            is_enabled, password = _outcome_of(rules[name])
            if is_enabled:
                # AUTH needs a password also for a user with the rule nopass.
                return Login(None, password) if name == "default" else Login(name, password or "nopass")
    return Login(username, requirepass)


def _outcome_of(rules: list[str]) -> tuple[bool, str | None]:
    """Return whether a user is enabled after these rules, and the first password that they leave."""
    is_enabled = False
    passwords: list[str] = []
    for rule in rules:
        word = rule.lower()
        if word in ("on", "off", "reset"):
            is_enabled = word == "on"
        if word in ("nopass", "resetpass", "reset"):
            passwords = []
        elif rule.startswith(">"):
            passwords.append(rule[1:])
        elif rule.startswith("<"):
            passwords = [password for password in passwords if password != rule[1:]]
    return is_enabled, next(iter(passwords), None)


def _with_all_permissions(name: str, password: str) -> str:
    return f"{name} on #{hashlib.sha256(as_bytes(password)).hexdigest()} ~* &* +@all"


def _operator_password(directory: Path) -> str:
    """Return a random password. It stays in the set's directory, for servers that start again with their old files."""
    path = directory / "hashslot.password"
    if not path.exists():
        write_private(path, os.urandom(16).hex())
    return path.read_text()
