"""``copy-config`` with a model of a cluster: its refusals, and its reports of failures."""

from __future__ import annotations

import pytest

from cluster.admin.errors import Refused
from cluster.admin.inspection.copy_config import copy_config
from tests.admin.membership.test_shutdown import Stoppable


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> Stoppable:
    nodes = Stoppable(monkeypatch)
    nodes.processes[0].settings |= {"masterauth": "secret", "bind": "10.0.0.1", "cluster-announce-ip": "10.0.0.1"}
    nodes.processes[1].settings["masterauth"] = ""
    return nodes


def copy(nodes: Stoppable, *settings: str) -> bool:
    source, target = nodes.cluster.nodes[:2]
    return copy_config(nodes.person.context, source.address, [target.address], settings, [], [])


@pytest.mark.parametrize("name", ["BIND", "cluster-announce-ip", "dir"])
def test_the_address_and_the_files_of_a_node_are_not_copied(nodes: Stoppable, name: str) -> None:
    with pytest.raises(Refused, match=f"its own {name.lower()}"):
        copy(nodes, "masterauth", name)
    assert nodes.processes[1].settings["masterauth"] == ""


def test_a_target_without_config_does_not_show_the_password(nodes: Stoppable) -> None:
    error = "ERR unknown command 'CONFIG', with args beginning with: 'SET' 'masterauth' 'secret' "
    nodes.processes[1].refuses["CONFIG"] = error

    with pytest.raises(Refused, match=r"10.0.0.2:7000 refuses: ERR unknown command 'CONFIG'\. All nodes"):
        copy(nodes, "masterauth")


def test_a_change_that_is_not_saved_is_named(nodes: Stoppable) -> None:
    nodes.processes[1].info["config_file"] = "/etc/redis.conf"
    nodes.processes[1].refuses["CONFIG REWRITE"] = "ERR Rewriting config file: Read-only file system"

    copy(nodes, "masterauth")

    assert nodes.person.context.console.has_left_out
    assert "10.0.0.2:7000: it has not saved the change" in nodes.person.complaints
