"""The build backend (PEP 517) of hashslot-kit. It packs files of the checkout, and needs no package.

Setuptools cannot do this, because it packs nothing from outside a project's directory, and a link is lost in a
checkout on Windows.

The wheel shares no file with the distribution hashslot, so that removing either leaves the other whole. The package
lies in a directory that a .pth file appends to the search path. If both distributions are installed, Python therefore
imports the package that has the server beside it.
"""

from __future__ import annotations

import base64
import hashlib
import io
import re
import tarfile
import zipfile
from pathlib import Path

_HERE = Path(__file__).resolve().parent
_SOURCES = _HERE if (_HERE / "PKG-INFO").exists() else _HERE.parent
"""The directory of an unpacked sdist, or the checkout."""
_PLUGIN = "tools/hashslot_plugin.py"
_METADATA = """\
Metadata-Version: 2.4
Name: hashslot-kit
Version: {version}
Summary: Real Redis servers for tests: Hashslot's pytest plugin and Python interface, without its server
Author: the Hashslot authors
License-Expression: BSD-3-Clause
License-File: LICENSE
Classifier: Development Status :: 4 - Beta
Classifier: Framework :: Pytest
Classifier: Typing :: Typed
Requires-Python: >=3.11
Description-Content-Type: text/markdown

{readme}"""
_WHEEL = b"Wheel-Version: 1.0\nGenerator: kit_backend\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
_FIXED_TIME_S = 1_577_836_800
"""The time of all files in an sdist, so that its contents depend only on the sources."""


def build_wheel(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    """Write the wheel into a directory, and return its name."""
    stem = f"hashslot_kit-{_version()}"
    information = f"{stem}.dist-info"
    files = {
        **{f"hashslot-kit/{name}": content for name, content in _package().items()},
        "hashslot-kit.pth": b"hashslot-kit\n",
        "hashslot_kit_plugin.py": (_SOURCES / _PLUGIN).read_bytes(),
        f"{information}/licenses/LICENSE": (_SOURCES / "LICENSE").read_bytes(),
        # Of two entry points with one name, pytest loads the first.
        f"{information}/entry_points.txt": b"[pytest11]\nhashslot = hashslot_kit_plugin:plugin\n",
        f"{information}/METADATA": _metadata(),
        f"{information}/WHEEL": _WHEEL,
    }
    record = [f"{name},sha256={_digest(content)},{len(content)}\n" for name, content in files.items()]
    files[f"{information}/RECORD"] = "".join([*record, f"{information}/RECORD,,\n"]).encode()
    path = Path(wheel_directory, f"{stem}-py3-none-any.whl")
    with zipfile.ZipFile(path, "w") as wheel:
        for name, content in files.items():
            member = zipfile.ZipInfo(name)
            member.external_attr = 0o100644 << 16
            wheel.writestr(member, content, zipfile.ZIP_DEFLATED)
    return path.name


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:
    """Write the source distribution into a directory, and return its name."""
    stem = f"hashslot_kit-{_version()}"
    files = {
        **_package(),
        **{name: (_SOURCES / name).read_bytes() for name in (_PLUGIN, "LICENSE")},
        **{name: (_HERE / name).read_bytes() for name in ("README.md", "kit_backend.py", "pyproject.toml")},
        "PKG-INFO": _metadata(),
    }
    path = Path(sdist_directory, f"{stem}.tar.gz")
    with tarfile.open(path, "w:gz") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(f"{stem}/{name}")
            member.size, member.mtime = len(content), _FIXED_TIME_S
            archive.addfile(member, io.BytesIO(content))
    return path.name


def _package() -> dict[str, bytes]:
    paths = [*sorted((_SOURCES / "hashslot").rglob("*.py")), _SOURCES / "hashslot" / "py.typed"]
    return {path.relative_to(_SOURCES).as_posix(): path.read_bytes() for path in paths}


def _version() -> str:
    source = (_SOURCES / "hashslot" / "__init__.py").read_text(encoding="utf-8")
    (version,) = re.findall(r'^__version__ = "(.+)"$', source, re.MULTILINE)
    return str(version)


def _metadata() -> bytes:
    return _METADATA.format(version=_version(), readme=(_HERE / "README.md").read_text(encoding="utf-8")).encode()


def _digest(content: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
