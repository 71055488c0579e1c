"""A Celery application whose broker and results use the Sentinels in SENTINEL_URL. They need no password."""

from __future__ import annotations

import os

from celery import Celery

_OPTIONS = {"master_name": "mymaster", "socket_timeout": 2, "socket_connect_timeout": 2}


def _double(number: int) -> int:
    return 2 * number


def make_app(url: str) -> Celery:
    """Return the application with its one task, ``double``."""
    app = Celery("doubling", broker=url, backend=url, set_as_current=False)
    app.conf.update(
        broker_transport_options={**_OPTIONS, "health_check_interval": 1},
        result_backend_transport_options=_OPTIONS,
        redis_socket_timeout=2,
        redis_socket_connect_timeout=2,
    )
    app.task(name="double", shared=False)(_double)
    return app


if __name__ == "__main__":
    make_app(os.environ["SENTINEL_URL"]).worker_main(
        ["worker", "--pool=threads", "--concurrency=1", "--without-mingle", "--without-gossip", "--loglevel=INFO"]
    )
