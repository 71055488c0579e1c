"""Tests that docs/reference/cli.md has the commands and options of ``redis-cluster-cli`` as they are."""

from __future__ import annotations

import argparse
import re

from cluster.admin.command_table import COMMAND_GROUPS, COMMANDS, PROGRAM, Command, common_options
from tests.support.pages import REPOSITORY, cells, with_generated

DOCUMENT = REPOSITORY / "docs" / "reference" / "cli.md"

_COMMAND_HEADING = re.compile(r"^### ([a-z-]+)$", re.M)


def marked(text: str) -> str:
    """Return a help text as Markdown, with its options as code."""
    return re.sub(r"(?<![\w`-])--[a-z][\w-]*", r"`\g<0>`", text).replace("<", "&lt;")


def option_table(parser: argparse.ArgumentParser) -> str:
    """Return the table of a parser's options, or "" if it has none."""
    rows = []
    for action in parser._actions:
        if action.help != argparse.SUPPRESS:
            value = "|".join(action.choices) if action.choices else action.metavar or action.dest.upper()
            flags = [*action.option_strings[:-1], action.option_strings[-1] + (action.nargs != 0) * f" {value}"]
            rows.append(cells(", ".join(f"`{flag}`" for flag in flags).replace("|", "`, `"), marked(action.help or "")))
    return "\n".join(["| option | meaning |", "|---|---|", *rows]) if rows else ""


def entry(name: str, command: Command) -> str:
    parser = argparse.ArgumentParser(add_help=False)
    command.add_options(parser)
    paragraphs = [
        f"```sh\n{PROGRAM} {name} [options] {command.synopsis}".rstrip() + "\n```",
        marked(f"{command.summary[0].upper()}{command.summary[1:]}.\n{command.more}".rstrip()),
        option_table(parser),
        f"Example: `{PROGRAM} {command.example}`",
    ]
    return "\n\n".join(filter(None, paragraphs))


def overview() -> str:
    rows = [
        cells("" if index else task, f"[`{name}`](#{name})", marked(COMMANDS[name].summary))
        for task, names in COMMAND_GROUPS.items()
        for index, name in enumerate(names)
    ]
    return "\n".join(["| task | command | purpose |", "|---|---|---|", *rows])


def updated(document: str) -> str:
    """Fill in the overview, the common options, and the generated block under each command's heading."""
    entries = [entry(name, COMMANDS[name]) for name in _COMMAND_HEADING.findall(document)]
    return with_generated(document, overview(), option_table(common_options()), *entries)


def test_the_document_lists_the_table_as_it_is() -> None:
    document = DOCUMENT.read_text()

    assert document == updated(document), "bring it up to date: make reference"


def test_every_command_has_one_section() -> None:
    assert sorted(_COMMAND_HEADING.findall(DOCUMENT.read_text())) == sorted(COMMANDS)
