"""Runs a campaign in a process of its own, so that a crash of the interpreter loses neither the input nor the rest.

The child writes each batch of inputs into shared memory before the parser reads it. After a crash, the parent looks for
the input of that batch that crashes another child, and continues the campaign with other inputs.
"""

from __future__ import annotations

import gc
import marshal
import mmap
import multiprocessing
import resource
import signal
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Final

from tests.fuzz.campaign import Finding, Outcome, failure_of, limits, run
from tests.fuzz.mutation import shortened
from tests.fuzz.target import Target

PATIENCE_S: Final = 600
"""The time after which a child without a report is killed: a function in C does not end."""
ENDLESS_S: Final = 30
"""The CPU time after which a child with a single input ends."""
CRASHES_MAX: Final = 10
_BATCH_BYTES: Final = 16 << 20
_FORK: Final = multiprocessing.get_context("fork")


def run_apart(
    target: Target,
    seed: str,
    *,
    inputs: int | None = None,
    seconds: float = float("inf"),
    compared_every: int = 1,
    tried: mmap.mmap | None = None,
    on_report: Callable[[Outcome], None] = lambda outcome: None,
) -> Outcome:
    """Do the work of :func:`run` in a child process. A crash is a finding, too."""
    total = Outcome()
    for crashes in range(CRASHES_MAX):
        batch = mmap.mmap(-1, _BATCH_BYTES)
        receiver, sender = _FORK.Pipe(duplex=False)
        options = {
            "inputs": None if inputs is None else inputs - total.inputs,
            "seconds": seconds - total.seconds,
            "compared_every": compared_every,
            "tried": tried,
        }
        child = _FORK.Process(
            target=_work, args=(target, f"{seed}+{crashes}" if crashes else seed, options, batch, sender)
        )
        child.start()
        sender.close()
        before = total
        while (outcome := _next_outcome(receiver, child)) is not None:
            total = before.with_next(outcome)
            on_report(total)
        child.join()
        if not child.exitcode:
            return total
        if child.exitcode > 0:
            raise RuntimeError("the campaign itself has failed")
        total = total.with_next(Outcome(findings=[_crash(target, marshal.loads(batch), child.exitcode)]))
        on_report(total)
    return total


def _work(target: Target, seed: str, options: dict[str, object], batch: mmap.mmap, sender: Connection) -> None:
    """Run a campaign in the child."""

    def keep(inputs: list[bytes]) -> None:
        batch.seek(0)
        batch.write(marshal.dumps(inputs))

    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C ends the parent, which then ends this process.
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    gc.set_threshold(20_000)  # Fewer collections take less time.
    sender.send(run(target, seed, **options, on_batch=keep, on_report=sender.send))


def _next_outcome(receiver: Connection, child: multiprocessing.context.ForkProcess) -> Outcome | None:
    """Return the child's next report, or None after its last one."""
    if not receiver.poll(PATIENCE_S):
        child.kill()
    try:
        outcome: Outcome = receiver.recv()
    except EOFError:
        return None
    return outcome


def _crash(target: Target, batch: list[bytes], exit_code: int) -> Finding:
    """Return the finding for a batch that has ended the child: its shortest input that does so alone."""
    for data in batch:
        if alone := _exit_code(target, data):
            if alone != -signal.SIGXCPU:  # To shorten an input without an end would take hours.
                data = shortened(data, lambda rest: _exit_code(target, rest) == alone)
            return Finding(target.name, f"the process ends with {_name(alone)}", data)
    failure = f"the process ends with {_name(exit_code)}, but not after a single input of the last batch"
    return Finding(target.name, failure, b"".join(batch))


def _exit_code(target: Target, data: bytes) -> int | None:
    """Try an input in a process of its own, and return how the process ends."""

    def work() -> None:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        resource.setrlimit(resource.RLIMIT_CPU, (ENDLESS_S, resource.RLIM_INFINITY))
        with limits():
            failure_of(target, data)

    child = _FORK.Process(target=work, daemon=True)
    child.start()
    child.join()
    return child.exitcode


def _name(exit_code: int) -> str:
    return signal.Signals(-exit_code).name if exit_code < 0 else f"status {exit_code}"
