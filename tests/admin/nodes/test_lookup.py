"""The names by which a user can identify a node."""

from __future__ import annotations

import pytest

from cluster.admin.address import Address
from cluster.admin.connection import Credentials
from cluster.admin.errors import Refused, UsageError
from cluster.admin.nodes.lookup import find_node_id, without_url
from cluster.admin.nodes.view import load_view
from tests.admin.cluster_model import ModelCluster
from tests.admin.fake_user import person_at

FIRST, SECOND, DEAD = "a" * 40, "b" * 40, "bbbb" + "c" * 36


@pytest.fixture(autouse=True)
def _names(host_names: dict[str, list[str]]) -> None:
    host_names.update(one=["::1", "10.0.0.1"], two=["10.0.0.2"], service=["10.0.0.1", "10.0.0.2"])


def find(name: str) -> str | None:
    cluster = ModelCluster()
    first = cluster.add("10.0.0.1", 7000, FIRST)
    cluster.tunnels[Address("localhost", 9000)] = cluster.add("10.0.0.2", 7000, SECOND)
    cluster.add("10.0.0.2", 7001, DEAD).is_down = True
    cluster.form({})
    cluster.add("10.0.0.9", 7000)
    context = person_at(cluster).context
    view = load_view(context, first.address)
    return find_node_id(context, name, view.nodes, [view.contact])


@pytest.mark.parametrize(
    ("node_id", "names"),
    [
        (FIRST, [FIRST.upper(), "aaaa", "10.0.0.1", "one", "ONE:7000"]),
        (SECOND, ["10.0.0.2:7000@17000", "two:7000", "redis://user:secret@two:7000/0", "localhost:9000"]),
        (DEAD, [DEAD, "bbbbc", "10.0.0.2:7001", "two:7001"]),
        (None, ["", "[]", "aaa", "d" * 40, "three", "one:7001", "10.0.0.9:7000", "x" * 300]),
    ],
)
def test_names_of_a_node(node_id: str | None, names: list[str]) -> None:
    assert {name: find(name) for name in names} == dict.fromkeys(names, node_id)


@pytest.mark.parametrize("name", ["bbbb", "two", "10.0.0.2", "service:7000"])
def test_a_name_of_several_nodes_is_refused(name: str) -> None:
    with pytest.raises(Refused, match="matches several nodes"):
        find(name)


@pytest.mark.parametrize("url", ["redis://:other@one:1", "redis://app:secret@one:1", "rediss://one:1"])
def test_the_login_of_a_url_is_not_ignored(url: str) -> None:
    context = person_at(ModelCluster(), credentials=Credentials("secret")).context

    assert without_url(context, "redis://default:secret@one:1") == without_url(context, "redis://one:1") == "one:1"
    with pytest.raises(UsageError, match="with -u"):
        without_url(context, url)
