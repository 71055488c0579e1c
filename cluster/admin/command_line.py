"""Parses the command line of ``redis-cluster-cli``, and formats its help.

redis-cli's spellings, ``--cluster`` and the option prefix ``--cluster-``, work too. To keep the help fast, this module
imports only the standard library and the command table.
"""

from __future__ import annotations

import argparse
import difflib
import itertools
import os
import sys
from collections.abc import Collection, Sequence
from typing import NoReturn

from cluster.admin.command_table import COMMAND_GROUPS, COMMANDS, PROGRAM, TLS_VALUES, common_options

_WRONG_COUNT = "[ERR] Wrong number of arguments for specified --cluster sub command"


class CommandLineError(Exception):
    """A mistake in the arguments, with a text that explains it."""


class Parser(argparse.ArgumentParser):
    """An argparse parser that raises errors, so that ``main`` prints them and exits with 1."""

    def error(self, message: str) -> NoReturn:
        raise CommandLineError(f"[ERR] {message[:1].upper()}{message[1:]}.")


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
    )
    command.add_options(parser)
    # "call" passes words to the nodes that look like options. For other commands, options can stand between the words.
    parser.add_argument("words", nargs=argparse.REMAINDER if name in ("call", "run") else "*", help=argparse.SUPPRESS)
    return parser


def parse(argv: Sequence[str]) -> tuple[str, argparse.Namespace]:
    """Parse the command line. Return the name of the command and its options."""
    words = list(argv)
    if words[:1] == ["run"]:
        return "run", _parse_run(words[1:])
    keeps_kind = words[:1] == ["up"]
    words = [_modern_spelling(word) for word in _without_node_options(words) if word != "--cluster" or keeps_kind]
    general = Parser(prog=called_name(), add_help=False, parents=[common_options()], allow_abbrev=False)
    general.add_argument("words", nargs=argparse.REMAINDER)
    before = general.parse_args(words)
    if not before.words:
        raise CommandLineError(f"[ERR] No command given. Try: {called_name()} help")
    name, *rest = before.words
    if name not in COMMANDS:
        raise CommandLineError(_unknown_command(name))
    if name == "run":
        raise CommandLineError(f"[ERR] Options stand after run. Example: {called_name()} {COMMANDS[name].example}")
    parser = _command_parser(name)
    # argparse cannot find options between words that can look like options.
    arguments = parser.parse_args(_options_first(rest)) if name == "call" else parser.parse_intermixed_args(rest)
    for option, value in vars(before).items():
        if option != "words" and getattr(arguments, option, None) is None:
            setattr(arguments, option, value)
    if hasattr(arguments, "url") and not arguments.words and not COMMANDS[name].is_local:
        arguments.words = [str(arguments.url.address)]
    _check_word_count(name, len(arguments.words))
    return name, arguments


def _parse_run(words: list[str]) -> argparse.Namespace:
    """Parse the options of ``run``. The words of its program stay as they are."""
    end = words.index("--") if "--" in words else len(words)
    arguments = _command_parser("run").parse_args(words[:end])
    arguments.words += words[end if arguments.words else end + 1 :]
    _check_word_count("run", len(arguments.words))
    return arguments


def _without_node_options(argv: Sequence[str]) -> list[str]:
    """Remove ``-c``, ``-h host`` and ``-p port``. redis-cli ignores them too if it gets ``--cluster``."""
    kept: list[str] = []
    words = iter(argv)
    for word in words:
        if word == "call":  # A command for the nodes follows.
            return [*kept, word, *words]
        if word in ("-h", "-p"):
            if next(words, None) is None:
                raise CommandLineError(f"[ERR] Argument {word}: expected one argument.")
        elif word in ("-a", "--pass"):  # The password can look like an option.
            kept += [f"--pass={password}" for password in itertools.islice(words, 1)] or [word]
        elif word in ("-u", "--user", *TLS_VALUES):
            kept += [word, *itertools.islice(words, 1)]
        elif word != "-c":
            kept.append(word)
    return kept


def _modern_spelling(word: str) -> str:
    """Remove the prefix of redis-cli's options: ``--cluster-replicas`` becomes ``--replicas``."""
    return "--" + word.removeprefix("--cluster-") if word.startswith("--cluster-") else word


def _options_first(words: list[str]) -> list[str]:
    """Move the options of ``call`` to the front. In redis-cli they stand after the command for the nodes."""
    flags = {"--only-masters", "--only-replicas"}
    values: Collection[str] = ()
    if "--tls" in words:
        flags |= {"--tls", "--insecure"}
        values = TLS_VALUES
    own: list[str] = []
    others: list[str] = []
    remaining = iter(words)
    for word in remaining:
        if word in values:
            own += [word, *itertools.islice(remaining, 1)]
        else:
            (own if word in flags else others).append(word)
    return own + others


def _check_word_count(name: str, count: int) -> None:
    command = COMMANDS[name]
    if count < command.at_least or (command.at_most is not None and count > command.at_most):
        raise CommandLineError(f"{_WRONG_COUNT}\nUsage: {called_name()} {name} [options] {command.synopsis}")


def _unknown_command(name: str) -> str:
    close = difflib.get_close_matches(name, [*COMMANDS, "help"], n=1)
    advice = f"Did you mean '{close[0]}'?" if close else f"Try: {called_name()} help"
    return f"Unknown --cluster subcommand '{name}'. {advice}"


# Help


def overview() -> str:
    """Return the help text that lists all commands by task."""
    width = max(len(name) for name in COMMANDS) + 2
    lines = [f"Usage: {called_name()} [-a <password>] [--user <name>] <command> [options] [arguments]", ""]
    for task, names in COMMAND_GROUPS.items():
        lines += [f"{task}:", *(f"  {name:<{width}}{COMMANDS[name].summary}" for name in names), ""]
    lines += [
        "Read more:",
        f"  {'help':<{width}}show the options of a command: {called_name()} help <command>",
        "",
        "Pass the address of any working node of the cluster, plus the addresses of any new nodes.",
        "The options of redis-cli --cluster work too, with their prefix --cluster-.",
        "",
        "Start with:",
        *(f"  {called_name()} {COMMANDS[name].example}" for name in ("up", "create")),
    ]
    return "\n".join(lines)


def help_text(words: Sequence[str]) -> str:
    """Return the text for ``help [command]``."""
    if not words:
        return overview()
    if words[0] not in COMMANDS:
        raise CommandLineError(_unknown_command(words[0]))
    return _command_parser(words[0]).format_help().rstrip()
