"""A Celery worker with late acks and two processes.

Celery acknowledges a task that raises, so a task has to ask for its requeue. At a deploy, Celery
cancels, acknowledges the running tasks, and closes the channel with the reply code 0.
"""

import os

from celery import Celery
from celery.exceptions import Reject

import jobs

PROCESSES = 2

app = Celery("celery_worker", broker=jobs.URL)
app.conf.update(
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    task_default_queue="jobs",
    task_default_queue_type="quorum",
    # Celery's delayed delivery for quorum queues needs a topic exchange.
    task_default_exchange_type="topic",
    broker_transport_options={"confirm_publish": True},
    worker_prefetch_multiplier=jobs.SETTINGS["prefetch"] // PROCESSES,
)


def run(job: int) -> None:
    try:
        jobs.run(job)
    except jobs.JobError as error:
        raise Reject(error, requeue=True) from error


app.task(run, name="job")

if __name__ == "__main__":
    # Workers of one machine need names of their own.
    app.worker_main(["worker", f"--concurrency={PROCESSES}", f"--hostname={os.getpid()}@%h"])
