"""Parses the command line of ``redis-cluster-cli``, and formats its help.

redis-cli's spellings, ``--cluster`` and the option prefix ``--cluster-``, work too. To keep the help fast, this module
imports no library, and imports the code for addresses only when a command line needs it.
"""

from __future__ import annotations

import argparse
import itertools
import os
import re
import sys
from collections.abc import Sequence
from typing import NoReturn

from cluster import __version__
from cluster.admin import environment, unused_options
from cluster.admin.command_table import COMMAND_GROUPS, COMMANDS, LOCAL_HOSTS, PROGRAM, TLS_VALUES, common_options
from cluster.admin.command_words import DASHES, Line, Option, split
from cluster.base.shell_commands import shell_command

_WRONG_COUNT = "[ERR] Wrong number of arguments for specified --cluster sub command"
_SEND_LITERALLY = " Nothing was sent. If it is an argument for the nodes, put -- before their command."
_TLS_OPTIONS = ("--tls", "--insecure", *TLS_VALUES)
_SERVER_OPTIONS = ("-h", "-p", "-s", "-u")
_NEVER_EMPTY = ("--from", "--to", "--master-id", "--primary-id", "--primaries-id", "--node", "--server")
"""An unset shell variable as the value of these must not select a default."""

# The options of redis-cli and valkey-cli, with whether they take a value. Both accept each of them with every command.
_GENERAL = {
    **dict.fromkeys(("--cluster", "-c", "-x", "-v", "--version", "-2", "-3"), False),
    **dict.fromkeys(("--csv", "--quoted-json", "--quoted-input", "--mono"), False),
    **dict.fromkeys((*_SERVER_OPTIONS, "-X", "-n", "-r", "-i", "-d", "-D", "--show-pushes"), True),
}
_HARMLESS = {
    **dict.fromkeys(("--replace", "--from-askpass", "--search-multiple-owners", "--use-atomic-slot-migration"), False),
    **dict.fromkeys(("--use-empty-masters", "--use-empty-primaries"), False),
    **dict.fromkeys(("--fix-with-unreachable-masters", "--fix-with-unreachable-primaries"), False),
    **dict.fromkeys(("--replicas", "--timeout", "--pipeline", "--threshold", "--from-user", "--from-pass"), True),
}
_RESTRICTING = {
    **dict.fromkeys(("--simulate", "--copy", "--slave", "--replica"), False),
    **dict.fromkeys(("--only-masters", "--only-primaries", "--only-replicas"), False),
    **dict.fromkeys(("--from", "--to", "--slots", "--weight", "--master-id", "--primary-id"), True),
}
"""A command that ignored one of these would change more than the user has asked for, or other nodes."""
_OF_REDIS_CLI = _GENERAL | _HARMLESS | _RESTRICTING
_READING_COMMANDS = ("check", "info", "backup")
_CHANGING_COMMANDS = ("create", "fix", "reshard", "rebalance", "add-node", "del-node", "call", "set-timeout", "import")

_REPEATED_COMMANDS = ("reshard", "hand-over", "add-node")
"""The commands that suggest themselves, to continue or correct the same job."""
_OF_THE_PLAN = ("from_", "to", "slots", "ranges")
_CARRIED_TO_FIX = ("search_multiple_owners", "timeout", "pipeline")

_OTHER_NAMES = {
    "failover": "To let a replica take over from its master, use 'switchover'.",
    "nodes": "To list the nodes, use 'status'.",
}
"""Subcommands of CLUSTER that users try here. The most similar name would be the wrong advice."""
_DELETING_OPTIONS = (
    "replace",
    "overwrite",
    "allow-shrink",
    "fix-with-unreachable-masters",
    "fix-with-unreachable-primaries",
)
"""These are never suggested for a typo."""
_ARGUMENT_NAMES = {
    "host": "the address of a node",
    "host:port": "the address of a node",
    "host1:port1": "the addresses of the nodes",
    "new_host:new_port": "the address of a new node",
    "source_host:port": "the address of the source",
    "target_host:port": "the address of a target",
    "DIR": "a directory",
    "master": "the master's address or id",
    "node": "the address or id of the node",
    "milliseconds": "a number of milliseconds",
    "seconds": "a number of seconds",
}
"""The words for the arguments of the synopses. Any other is called "a" and its name."""
_FOR_DATA = "To send a Redis command, such as GET or CLUSTER INFO, use redis-cli -c."


