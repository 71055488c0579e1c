"""Celery and RQ for `checks.job_queues`: their settings, their producers and, as a program, their workers.

A job has a number. Its only work is to append a line to a local file, the journal, which no fault of a server touches.
A producer stores a receipt in one transaction with each job. The receipt shows whether the servers keep that write.
"""

from __future__ import annotations

import json
import os
import sys
import time
from typing import Any, Final

import celery
import kombu.exceptions
import kombu.transport.redis
import redis
import rq
from redis.backoff import ConstantBackoff
from redis.retry import Retry

RETRY_PAUSE: Final = 0.1
SOCKET_TIMEOUT: Final = 10
VISIBILITY_TIMEOUT: Final = 5
RECEIPTS: Final = "receipts"
ERRORS: Final = (redis.RedisError, kombu.exceptions.OperationalError)
"""The errors with which the libraries refuse a job."""


def note(journal: str, number: int, is_redelivered: bool) -> None:
    """Append the start of a job to the journal."""
    with open(journal, "a") as file:
        file.write(f"{number} {time.time()} {int(is_redelivered)}\n")


class _ChannelWithReceipts(kombu.transport.redis.Channel):
    """The producer's channel. It adds the receipt to kombu's LPUSH."""

    def _put(self, queue: str, message: dict[str, Any], **_: Any) -> None:
        with self.conn_or_acquire() as client, client.pipeline() as transaction:
            transaction.lpush(queue, json.dumps(message)).sadd(RECEIPTS, message["headers"]["id"]).execute()


class TransportWithReceipts(kombu.transport.redis.Transport):
    """The producer's transport. The workers use kombu's own."""

    Channel = _ChannelWithReceipts


class CeleryQueue:
    """A queue of Celery with late acknowledgements.

    With ``sentinels``, its workers ask those ports for the master. They then take remote commands, as by default, and
    repeat no request.
    """

    redelivery_seconds = 4 * VISIBILITY_TIMEOUT
    """The time in which the library delivers a job again that a worker has taken and not begun."""

    def __init__(self, port: int, *sentinels: int) -> None:
        self.client = redis.Redis("127.0.0.1", port)
        self._app = celery.Celery(broker=f"redis://127.0.0.1:{port}/0")
        self._app.conf.update(
            broker_read_url=";".join(f"sentinel://127.0.0.1:{each}/0" for each in sentinels) or None,
            task_acks_late=True,
            task_ignore_result=True,
            task_publish_retry=False,  # The producer repeats a job itself. kombu's retry can use a closed channel.
            worker_prefetch_multiplier=1,
            worker_enable_remote_control=bool(sentinels),
            broker_connection_max_retries=None,
            broker_channel_error_retry=True,
            broker_transport_options={
                "master_name": "mymaster",
                "socket_timeout": SOCKET_TIMEOUT,
                # With this, redis-py repeats a command once after a closed connection. A subscriber can then hang.
                "retry_on_timeout": not sentinels,
                "visibility_timeout": VISIBILITY_TIMEOUT,
                "unacked_restore_interval": 1,
                "unacked_restore_throttle": 1,
                "unacked_mutex_expire": VISIBILITY_TIMEOUT,
            },
        )
        self._connection: Any = None

    def enqueue(self, journal: str, number: int) -> None:
        """Add a job. Raises one of `ERRORS`."""
        if self._connection is None:
            self._connection = self._app.connection_for_write(transport=TransportWithReceipts)
        try:
            self._app.send_task("job", (journal, number), task_id=str(number), connection=self._connection)
        except ERRORS:
            self._connection = None  # HAProxy keeps a connection to a master that became a replica.
            raise

    def work(self) -> None:
        """Run jobs in this process."""

        def job(task: Any, journal: str, number: int) -> None:
            note(journal, number, bool(task.request.delivery_info.get("redelivered")))

        self._app.task(job, name="job", bind=True)
        quiet = ["--without-gossip", "--without-mingle", "--without-heartbeat"]
        self._app.worker_main(["worker", "--pool", "solo", "--concurrency", "1", "-n", str(os.getpid()), *quiet])

    def held(self) -> set[int]:
        """Return the jobs that are in the queue or wait for an acknowledgement."""
        transaction = self.client.pipeline()
        transaction.lrange("celery", 0, -1)
        transaction.hvals("unacked")
        queued, taken = transaction.execute()
        messages = [*map(json.loads, queued), *(json.loads(each)[0] for each in taken)]
        return {int(message["headers"]["id"]) for message in messages}


def rq_job(journal: str, number: int) -> None:
    """Run a job of RQ."""
    note(journal, number, rq.get_current_job().retries_left < RqQueue.RETRIES)


class _WorkerWithoutCommands(rq.SimpleWorker):  # type: ignore[misc]
    """A worker that forks for no job, and takes no remote commands."""

    def subscribe(self) -> None:
        """Start no thread for commands. With redis-py 8.2, a worker that quits would wait for that thread."""


class RqQueue:
    """A queue of RQ whose connections repeat a command that gets no reply."""

    RETRIES: Final = 10
    redelivery_seconds = 80
    """RQ leaves a job in its intermediate queue for a minute. No setting changes that."""

    def __init__(self, port: int) -> None:
        retry = Retry(ConstantBackoff(RETRY_PAUSE), 600)
        self.client = redis.Redis("127.0.0.1", port, db=1, retry=retry, socket_timeout=SOCKET_TIMEOUT)
        self._queue = rq.Queue(connection=self.client)

    def enqueue(self, journal: str, number: int) -> None:
        """Add a job. Raises one of `ERRORS`."""
        options = {"job_id": str(number), "retry": rq.Retry(max=self.RETRIES), "result_ttl": 0, "job_timeout": 5}
        try:
            with self.client.pipeline() as transaction:
                self._queue.enqueue(f"{__name__}.rq_job", journal, number, pipeline=transaction, **options)
                transaction.sadd(RECEIPTS, number)
                transaction.execute()
        except redis.ResponseError:
            self.client.connection_pool.disconnect()  # HAProxy keeps a connection to a master that became a replica.
            raise

    def work(self) -> None:
        """Run jobs in this process. A short `worker_ttl` wakes an idle worker for its maintenance."""
        worker = _WorkerWithoutCommands([self._queue], connection=self.client, maintenance_interval=5, worker_ttl=20)
        worker.work(logging_level="WARNING")

    def held(self) -> set[int]:
        """Return the jobs that are in the queue, in the intermediate queue, or registered as started or failed."""
        queue, transaction = self._queue, self.client.pipeline()
        for key in (queue.key, queue.intermediate_queue_key):
            transaction.lrange(key, 0, -1)
        for registry in (queue.started_job_registry, queue.failed_job_registry):
            transaction.zrange(registry.key, 0, -1)
        return {int(entry.partition(b":")[0]) for entries in transaction.execute() for entry in entries}


Queue = CeleryQueue | RqQueue
LIBRARIES: Final[dict[str, type[Queue]]] = {"celery": CeleryQueue, "rq": RqQueue}

if __name__ == "__main__":
    LIBRARIES[sys.argv[1]](*map(int, sys.argv[2:])).work()
