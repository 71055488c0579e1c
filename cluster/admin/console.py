"""All output of the CLI, its prompts, and the progress bar.

The CLI has two formats. A terminal gets the *brief* one, with the cluster table, progress bars and hints. A pipe,
``--verbose`` and the spelling ``--cluster create`` get redis-cli's lines, whose colours and levels follow
clusterManagerLog in redis-cli.c. Errors and warnings go to standard error, except those of redis-cli's lines that it
prints on standard output (shared_lines.py).

Messages are written once, with redis-cli's markers such as ``[ERR]`` and ``>>>``, which the brief format replaces by
``error:`` and ``warning:``, or drops. What only redis-cli would print goes through :meth:`Console.step` or
:meth:`Console.redis_cli_lines`.

Control characters are escaped (printable.py) even for a pipe, which may end at a terminal. Only :meth:`Console.data`
writes raw bytes to a pipe.
"""

from __future__ import annotations

import contextlib
import io
import os
import re
import shutil
import sys
import textwrap
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Literal, TextIO, TypeVar

import attrs

from cluster.admin.cluster_table import Line, Tone
from cluster.admin.command_table import COMMANDS, PROGRAM
from cluster.admin.errors import Aborted
from cluster.admin.printable import printable, printable_name
from cluster.admin.shared_lines import is_shared
from cluster.base.clock import monotonic_ms
from cluster.base.shell_commands import shell_command

_BOLD = "\033[29;1m"
_RED = "\033[31;1m"
_GREEN = "\033[32;1m"
_YELLOW = "\033[33;1m"
_RESET = "\033[0m"
_TONES = {Tone.FAINT: "\033[2m", Tone.GOOD: "\033[32m", Tone.WARNING: _YELLOW, Tone.BAD: _RED, Tone.HEADING: "\033[1m"}
_LABELS = {_RED: "error: ", _YELLOW: "warning: "}
_MARKER = re.compile(r"^(?:\[(?:ERR|WARNING|OK)\]|\*\*\*(?: ERROR:| WARNING:)?|>>>|Warning:) ", re.MULTILINE)
_CLEAR_LINE = "\r\033[K"
_REDRAW_EVERY_MS = 80
_NARROW_BAR = 10
_NARROWEST = 40

T = TypeVar("T")
Omitted = Literal["node", "database", "key", "user", "library", "index", "slot", "file", "setting"]


