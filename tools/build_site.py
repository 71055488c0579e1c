"""Build the manual as a site in build/site. ``make docs`` runs this program.

Zensical reads one directory, but the pages also link to files outside docs/. So this program first copies README.md and
all that it links to, directly or not, into build/site-source, under the same paths. A linked module or directory
becomes a page there. A link without a target, or to a missing heading, fails the build.

A line such as ``<!-- run: failover -->`` becomes the page of a real run: that of a script in docs/how-it-works/runs/.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final, NamedTuple

REPOSITORY: Final = Path(__file__).resolve().parents[1]
BUILD: Final = REPOSITORY / "build"

LUNR: Final = Path("/usr/share/javascript/lunr/lunr.min.js")
"""The library of search_worker.js, from Debian's package libjs-lunr."""

_SEARCH_PROTOCOL: Final = ("postMessage({type:0,data:", "postMessage({type:2,data:", ".pagination.total", ".ranges")
"""Fragments of the theme's script which show that it uses the messages of search_worker.js."""

_PICTURES: Final = (".svg", ".png")
_CODE_OR_LINK: Final = re.compile(r"^ *```.*?^ *```$|`[^`\n]*`|\]\((?![a-z]+:)([^)\s#]+)(#[^)\s]*)?\)", re.M | re.S)
_UNSEARCHED: Final = "---\nsearch:\n  exclude: true\n---\n"
_RUN_MARK: Final = re.compile(r"^<!-- run: ([\w-]+) -->$", re.M)
_RUN_FRAME: Final = (
    '<iframe src="runs/{0}.html" title="{1}" loading="lazy" style="width: 100%; height: 820px; border: 1px solid #ccc">'
    '</iframe>\n<p><a href="runs/{0}.html">Open this run in full size.</a></p>'
)
RUNS_DIRECTORY: Final = Path("docs/how-it-works/runs")


class Run(NamedTuple):
    """A run of the simulator on the site. Its page opens at the first event whose text has ``moment``."""

    title: str
    moment: str
    before_ms: int
    after_ms: int


RUNS: Final = {
    "failover": Run("A failover", "FAIL node0", 25, 65),
    "split-network": Run("A network partition", "partition node0", 200, 2700),
    "whole-move": Run("An atomic slot migration", "ESTABLISH", 20, 300),
    "durable-election": Run("An election in a durable shard", "PreVote granted", 30, 110),
}


def place_of(path: Path) -> Path:
    """Return the path of the page that shows a file or directory."""
    return path if path.suffix in (".md", *_PICTURES) else path.with_name(f"{path.name}.md")


def page_of_source(path: Path, name: Path) -> str:
    """Return a page with the text of a file, or with the names in a directory."""
    if path.is_dir():
        text = "\n".join(sorted(each.name for each in path.iterdir() if each.name != "__pycache__"))
    else:
        text = path.read_text()
    return f"{_UNSEARCHED}# `{name}`\n\n````{'python' if path.suffix == '.py' else 'text'}\n{text}\n````\n"


def copy_page(page: Path, copy: Path) -> list[Path]:
    """Copy a page, with its links to modules and directories turned to their pages. Return the targets that exist."""
    targets = []

    def relinked(match: re.Match[str]) -> str:
        if match[1] is None or not (target := (page.parent / match[1]).resolve()).exists():
            return match[0]  # Zensical reports a missing target.
        targets.append(target)
        return f"]({os.path.relpath(place_of(target), page.parent)}{match[2] or ''})"

    text = _RUN_MARK.sub(lambda mark: _RUN_FRAME.format(mark[1], RUNS[mark[1]].title), page.read_text())
    copy.write_text(_CODE_OR_LINK.sub(relinked, text))
    return targets


def gather(repository: Path, source: Path) -> None:
    """Fill ``source`` with README.md, the pages of docs/, and all that these link to."""
    waiting = [repository / "README.md", *(repository / "docs").rglob("*.md")]
    while waiting:
        path = waiting.pop()
        name = path.relative_to(repository)
        copy = source / place_of(name)
        if copy.exists():
            continue
        copy.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix == ".md":
            waiting += copy_page(path, copy)
        elif path.suffix in _PICTURES:
            shutil.copyfile(path, copy)
        else:
            copy.write_text(page_of_source(path, name))


def write_run(name: str, path: Path) -> None:
    """Simulate one of the RUNS, and write its page."""
    from cluster.simulation.recording.page import Opening, write_page
    from cluster.simulation.recording.recorder import Recording
    from cluster.simulation.script import Script, read_steps, run

    shown, recordings = RUNS[name], list[Recording]()
    script = Script(0, read_steps(REPOSITORY / RUNS_DIRECTORY / f"{name}.txt"), is_strict=True)
    run(script, on_world=lambda world: recordings.append(Recording(world)))
    moment = next((event for event in recordings[0].events if shown.moment in event.text), None)
    if moment is None:
        sys.exit(f"The run {name} has no event with {shown.moment!r}.")
    path.parent.mkdir(parents=True, exist_ok=True)
    write_page(recordings[0], path, title=shown.title, opening=Opening(moment, shown.before_ms, shown.after_ms))


def search_worker() -> bytes:
    """Return search_worker.js, preceded by its library."""
    return b"\n;\n".join([LUNR.read_bytes(), Path(__file__).with_name("search_worker.js").read_bytes()])


def replace_search_worker(site: Path, worker: bytes) -> None:
    """Overwrite the theme's search worker. Exit if the theme has moved it or changed its messages."""
    scripts = site / "assets" / "javascripts"
    workers = list(scripts.glob("workers/search*.js"))
    theme = "".join(path.read_text() for path in scripts.glob("bundle*.js"))
    if len(workers) != 1 or not all(fragment in theme for fragment in _SEARCH_PROTOCOL):
        sys.exit("Zensical's search has changed. Adapt tools/search_worker.js, or install an earlier Zensical.")
    workers[0].write_bytes(worker)


def install_ranked_search(site: Path) -> None:
    """Replace the theme's search with ours, or say which package that needs."""
    if LUNR.exists():
        replace_search_worker(site, search_worker())
    else:
        print(
            f"{LUNR} is missing, so the site keeps the theme's search, which finds fewer answers. "
            "For the ranked search, install Debian's libjs-lunr."
        )


def main() -> int:
    source = BUILD / "site-source"
    shutil.rmtree(source, ignore_errors=True)
    gather(REPOSITORY, source)
    for name in RUNS:
        write_run(name, source / RUNS_DIRECTORY / f"{name}.html")
    shutil.copy(Path(__file__).with_name("iframe-worker.js"), source)
    command = [sys.executable, "-m", "zensical", "build", "--strict", "--clean"]
    status = subprocess.run(command, cwd=REPOSITORY, check=False).returncode
    if status == 0:
        install_ranked_search(BUILD / "site")
        print(f"Open {(BUILD / 'site' / 'index.html').as_uri()}")
    return status


if __name__ == "__main__":
    sys.exit(main())
