"""Print README.md for PyPI: with pip in place of a clone, and with absolute links, which PyPI needs.

The argument is the repository's address on GitHub. The links lead to the tag of this version.
"""

from __future__ import annotations

import re
import runpy
import sys
from pathlib import Path
from typing import Final

REPOSITORY: Final = Path(__file__).resolve().parents[1]
_CODE_OR_RELATIVE_LINK: Final = re.compile(
    r"^```.*?^```$|`[^`\n]*`|(?P<text>(?P<picture>!)?\[[^\]]*\])\((?![a-z]+:|#)(?P<path>[^)\s]+)\)", re.M | re.S
)
_START_IN_A_CLONE: Final = re.compile(r"^You need .*?(?=^## )", re.M | re.S)
_START_WITH_PIP: Final = """\
You need Linux, Python 3.11 or newer, and `redis-cli` (on Debian and Ubuntu: `apt install redis-tools`).
These commands install Hashslot into `.venv`, start three masters and three replicas, and stop them again:

```sh
python3 -m venv .venv && . .venv/bin/activate
pip install hashslot
redis-cluster-cli up
redis-cli -c -p 7000 set hello world
redis-cluster-cli down
```

"""


def with_pip(readme: str) -> str:
    return _START_IN_A_CLONE.sub(_START_WITH_PIP, readme, count=1)


def with_absolute_links(readme: str, repository_url: str, tag: str) -> str:
    def absolute(match: re.Match[str]) -> str:
        if match["path"] is None:
            return match[0]
        view = "raw" if match["picture"] else "blob"
        return f"{match['text']}({repository_url.rstrip('/')}/{view}/{tag}/{match['path']})"

    return _CODE_OR_RELATIVE_LINK.sub(absolute, readme)


if __name__ == "__main__":
    (url,) = sys.argv[1:]
    version = runpy.run_path(str(REPOSITORY / "cluster" / "__init__.py"))["__version__"]
    readme = (REPOSITORY / "README.md").read_text(encoding="utf-8")
    sys.stdout.buffer.write(with_absolute_links(with_pip(readme), url, f"v{version}").encode())
