"""A pika worker that runs one job, or one batch, at a time.

When it stops consuming or leaves `with connection`, pika rejects the prefetched messages and only
then cancels. A job that has raised returns last, when the channel closes.
"""

import signal
import threading

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.spec import Basic, BasicProperties

import jobs

IDLE_S = 0.5
# An exception from a signal handler could interrupt pika in the middle of a frame.
STOPPING = threading.Event()


def handle(channel: BlockingChannel, last_tag: int, batch: list[int]) -> None:
    multiple = len(batch) > 1
    try:
        jobs.run(*batch)
    except jobs.JobError:
        if jobs.FAULT == "nack":
            channel.basic_nack(last_tag, multiple=multiple)
        elif jobs.FAULT == "reject":
            channel.basic_reject(last_tag)
        else:
            raise
    else:
        channel.basic_ack(last_tag, multiple=multiple)


def on_message(
    channel: BlockingChannel, method: Basic.Deliver, properties: BasicProperties, _body: bytes
) -> None:
    handle(channel, method.delivery_tag, [int(properties.message_id)])
    if STOPPING.is_set():
        channel.stop_consuming()


def consume_batches(channel: BlockingChannel, size: int) -> None:
    batch: dict[int, int] = {}
    for method, properties, _ in channel.consume("jobs", inactivity_timeout=IDLE_S):
        if method:
            batch[method.delivery_tag] = int(properties.message_id)
        if batch and (len(batch) == size or not method):
            handle(channel, max(batch), list(batch.values()))
            batch.clear()
        if STOPPING.is_set():
            return


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: STOPPING.set())
    with pika.BlockingConnection(pika.URLParameters(jobs.URL)) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=jobs.SETTINGS["prefetch"])
        if size := jobs.SETTINGS["batch"]:
            consume_batches(channel, size)
        else:
            channel.basic_consume("jobs", on_message)
            while not STOPPING.is_set():
                connection.process_data_events(time_limit=IDLE_S)


if __name__ == "__main__":
    main()
