"""Write the expected output in tests/specification/ and tests/admin/, and the generated parts of docs/.

``make reference`` runs this module. Each module of `PAGES` has the path of a page in ``DOCUMENT``, and a function
``updated`` for its text. Its test fails while the page is stale.
"""

from __future__ import annotations

from pathlib import Path

from tests.admin import test_expected_output
from tests.docs import test_cli_page, test_commands_page, test_compat_mode_page, test_directives_page, test_python_page
from tests.specification import test_transcripts
from tests.support.pages import REPOSITORY

PAGES = (
    test_cli_page,
    test_commands_page,
    test_compat_mode_page,
    test_directives_page,
    test_python_page,
    test_transcripts,
)


def write(path: Path, text: str) -> None:
    if not path.exists() or path.read_text() != text:
        path.write_text(text)
        print(f"updated {path.relative_to(REPOSITORY)}")


if __name__ == "__main__":
    for scenario in test_transcripts.SCENARIOS:
        write(test_transcripts.path_of(scenario), test_transcripts.render(scenario))
    for command in test_expected_output.SCENES:
        write(test_expected_output.path_of(command), test_expected_output.render(command))
    for module in PAGES:
        write(module.DOCUMENT, module.updated(module.DOCUMENT.read_text()))
