"""The manual's examples of tests, run as they stand there, each with the pytest.ini of its directory."""

from __future__ import annotations

import re
import sys
import textwrap
import venv
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.support.servers import REPOSITORY
from tests.support.wheels import TIMEOUT_S, build_wheel, run

PAGES = [
    REPOSITORY / "docs" / name
    for name in (
        "reference/testing.md",
        "reference/simulated-tests.md",
        "how-to/from-other-test-tools.md",
    )
]
EXAMPLES = [
    (name, textwrap.dedent(text))
    for page in PAGES
    for name, text in re.findall(r"^ *```\w+\n *# (\S+)\n(.*?)^ *```$", page.read_text(), re.M | re.S)
]
FRAMEWORKS = {"test_django_cache.py": "django", "test_celery.py": "celery"}
WITH_REDIS_OM = "books/test_books.py"


def test_every_example_has_a_name() -> None:
    assert {name for name, _ in EXAMPLES} >= {"pytest.ini", "test_small_cluster.py", *FRAMEWORKS}


@pytest.mark.parametrize("name", [name for name, _ in EXAMPLES if name.endswith(".py") and name != WITH_REDIS_OM])
@pytest.mark.slow
def test_an_example_passes(name: str, tmp_path: Path) -> None:
    framework = FRAMEWORKS.get(name)
    if framework is not None and find_spec(framework) is None:
        pytest.skip(f"{framework} is not installed")
    for file, text in EXAMPLES:
        if file in (name, str(Path(name).with_name("pytest.ini"))):
            (tmp_path / Path(file).name).write_text(text)
    if "hashslot.simulate" not in dict(EXAMPLES)[name]:
        (tmp_path / "cluster.py").write_text("raise ImportError('a module of the application')")
    done = run(sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", cwd=tmp_path)
    assert done.returncode == 0, done.stdout[-20_000:] + done.stderr


@pytest.mark.release
@pytest.mark.timeout(TIMEOUT_S)
def test_the_example_with_redis_om_passes_without_a_compiler(tmp_path: Path) -> None:
    """redis-om needs an older redis-py than the other tests, so it gets an environment of its own."""
    (tmp_path / "source").mkdir()
    wheel, python = build_wheel(tmp_path / "source"), str(tmp_path / "venv" / "bin" / "python")
    venv.create(tmp_path / "venv")
    pip = (sys.executable, "-m", "pip", "--python", python, "install", "--no-compile")
    installed = run(*pip, str(wheel), "pytest", "redis-om==1.1.0", CC="/missing/cc", PIP_CONSTRAINT="")
    assert installed.returncode == 0, installed.stdout + installed.stderr
    (tmp_path / "books").mkdir()
    for file in (WITH_REDIS_OM, "books/pytest.ini"):
        (tmp_path / file).write_text(dict(EXAMPLES)[file])
    done = run(python, "-m", "pytest", "-q", cwd=tmp_path / "books")
    assert done.returncode == 0, done.stdout[-20_000:] + done.stderr