class CommandLineError(Exception):
    """A mistake in the arguments, with a text that explains it."""


class HelpRequested(Exception):
    """The command line asks for the help or the version, which is the text."""


class Parser(argparse.ArgumentParser):
    """An argparse parser that raises errors, so that ``main`` prints them and exits with 1."""

    def error(self, message: str) -> NoReturn:
        message = re.sub(r"ignored explicit argument .*", "takes no value", message)  # As in --askpass=secret.
        message = re.sub(r"invalid (?:int|float|_slot_count) value: (.*)", r"\1 is not a valid number", message)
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
    return parser


def parse(argv: Sequence[str]) -> tuple[str, argparse.Namespace]:
    """Parse the command line. Return the name of the command and its options, with its arguments as ``words``."""
    name, parser, line = _find_command(argv)
    _answer_help_options(argv, line, [name])
    is_status = name == "status" and _names_a_cluster(argv)
    if is_status:
        name, parser, line = "info", _command_parser("info"), _split(argv, "info", _command_parser("info"))
    if name == "call":
        _refuse_split_filter(argv)
    own = _own_options(name, parser, line)
    arguments = _parse_options(parser, own)
    arguments.words, arguments.is_of_redis_cli = _with_standard_input(line), line.is_of_redis_cli
    if is_status:
        arguments.is_status = True
    if name == "config":
        arguments.action = arguments.words.pop(0).lower() if arguments.words else ""
        if arguments.action not in ("get", "set"):
            raise CommandLineError(f"[ERR] config needs get or set as its first argument.\n{_example(name)}")
    if not COMMANDS[name].is_local:
        environment.add_tls(arguments)
    notes = unused_options.notes(name, line.options, _takes_value(parser), arguments)
    notes.append(_note_on_call(line) if name == "call" else "")
    if not COMMANDS[name].is_local:
        notes.append(_use_server_options(name, line, arguments))
        _use_address_variable(name, arguments)
    if any(notes):
        arguments.note = "\n".join(filter(None, notes))
    arguments.correction = lambda: _correction(argv, line)
    if not COMMANDS[name].takes(len(arguments.words)):
        if line.is_of_redis_cli:
            raise CommandLineError(f"{_WRONG_COUNT}\n{arguments.correction() or _usage(name)}")
        typed = "status" if is_status else name
        problem = _wrong_count(name, len(arguments.words))
        raise CommandLineError(f"[ERR] {typed} {problem}.\n{arguments.correction() or _example(name)}")
    return name, arguments


def _names_a_cluster(argv: Sequence[str]) -> bool:
    """Return whether ``status`` is meant for any cluster, and not for the test servers on this machine."""
    line = split(argv, "status", _OF_REDIS_CLI | _takes_value(_command_parser("info")) | {"--port": True})
    typed = {option.typed for option in line.options}
    if "--port" in typed:
        return False
    # In a program that ``run`` has started, its own servers come first.
    has_variable = bool(environment.address()) and "-p" not in typed and "HASHSLOT_PORT" not in os.environ
    is_remote = any(option.typed == "-h" and option.value not in LOCAL_HOSTS for option in line.options)
    return len(line.arguments) > 1 or "-u" in typed or is_remote or has_variable


def _use_address_variable(name: str, arguments: argparse.Namespace) -> None:
    if not environment.address() or not environment.lacks_address(name, arguments):
        return
    if environment.deletes_data(name, arguments):
        raise CommandLineError(
            f"[ERR] This command can delete data, so it needs its address on the command line, and does not use "
            f"{environment.ADDRESS_VARIABLE}.\n{_example(name)}"
        )
    environment.add_address(name, arguments)


def _wrong_count(name: str, count: int) -> str:
    """Return the end of a sentence that names the missing arguments, or says that there are too many."""
    command = COMMANDS[name]
    if count > command.at_least:
        return f"has too many arguments. It takes {command.synopsis or 'none'}"
    words = ["host"] if command.takes_only_contact else command.synopsis.split()
    required = [word for word in words if word[0].isalpha() and word not in ("get", "set")]
    if name == "add-node" and count == 1:
        return "needs the address of a node of the cluster, after that of the new node"
    missing = (_ARGUMENT_NAMES.get(word, f"a {word}") for word in required[count : command.at_least])
    return f"needs {' and '.join(missing)}"


