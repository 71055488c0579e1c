"""Tests that docs/reference/cli.md has the commands and options of ``redis-cluster-cli`` as they are."""

from __future__ import annotations

import argparse
import re

from cluster.admin.command_table import COMMAND_GROUPS, COMMANDS, PROGRAM, Command, common_options
from tests.support.pages import REPOSITORY, cells, with_generated

DOCUMENT = REPOSITORY / "docs" / "reference" / "cli.md"

_COMMAND_HEADING = re.compile(r"^### ([a-z-]+)$", re.M)
_COMMAND = "|".join(["redis-cli", *COMMANDS])
_OPTION = r"--cluster call|--[a-z][\w-]*(?: \d+(?:\.\d+)*)?|-X TAG|-[a-z\d]\b|--(?= )"
_CODE = re.compile(rf"(?<![\w`-])(?:'(?P<quoted>(?:{_COMMAND})\b[^']*)'|(?:(?:{_COMMAND}) )?(?:{_OPTION}))")
"""A command in quotes, or an option together with the command before it and the number after it."""
_TABLE_ANCHOR = "control-local-servers-and-inject-faults"
_SHARES_OPTIONS_WITH = {
    **dict.fromkeys(["del-node", "shrink", "rebalance", "fix"], "reshard"),
    **dict.fromkeys(["slow-next", "lose-reply"], "fail-next"),
    "run": "up",
}
_EXPLAINED_BY_HAND = {
    "shrink", "hand-over", "watch", "history", "monitor", "lost-writes", "backup", "restore", "import", "shutdown",
    "kill",
}  # fmt: skip
"""Commands whose longer help text would only repeat what the manual says."""
_NEED_AN_EXAMPLE = {"create", "hand-over", "reshard", "call", "copy-config", "rolling-restart", "run"}
"""The examples of the other commands would only repeat their synopsis with one of the options."""


def marked(text: str) -> str:
    """Return a help text as Markdown, with its commands and options as code."""
    return _CODE.sub(lambda code: f"`{code['quoted'] or code[0]}`", text).replace("<", "&lt;")


def options_of(parser: argparse.ArgumentParser) -> dict[str, str]:
    """Return the help text of each option of a parser, by its flags as Markdown."""
    options = {}
    for action in parser._actions:
        if action.help != argparse.SUPPRESS:
            value = "|".join(action.choices) if action.choices else action.metavar or action.dest.upper()
            flags = [*action.option_strings[:-1], action.option_strings[-1] + (action.nargs != 0) * f" {value}"]
            options[", ".join(f"`{flag}`" for flag in flags).replace("|", "`, `")] = marked(action.help or "")
    return options


def all_options(name: str) -> dict[str, str]:
    parser = argparse.ArgumentParser(add_help=False)
    COMMANDS[name].add_options(parser)
    return options_of(parser)


def own_options(name: str) -> dict[str, str]:
    """Return a command's options without those that the page describes once for all commands."""
    general = {"`--json`", "`-p`, `--port N`"} if COMMANDS[name].is_local else {"`--json`"}
    return {flags: text for flags, text in all_options(name).items() if flags not in general}


def split_options(name: str) -> tuple[dict[str, str], str]:
    """Return the options to describe under a command, and a sentence that refers to another command for the rest."""
    options = own_options(name)
    if name not in _SHARES_OPTIONS_WITH:
        return options, ""
    other = _SHARES_OPTIONS_WITH[name]
    theirs = own_options(other)
    if options == theirs:
        return {}, f"It takes the options of `{other}`."
    shared = [flags for flags in options if options[flags] == theirs.get(flags)]
    rest = {flags: text for flags, text in options.items() if flags not in shared}
    return rest, f"{', '.join(shared[:-1])} and {shared[-1]} work as in [`{other}`](#{other})."


def option_table(options: dict[str, str]) -> str:
    rows = [cells(flags, text) for flags, text in options.items()]
    return "\n".join(["| option | meaning |", "|---|---|", *rows]) if rows else ""


def summary(command: Command) -> str:
    return marked(f"{command.summary[0].upper()}{command.summary[1:]}.")


def entry(name: str) -> str:
    command = COMMANDS[name]
    options, reference = split_options(name)
    synopsis = command.synopsis.replace("<host:port> or <host> <port>", "host:port")
    paragraphs = [
        f"```sh\n{PROGRAM} {name} [options] {synopsis}".rstrip() + "\n```",
        summary(command) if name in _EXPLAINED_BY_HAND else f"{summary(command)}\n{marked(command.more)}".rstrip(),
        option_table(options),
        reference,
        f"Example: `{PROGRAM} {command.example}`" if name in _NEED_AN_EXAMPLE else "",
    ]
    return "\n\n".join(filter(None, paragraphs))


def row(name: str) -> str:
    """Return the table row of a command that has no section of its own."""
    command = COMMANDS[name]
    options, reference = split_options(name)
    usage = f"{name} {command.synopsis}".strip().replace("|", "`, `")
    if options.get("`--key KEY`") == own_options("kill")["`--key KEY`"]:
        del options["`--key KEY`"]
        usage += " [--key KEY]"
    more = "" if name in _EXPLAINED_BY_HAND else marked(command.more).replace("\n", " ")
    purpose = " ".join(filter(None, [summary(command), more, reference]))
    return cells(f"`{usage}`", "<br>".join([purpose, *(f"{flags}: {text}" for flags, text in options.items())]))


def overview(sections: list[str]) -> str:
    rows = [
        cells(task, ", ".join(f"[`{name}`](#{name})" for name in names if name in sections))
        for task, names in COMMAND_GROUPS.items()
        if names[0] in sections
    ]
    rows.append(cells("Control them, and inject faults", f"[see the table](#{_TABLE_ANCHOR})"))
    return "\n".join(["| task | commands |", "|---|---|", *rows])


def updated(document: str) -> str:
    """Fill in the overview, the common options, the block under each command's heading, and the table of the rest."""
    sections = _COMMAND_HEADING.findall(document)
    rows = [row(name) for names in COMMAND_GROUPS.values() for name in names if name not in sections]
    table = "\n".join(["| command | purpose and options |", "|---|---|", *rows])
    common = option_table(options_of(common_options()))
    return with_generated(document, overview(sections), common, *map(entry, sections), table)


def test_the_document_lists_the_table_as_it_is() -> None:
    document = DOCUMENT.read_text()

    assert document == updated(document), "bring it up to date: make reference"


def test_every_command_has_one_section_or_row() -> None:
    document = DOCUMENT.read_text()
    table = document.partition("| command | purpose and options |")[2].partition("<!-- end -->")[0]

    assert sorted(_COMMAND_HEADING.findall(document) + re.findall(r"^\| `([a-z-]+)", table, re.M)) == sorted(COMMANDS)


def test_the_options_described_once_apply_where_the_page_says() -> None:
    assert {name for name in COMMANDS if "`--json`" not in all_options(name)} == {"watch", "monitor", "run"}
    assert all("`-p`, `--port N`" in all_options(name) for name, command in COMMANDS.items() if command.is_local)