@attrs.define
class Console:
    """The standard streams of the process, and the features that they support."""

    out: TextIO
    err: TextIO
    answers: TextIO
    is_terminal: bool  # Standard output is a terminal.
    has_colours: bool
    progress_stream: TextIO | None  # The stream for progress bars; None: there are none.
    shows_hints: bool = True  # Applies to a terminal. A pipe never gets hints.
    program: str = PROGRAM  # The name of the CLI in suggested commands.
    login_options: str = ""  # Added to suggested commands, with a leading blank. They never contain a password.
    carried_options: Mapping[str, str] = attrs.field(factory=dict)  # Further ones, by the suggested command's name.
    client_program: str = "redis-cli"  # The name of the other client in suggested commands.
    is_verbose: bool = False
    is_called_as_redis_cli: bool = False  # The user has typed --cluster before the command.
    wraps_lines: bool = False  # The brief format breaks long lines on standard error between words.
    is_quiet: bool = False  # Only warnings, errors and the document of --json are printed.
    follows_redis_cli: bool = True  # redis-cli has the command too, so its lines stay on standard output.
    output_error: OSError | None = None  # Why standard output is discarded, once it cannot be written.
    _json_stream: TextIO | None = None  # Standard output with --json. ``out`` is standard error then.
    _result: dict[str, object] = attrs.field(factory=dict)
    _omissions: list[dict[str, str]] = attrs.field(factory=list)
    _last_error: str | None = None  # The cause in --json of a command that fails without an exception.
    _bar: ProgressBar | None = None
    _is_within_line: bool = False

    @classmethod
    def from_process(cls, environ: Mapping[str, str]) -> Console:
        is_terminal = _is_terminal(sys.stdout)
        is_dumb = environ.get("TERM", "dumb") == "dumb"
        if _is_terminal(sys.stderr):
            progress_stream: TextIO | None = sys.stderr
        else:
            progress_stream = sys.stdout if is_terminal else None
        return cls(
            out=sys.stdout,
            err=sys.stderr,
            answers=sys.stdin,
            is_terminal=is_terminal,
            has_colours=is_terminal and not is_dumb and not environ.get("NO_COLOR"),
            progress_stream=None if is_dumb else progress_stream,
            wraps_lines=_is_terminal(sys.stderr),
            program=_program_to_type() if is_terminal else PROGRAM,
        )

    @property
    def is_brief(self) -> bool:
        """Whether the output has the brief format, and not redis-cli's lines."""
        return self.is_terminal and not self.is_verbose and not self.is_called_as_redis_cli

    @property
    def width(self) -> int:
        """The number of columns that a table may take. A pipe has no limit."""
        return shutil.get_terminal_size().columns if self.is_terminal else sys.maxsize

    @property
    def has_screen(self) -> bool:
        """Whether a full-screen view is possible. Textual draws it on standard error."""
        return self.is_terminal and _is_terminal(self.err)

    @property
    def has_json(self) -> bool:
        return self._json_stream is not None

    def use_json(self) -> None:
        """Keep standard output for the document that ``finish`` prints."""
        self._json_stream, self.out = self.out, self.err
        self.is_terminal = _is_terminal(self.err)
        self.has_colours = self.has_colours and self.is_terminal
        if not self.is_terminal:
            self.progress_stream = None

    @contextlib.contextmanager
    def muted(self) -> Iterator[None]:
        """Discard the output of the block, such as complaints about a node that is expected to be down."""
        usual = self.out, self.err, self.progress_stream
        self.out, self.err, self.progress_stream = io.StringIO(), io.StringIO(), None
        try:
            yield
        finally:
            self.out, self.err, self.progress_stream = usual

    def redis_cli_lines(self) -> contextlib.AbstractContextManager[None]:
        """Return a block whose output the brief format leaves out. Results and omissions are still recorded."""
        return self.muted() if self.is_brief else contextlib.nullcontext()

    def step(self, text: str) -> None:
        """Print redis-cli's announcement of a step, which the brief format leaves out."""
        with self.redis_cli_lines():
            self.info(text)

    def conclude(self, text: str) -> None:
        """Print the line with which a successful command ends in the brief format, where redis-cli has none."""
        if self.is_brief and not self._omissions:
            self.ok(text)

    def count(self, number: int, noun: str) -> str:
        """Return a text such as ``1 key``. A pipe always gets the plural, which scripts look for."""
        return f"{number} {noun}{'' if number == 1 and self.is_brief else 's'}"

    def result(self, value: Mapping[str, object]) -> None:
        """Add fields to the document of ``--json``. The fields are printed also if the operation fails later."""
        self._result.update(value)

    def left_out(self, kind: Omitted, name: str, reason: str) -> None:
        """Report a part of the job that was not done. The exit status is then 1, and ``--json`` lists the part."""
        omission = {"kind": kind, "name": name, "reason": reason}
        if omission not in self._omissions:
            self._omissions.append(omission)
            self.error(f"[ERR] Left out: {kind} {printable_name(name)}: {reason}")

    @property
    def has_left_out(self) -> bool:
        return bool(self._omissions)

    def finish(self, is_ok: bool, error: str | None = None) -> None:
        """Flush all output. With ``--json``, print the document."""
        self.flush()
        if self._json_stream is not None:
            import json  # noqa: PLC0415 - It slows down the start.

            if error is None and not is_ok and not self._omissions:
                error = self._last_error
            document = {**self._result, "ok": is_ok, **({} if error is None else {"error": error})}
            if self._omissions:
                document["left_out"] = self._omissions
            self._json_stream.write(json.dumps(document, indent=2) + "\n")

    def verbose(self, text: str) -> None:
        """Print a detail, only with ``--verbose``."""
        if self.is_verbose:
            self.line(text)

    def line(self, text: str = "") -> None:
        """Print a line on standard output as it is, because it can begin with the name of a key."""
        if not self.is_quiet:
            self._hide_bar()
            self._write(printable(text) + "\n", at_once=self.is_terminal)

    def data(self, text: str) -> None:
        """Print a line with data that the user has asked for. A pipe gets it byte for byte."""
        self._hide_bar()
        self._write((printable(text) if self.is_terminal else text) + "\n", at_once=self.is_terminal)

    def part(self, text: str) -> None:
        """Print a part of a line on standard output, and flush it."""
        if self.is_terminal:
            self._hide_bar()
        self._write(printable(text), at_once=True)

    def end_dots(self) -> None:
        """End the line on which redis-cli shows its progress with dots. The brief format has a bar instead."""
        if not self.is_brief:
            self.line()

    def flush(self) -> None:
        """Flush standard output."""
        self._write("", at_once=True)

    def info(self, text: str) -> None:
        self._print(text, "" if self.is_brief else _BOLD)

    def ok(self, text: str) -> None:
        self._print(text, _GREEN)

    def warn(self, text: str) -> None:
        """Print a warning on standard error, unless redis-cli prints it on standard output."""
        self._print_problem(text, _YELLOW)

    def error(self, text: str) -> None:
        """Print an error on standard error, unless redis-cli prints it on standard output."""
        self._last_error = text.strip().removeprefix("[ERR] ").removeprefix("*** ")
        self._print_problem(text, _RED)

    def finding(self, text: str, *, is_error: bool = False) -> None:
        """Print a line of a report on standard output, in the colour of a warning or an error."""
        self._print(self.suggestion(text), _RED if is_error else _YELLOW)

    def advise(self, text: str) -> None:
        """Print the remedy for the preceding error or warning on standard error."""
        self.complain(textwrap.indent(text, "  ") if self.is_brief else text)

    def table(self, lines: Iterable[Line]) -> None:
        """Print the lines of the cluster table on standard output."""
        if self.is_quiet:
            return
        self._hide_bar()
        texts = (
            "".join(_painted(printable_name(text), _TONES.get(tone, ""), self.has_colours) for text, tone in line)
            for line in lines
        )
        self._write("".join(f"{text}\n" for text in texts), at_once=self.is_terminal)

    def _print_problem(self, text: str, colour: str) -> None:
        if self.follows_redis_cli and not self.is_brief and is_shared(text):
            self._print(self.suggestion(text), colour)
        else:
            self._print_to_error(text, colour, is_problem=True)

    def complain(self, text: str) -> None:
        """Print a notice or advice on standard error, without a colour."""
        self._print_to_error(text, "")

    def _print_to_error(self, text: str, colour: str, *, is_problem: bool = False) -> None:
        self._hide_bar()
        self._write("", at_once=True)  # Both streams can be the same terminal, so keep the order.
        text = self._formatted(
            self.suggestion(text),
            colour,
            self.has_colours and _is_terminal(self.err),
            is_problem=is_problem,
            wraps=self.wraps_lines,
        )
        try:
            self.err.write(text + "\n")
            self.err.flush()
        except OSError:  # A full disk or a closed pipe must not stop the work.
            discard(self.err)

    def hint(self, text: str) -> None:
        """Print advice on what to do next. A pipe does not get it."""
        if self.is_terminal and self.shows_hints:
            self._print(self.suggestion(text), "")

    def suggestion(self, text: str) -> str:
        """Complete the commands in ``text`` with the path of the CLI and the user's options, so that they work.

        Warnings, errors and hints pass through here. A command that is complete already stays as it is.
        """

        def completed(found: re.Match[str]) -> str:
            name = found[1]
            carried = self.carried_options.get(name, "")
            if name not in COMMANDS or (carried and text.startswith(carried, found.end())):
                return found[0]
            return f"{self.program}{self.login_options} {name}{carried}"

        own = re.sub(rf"(?<![\w/]){PROGRAM} ([a-z-]+)", completed, text)
        return re.sub(r"\bredis-cli(?= -[ch] )", lambda _found: self.client_program + self.login_options, own)

    def ask(self, question: str) -> str:
        """Ask the user, and return the answer without surrounding blanks. Raises Aborted at the end of the input."""
        self._hide_bar()
        self.part(question)
        answer = self.answers.readline()
        self._is_within_line = False
        if not answer:
            self.line()
            raise Aborted(
                "*** No answer: end of standard input. Nothing was changed.",
                brief="The input ended before an answer. Nothing was changed.",
            )
        return answer.strip()

    def confirm(self, question: str) -> bool:
        """Ask for consent. As in redis-cli, only ``yes`` gives it, but the brief format also accepts ``y``."""
        if self.is_brief:
            return self.ask(f"{question} [y/N] ").lower() in ("y", "yes")
        return self.ask(f"{question} (type 'yes' to accept): ") == "yes"

    def progress(self, label: str, total: int) -> ProgressBar:
        """Return a progress bar for long work. Unless it ``replaces_lines``, the caller also prints a line per step."""
        self._hide_bar()
        self._bar = ProgressBar(
            self.progress_stream, label, total, self.is_brief, lambda: self.is_terminal and self._is_within_line
        )
        return self._bar

    def progress_if_free(self, label: str, total: int) -> ProgressBar:
        """Return a progress bar, which stays invisible if another bar or an unfinished line is in its place."""
        if self.is_quiet or self._is_within_line or (self._bar is not None and self._bar.stream is not None):
            return ProgressBar(None, label, total, replaces_lines=False)
        return self.progress(label, total)

    def track(self, label: str, items: Collection[T]) -> Iterator[T]:
        """Yield the items while a progress bar counts them."""
        with self.progress_if_free(label, len(items)) as bar:
            for done, item in enumerate(items):
                bar.show(done)
                yield item

    def _print(self, text: str, colour: str) -> None:
        if self.is_quiet:
            return
        self._hide_bar()
        self._write(self._formatted(text, colour, self.has_colours) + "\n", at_once=self.is_terminal)

    def _formatted(
        self, text: str, colour: str, has_colours: bool, *, is_problem: bool = False, wraps: bool = False
    ) -> str:
        """Return a message as it is printed. The brief format labels a problem, also one that has only its marker."""
        text = printable(text)
        if not self.is_brief:
            return _painted(text, colour, has_colours)
        if text.startswith(("[ERR] ", "[WARNING] ", "Warning: ")):
            is_problem, colour = True, _RED if text.startswith("[ERR] ") else _YELLOW
        label = _LABELS[colour] if is_problem else ""
        text = _MARKER.sub("", text.strip("\n") if is_problem else text)
        if wraps:
            text = wrapped(label + text, self.width, self.program).removeprefix(label)
        return _painted(label, colour, has_colours) + text if is_problem else _painted(text, colour, has_colours)

    def _write(self, text: str, at_once: bool) -> None:
        """Write to standard output. A closed pipe or a full disk must not stop a reshard in the middle."""
        if text:
            self._is_within_line = not text.endswith("\n")
        try:
            self.out.write(text)
            if at_once:
                self.out.flush()
        except OSError as error:
            self.output_error = error
            discard(self.out)

    def _hide_bar(self) -> None:
        if self._bar is not None:
            self._bar.hide()