def _example(name: str) -> str:
    return f"Example: {called_name()} {COMMANDS[name].example}"


def _find_command(argv: Sequence[str]) -> tuple[str, Parser, Line]:
    """Find the first argument. Only a command's own options tell whether its name is the value of one of them."""
    for position, name in enumerate(argv):
        if name in COMMANDS:
            parser = _command_parser(name)
            line = _split(argv, name, parser)
            if next(iter(line.arguments), None) == position:
                return name, parser, line
    parser = Parser(add_help=False, parents=[common_options()])
    line = _split(argv, "", parser)
    words = list(line.arguments.values())
    if words[:1] == ["help"] or (len(argv) == 2 and argv[0] == "-h" and argv[1] in COMMANDS):
        raise HelpRequested(help_text(words[1:] if words else argv[1:]))
    _answer_help_options(argv, line, words)
    leading = [option for option in line.options if option.position < next(iter(line.arguments), len(argv))]
    for option in leading:  # The first argument may be the value of an unknown option, and a password.
        if option.flag not in (*parser.options, *_OF_REDIS_CLI):
            _refuse_unknown(parser, option)
    _parse_options(parser, [option for option in leading if option.flag in parser.options])
    raise CommandLineError(
        _unknown_command(words[0], line) if words else f"[ERR] No command given. Try: {called_name()} help"
    )


def _split(argv: Sequence[str], name: str, parser: Parser) -> Line:
    return split(argv, name, _OF_REDIS_CLI | _takes_value(parser))


def _takes_value(parser: Parser) -> dict[str, bool]:
    return {flag: action.nargs != 0 for flag, action in parser.options.items() if flag != "-h"}


def _answer_help_options(argv: Sequence[str], line: Line, topic: Sequence[str]) -> None:
    """Raise HelpRequested for --help and --version. As in redis-cli, -h means help only as the last word."""
    for option in line.options:
        if option.typed == "--help" or option == ("-h", None, len(argv) - 1):
            raise HelpRequested(help_text(topic))
        # Elsewhere, -v may be meant as --verbose, and must not exit with 0. With a value, --version is that of up.
        is_general = not topic or line.is_of_redis_cli or option.position == 0
        if option.typed in ("-v", "--version") and option.value is None and is_general:
            raise HelpRequested(f"{PROGRAM} {__version__}")


def _refuse_split_filter(argv: Sequence[str]) -> None:
    for first, second in itertools.pairwise(argv):
        if first in ("--", "--cluster") and second.startswith(("only-", "cluster-only-")):
            raise CommandLineError(f"[ERR] Unrecognized arguments: {first} {second}. An option cannot contain a space.")


def _own_options(name: str, parser: Parser, line: Line) -> list[Option]:
    """Return the options for the command's parser. Refuse the others, unless redis-cli has them and they are safe."""
    own = []
    known, start = parser.options.keys() - {"-h"}, next(iter(line.arguments))
    for option in line.options:
        if option.typed == "--cluster" and option.position < start:
            continue
        if COMMANDS[name].is_local:
            _refuse_other_server(name, parser, line, option)
        if option.flag in known:
            own.append(option)
        elif not _may_omit(name, line, option):
            _refuse_unknown(parser, option, _advice_on(name, option))
        elif _OF_REDIS_CLI[option.flag] and option.value is None:
            raise CommandLineError(f"[ERR] Argument {option.typed}: expected one argument.")
    return own


def _refuse_other_server(name: str, parser: Parser, line: Line, option: Option) -> None:
    """Refuse an option that names a server which a local command would not use. It would act on the default port."""
    if option.typed in ("-s", "-u") or (option.typed == "-h" and option.value not in LOCAL_HOSTS):
        raise CommandLineError(
            f"[ERR] {name} does not take {option.typed}, because it is for the test servers on this machine. "
            f"Name them by their first port: {called_name()} {name} --port N"
        )
    has_tls = any(other.flag == "--tls" for other in line.options)
    if option.flag == "--key" and parser.options["--key"].dest == "key" and not has_tls:
        raise CommandLineError(f"[ERR] {name} cannot choose a server by --key.\n{_usage(name)}")


