"""Print README.md with absolute links, because PyPI cannot resolve relative ones.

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
    sys.stdout.buffer.write(with_absolute_links(readme, url, f"v{version}").encode())
