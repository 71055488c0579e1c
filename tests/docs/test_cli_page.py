"""Tests that docs/reference/cli.md has the commands and options of ``redis-cluster-cli`` as they are."""

from __future__ import annotations

import argparse
import re

from cluster.admin.command_table import CHORES, COMMANDS, PROGRAM, Command, common_options
from tests.support.pages import REPOSITORY, cells, with_generated

DOCUMENT = REPOSITORY / "docs" / "reference" / "cli.md"

DETAILS = {
    "cli.md#watching-a-cluster": ("watch",),
    "cli.md#resharding": ("reshard",),
    "cli.md#rebalancing": ("rebalance",),
    "cli.md#repairing": ("fix",),
    "cli.md#finding-problems": ("check", "doctor", "copy-config"),
    "cli.md#stopping-the-cluster": ("shutdown",),
    "cli.md#history": ("history",),
    "cli.md#adding-a-node": ("add-node",),
    "cli.md#removing-a-node": ("del-node",),
    "../how-to/shrink.md": ("shrink",),
    "cli.md#replacing-all-nodes": ("hand-over",),
    "cli.md#servers-on-this-machine": ("run", "up"),
    "backups.md#back-up": ("backup",),
    "backups.md#restore": ("restore",),
    "backups.md#import": ("import",),
    "replication.md#lost-writes": ("lost-writes",),
}
"""The sections that tell what a command checks and how it fails, with the names of these commands."""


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
    links = [f" [Details]({target})." for target, names in DETAILS.items() if name in names]
    paragraphs = [
        f"### {name}",
        f"```sh\n{PROGRAM} {name} [options] {command.synopsis}".rstrip() + "\n```",
        marked(f"{command.summary[0].upper()}{command.summary[1:]}.\n{command.more}".rstrip()) + "".join(links),
        option_table(parser),
        f"Example: `{PROGRAM} {command.example}`",
    ]
    return "\n\n".join(filter(None, paragraphs))


def part(*, is_local: bool) -> str:
    """Return an overview of one kind of commands, and their entries."""
    commands = {name: command for name, command in COMMANDS.items() if command.is_local == is_local}
    rows = [
        cells("" if index else chore, f"[`{name}`](#{name})", marked(commands[name].summary))
        for chore, names in CHORES.items()
        for index, name in enumerate(names)
        if name in commands
    ]
    overview = "\n".join(["| chore | command | purpose |", "|---|---|---|", *rows])
    return "\n\n".join([overview, *(entry(name, command) for name, command in commands.items())])


def updated(document: str) -> str:
    return with_generated(document, part(is_local=False), part(is_local=True), option_table(common_options()))


def test_the_document_lists_the_table_as_it_is() -> None:
    document = DOCUMENT.read_text()

    assert document == updated(document), "bring it up to date: make reference"


def test_details_belong_to_commands() -> None:
    assert {name for names in DETAILS.values() for name in names} <= COMMANDS.keys()
