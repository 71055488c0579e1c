"""Tests of the site's menu, and of the gathering of its pages. ``make docs`` checks the rest."""

from __future__ import annotations

import re
from pathlib import Path

from build_site import gather
from tests.support.pages import REPOSITORY


def test_menu_and_contents_have_every_page() -> None:
    pages = {str(page.relative_to(REPOSITORY / "docs")) for page in (REPOSITORY / "docs").rglob("*.md")}
    in_menu = set(re.findall(r'"docs/(\S+\.md)"', (REPOSITORY / "zensical.toml").read_text()))
    in_contents = set(re.findall(r"\]\((\w\S+\.md)\)", (REPOSITORY / "docs" / "index.md").read_text()))

    assert in_menu == pages
    assert in_contents == pages - {"index.md"}


def test_linked_files_outside_the_manual_become_pages(tmp_path: Path) -> None:
    files = {
        "README.md": "[gone](gone.py)",
        "docs/a.md": "[`x.py`](../code/x.py) [all](../code/) [figures](../results/B.md#top) `[code](../code/x.py)`",
        "results/B.md": "![chart](chart.svg)",
        "results/chart.svg": "<svg/>",
        "code/x.py": "SLOTS = 16384",
        "code/unlinked.py": "",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)

    gather(tmp_path, site := tmp_path / "site")

    copies = {str(path.relative_to(site)): path.read_text() for path in site.rglob("*") if path.is_file()}
    assert copies.keys() == {"README.md", "docs/a.md", "results/B.md", "results/chart.svg", "code/x.py.md", "code.md"}
    assert copies["docs/a.md"] == (
        "[`x.py`](../code/x.py.md) [all](../code.md) [figures](../results/B.md#top) `[code](../code/x.py)`"
    )
    assert copies["README.md"] == files["README.md"]
    assert "SLOTS = 16384" in copies["code/x.py.md"]
    assert "unlinked.py" in copies["code.md"]
