"""Suggested commands are exact in dash and bash, or cannot run."""

import ast
import random
import re
import shlex
import shutil
import subprocess

import pytest

from cluster.admin.console import Console
from cluster.base.shell_commands import Placeholder, cli_command, shell_command
from tests.support.servers import REPOSITORY

SHELLS = [
    pytest.param(shell, marks=pytest.mark.skipif(not shutil.which(shell), reason=f"{shell} is not installed"))
    for shell in ("dash", "bash")
]
PIECES = [
    *(bytes([byte]) for byte in range(1, 256)),
    *(text.encode() for text in ("é", "\u202e", "\u00a0", "\u2028", "€", "redis-cli -h ", "%s", "\\n", "$'", "{a,b}")),
    *(b"'; echo > marker; #", b"$(echo > marker)", b"`echo > marker`", b"\n", b"\n\n", b"'", b'"', b"\\", b" ") * 10,
]


def generated_names():
    rng = random.Random(0)
    names = [b"", *PIECES, *(b"".join(rng.choices(PIECES, k=rng.randint(2, 6))) for _ in range(300))]
    return [name + b"x" if name.endswith(b"\n") else name for name in dict.fromkeys(names)]


def paste(shell, line, directory):
    return subprocess.run([shell], input=line.encode(), cwd=directory, capture_output=True, timeout=60, check=False)


@pytest.mark.ci
@pytest.mark.parametrize("shell", SHELLS)
def test_generated_names_reach_the_program_unchanged(shell, tmp_path):
    names = generated_names()
    (tmp_path / "matches-a-glob").touch()
    assert paste(shell, shell_command("printf", r"%s\0", *names), tmp_path).stdout.split(b"\0")[:-1] == names
    assert [path.name for path in tmp_path.iterdir()] == ["matches-a-glob"]


@pytest.mark.ci
@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize("word", [Placeholder("backup"), Placeholder("backup of the shard"), "a\0b", "a\n"])
def test_a_command_with_a_placeholder_changes_nothing_in_any_position(shell, word, tmp_path):
    (tmp_path / "backup").mkdir()
    for words in ([word], [word, "new"], ["new", word], ["new", word, word, "other"]):
        assert paste(shell, shell_command("touch", *words), tmp_path).returncode == 2
    assert [path.name for path in tmp_path.iterdir()] == ["backup"]


@pytest.mark.ci
def test_a_command_of_the_guides_with_a_placeholder_is_a_syntax_error():
    """A quoted placeholder would become the password. ``export`` changes only the reader's own shell."""
    pages = "".join(path.read_text() for path in sorted((REPOSITORY / "docs/how-to").glob("*.md")))
    lines = "".join(re.findall(r"```sh\n(.*?)```", pages, re.DOTALL)).replace("\\\n", "").splitlines()
    commands = [line for line in lines if re.search(r"<\w[\w ]*>|^ *iptables", line) and "export " not in line]
    assert len(commands) >= 9
    accepted = [line for line in commands if not subprocess.call(["sh", "-nc", line], stderr=subprocess.DEVNULL)]
    assert not accepted


def test_a_command_is_one_printable_line():
    assert shell_command(*generated_names()).isprintable()


def test_ordinary_words_need_no_quotes():
    assert cli_command("add-node", Placeholder("new node"), "127.0.0.1:7000", "--timeout", 5, "a b") == (
        "redis-cluster-cli add-node (new node) 127.0.0.1:7000 --timeout 5 'a b'"
    )


def test_the_console_completes_a_command_but_no_value_in_it():
    console = Console(None, None, None, False, False, None, program="'a b/cli'", login_options=" --user 'x y'")
    value = "redis-cluster-cli fix redis-cli -h "
    assert shlex.split(console.suggestion(cli_command("restore", value))) == [
        "a b/cli",
        "--user",
        "x y",
        "restore",
        value,
    ]


# Every module uses these functions -----------------------------------------------------------------------------------

_PROGRAM = (
    r"(?:(?:redis|valkey)(?:-cluster)?-(?:cli|node|server)|\{_?(?:PROGRAM|program)(?:\(\))?\}|iptables|pip install"
    r"|(?:(?<=: )|(?<=  ))(?:rm|mv|cp|kill|chmod|chown|mkdir|make|docker|ssh|scp|openssl|sysctl))"
)
_VALUE = r"['\"]?(?:\{|<\w|\*|\.\.\.|\d+\.\d+\.|host:port)"
BUILT_BY_HAND = re.compile(rf"(?<![\w/-]){_PROGRAM}(?: [\w!-]+(?<!the)){{0,9}}?[ =]{_VALUE}|{_PROGRAM} [\w-]+ $")
"""A program and some words, followed by an interpolated value, an example value, or a concatenation."""
_MAY_HAVE_A_COMMAND = re.compile(rf"shlex|{_PROGRAM}")
HELP_TEXTS = ("cluster/admin/command_line.py", "cluster/admin/command_table.py", "cluster/node/config/command_line.py")


def commands_built_by_hand(source):
    """Yield the texts and the calls with which a module would render a command on its own."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    parts = {part for node in nodes if isinstance(node, ast.JoinedStr) for part in node.values}
    for node in nodes:
        if (isinstance(node, ast.Attribute) and ast.unparse(node) in ("shlex.quote", "shlex.join")) or (
            isinstance(node, ast.ImportFrom) and node.module == "shlex"
        ):
            yield ast.unparse(node)
        elif isinstance(node, ast.JoinedStr | ast.Constant) and node not in docstrings and node not in parts:
            text = "".join(
                f"{{{ast.unparse(part.value)}}}" if isinstance(part, ast.FormattedValue) else str(part.value)
                for part in getattr(node, "values", [node])
            )
            if BUILT_BY_HAND.search(text):
                yield text


@pytest.mark.parametrize(
    "source",
    [
        'f"Try: {PROGRAM} fix {address}"',
        'f"  redis-cli -h {host} -p {port} CLUSTER RESET"',
        '"redis-cluster-cli add-node <new node>"',
        '"Run: redis-cluster-cli fix " + address',
        '"iptables -I INPUT -p tcp ! -s 10.0.0.0/24 -j DROP"',
        'f"Remove it: rm -r {path}"',
        "shlex.join(words)",
    ],
)
def test_a_command_built_by_hand_is_detected(source):
    assert list(commands_built_by_hand(f"text = {source}"))


@pytest.mark.ci
def test_no_module_builds_a_suggested_command_by_hand():
    """Use ``shell_command`` or ``cli_command``. Help texts have synopses and examples, which suggest no next step."""
    found = [
        f"{name}: {text}"
        for directory in ("cluster", "hashslot", "tools", "examples")
        for path in sorted((REPOSITORY / directory).rglob("*.py"))
        if (name := path.relative_to(REPOSITORY).as_posix()) not in (*HELP_TEXTS, "cluster/base/shell_commands.py")
        and _MAY_HAVE_A_COMMAND.search(source := path.read_text())
        for text in commands_built_by_hand(source)
    ]
    assert not found, "\n".join(found)
