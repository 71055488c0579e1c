"""One selector: a set of permissions for commands, keys and channels.

A user has a root selector and may have more. A request is allowed when one selector alone allows all of it. Rules are
applied one word at a time, as in ACL SETUSER.

Source: ACLSetSelector in acl.c. As in C, words are compared without regard to case and only up to a NUL byte.
"""

from __future__ import annotations

from typing import Final, final

from cluster.base.native.patterns import MATCHES_ANY
from cluster.base.resp.quoting import c_string
from cluster.store.acl import errors
from cluster.store.acl.catalog import ALL_COMMANDS, NO_COMMANDS, Catalog, CatalogCommand
from cluster.store.acl.databases import parse_databases
from cluster.store.acl.errors import RuleError, UnknownCommandError
from cluster.store.keyspace.glob import ends_with_star

_BLANKS: Final = frozenset(b" \t\n\v\f\r\0")
_DATABASE_WORDS: Final[dict[bytes, frozenset[int] | None]] = {b"alldbs": None, b"resetdbs": frozenset()}
_CACHED_KEY_BYTES: Final = 1024

READ: Final = 1
WRITE: Final = 2
READ_AND_WRITE: Final = READ | WRITE
"""Permissions on keys: those that a key pattern gives, and those that a request needs."""
_KEY_PERMISSIONS: Final = {b"%R": READ, b"%W": WRITE, **dict.fromkeys((b"", b"%RW", b"%WR"), READ_AND_WRITE)}
"""By what stands before the ``~``. Redis 7.0 also accepts ``%`` alone, and crashes when it describes the user."""


