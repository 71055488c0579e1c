"""The file of a page: its opening, its texts and its limit. test_in_a_browser.py tests its script."""

from __future__ import annotations

from pathlib import Path

import pytest

from build_site import REPOSITORY, RUNS, write_run
from cluster.simulation.__main__ import main
from cluster.simulation.recording import page
from tests.simulation.recording.runs import HOSTILE, Run, data_of, lose_two_writes


def opening_of(path: Path) -> str:
    data = data_of(path)
    return str(data["events"][data["opening"][0]][3])


@pytest.mark.ci
@pytest.mark.parametrize(
    ("failure", "text"),
    [("assert 3 == 4", "INCR invoice"), ("orders is empty", "RPUSH orders pear"), ("no 'pear'", "RPUSH orders pear")],
)
def test_failure_opens_at_the_anomaly_that_it_names(failure: str, text: str, tmp_path: Path) -> None:
    assert opening_of(lose_two_writes().page(tmp_path, failure)) == text


@pytest.mark.ci
@pytest.mark.parametrize(("verdict", "text"), [("orders differs", "RPUSH orders pear"), ("no calm", "no calm")])
def test_failure_of_the_checker_opens_at_its_key_or_at_its_line(verdict: str, text: str, tmp_path: Path) -> None:
    run = lose_two_writes()
    with pytest.raises(AssertionError) as failure:
        run.world.fail(verdict)

    assert opening_of(run.page(tmp_path, str(failure.value))) == text


def test_keys_and_values_stay_text(tmp_path: Path) -> None:
    run = Run("servers 1")
    run.connect().send(*((b"SET", word, word) for word in HOSTILE))

    path = run.page(tmp_path, "</script> \ud800")

    text = path.read_text(encoding="utf-8")
    assert (text.count("<script"), text.count("</script"), text.count("<!--"), text.count("<b>run")) == (2, 2, 0, 0)
    assert [row[3].split()[1] for row in data_of(path)["events"] if row[1] == "request"] == [
        *(word.decode().split()[0].replace("<img", '"<img') for word in HOSTILE[:4]),
        "a\\u2028b\\u202ec",
        "\\xff\\x00\\r\\n",
        "x" * 100 + "…",
    ]
    assert data_of(path)["failure"] == "</script> \\ud800"


def test_page_has_no_password(tmp_path: Path) -> None:
    run = Run("""set masterauth '"first hush1"'; servers 1; send node0 CONFIG SET masterauth hush2""")
    link = run.connect().send("AUTH hush3", "auth user hush4", "HELLO 3 AUTH user hush5", "CONFIG GET master*")
    link.send("ACL SETUSER u on >hush6", "ACL SETUSER u #hush7", "MULTI", "CONFIG GET masterauth", "EXEC")
    link.send("MIGRATE h 1 k 0 1 AUTH2 user hush8", "CONFIG SET maxmemory 0 requirepass hush9", "SET token shown")
    link.send("MULTI", *["EXISTS " + "x" * 99] * 7, "CONFIG GET masterauth", "EXEC")
    run.world.trace("tool0", "$ hashslot check --password=hush10")

    text = run.page(tmp_path, "cannot log in with hush9 or redis://me:hush11@host").read_text(encoding="utf-8")

    assert "hush" not in text
    assert "CONFIG SET maxmemory 0 requirepass (redacted)" in text
    assert "SET token shown" in text


@pytest.mark.ci
def test_large_run_keeps_all_around_the_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = lose_two_writes()
    near = len(run.recording.events)
    run.steps("wait 2100")
    run.connect(1).send(*["PING"] * 300)
    run.steps("wait 2100")
    run.connect(1).send("ECHO last")
    monkeypatch.setattr(page, "EVENTS_MAX", len(run.recording.events) - 100)

    data = data_of(run.page(tmp_path, "failed"))

    assert len(data["events"]) == page.EVENTS_MAX
    assert "This one omits 100 (" in data["leftOut"]
    assert {event.text for event in run.recording.events[:near]} | {"ECHO last"} <= {row[3] for row in data["events"]}


@pytest.mark.ci
@pytest.mark.parametrize(("ending", "status"), [("", 0), ("; kill node0; expect node0 running", 1)])
def test_command_writes_a_page_also_for_a_failure(
    ending: str, status: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (story := tmp_path / "story.txt").write_text(f"servers 1{ending}")
    path = tmp_path / "run.HTML"

    assert main(["--story", str(story), "--trace", str(path), "--runs-to-shorten", "0"]) == status

    assert bool(data_of(path)["failure"]) == (path.as_uri() in capsys.readouterr().out) == bool(status)


def test_each_run_of_the_manual_is_on_one_page() -> None:
    text = "".join(path.read_text() for path in (REPOSITORY / "docs" / "how-it-works").glob("*.md"))

    assert [text.count(f"\n<!-- run: {name} -->\n") for name in RUNS] == [1] * text.count("<!-- run:")


@pytest.mark.release
@pytest.mark.parametrize(
    ("name", "parts"),
    [
        ("failover", ["node0 is PFAIL", "FAILOVER_AUTH_ACK, current epoch 4", "replica of node3"]),
        ("split-network", ["its successor node3 does not have it", "master, epoch 4", "replica of node3"]),
        ("whole-move", ["PAUSED", "MOVED 0 ", "I have slots 0, "]),
        ("durable-election", ["PreVote granted", "VOTE, term 2", "replica of node1, term 2"]),
    ],
)
def test_run_of_the_manual_has_what_its_page_says(name: str, parts: list[str], tmp_path: Path) -> None:
    write_run(name, path := tmp_path / "run.html")

    assert [part for part in parts if part not in path.read_text(encoding="utf-8")] == []
