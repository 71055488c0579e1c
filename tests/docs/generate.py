"""Write the generated parts of docs/reference/ anew. ``make reference`` runs this module.

Each module below has the path of a page in ``DOCUMENT``, and a function ``updated`` for its text. Its test fails
while the page is stale.
"""

from __future__ import annotations

from tests.docs import test_cli_page, test_commands_page, test_compat_mode_page, test_directives_page, test_python_page
from tests.support.pages import REPOSITORY

if __name__ == "__main__":
    for module in (test_cli_page, test_commands_page, test_compat_mode_page, test_directives_page, test_python_page):
        old = module.DOCUMENT.read_text()
        if (new := module.updated(old)) != old:
            module.DOCUMENT.write_text(new)
            print(f"updated {module.DOCUMENT.relative_to(REPOSITORY)}")