@final
class Selector:
    """The permissions that the rules applied so far give."""

    def __init__(self, catalog: Catalog, *, all_channels: bool = False) -> None:
        self.catalog = catalog
        self.all_channels = all_channels
        self.all_keys = False
        self.all_commands = False
        """True after +@all, until a rule forbids a command. ``commands`` then need not be checked."""
        self.commands = NO_COMMANDS
        self.first_arguments: dict[int, dict[bytes, bytes]] = {}
        """First arguments that are allowed although their command is forbidden, by the bit of the command. Each is
        stored as it was given, under its lower-case form."""
        self.key_patterns: dict[bytes, int] = {}
        self.channel_patterns: dict[bytes, None] = {}
        """The patterns in the order in which they were added."""
        self.command_rules: dict[bytes, bytes] = {}
        """The rules for commands and categories since +@all or -@all, in their order: the sign of each name."""
        self.module_rules: dict[bytes, bool] = {}
        """Under redis-7.0: whether each command of JSON and search is allowed, if a rule has named it."""
        self.databases: frozenset[int] | None = None
        """The databases that may be used; None: all."""
        # These caches are filled on first use, and cleared by each new rule.
        self._allowed_names: set[bytes] = set()  # The commands that may run whatever their first argument.
        self._last_key: bytes | None = None  # Pipelines, transactions and scripts often use one key repeatedly.
        self._patterns_for_keys: list[list[bytes]] = []  # By the needed permissions.
        self._patterns_for_prefixes: list[list[bytes]] = []
        self._patterns_for_channels: list[bytes] = []

    def copy(self) -> Selector:
        twin = Selector(self.catalog, all_channels=self.all_channels)
        twin.all_keys, twin.all_commands = self.all_keys, self.all_commands
        twin.commands, twin.databases = self.commands, self.databases
        twin.first_arguments = {bit: dict(arguments) for bit, arguments in self.first_arguments.items()}
        twin.command_rules = dict(self.command_rules)
        twin.module_rules = dict(self.module_rules)
        twin.key_patterns = dict(self.key_patterns)
        twin.channel_patterns = dict(self.channel_patterns)
        return twin

    @property
    def is_unrestricted(self) -> bool:
        return self.all_commands and self.all_keys and self.all_channels and self.databases is None

    def allows_request(self, name: bytes, needed: tuple[bytes, ...], argv: list[bytes]) -> bool:
        """Return whether a command may run. ``needed`` are the commands whose permissions it needs."""
        if name in self._allowed_names:
            return True
        if name in self.module_rules:
            return self.module_rules[name]
        if all(self.allows_command(each, []) for each in needed):
            self._allowed_names.add(name)
            return True
        return all(self.allows_command(each, argv) for each in needed)

    def allows_command(self, name: bytes, argv: list[bytes]) -> bool:
        """Return whether the command of this full name may run with the first argument of ``argv``."""
        if self.all_commands:
            return True
        command = self.catalog.by_name.get(name)
        if command is None:  # A command of another compatibility mode, which only a slot migration sends.
            return False
        if self.commands & command.bit or command.needs_no_permission:
            return True
        return len(argv) > 1 and argv[1].lower() in self.first_arguments.get(command.bit, ())

    def allows_key(self, key: bytes, needed: int) -> bool:
        """Return whether a single key pattern gives all ``needed`` permissions on the key."""
        if not self._patterns_for_keys:
            self._patterns_for_keys = _by_permissions(self.key_patterns)
        return MATCHES_ANY(self._patterns_for_keys[needed], key)

    def allows_full_access(self, key: bytes) -> bool:
        """Return whether a single key pattern allows reading and writing the key."""
        last_key = self._last_key
        if last_key is not None and key == last_key:
            return True
        is_allowed = self.allows_key(key, READ_AND_WRITE)
        if is_allowed and len(key) <= _CACHED_KEY_BYTES:
            self._last_key = key
        return is_allowed

    def allows_prefix(self, prefix: bytes, needed: int) -> bool:
        """Return whether a single key pattern gives all ``needed`` permissions on every key that begins with a text.

        Such a pattern matches the text itself, and its last star takes the rest of each key.
        """
        if not self._patterns_for_prefixes:
            with_star = {pattern: given for pattern, given in self.key_patterns.items() if ends_with_star(pattern)}
            self._patterns_for_prefixes = _by_permissions(with_star)
        return self.all_keys or MATCHES_ANY(self._patterns_for_prefixes[needed], prefix)

    def allows_channel(self, channel: bytes, *, is_pattern: bool) -> bool:
        """Return whether a channel matches a pattern. A pattern to subscribe to must be equal to one."""
        if is_pattern:
            return c_string(channel) in self.channel_patterns
        if not self._patterns_for_channels:
            self._patterns_for_channels = list(self.channel_patterns)
        return MATCHES_ANY(self._patterns_for_channels, channel)

    def apply(self, rule: bytes) -> None:
        """Apply one rule. On RuleError nothing has changed."""
        self._patterns_for_keys, self._patterns_for_prefixes, self._patterns_for_channels = [], [], []
        self._allowed_names, self._last_key = set(), None
        word = c_string(rule)
        lowered = word.lower()
        has_database_rules = self.catalog.compat_mode.acl_has_database_rules
        if lowered in (b"allkeys", b"~*", b"resetkeys"):
            self.all_keys = lowered != b"resetkeys"
            self.key_patterns.clear()
        elif lowered in (b"allchannels", b"&*", b"resetchannels"):
            self.all_channels = lowered != b"resetchannels"
            self.channel_patterns.clear()
        elif lowered in (b"allcommands", b"+@all"):
            self._reset_commands(allow=True)
        elif lowered in (b"nocommands", b"-@all"):
            self._reset_commands(allow=False)
        elif has_database_rules and lowered in _DATABASE_WORDS:
            self.databases = _DATABASE_WORDS[lowered]
        elif has_database_rules and lowered.startswith(b"db="):
            self.databases = parse_databases(lowered[3:])
        elif word.startswith((b"~", b"%")):
            self._add_keys(rule)
        elif word.startswith(b"&"):
            self._add_channels(rule)
        elif word.startswith((b"+", b"-")):
            self._apply_to_commands(word[:1], word[1:])
        else:
            raise RuleError(errors.SYNTAX)

    # Commands -----------------------------------------------------------------------------------------------

    def _apply_to_commands(self, sign: bytes, name: bytes) -> None:
        allow = sign == b"+"
        if self._apply_to_modules(name.lower(), allow=allow):
            return
        if name.startswith(b"@"):
            self._change_category(name[1:], allow=allow)
        elif allow and b"|" in name:
            self._allow_part(name)
        else:
            self._change_commands(self._find(name).reach, allow=allow)
        if self.catalog.compat_mode.acl_repeats_rules:
            self._note_command_rule(sign, name.lower())

    def _apply_to_modules(self, name: bytes, *, allow: bool) -> bool:
        """Apply a rule to the commands that have no bits. Return True if it concerns only these."""
        covered = self.catalog.module_commands(name)
        if name.startswith(b"@") and name[1:] in self.catalog.categories:
            # A module command without a rule of its own inherits the permission of the core commands mapped to it.
            self.module_rules.update({command: allow for command in covered if command in self.module_rules})
            return False
        if covered:
            self.module_rules.update(dict.fromkeys(covered, allow))
            self.all_commands &= allow
        return bool(covered)

    def _note_command_rule(self, sign: bytes, name: bytes) -> None:
        """Append a rule. It replaces earlier rules for the same name and for its subcommands."""
        rules = self.command_rules
        rules.pop(name, None)
        if b"|" not in name:
            prefix = name + b"|"
            for replaced in [each for each in rules if each.startswith(prefix)]:
                del rules[replaced]
        rules[name] = sign

    def _reset_commands(self, *, allow: bool) -> None:
        self.commands = ALL_COMMANDS if allow else NO_COMMANDS
        self.all_commands = allow
        self.first_arguments.clear()
        self.command_rules.clear()
        self.module_rules.clear()

    def _change_commands(self, mask: int, *, allow: bool) -> None:
        if allow:
            self.commands |= mask
        else:
            self.commands &= ~mask
            self.all_commands = False
        if self.first_arguments:
            for bit in [bit for bit in self.first_arguments if bit & mask]:
                del self.first_arguments[bit]

    def _allow_part(self, name: bytes) -> None:
        """Allow ``container|subcommand``, or ``command|first-argument`` for a command without subcommands."""
        container, _, part = name.rpartition(b"|")
        command = self._find(container)
        if command.is_subcommand:
            raise RuleError(errors.ARGUMENT_OF_SUBCOMMAND)
        if not part:
            raise RuleError(errors.SYNTAX)
        if command.subcommands:
            self._change_commands(self._find(name).reach, allow=True)
            return
        self.catalog.warn(
            "Deprecation warning: Allowing a first arg of an otherwise blocked command is a misuse of ACL and may get "
            f"disabled in the future (offender: +{name.decode(errors='surrogateescape')})"
        )
        self.first_arguments.setdefault(command.bit, {}).setdefault(part.lower(), part)

    def _change_category(self, name: bytes, *, allow: bool) -> None:
        category = self.catalog.categories.get(name.lower())
        if category is None:
            raise UnknownCommandError
        self._change_commands(category.reach, allow=allow)

    def _find(self, name: bytes) -> CatalogCommand:
        command = self.catalog.find(name)
        if command is None:
            raise UnknownCommandError
        return command

    # Keys and channels --------------------------------------------------------------------------------------

    def _add_keys(self, rule: bytes) -> None:
        if self.all_keys:
            raise RuleError(errors.KEYS_AFTER_ALL)
        letters, _, pattern = rule.partition(b"~")
        permission = _KEY_PERMISSIONS.get(letters.upper())
        if permission is None or has_blanks(pattern):
            raise RuleError(errors.SYNTAX)
        self.key_patterns[pattern] = self.key_patterns.get(pattern, 0) | permission

    def _add_channels(self, rule: bytes) -> None:
        if self.all_channels:
            raise RuleError(errors.CHANNELS_AFTER_ALL)
        pattern = rule[1:]
        if has_blanks(pattern):
            raise RuleError(errors.SYNTAX)
        self.channel_patterns[pattern] = None


def has_blanks(name: bytes) -> bool:
    """Return whether the name contains a blank or NUL byte.

    A name or pattern with such a byte could not be written to a file and read back.
    """
    return any(byte in _BLANKS for byte in name)


def _by_permissions(patterns: dict[bytes, int]) -> list[list[bytes]]:
    """Return, for each combination of permissions, the key patterns that give all of them."""
    return [
        [pattern for pattern, given in patterns.items() if given & needed == needed]
        for needed in range(READ_AND_WRITE + 1)
    ]