def _may_omit(name: str, line: Line, option: Option) -> bool:
    """Return whether an option of redis-cli is acceptable although the command's parser does not have it."""
    if COMMANDS[name].is_local:
        return option.typed in ("--cluster", "-c", "-h")
    if option.typed in _GENERAL:
        refused = {
            "--cluster": name == "call" and option in _within_call(line),
            "-n": option.value != "0" and name not in _READING_COMMANDS,
            "-v": True,
            "--version": True,
        }
        return not refused.get(option.typed)
    ignored = _HARMLESS | _RESTRICTING if name in _READING_COMMANDS else _HARMLESS if name in _CHANGING_COMMANDS else {}
    return option.typed != option.flag and option.flag in ignored


def _advice_on(name: str, option: Option) -> str:
    if name == "call":
        return _SEND_LITERALLY
    if option.flag in _RESTRICTING:
        return f" {name} does not have this option. See: {called_name()} help {name}"
    return f"\n{_usage(name)}" if option.flag in ("--host", "--port") else ""


def _nearest(typed: str, names: list[str], likeness_min: float) -> list[str]:
    """Return the most similar name, or none."""
    import difflib  # noqa: PLC0415 - Only a mistake needs it.

    return difflib.get_close_matches(typed, names, n=1, cutoff=likeness_min)


def _refuse_unknown(parser: Parser, option: Option, advice: str = "") -> NoReturn:
    """Raise CommandLineError, and suggest the nearest option in the user's spelling. The value may be a password."""
    typed = _without_value(option.typed)
    stem = typed.lstrip(DASHES).lower().replace("_", "-")
    prefix = "--cluster-" if stem.startswith("cluster-") else "--"
    names = [flag.removeprefix("--") for flag in parser.options if flag.startswith("--")]
    close = _nearest(stem.removeprefix("cluster-"), names, 0.6)
    is_safe = close and (close[0] not in _DELETING_OPTIONS or close[0] == stem.removeprefix("cluster-"))
    suggestion = f" Did you mean {prefix}{close[0]}?" if is_safe else ""
    if not close:
        typed = re.sub(r"^(-[pPA]).+", r"\1...", typed)  # Other programs take a password as -psecret.
    raise CommandLineError(f"[ERR] Unrecognized arguments: {typed}.{suggestion}{advice}")


def _parse_options(parser: Parser, options: Sequence[Option]) -> argparse.Namespace:
    words = []
    for option in options:
        if option.value == "" and option.flag in _NEVER_EMPTY:
            raise CommandLineError(f"[ERR] Argument {option.typed}: the value is empty.")
        if option.value is None:
            words.append(option.flag)
        else:
            words += [f"{option.flag}={option.value}"] if option.value else [option.flag, ""]
    typed = {option.flag: option.typed for option in options}
    try:
        return parser.parse_args(words)
    except CommandLineError as error:
        raise CommandLineError(re.sub(r"--[\w-]+", lambda flag: typed.get(flag[0], flag[0]), str(error))) from None


def _with_standard_input(line: Line) -> list[str]:
    """Return the command's arguments. Standard input is the last one with ``-x``, and replaces TAG with ``-X TAG``."""
    _, *words = line.arguments.values()
    options = [option for option in line.options if option.typed in ("-x", "-X")]
    if not options:
        return words
    if len({option.typed for option in options}) > 1:
        raise CommandLineError("Options -x and -X are mutually exclusive.")
    typed, tag, position = options[-1]
    if line.is_of_redis_cli and position > next(iter(line.arguments)):  # redis-cli would leave the input out.
        raise CommandLineError(f"[ERR] Put {typed} before --cluster.")
    if tag is not None and tag not in words:
        raise CommandLineError("Using -X option but stdin tag not match.")
    index = len(words) if tag is None else words.index(tag)
    words[index : index + 1] = [sys.stdin.buffer.read().decode(errors="surrogateescape")]
    return words


