"""A page in Chromium. `make test-packaging` installs that, or names its packages."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.simulation.recording.browser import LEFT, RIGHT, SHIFT, Browser, running_browser
from tests.simulation.recording.runs import HOSTILE, Run, lose_two_writes

pytestmark = pytest.mark.release
CHOSEN = "#list .chosen"


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    with running_browser(tmp_path_factory.mktemp("profile")) as running:
        yield running


@pytest.fixture(scope="module")
def failure(tmp_path_factory: pytest.TempPathFactory) -> Path:
    run = lose_two_writes()
    run.steps("wait 5000")
    return run.page(tmp_path_factory.mktemp("page"), "AssertionError: no pear")


@pytest.fixture(autouse=True)
def _no_error_and_no_request(browser: Browser) -> Iterator[None]:
    yield
    assert browser.errors() == []
    assert {Path(url.partition("#")[0]).name for url in browser.requests() if url != "data:,"} == {"run.html"}


def drawn(browser: Browser, name: str) -> float:
    """Return ``from``, ``to`` or the number of events ``drawn``, of the last drawing."""
    return float(browser.value(f"document.getElementById('lanes').dataset.{name}"))


def span(browser: Browser) -> float:
    return drawn(browser, "to") - drawn(browser, "from")


def test_failure_opens_at_its_write_and_lists_the_others(browser: Browser, failure: Path) -> None:
    browser.open(failure)

    assert browser.text("#failure") == "AssertionError: no pear"
    assert "acknowledged “RPUSH orders pear” of app0" in browser.text("#sentence")
    assert "lost: RPUSH orders pear ⇒ 1" in browser.text(CHOSEN)
    assert drawn(browser, "from") < 1000 * float(browser.text(f"{CHOSEN} .time")) < drawn(browser, "to")
    assert "node1replica of node0" in browser.text("#states")

    browser.click("summary")
    browser.click("#suspects button")
    assert "lost: INCR invoice ⇒ 2" in browser.text(CHOSEN)


def test_keys_and_buttons_step(browser: Browser, failure: Path) -> None:
    browser.open(failure)
    first, second = browser.text(CHOSEN), browser.text(f"{CHOSEN} + .row")

    browser.press(RIGHT)
    assert browser.text(CHOSEN) == second
    assert "It does not arrive" in browser.text("#details")
    browser.click("#previous")
    assert browser.text(CHOSEN) == first
    browser.click("#next")
    browser.press(LEFT)
    assert browser.text(CHOSEN) == first

    browser.press(SHIFT, RIGHT)
    assert "cut-power node0" in browser.text(CHOSEN)
    assert "node0down, no power" in browser.text("#states")


def test_keys_buttons_and_mouse_zoom_and_pan(browser: Browser, failure: Path) -> None:
    browser.open(failure)
    whole = span(browser)

    browser.press("+")
    browser.click("#zoom-in")
    assert span(browser) == pytest.approx(whole / 4)
    browser.press("-")
    assert span(browser) == pytest.approx(whole / 2)

    y = round(browser.value("document.getElementById('lanes').getBoundingClientRect().top")) + 40
    begin = drawn(browser, "from")
    left, right = ({"type": "pointerMove", "x": x, "y": y} for x in (400, 800))
    browser.act("pointer", right, {"type": "pointerDown", "button": 0}, left, {"type": "pointerUp", "button": 0})
    assert drawn(browser, "from") > begin

    browser.act("wheel", {"type": "scroll", "x": 600, "y": y, "deltaX": 0, "deltaY": -120})
    browser.wait_until(f"place.to - place.from < {whole / 2 - 1}")


def test_heartbeats_show_on_request_and_the_address_keeps_the_place(browser: Browser, failure: Path) -> None:
    browser.open(failure)
    without = drawn(browser, "drawn")
    assert "REPLCONF listening-port" not in browser.text("#list")

    browser.click("#heartbeats")
    assert drawn(browser, "drawn") > without
    assert "REPLCONF listening-port" in browser.text("#list")

    browser.press(LEFT)
    browser.press("+")
    place = browser.text(CHOSEN), span(browser)
    browser.wait_until("location.hash === fragmentOfPlace()")
    browser.open(failure, browser.value("location.hash"))
    assert (browser.text(CHOSEN), span(browser)) == (place[0], pytest.approx(place[1], abs=1))
    assert "REPLCONF listening-port" in browser.text("#list")


def test_keys_and_values_stay_text(browser: Browser, tmp_path: Path) -> None:
    run = Run("servers 1")
    run.connect().send(*((b"SET", word, word) for word in HOSTILE), (b"GET", HOSTILE[2]))

    browser.open(run.page(tmp_path, HOSTILE[0].decode()), "#event=x&from=y")

    assert [word for word in HOSTILE[:4] if word.decode() not in browser.text("#list")] == []
    assert HOSTILE[2].decode() in browser.text("#details")
    assert (browser.text("#failure"), browser.text("h1")) == (HOSTILE[0].decode(), "A <b>run</b>")
    assert browser.value("[window.hacked ?? 0, document.images.length, document.scripts.length]") == [0, 0, 2]
