"""The application's log records, as lines of a recording.

The page shows each with its instance and its virtual time.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Iterator
from typing import Any

from cluster.simulation.application.scheduling import caller
from cluster.simulation.world import World


@contextlib.contextmanager
def recorded_logs(world: World) -> Iterator[None]:
    """Give the records of ``logging`` to the world's recording, if it has one.

    A handler would change the application: ``basicConfig`` does nothing if the root logger has one.
    """
    make = logging.getLogRecordFactory()

    def make_and_note(*words: Any, **options: Any) -> logging.LogRecord:
        record, thread = make(*words, **options), caller()
        if world.recording is not None and thread is not None and record.name:
            world.scheduler.guarded(world.recording.note, thread.process.host.name, _text_of(record))
        return record

    if world.recording is not None:
        logging.setLogRecordFactory(make_and_note)
    try:
        yield
    finally:
        if logging.getLogRecordFactory() is make_and_note:  # The application's own factory outlasts the run.
            logging.setLogRecordFactory(make)


def _text_of(record: logging.LogRecord) -> str:
    try:
        message = record.getMessage()
    except Exception:  # Logging reports a wrong format itself, and raises nothing.
        message = "(a message that cannot be formatted)"
    error = record.exc_info[0] if record.exc_info else None
    return f"{record.levelname} {record.name}: {message}{f' ({error.__name__})' if error else ''}"
