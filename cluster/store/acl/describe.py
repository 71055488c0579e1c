"""Rules as text for ACL LIST, ACL GETUSER, ACL SAVE and CONFIG REWRITE.

The text is canonical, as ACLDescribeSelectorCommandRules in acl.c builds it. It begins with +@all or -@all. Then come
the categories that fit best, and last the single commands that are still wrong.

Redis lists the single commands in the order of a hash table, which differs between processes. Here they have the order
of the command table. The newer compatibility modes instead repeat the rules that they were given.
"""

from __future__ import annotations

from cluster.store.acl.catalog import (
    ALL_COMMANDS,
    FUTURE,
    MODULE_CATEGORIES,
    NO_COMMANDS,
    Catalog,
    CatalogCommand,
    Category,
)
from cluster.store.acl.selectors import READ, READ_AND_WRITE, WRITE, Selector
from cluster.store.acl.users import User

_PREFIXES = {READ_AND_WRITE: b"~", READ: b"%R~", WRITE: b"%W~"}


def describe_user(user: User) -> bytes:
    """Describe a user in one line, without its name."""
    root, *selectors = [b" ".join(rules) for rules in rules_by_selector(user)]
    return b" ".join([root, *(b"(%b)" % text for text in selectors)])


def rules_by_selector(user: User) -> list[list[bytes]]:
    """Return the rules of each selector, cached until they change. The first list begins with flags and passwords."""
    if user.description is None:
        root, *selectors = map(_selector_rules, user.selectors)
        passwords = [b"#" + password for password in user.passwords]
        user.description = [user_flags(user) + passwords + root, *selectors]
    return user.description


def user_flags(user: User) -> list[bytes]:
    """Return the rules that concern the user as a whole, not its passwords and selectors."""
    flags = [b"on" if user.enabled else b"off"]
    if user.nopass:
        flags.append(b"nopass")
    if user.sanitizes_payload is not None and user.root.catalog.compat_mode.acl_shows_sanitizing:
        flags.append(b"sanitize-payload" if user.sanitizes_payload else b"skip-sanitize-payload")
    return flags


def describe_keys(selector: Selector) -> bytes:
    """Return the key patterns with blanks between them; empty if there are none."""
    if selector.all_keys:
        return b"~*"
    return b" ".join(_PREFIXES[permission] + pattern for pattern, permission in selector.key_patterns.items())


def describe_channels(selector: Selector) -> bytes:
    """Return the channel patterns with blanks between them; empty if there are none."""
    if selector.all_channels:
        return b"&*"
    return b" ".join(b"&" + pattern for pattern in selector.channel_patterns)


def describe_databases(selector: Selector) -> bytes:
    """Return the rule for the databases; empty if none may be used."""
    if selector.databases is None:
        return b"alldbs"
    return b"db=" + b",".join(b"%d" % index for index in sorted(selector.databases)) if selector.databases else b""


def _selector_rules(selector: Selector) -> list[bytes]:
    words = describe_keys(selector).split()
    if not selector.all_channels:
        words.append(b"resetchannels")
    words += describe_channels(selector).split()
    if selector.databases is not None:
        words.append(describe_databases(selector) or b"resetdbs")
    return words + _command_rules(selector)


def describe_commands(selector: Selector) -> bytes:
    """Return the rules that give a new selector the commands of this one."""
    return b" ".join(_command_rules(selector))


def _command_rules(selector: Selector) -> list[bytes]:
    wanted = selector.commands
    is_additive = not wanted & FUTURE
    reached = NO_COMMANDS if is_additive else ALL_COMMANDS
    words = [b"-@all" if is_additive else b"+@all"]
    if selector.catalog.compat_mode.acl_repeats_rules:
        words += [sign + name for name, sign in selector.command_rules.items()]
    elif wanted != reached or selector.first_arguments:
        sign = b"+@" if is_additive else b"-@"
        for category in _fitting_categories(selector.catalog, wanted, is_additive=is_additive):
            words.append(sign + category.name)
            reached = reached | category.reach if is_additive else reached & ~category.reach
        words += _single_commands(selector, reached)
    return words + _module_rules(selector) if selector.module_rules else words


def _module_rules(selector: Selector) -> list[bytes]:
    """Return the rules that name JSON and search. They come last, because @read and @write would undo them."""
    rules, words = dict(selector.module_rules), []
    for category in (b"@" + name.encode() for name in MODULE_CATEGORIES):
        names = selector.catalog.module_commands(category)
        if all(name in rules for name in names):
            usual = 2 * sum(rules[name] for name in names) > len(names)
            words.append((b"+" if usual else b"-") + category)
            rules = {name: allow for name, allow in rules.items() if allow != usual or name not in names}
    return words + [(b"+" if allow else b"-") + name for name, allow in sorted(rules.items())]


def _fitting_categories(catalog: Catalog, wanted: int, *, is_additive: bool) -> list[Category]:
    """Choose categories that mostly fit the wanted commands, the best first.

    Commands that a chosen category covers do not count for the next choice.
    """
    chosen: list[Category] = []
    left = wanted
    candidates = list(catalog.categories.values())
    while True:
        best: Category | None = None
        best_rank = (0, 0)
        for category in candidates:
            on = (left & category.members).bit_count()
            off = category.members.bit_count() - on
            wrong, right = (off, on) if is_additive else (on, off)
            # Fewest exceptions first, then most matches. Between equals the first in the list wins.
            if right > wrong and (best is None or (wrong, -right) < best_rank):
                best, best_rank = category, (wrong, -right)
        if best is None:
            return chosen
        chosen.append(best)
        candidates.remove(best)
        left = left & ~best.reach if is_additive else left | best.reach


def _single_commands(selector: Selector, reached: int) -> list[bytes]:
    """Return rules for commands that the categories got wrong, and for allowed first arguments.

    First arguments are listed only for commands that are otherwise forbidden.
    """
    if selector.commands == reached and not selector.first_arguments:
        return []
    words: list[bytes] = []

    def correct(command: CatalogCommand) -> None:
        nonlocal reached
        is_allowed = bool(selector.commands & command.bit)
        if is_allowed != bool(reached & command.bit):
            words.append((b"+" if is_allowed else b"-") + command.name)
            reached = reached | command.reach if is_allowed else reached & ~command.reach
        for subcommand in command.subcommands:
            correct(subcommand)
        if not is_allowed:
            arguments = selector.first_arguments.get(command.bit, {})
            words.extend(b"+" + command.name + b"|" + argument for argument in arguments.values())

    for command in selector.catalog.commands:
        correct(command)
    return words