def _use_server_options(name: str, line: Line, arguments: argparse.Namespace) -> str:
    """Take the address from -h, -p and -u if there is no argument. As in redis-cli, an address argument overrides them.

    Return a note if it does.
    """
    options = [option for option in line.options if option.typed in _SERVER_OPTIONS]
    if not options:
        return ""
    from cluster.admin.address import is_url, parse_address, parse_contact, parse_url  # noqa: PLC0415

    words, given = arguments.words, {}
    for option in options:
        if option.typed == "-u":
            given["-h"], given["-p"] = map(str, parse_url(option.value or "").address)
        else:
            given[option.typed] = option.value or ""
    address = f"{given.get('-h', '127.0.0.1')}:{given.get('-p', 6379)}"
    if not words and "-s" not in given and name != "restore":
        words.append(address)
    if not (words and (is_url(words[0]) or parse_address(words[0]) or parse_contact(words[:2]))):
        raise CommandLineError(f"[ERR] Give the address as an argument, not with {options[0].typed}.\n{_usage(name)}")
    unused = [option.typed for option in options if option.typed != "-u"]
    if line.is_of_redis_cli or address in words or not unused:
        return ""
    return f"Note: Ignored, because the arguments name the node: {' '.join(unused)}"


def _within_call(line: Line) -> list[Option]:
    """Return the options that stand after the first word of the nodes' command."""
    return [option for start in list(line.arguments)[2:3] for option in line.options if option.position > start]


def _note_on_call(line: Line) -> str:
    """Return a line that names the options within the nodes' command which the user may have meant as arguments."""
    typed = [option.typed for option in _within_call(line)]
    evident = ("--only-", "--cluster-", "--no-auth-warning", *(_TLS_OPTIONS if "--tls" in typed else ()))
    names = [word for word in typed if not word.startswith(evident)]
    return f"Note: Not sent to the nodes, because they are options of call: {' '.join(names)}" if names else ""


def _correction(argv: Sequence[str], line: Line) -> str:
    from cluster.admin.corrections import correction  # noqa: PLC0415

    return correction(called_name(), argv, line)


def carried_options(name: str, arguments: argparse.Namespace) -> dict[str, str]:
    """Return the given options that the commands in suggestions need for the same job, by the command's name."""
    parser = Parser(add_help=False)
    COMMANDS[name].add_options(parser)
    given = {"yes": " --yes"} if getattr(arguments, "yes", False) else {}
    for flag, action in parser.options.items():
        value = getattr(arguments, action.dest, None)
        if action.dest not in _OF_THE_PLAN and value != parser.get_default(action.dest):
            given.setdefault(action.dest, f" {flag}" if value is True else f" {flag} {shell_command(value)}")
    carried = {"fix": "".join(given.get(option, "") for option in _CARRIED_TO_FIX)}
    return carried | ({name: "".join(given.values())} if name in _REPEATED_COMMANDS else {})


def _usage(name: str) -> str:
    return f"Usage: {called_name()} {name} [options] {COMMANDS[name].synopsis}"


def _unknown_command(name: str, line: Line | None = None) -> str:
    begun = [known for known, command in COMMANDS.items() if command.deletes_data and known.startswith(name.lower())]
    close = begun or _nearest(name.lower(), [*COMMANDS, "help"], 0.65)
    is_safe = close and (close[0] == "help" or not COMMANDS[close[0]].deletes_data)
    advice = f"Did you mean '{close[0]}'?" if is_safe else f"Try: {called_name()} help"
    if name.lower() in _OTHER_NAMES:
        advice = _OTHER_NAMES[name.lower()]
    elif line is not None and not line.is_of_redis_cli and not is_safe:
        advice = f"{advice}\n{_FOR_DATA}"
    kind = "Unknown --cluster subcommand" if line is not None and line.is_of_redis_cli else "[ERR] Unknown command"
    return f"{kind} '{_without_value(name)}'. {advice}"


def _without_value(word: str) -> str:
    """Return a mistyped option or command without what is joined to it, which may be a password."""
    return re.sub(r"([\s:=]).+", r"\1...", word, flags=re.DOTALL)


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
        "Pass the address of any node of the cluster, plus the addresses of any new nodes. Of a list such as",
        f"a:7000,b:7000, the first that answers is used. {environment.ADDRESS_VARIABLE} sets a default.",
        "The options of redis-cli and valkey-cli work too, with their prefix --cluster-.",
        "",
        f"  {program} status <addr>   show the nodes of a cluster in a table",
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
