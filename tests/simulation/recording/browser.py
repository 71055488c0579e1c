"""Chromium without a window, driven through chromedriver. It opens files, and can resolve no host."""

from __future__ import annotations

import base64
import http.client
import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

PACKAGES = ("chromium", "chromium-driver")
_FLAGS = (
    *("--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync", "--disable-dev-shm-usage"),
    *("--disable-background-networking", "--disable-component-update", "--host-resolver-rules=MAP * ~NOTFOUND"),
)
_ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
"""The name under which WebDriver returns an element."""
LEFT, RIGHT, SHIFT = "\ue012", "\ue014", "\ue008"


class Browser:
    """One session of WebDriver."""

    def __init__(self, port: int, program: str, profile: Path) -> None:
        self._port, self._path = port, "/session"
        flags = [*_FLAGS, f"--user-data-dir={profile}", *["--no-sandbox"] * (os.geteuid() == 0)]
        wishes = {
            "goog:chromeOptions": {"binary": program, "args": flags},
            "goog:loggingPrefs": {"browser": "ALL", "performance": "ALL"},
            "timeouts": {"script": 120_000},
        }
        self._path += "/" + self.call("", capabilities={"alwaysMatch": wishes})["sessionId"]
        self.resize(1366, 700)

    def call(self, path: str, method: str = "POST", **body: object) -> Any:
        connection = http.client.HTTPConnection("127.0.0.1", self._port, timeout=180)
        try:
            connection.request(method, self._path + path, json.dumps(body) if method == "POST" else None)
            response = connection.getresponse()
            value = json.load(response)["value"]
        finally:
            connection.close()
        assert response.status == 200, value
        return value

    def devtools(self, command: str, **parameters: object) -> Any:
        return self.call("/goog/cdp/execute", cmd=command, params=parameters)

    def resize(self, width: int, height: int) -> None:
        self.devtools(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False
        )

    def open(self, page: Path, fragment: str = "") -> None:
        """Load a file anew, and forget the logs of earlier pages."""
        self.call("/url", url="about:blank")
        self.errors(), self.requests()
        self.call("/url", url=page.as_uri() + fragment)

    def value(self, expression: str) -> Any:
        """Return the value of a JavaScript expression, after the page has drawn its next frame."""
        script = f"requestAnimationFrame(() => setTimeout(() => arguments[0]({expression})))"
        return self.call("/execute/async", script=script, args=[])

    def wait_until(self, condition: str) -> None:
        """Wait until a JavaScript expression is true. The driver's limit for scripts ends the wait."""
        script = f"const look = () => ({condition}) ? arguments[0]() : setTimeout(look, 20); look()"
        self.call("/execute/async", script=script, args=[])

    def text(self, selector: str) -> str:
        return str(self.value(f"document.querySelector({selector!r}).textContent"))

    def click(self, selector: str) -> None:
        self.call(f"/element/{self.call('/element', using='css selector', value=selector)[_ELEMENT]}/click")

    def act(self, device: str, *actions: dict[str, object]) -> None:
        """Use the device ``key``, ``pointer`` or ``wheel``."""
        self.call("/actions", actions=[{"type": device, "id": device, "actions": actions}])

    def press(self, *keys: str) -> None:
        """Press keys together."""
        self.act("key", *({"type": way, "value": key} for way in ("keyDown", "keyUp") for key in keys))

    def errors(self) -> list[str]:
        """Return the new lines of the console."""
        return [entry["message"] for entry in self.call("/se/log", type="browser")]

    def requests(self) -> list[str]:
        """Return the addresses that pages have asked for since the last call."""
        events = [json.loads(entry["message"])["message"] for entry in self.call("/se/log", type="performance")]
        sent = [event["params"] for event in events if event["method"] == "Network.requestWillBeSent"]
        return [each["request"]["url"] for each in sent if each["documentURL"].startswith("file:")]

    def save_picture(self, path: Path) -> None:
        path.write_bytes(base64.b64decode(self.call("/screenshot", "GET")))


@contextmanager
def running_browser(profile: Path) -> Iterator[Browser]:
    """Start the browser with an empty profile in this directory, and end it after the block."""
    program, driver = shutil.which("chromium"), shutil.which("chromedriver")
    assert program and driver, f"This test needs a browser. On Debian, as root: apt-get install {' '.join(PACKAGES)}"
    with subprocess.Popen([driver, "--port=0"], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            ports = (found[1] for line in process.stdout if (found := re.search(r"successfully on port (\d+)", line)))
            browser = Browser(int(next(ports)), program, profile)
            try:
                yield browser
            finally:
                browser.call("", "DELETE")
        finally:
            process.terminate()
