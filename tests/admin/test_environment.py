"""The address and the TLS options from environment variables. The tests only parse, and connect to nothing."""

import pytest

from cluster.admin.command_line import CommandLineError, parse

NODES = "a:1,b:2"


@pytest.fixture(autouse=True)
def address_variable(monkeypatch):
    monkeypatch.setenv("HASHSLOT_CLI_ADDRESS", NODES)
    monkeypatch.delenv("HASHSLOT_PORT", raising=False)


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("check", [NODES]),
        ("status", [NODES]),
        ("check c:3", ["c:3"]),
        ("check c", ["c"]),
        ("check -p 3", ["127.0.0.1:3"]),
        ("backup backups/03:00", [NODES, "backups/03:00"]),
        ("config get maxmemory save", [NODES, "maxmemory", "save"]),
        ("add-node c:3", ["c:3", NODES]),
        ("meet c:3", [NODES, "c:3"]),
        ("set-timeout 5000", [NODES, "5000"]),
        ("switchover --spread", [NODES]),
        ("restore dump.rdb --replace", ["dump.rdb"]),
        ("status --port 7000", []),
    ],
)
def test_address_variable_completes_a_command_without_an_address(line, words):
    assert parse(line.split())[1].words == words


@pytest.mark.parametrize(
    "line",
    ["fix", "call FLUSHALL", "del-node abcd", "shrink node-6", "shutdown",
     "reshard --replace", "import --from c:3 --replace", "config set maxmemory 1"],
)  # fmt: skip
def test_command_that_deletes_data_refuses_the_address_variable(line):
    with pytest.raises(CommandLineError, match="needs its address on the command line"):
        parse(line.split())


@pytest.mark.parametrize("line", ["backup c:3", "switchover", "replicate c:3", "create", "del-node c:3"])
def test_address_variable_does_not_hide_a_missing_argument(line):
    with pytest.raises(CommandLineError, match="needs"):
        parse(line.split())


def test_tls_variables_turn_tls_on_and_options_override_them(monkeypatch):
    monkeypatch.setenv("HASHSLOT_CLI_CACERT", "ca.crt")
    monkeypatch.setenv("HASHSLOT_CLI_CERT", "own.crt")
    arguments = parse(["check", "--cert", "other.crt"])[1]

    assert (arguments.tls, arguments.cacert, arguments.cert) == (True, "ca.crt", "other.crt")
    assert not hasattr(arguments, "note")
