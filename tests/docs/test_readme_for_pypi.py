"""Tests of tools/readme_for_pypi.py."""

import re

from readme_for_pypi import REPOSITORY, with_absolute_links, with_pip

URL = "https://example.org/owner/name"


def test_only_relative_links_outside_code_change():
    unchanged = "[site](https://example.org) [below](#limits) `f[0](x)`\n```\ng[0](y)\n```\n"
    assert with_absolute_links(f"{unchanged}[`run`](docs/a.md#b) ![picture](c.svg)", f"{URL}/", "v1") == (
        f"{unchanged}[`run`]({URL}/blob/v1/docs/a.md#b) ![picture]({URL}/raw/v1/c.svg)"
    )


def test_the_readme_keeps_no_relative_link():
    readme = with_absolute_links((REPOSITORY / "README.md").read_text(), URL, "v1")
    targets = re.findall(r"""(?:\]\(|^\[.*\]: |href=["']|src=["'])([^)\s]+)""", readme, re.M)
    assert targets
    assert [target for target in targets if not target.startswith(("https://", "#"))] == []


def test_no_page_on_pypi_asks_for_a_clone():
    readme = with_pip((REPOSITORY / "README.md").read_text())
    assert "pip install" in readme and "## Features" in readme
    assert re.findall("clone|checkout", readme + (REPOSITORY / "kit/README.md").read_text()) == []