@attrs.define
class ProgressBar:
    """A line such as ``Moving slots  [#####-----]  120/500  slot 5972``, redrawn in place and removed at the end."""

    stream: TextIO | None
    label: str
    total: int
    replaces_lines: bool  # The format is the brief one, which has no line for each step.
    is_covered: Callable[[], bool] = bool  # An unfinished line is in the bar's place.
    _drawn_at_ms: int = -_REDRAW_EVERY_MS
    _is_visible: bool = False

    def __enter__(self) -> ProgressBar:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.hide()
        self.stream = None

    def show(self, done: int, note: str = "") -> None:
        """Show that ``done`` steps of ``total`` are finished. ``note`` names the present step."""
        now_ms = monotonic_ms()
        if self.stream is None or (now_ms - self._drawn_at_ms < _REDRAW_EVERY_MS and done < self.total):
            return
        if self.is_covered():
            return
        self._drawn_at_ms = now_ms
        columns = shutil.get_terminal_size().columns
        text = bar_text(printable_name(self.label), done, self.total, printable_name(note), columns - 1)
        self.stream.write(_CLEAR_LINE + text)
        self.stream.flush()
        self._is_visible = True

    def hide(self) -> None:
        """Remove the bar from the screen, so that other text can be printed there."""
        if self._is_visible and self.stream is not None:
            self.stream.write(_CLEAR_LINE)
            self.stream.flush()
            self._is_visible = False


