"""What a release offered is still there."""

from pathlib import Path

import pytest

import hashslot
from tests.interface.describe import arguments, current_lines, released_lines


@pytest.mark.ci
def test_nothing_of_any_release_has_disappeared():
    assert sorted(released_lines() - current_lines()) == []


@pytest.mark.parametrize(
    ("changed", "is_compatible"),
    [
        (lambda key, count=1, added=2: None, True),
        (lambda key=None, count=1: None, True),
        (lambda name, count=1: None, False),
        (lambda key, count: None, False),
        (lambda key, added=2, count=1: None, False),
        (lambda key, *, count=1: None, False),
    ],
)
def test_only_compatible_signatures_keep_all_lines(changed, is_compatible):
    assert (set(arguments("f", lambda key, count=1: None)) <= set(arguments("f", changed))) is is_compatible


def test_folder_is_an_alias_of_directory():
    server = hashslot.Server("master-1", "127.0.0.1", 7000, folder=Path("/a"))
    assert server.directory == server.folder == Path("/a")
    for holder in (server, hashslot.Node()):
        holder.folder = Path("/b")
        assert holder.directory == holder.folder == Path("/b")


@pytest.mark.parametrize("given", [{}, {"directory": Path("/a"), "folder": Path("/b")}])
def test_a_server_needs_exactly_one_directory(given):
    with pytest.raises(TypeError, match="directory"):
        hashslot.Server("master-1", "127.0.0.1", 7000, **given)
