"""Parses the command line of ``redis-cluster-cli``, and formats its help.

redis-cli's spellings, ``--cluster`` and the option prefix ``--cluster-``, work too. To keep the help fast, this module
imports only the standard library and the command table.
"""

from __future__ import annotations

import argparse
import difflib
import itertools
import os
import re
import shlex
import sys
from collections.abc import Mapping, Sequence
from typing import NoReturn

from cluster.admin.command_table import COMMAND_GROUPS, COMMANDS, PROGRAM, TLS_VALUES, common_options

_WRONG_COUNT = "[ERR] Wrong number of arguments for specified --cluster sub command"
_SEND_LITERALLY = " Nothing was sent. If it is an argument for the nodes, put -- before their command."
_WITH_VALUE = ("-a", "--pass", "-u", "--user", *TLS_VALUES)
_TLS_OPTIONS = ("--tls", "--insecure", *TLS_VALUES)
_DASHES = "-\N{EN DASH}\N{EM DASH}\N{MINUS SIGN}"  # Word processors replace hyphens by the others.
_LONG_OPTION = re.compile(r"--+[A-Za-z][\w-]*(=.*)?", re.DOTALL)
_MISTYPED_OPTION = re.compile(rf"(?!--)[{_DASHES}]+(only|cluster)[-_]\S*", re.IGNORECASE)
_REPEATED_COMMANDS = ("reshard", "hand-over", "add-node")
"""The commands that suggest themselves, to continue or correct the same job."""
_OF_THE_PLAN = ("from_", "to", "slots", "ranges")
_CARRIED_TO_FIX = ("search_multiple_owners", "timeout", "pipeline")


class CommandLineError(Exception):
    """A mistake in the arguments, with a text that explains it."""


class Parser(argparse.ArgumentParser):
    """An argparse parser that raises errors, so that ``main`` prints them and exits with 1."""

    def error(self, message: str) -> NoReturn:
        raise CommandLineError(f"[ERR] {message[:1].upper()}{message[1:]}.")

    @property
    def options(self) -> dict[str, argparse.Action]:
        """The action of each option, by all of its spellings."""
        return {flag: action for action in self._actions for flag in action.option_strings}


def called_name() -> str:
    """Return the name by which the user has called the CLI."""
    directory, file = os.path.split(sys.argv[0])
    if (os.path.basename(directory), file) == ("hashslot", "__main__.py"):
        return "python -m hashslot"
    return file if file == "hashslot" else PROGRAM


def _command_parser(name: str) -> Parser:
    command = COMMANDS[name]
    parser = Parser(
        prog=f"{called_name()} {name}",
        usage=f"{called_name()} {name} [options] {command.synopsis}",
        description=f"{command.summary[:1].upper()}{command.summary[1:]}.\n{command.more}".rstrip(),
        epilog=f"example:\n  {called_name()} {command.example}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        parents=[common_options(connects=not command.is_local)],
        conflict_handler="resolve",  # Local commands have their own --key and --tls.
        allow_abbrev=False,
        add_help=False,
    )
    command.add_options(parser)
    parser.add_argument("-h", "--help", action="help", help=argparse.SUPPRESS)
    parser.add_argument("words", nargs=argparse.REMAINDER if name == "run" else "*", help=argparse.SUPPRESS)
    return parser


def parse(argv: Sequence[str]) -> tuple[str, argparse.Namespace]:
    """Parse the command line. Return the name of the command and its options."""
    words = _command_first(list(argv))
    if words[:1] == ["run"]:
        return "run", _parse_run(words[1:])
    keeps_kind = words[:1] == ["up"]
    for first, second in itertools.pairwise(words):
        if first in ("--", "--cluster") and second.startswith(("only-", "cluster-only-")):
            raise CommandLineError(f"[ERR] Unrecognized arguments: {first} {second}. An option cannot contain a space.")
    start = _position(words, 0)
    late_options: list[str] = []
    for_nodes: list[str] = []
    if words[start : start + 1] == ["call"]:
        words, late_options, for_nodes = _split_call(words, takes_login="--cluster" in argv[: argv.index("call")])
    end = words.index("--") if "--" in words else len(words)
    words, literal = _without_node_options([*words[:end], *late_options]), [*words[end + 1 :], *for_nodes]
    typed = {_modern_spelling(word).partition("=")[0]: word.partition("=")[0] for word in words}
    words = [_modern_spelling(word) for word in words if word != "--cluster" or keeps_kind]
    general = Parser(prog=called_name(), add_help=False, parents=[common_options()], allow_abbrev=False)
    general.add_argument("words", nargs=argparse.REMAINDER)
    before, unknown = general.parse_known_args(words)
    _refuse_unknown(general, unknown, typed, " A command's options go after its name.")
    if not before.words:
        raise CommandLineError(f"[ERR] No command given. Try: {called_name()} help")
    name, *rest = before.words
    if name not in COMMANDS:
        raise CommandLineError(_unknown_command(name))
    if name == "run":
        raise CommandLineError(f"[ERR] Options go after run. Example: {called_name()} {COMMANDS[name].example}")
    arguments = _parse_command(name, rest, typed)
    arguments.words = [*(arguments.words or ()), *literal]
    if note := _note_on_options(late_options):
        arguments.note = note
    for option, value in vars(before).items():
        if option != "words" and getattr(arguments, option, None) is None:
            setattr(arguments, option, value)
    if hasattr(arguments, "url") and not arguments.words and not COMMANDS[name].is_local:
        arguments.words = [str(arguments.url.address)]
    _check_word_count(name, len(arguments.words))
    return name, arguments