def bar_text(label: str, done: int, total: int, note: str, columns: int) -> str:
    """Return the bar as text of at most ``columns`` characters. The note is left out first if there is no room."""
    share = min(done / total, 1.0) if total > 0 else 1.0
    width = max(min(30, columns - len(label) - 20), 0)
    room = columns - len(f"{label}  []  {total}/{total}  {note}")
    if note and _NARROW_BAR <= room < width:
        width = _NARROW_BAR  # One width for all notes, so that the bar does not jump.
    full = int(share * width)
    bar = f"  [{'#' * full}{'-' * (width - full)}]" if width >= 8 else ""
    text = f"{label}{bar}  {done}/{total}"
    if note and len(text) + 2 + len(note) <= columns:
        text += "  " + note
    return text[: max(columns, 0)]


def wrapped(text: str, columns: int, program: str = PROGRAM) -> str:
    """Break the lines of a message between words. A command that ends a long line gets its own, and is never broken."""
    programs = rf"{re.escape(program)}|(?:\S*/)?(?:{PROGRAM}|redis-cli|valkey-cli|hashslot|python\S*|pip|make)"
    lines = []
    for line in text.split("\n"):
        if len(line) <= columns:
            lines.append(line)
            continue
        found = re.search(rf"(?:^ *|(?<=:) )((?:{programs}) .*)", line)
        words = line[: found.start()] if found else line
        lines += textwrap.wrap(
            words, max(columns, _NARROWEST), subsequent_indent="  ", break_long_words=False, break_on_hyphens=False
        )
        lines += [f"    {found[1]}" if words else line] if found else []
    return "\n".join(lines)


def _painted(text: str, colour: str, has_colours: bool) -> str:
    return f"{colour}{text}{_RESET}" if colour and has_colours else text


def _program_to_type() -> str:
    """Return the command that runs the CLI: its name, or its path if it is not on the search path."""
    path = os.path.join(os.path.dirname(sys.executable), PROGRAM)
    found = shutil.which(PROGRAM)
    if not os.path.exists(path) or (found is not None and os.path.samefile(found, path)):
        return PROGRAM
    relative = os.path.relpath(path)
    return shell_command(path if relative.startswith(os.pardir) else relative)


def discard(stream: TextIO) -> None:
    """Send a stream that cannot be written to /dev/null. Otherwise Python's last flush fails, and it exits with 120."""
    with open(os.devnull, "w") as nowhere:
        os.dup2(nowhere.fileno(), stream.fileno())


def _is_terminal(stream: TextIO) -> bool:
    try:
        return os.isatty(stream.fileno())
    except (OSError, ValueError, AttributeError):
        return False
