"""The real etcd, API server, controller manager and scheduler, on the loopback of one network namespace.

The namespace has no route but that to the pods. The programs get all their addresses, and no cloud provider.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import secrets
import shutil
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from tests.support import processes
from tests.support.fetch_servers import fetch
from tests.support.machines import Machine
from tests.support.real_servers import CondaForge, Product
from tests.support.waiting import PATIENCE, eventually

Object = dict[str, Any]
"""An object of the API, as JSON."""

_ETCD_FILES: Final = {
    "etcd-3.4.16-ha8f183a_0.tar.bz2": "0ecaf7feef2caa0eb0d9f7fb5054c40a54d269167020ec870f8697617361e8a4",
}
_KUBERNETES_FILES: Final = {
    "kubernetes-server-1.34.3-h6950dcc_0.conda": "631a0431adb3dde7c9599b4dc0f8b8b2c53d2c7bb3b1dc558f66adef0024c907",
    "kubernetes-client-1.34.3-h6950dcc_0.conda": "1d64241b9bc5bd6513094543b98e19ce80918b9df392cee6e001aebaafadcc8e",
}
_PROGRAMS: Final = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl")
ETCD: Final = Product("etcd", "3.4.16", CondaForge(_ETCD_FILES), {"etcd": "etcd"})
KUBERNETES: Final = Product("kubernetes", "1.34.3", CondaForge(_KUBERNETES_FILES), {name: name for name in _PROGRAMS})

LOOPBACK: Final = "127.0.0.1"
API_PORT: Final = 6443
_STORE: Final = f"http://{LOOPBACK}:2379"
_STORE_PEER: Final = f"http://{LOOPBACK}:2380"
_WATCH_SECONDS: Final = 30
"""The API server may end a watch at any time. With this limit, each run resumes some."""
_CONTROLLERS: Final = (
    "statefulset-controller",
    "endpointslice-controller",
    "disruption-controller",
    "serviceaccount-controller",
    "persistentvolume-binder-controller",
    "persistentvolumeclaim-protection-controller",
)


def find_programs() -> dict[str, str]:
    """Return the path of each program. A product that is not complete on PATH comes from the cache, or is fetched."""
    paths = {}
    for product in (ETCD, KUBERNETES):
        found = {name: path for name in product.programs if (path := shutil.which(name))}
        if len(found) < len(product.programs):
            fetch(product)
            found = {name: str(product.cached / name) for name in product.programs}
        paths.update(found)
    return paths


class Api:
    """A client of the API server, for all threads."""

    def __init__(self, machine: Machine, directory: Path) -> None:
        self.machine = machine
        self.token = secrets.token_hex(16)
        self.certificate = directory / "apiserver.crt"
        self.kubeconfig = directory / "kubeconfig"

    def write_kubeconfig(self) -> None:
        server = {"server": f"https://{LOOPBACK}:{API_PORT}", "certificate-authority": str(self.certificate)}
        config = {
            "clusters": [{"name": "check", "cluster": server}],
            "users": [{"name": "check", "user": {"token": self.token}}],
            "contexts": [{"name": "check", "context": {"cluster": "check", "user": "check"}}],
            "current-context": "check",
        }
        self.kubeconfig.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", **config}))

    def send(self, method: str, path: str, body: Object | None = None, *, allow: tuple[int, ...] = ()) -> bytes:
        """Return the reply to a request. A status of failure that is not in `allow` raises AssertionError."""
        with self._request(method, path, body, PATIENCE) as response:
            reply = response.read()
        assert response.status < 300 or response.status in allow, f"{method} {path}: {reply.decode()}"
        return reply

    def get(self, path: str) -> Object:
        found: Object = json.loads(self.send("GET", path))
        return found

    def mirror(self, path: str) -> dict[str, Object]:
        """Return the objects of a collection by name. A thread keeps them up to date until the API server ends."""
        objects: dict[str, Object] = {}

        def follow() -> None:
            version = 0
            with contextlib.suppress(OSError, http.client.HTTPException):
                while True:
                    version = self._watch(path, version, objects)

        self.machine.start_thread(follow)
        return objects

    def _watch(self, path: str, version: int, objects: dict[str, Object]) -> int:
        """Apply the changes after a version, until the API server ends the watch. Return the last version."""
        query = f"watch=1&resourceVersion={version}&timeoutSeconds={_WATCH_SECONDS}"
        with self._request("GET", f"{path}?{query}", None, None) as response:
            for event in map(json.loads, response):
                assert event.get("type") in ("ADDED", "MODIFIED", "DELETED"), f"the watch of {path} has failed: {event}"
                metadata = event["object"]["metadata"]
                version = max(version, int(metadata["resourceVersion"]))
                if event["type"] == "DELETED":
                    del objects[metadata["name"]]
                else:
                    objects[metadata["name"]] = event["object"]
        return version

    @contextlib.contextmanager
    def _request(
        self, method: str, path: str, body: Object | None, timeout: float | None
    ) -> Iterator[http.client.HTTPResponse]:
        trust = ssl.create_default_context(cafile=self.certificate)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        with contextlib.closing(
            http.client.HTTPSConnection(LOOPBACK, API_PORT, timeout=timeout, context=trust)
        ) as link:
            self.machine.call(link.connect)
            headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
            link.request(method, path, json.dumps(body) if body else None, headers)
            yield link.getresponse()


def _options(api: Api, directory: Path) -> dict[str, dict[str, object]]:
    """Return the options of each program, in the order of their starts."""
    client = {"kubeconfig": api.kubeconfig, "leader-elect": "false", "bind-address": LOOPBACK, "secure-port": 0}
    return {
        "etcd": {
            "data-dir": directory / "etcd",
            "listen-client-urls": _STORE,
            "advertise-client-urls": _STORE,
            "listen-peer-urls": _STORE_PEER,
            "initial-advertise-peer-urls": _STORE_PEER,
            "initial-cluster": f"default={_STORE_PEER}",
        },
        "kube-apiserver": {
            "etcd-servers": _STORE,
            "bind-address": LOOPBACK,
            "secure-port": API_PORT,
            "advertise-address": api.machine.ip,
            "endpoint-reconciler-type": "none",
            "service-cluster-ip-range": "10.96.0.0/24",
            "cert-dir": directory,
            "token-auth-file": directory / "tokens.csv",
            "service-account-issuer": f"https://{LOOPBACK}:{API_PORT}",
            "service-account-key-file": directory / "accounts.key",
            "service-account-signing-key-file": directory / "accounts.key",
            "enable-priority-and-fairness": "false",
            "disable-admission-plugins": "TaintNodesByCondition",  # The controller that lifts this taint does not run.
        },
        "kube-controller-manager": client | {"controllers": ",".join(_CONTROLLERS)},
        "kube-scheduler": client,
    }


@contextlib.contextmanager
def control_plane(programs: dict[str, str], machine: Machine, directory: Path) -> Iterator[Api]:
    """Run the programs until the end of the block. Their logs are in the directory."""
    directory.mkdir()
    api = Api(machine, directory)
    api.write_kubeconfig()
    (directory / "tokens.csv").write_text(f"{api.token},operator,operator,system:masters\n")
    subprocess.run(["openssl", "genrsa", "-out", directory / "accounts.key", "2048"], capture_output=True, check=True)
    with contextlib.ExitStack() as stack:
        for name, options in _options(api, directory).items():
            command = machine.command([programs[name], *(f"--{option}={value}" for option, value in options.items())])
            environment = {"PATH": os.environ["PATH"], "HOME": str(directory)}
            process = processes.spawn(command, cwd=directory, log=directory / f"{name}.log", env=environment)
            stack.callback(processes.kill, process)
            if name == "kube-apiserver":
                eventually(lambda: api.send("GET", "/readyz"), 2 * PATIENCE, interval=0.5, message="the API server")
        eventually(lambda: api.get("/api/v1/namespaces/default/serviceaccounts/default"), interval=0.5)
        yield api