def _command_first(words: list[str]) -> list[str]:
    """Move the name in ``--cluster NAME`` to the front, because redis-cli takes all options on both sides of it."""
    index = next((index for index, word in enumerate(words) if word in COMMANDS), 0)
    if index and words[index - 1] == "--cluster" and not COMMANDS[words[index]].is_local:
        return [words[index], *words[: index - 1], *words[index + 1 :]]
    return words


def _parse_command(name: str, words: list[str], typed: Mapping[str, str]) -> argparse.Namespace:
    """Parse the words after the command's name. ``typed`` has the user's spelling of each option."""
    parser = _command_parser(name)
    try:
        arguments, unknown = parser.parse_known_intermixed_args(words)
    except CommandLineError as error:
        raise CommandLineError(re.sub(r"--[\w-]+", lambda flag: typed.get(flag[0], flag[0]), str(error))) from None
    if name == "call":  # Only the address is left, unless argparse has taken a word such as -1 for it.
        _refuse_unknown(parser, unknown + (arguments.words or [])[1:], typed, _SEND_LITERALLY)
    _refuse_unknown(parser, unknown, typed)
    return arguments


def _refuse_unknown(parser: Parser, unknown: Sequence[str], typed: Mapping[str, str], advice: str = "") -> None:
    """Raise CommandLineError for the first unknown option, and suggest the nearest one in the user's spelling."""
    if not unknown:
        return
    option = unknown[0].partition("=")[0]  # Its value may be a password.
    spelling = typed.get(option, option)
    stem = spelling.lstrip(_DASHES).lower().replace("_", "-")
    prefix = "--cluster-" if stem.startswith("cluster-") else "--"
    names = [flag.removeprefix("--") for flag in parser.options if flag.startswith("--")]
    close = difflib.get_close_matches(stem.removeprefix("cluster-"), names, n=1)
    suggestion = f" Did you mean {prefix}{close[0]}?" if close else ""
    raise CommandLineError(f"[ERR] Unrecognized arguments: {spelling}.{suggestion}{advice}")


def _parse_run(words: list[str]) -> argparse.Namespace:
    """Parse the options of ``run``. The words of its program stay as they are."""
    end = words.index("--") if "--" in words else len(words)
    parser = _command_parser("run")
    arguments, unknown = parser.parse_known_args(words[:end])
    _refuse_unknown(parser, unknown, {})
    arguments.words += words[end if arguments.words else end + 1 :]
    _check_word_count("run", len(arguments.words))
    return arguments


def _without_node_options(argv: Sequence[str]) -> list[str]:
    """Remove ``-c``, ``-h host`` and ``-p port``. redis-cli ignores them too if it gets ``--cluster``."""
    kept: list[str] = []
    words = iter(argv)
    for word in words:
        if word in ("-h", "-p"):
            if next(words, None) is None:
                raise CommandLineError(f"[ERR] Argument {word}: expected one argument.")
        elif word in ("-a", "--pass"):  # The password can look like an option.
            kept += [f"--pass={password}" for password in itertools.islice(words, 1)] or [word]
        elif word in _WITH_VALUE:
            kept += [word, *itertools.islice(words, 1)]
        elif word != "-c":
            kept.append(word)
    return kept


def _modern_spelling(word: str) -> str:
    """Remove the prefix of redis-cli's options: ``--cluster-replicas`` becomes ``--replicas``."""
    return "--" + word.removeprefix("--cluster-") if word.startswith("--cluster-") else word


