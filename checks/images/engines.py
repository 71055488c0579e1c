"""Two ways to build and run the Dockerfile: Docker, and buildah for a machine without a container engine.

buildah needs root but no registry. It builds on stand-ins for the official base images, which mmdebstrap makes from
Debian's packages, and runs each container in a chroot with a network namespace of its own.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

from tests.support.machines import Network
from tests.support.servers import REPOSITORY

DOCKERFILE: Final = REPOSITORY / "examples" / "containers" / "Dockerfile"
HOSTNAME: Final = "redis"
"""The name under which each container knows its own address, like a service of Compose."""

_PYTHON: Final = "python3,python3-pip,python-is-python3"
_BASE_IMAGES: Final = {"python:3.11": f"{_PYTHON},python3-dev,gcc,libc6-dev", "python:3.11-slim": _PYTHON}
"""The Debian packages of each stand-in. Debian 12 has Python 3.11."""
_STORAGE: Final = ("--storage-driver=overlay", "--storage-opt=overlay.skip_mount_home=true")
"""Without the second option, a mount would stay behind and keep the storage from being removed."""
_AUTHORITIES: Final = "/etc/ssl/certs/ca-certificates.crt"


class Container(NamedTuple):
    start: list[str]
    """The command that runs the image's own command in the foreground. The volumes keep their files between runs."""
    inside: list[str]
    """The prefix that runs a further program in the container, as the image's user."""
    health_check: list[str]
    address: Callable[[], str]
    """Returns the IP address of the running container."""


class Engine(Protocol):
    def build(self, target: str, image: str) -> None: ...

    def container(
        self, image: str, arguments: Sequence[str], variables: Mapping[str, str]
    ) -> contextlib.AbstractContextManager[Container]:
        """Create a container, and remove it and its volumes at the end."""

    def as_client(self, work: Callable[[], None]) -> None:
        """Call a function outside the containers, in a network that reaches them."""


class Docker:
    def build(self, target: str, image: str) -> None:
        subprocess.run(["docker", "build", *_build_options(target, image)], check=True)

    @contextlib.contextmanager
    def container(self, image: str, arguments: Sequence[str], variables: Mapping[str, str]) -> Iterator[Container]:
        (details,) = json.loads(_output("docker", "image", "inspect", image))
        name = _output("docker", "create", "--init", "--hostname", HOSTNAME, *_env(variables), image, *arguments)
        address = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
        try:
            yield Container(
                ["docker", "start", "--attach", name],
                ["docker", "exec", name],
                _health_check(details["Config"]),
                lambda: _output("docker", "inspect", "--format", address, name),
            )
        finally:
            _output("docker", "rm", "--force", "--volumes", name)

    def as_client(self, work: Callable[[], None]) -> None:
        work()


class Buildah:
    def __init__(self, directory: Path, network: Network) -> None:
        self._directory = directory
        self._network = network
        self._client = network.add_machine()
        self._buildah = ["buildah", f"--root={directory}/root", f"--runroot={directory}/run", *_STORAGE]

    def make_base_image(self, image: str, packages: str) -> None:
        """Make a Debian system in which pip installs as in the official image, and trusts what this machine trusts."""
        archive = self._directory / "base.tar"
        hooks = ['rm "$1"/usr/lib/python3*/EXTERNALLY-MANAGED', f"upload {_AUTHORITIES} {_AUTHORITIES}"]
        options = ["--quiet", "--variant=essential", f"--include={packages}", *(f"--customize-hook={h}" for h in hooks)]
        subprocess.run(["mmdebstrap", *options, "bookworm", archive], check=True)
        name = _output(*self._buildah, "from", "scratch")
        _output(*self._buildah, "add", name, str(archive), "/")
        _output(*self._buildah, "config", "--env=PATH=/usr/local/bin:/usr/bin:/usr/sbin", name)
        _output(*self._buildah, "commit", "--quiet", "--rm", "--format=docker", name, f"docker.io/library/{image}")
        archive.unlink()

    def build(self, target: str, image: str) -> None:
        # Only Docker's format has health checks. With --layers, the second target reuses the compiled stage.
        options = ["--isolation=chroot", "--pull-never", "--format=docker", "--layers"]
        subprocess.run([*self._buildah, "build", *options, *_build_options(target, image)], check=True)

    @contextlib.contextmanager
    def container(self, image: str, arguments: Sequence[str], variables: Mapping[str, str]) -> Iterator[Container]:
        config = json.loads(_output(*self._buildah, "inspect", "--type=image", image))["Docker"]["config"]
        command = [*(config.get("Entrypoint") or ()), *(arguments or config.get("Cmd") or ())]
        machine = self._network.add_machine()
        name = _output(*self._buildah, "from", "--pull-never", f"--add-host={HOSTNAME}:{machine.ip}", image)
        inside = machine.command([*self._buildah, "run", "--isolation=chroot", *_env(variables), name, "--"])
        try:
            yield Container([*inside, *command], inside, _health_check(config), lambda: machine.ip)
        finally:
            _output(*self._buildah, "rm", name)

    def as_client(self, work: Callable[[], None]) -> None:
        self._client.call(work)


@contextlib.contextmanager
def best_engine() -> Iterator[Engine]:
    """Provide Docker if its engine answers, and otherwise buildah with the base images."""
    if shutil.which("docker") and subprocess.run(["docker", "info"], capture_output=True, check=False).returncode == 0:
        yield Docker()
        return
    subprocess.run([REPOSITORY / ".ci" / "install-packages", "buildah", "mmdebstrap", "iproute2"], check=True)
    build = REPOSITORY / "build"  # Inside a container, /tmp is an overlay itself, and cannot hold another.
    build.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="images-", dir=build) as directory, Network() as network:
        buildah = Buildah(Path(directory), network)
        for image, packages in _BASE_IMAGES.items():
            print(f"No Docker engine answers. Making a stand-in for {image}.", flush=True)
            buildah.make_base_image(image, packages)
        yield buildah


def _build_options(target: str, image: str) -> list[str]:
    return [f"--file={DOCKERFILE}", f"--target={target}", f"--tag={image}", str(REPOSITORY)]


def _env(variables: Mapping[str, str]) -> list[str]:
    return [f"--env={name}={value}" for name, value in variables.items()]


def _health_check(config: dict[str, Any]) -> list[str]:
    form, *command = config["Healthcheck"]["Test"]
    assert form == "CMD", form
    return list(command)


def _output(*command: str) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
