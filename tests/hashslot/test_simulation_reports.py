"""What the report and the page of a simulated test say about the application. Sleeps pass only virtual time."""

from __future__ import annotations

import asyncio
import json
import re
import threading
import time
from pathlib import Path

import pytest
import redis
import redis.asyncio

import hashslot
from tests.simulation.recording.browser import running_browser

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _pages_in_a_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hashslot.simulated_runs.PAGES", str(tmp_path))


@pytest.fixture
def report_after(monkeypatch: pytest.MonkeyPatch):
    def report(fault: str, body, servers: str = "node") -> str:
        monkeypatch.setenv("HASHSLOT_SEED", "1")
        monkeypatch.setenv("HASHSLOT_FAULTS", fault)

        def test(world):
            body(world)
            raise AssertionError

        with pytest.raises(AssertionError) as caught:
            hashslot.simulate(servers=servers)(test)()
        return caught.value.__notes__[-1]

    return report


def page_of(report: str) -> Path:
    return Path(re.search("Page: (.*)", report)[1])


def data_of(report: str) -> dict:
    page = page_of(report).read_text()
    return json.JSONDecoder().raw_decode(page, page.index('{"end":'))[0]


def top_up() -> None:
    redis.Redis().incrby("credit", 100)


async def top_up_in_a_task() -> None:
    await asyncio.gather(redis.asyncio.Redis(socket_timeout=1).incrby("credit", 100))


@pytest.mark.parametrize("main", [top_up, top_up_in_a_task])
def test_the_report_and_the_page_name_the_line_of_the_suspect(main, report_after) -> None:
    report = report_after("lost-reply@INCRBY:1", lambda world: world.run(lambda: main()))  # noqa: PLW0108

    page, line = data_of(report), rf"test_simulation_reports.py:{main.__code__.co_firstlineno + 1} in {main.__name__}: "
    assert re.search(rf"ran twice.*\n  sent from \S*{line}.*incrby", report)
    assert re.search(line, page["texts"][page["events"][page["opening"][0]][-1]])
    assert {lane["name"]: lane["function"] for lane in page["lanes"]}["app0"] == main.__name__


def test_the_page_escapes_source_lines_and_hides_their_passwords(report_after) -> None:
    def main():
        redis.Redis(password="hunter2").incrby("credit")  # </script><!-- {{script}}

    report = report_after("lost-reply@INCRBY:1", lambda world: world.run(main))

    assert any(text.endswith("# </script><!-- {{script}}") for text in data_of(report)["texts"])
    assert not re.search("</script><!--|hunter2", page_of(report).read_text())


def test_the_report_and_the_page_say_which_workers_and_threads_have_ended(report_after) -> None:
    def consume():
        threading.Thread(target=time.sleep, args=[0.1], name="listener").start()
        threading.Thread(target=lambda: {}["job"], name="heartbeat").start()
        time.sleep(0.2)

    def body(world):
        world.start(consume, allow=KeyError)
        world.start(time.sleep, 99)
        world.run(time.sleep, 1)

    report = report_after("none", body)

    first, *others = endings = re.findall(r"At \S+ s: (.*)", report)
    assert first.startswith("The thread heartbeat of app0 (consume) ended with KeyError: 'job' (")
    assert others == [
        f"The {part} app0 (consume) ended without an exception" for part in ("thread listener of", "worker")
    ]
    assert set(endings) <= set(data_of(report)["texts"])


@pytest.mark.parametrize("by_variable", [False, True])
def test_keep_going_lists_each_distinct_failure_once(by_variable: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HASHSLOT_KEEP_GOING", str(int(by_variable)))

    @hashslot.simulate(servers="node", seeds=4, faults=[], keep_going=not by_variable)
    def test(world):
        assert world.seed not in (1, 4), "sold twice"
        assert world.seed != 3, "never shipped"

    with pytest.raises(AssertionError, match="sold twice") as caught:
        test()

    report = caught.value.__notes__[-1]
    assert re.findall(r"Failure (.*):\n  AssertionError: (.*)", report) == [
        ("1 of 2, in 2 seeds (1, 4)", "sold twice"),
        ("2 of 2, in 1 seed (3)", "never shipped"),
    ]
    assert re.findall(r"Repeat: .*seed=(\d)", report) == ["1", "3"]


@pytest.mark.release
def test_the_page_opens_without_idle_time_and_server_internals(report_after, tmp_path: Path) -> None:
    def customer():
        for _ in range(3):
            top_up()
            time.sleep(3)

    report = report_after("lost-reply@INCRBY:2", lambda world: world.run(customer), "replication")
    width = "xOf(place.chosen.at + 10) - xOf(place.chosen.at)"

    with running_browser(tmp_path / "profile") as browser:
        browser.open(page_of(report))
        assert "app0 customer → node0" in browser.text("#details")
        assert 'in top_up: redis.Redis().incrby("credit", 100)' in browser.text("#details")
        assert not re.search("node0 → node1|Ready to accept", browser.text("#list"))
        compressed = browser.value(width)

        browser.click("#idle")
        browser.click("#internals")
        assert compressed > 10 * browser.value(width)
        assert browser.value("shown.some((event) => event.text.includes('Ready to accept'))")
        assert browser.errors() == []