def _split_call(argv: list[str], takes_login: bool) -> tuple[list[str], list[str], list[str]]:
    """Return the words of ``call`` before the nodes' command, the options within that command, and the command itself.

    A mistyped filter must not become an argument: ``ACL DELUSER app --only-replica`` would run on the masters too.
    Within the command, a word with two hyphens is therefore an option, while ``-1``, ``-c`` and ``--`` are arguments.
    With ``takes_login``, ``-a`` and ``-u`` are options too, as in redis-cli.
    """
    end = _position(argv, 2)
    is_literal = argv[end : end + 1] == ["--"]
    mistakes = [word for word in argv[: end if is_literal else None] if _MISTYPED_OPTION.fullmatch(word)]
    if mistakes or (not is_literal and "--cluster" in argv[end:]):
        _refuse_unknown(_command_parser("call"), mistakes or ["--cluster"], {}, _SEND_LITERALLY)
    if is_literal:
        return argv, [], []
    options: list[str] = []
    command: list[str] = []
    words = iter(argv[end:])
    for word in words:
        if word in _WITH_VALUE and (takes_login or word.startswith("--")):
            options += [word, *itertools.islice(words, 1)]
        elif _LONG_OPTION.fullmatch(word):
            options.append(word)
        else:
            command.append(word)
    return argv[:end], options, command


def _position(argv: Sequence[str], count: int) -> int:
    """Return the index of the word after ``count`` words that are no options, or else that of ``--`` or of the end."""
    index = 0
    while index < len(argv) and argv[index] != "--":
        if argv[index].startswith("-"):
            index += argv[index] in (*_WITH_VALUE, "-h", "-p")
        elif (count := count - 1) < 0:
            break
        index += 1
    return index


def _note_on_options(options: Sequence[str]) -> str:
    """Return a line that names the options within the nodes' command which the user may have meant as arguments."""
    evident = ("--only-", "--cluster-", "--no-auth-warning", *(_TLS_OPTIONS if "--tls" in options else ()))
    names = []
    words = iter(options)
    for word in words:
        if word in _WITH_VALUE:
            next(words, None)
        if not word.startswith(evident):
            names.append(word.partition("=")[0])
    return f"Note: Not sent to the nodes, because they are options of call: {' '.join(names)}" if names else ""


def carried_options(name: str, arguments: argparse.Namespace) -> dict[str, str]:
    """Return the given options that the commands in suggestions need for the same job, by the command's name."""
    parser = Parser(add_help=False)
    COMMANDS[name].add_options(parser)
    given = {"yes": " --yes"} if getattr(arguments, "yes", False) else {}
    for flag, action in parser.options.items():
        value = getattr(arguments, action.dest, None)
        if action.dest not in _OF_THE_PLAN and value != parser.get_default(action.dest):
            given.setdefault(action.dest, f" {flag}" if value is True else f" {flag} {shlex.quote(str(value))}")
    carried = {"fix": "".join(given.get(option, "") for option in _CARRIED_TO_FIX)}
    return carried | ({name: "".join(given.values())} if name in _REPEATED_COMMANDS else {})


def _check_word_count(name: str, count: int) -> None:
    command = COMMANDS[name]
    if count < command.at_least or (command.at_most is not None and count > command.at_most):
        raise CommandLineError(f"{_WRONG_COUNT}\nUsage: {called_name()} {name} [options] {command.synopsis}")


def _unknown_command(name: str) -> str:
    close = difflib.get_close_matches(name, [*COMMANDS, "help"], n=1)
    advice = f"Did you mean '{close[0]}'?" if close else f"Try: {called_name()} help"
    return f"Unknown --cluster subcommand '{name}'. {advice}"


# Help


def _listing(*, is_local: bool) -> list[str]:
    """Return the lines that list the commands for operators, or those for local tests, by task."""
    width = max(len(name) for name, command in COMMANDS.items() if command.is_local == is_local) + 2
    lines = []
    for task, names in COMMAND_GROUPS.items():
        if COMMANDS[names[0]].is_local == is_local:
            lines += [f"{task}:", *(f"  {name:<{width}}{COMMANDS[name].summary}" for name in names), ""]
    return lines


def overview() -> str:
    """Return the main help text. It lists the commands for operators, and points to those for tests."""
    program = called_name()
    lines = [
        f"Usage: {program} [-a <password>] [--user <name>] <command> [options] [arguments]",
        "",
        *_listing(is_local=False),
        "Pass the address of any working node of the cluster, plus the addresses of any new nodes.",
        "The options of redis-cli and valkey-cli work too, with their prefix --cluster-.",
        "",
        f"  {program} help <command>  show a command's options and an example",
        f"  {program} help testing    list the commands for local test servers and faults",
        f"  {program} up              start a local cluster to try things out",
    ]
    return "\n".join(lines)


def help_text(words: Sequence[str]) -> str:
    """Return the text for ``help [command|testing]``."""
    if not words:
        return overview()
    if words[0] == "testing":
        return "\n".join([*_listing(is_local=True), f"Start with: {called_name()} {COMMANDS['up'].example}"])
    if words[0] not in COMMANDS:
        raise CommandLineError(_unknown_command(words[0]))
    return _command_parser(words[0]).format_help().rstrip()
