"""A pika publisher and worker that run until standard input ends, and never reconnect.

Usage: pika_traffic.py QUEUE PUBLISHER_URL WORKER_URL

It prints `running` once the worker has a backlog. It fails if a channel closes, a consumer is
cancelled, a publish is not confirmed, or a confirmed message is missing or out of order.
"""

import sys
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field

import pika
from pika.adapters.blocking_connection import BlockingChannel

BACKLOG = 300
# So many messages are published after standard input has ended.
AFTERWARDS = 100
PUBLISH_PAUSE_S = 0.004
JOB_S = 0.005
# The worker slows down to this while its backlog is small, so that it keeps one.
SLOW_JOB_S = 0.05
PATIENCE_S = 60


@dataclass
class Traffic:
    queue: str
    published: int = 0
    has_backlog: threading.Event = field(default_factory=threading.Event)
    is_stopping: threading.Event = field(default_factory=threading.Event)


def declare(channel: BlockingChannel, queue: str) -> None:
    channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "classic"})


def publish(traffic: Traffic, url: str) -> int:
    """Returns the number of confirmed messages."""
    try:
        with pika.BlockingConnection(pika.URLParameters(url)) as connection:
            channel = connection.channel()
            declare(channel, traffic.queue)
            channel.queue_bind(traffic.queue, "amq.direct")
            channel.confirm_delivery()
            number, left = 0, AFTERWARDS
            while left > 0:
                properties = pika.BasicProperties(delivery_mode=2, message_id=str(number))
                body = str(number).encode()
                channel.basic_publish("amq.direct", traffic.queue, body, properties, mandatory=True)
                number += 1
                traffic.published = number
                if number % 50 == 0:
                    declare(channel, traffic.queue)
                if number >= BACKLOG:
                    traffic.has_backlog.set()
                    time.sleep(PUBLISH_PAUSE_S)
                if traffic.is_stopping.is_set():
                    left -= 1
            return number
    finally:
        traffic.has_backlog.set()


def work(traffic: Traffic, url: str, confirmed: Future[int]) -> int:
    """Returns the number of repeated deliveries."""
    traffic.has_backlog.wait()
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=20)
        expected, repeated, last_at = 0, 0, time.monotonic()
        for method, properties, body in channel.consume(traffic.queue, inactivity_timeout=0.1):
            if method is not None:
                number, last_at = int(body), time.monotonic()
                assert properties.message_id == str(number), f"{number} has {properties}"
                assert number <= expected, f"got {number} before {expected}"
                if number == expected:
                    expected += 1
                    if number == 0:
                        print("running", flush=True)
                else:
                    assert method.redelivered, f"{number} came again without its flag"
                    repeated += 1
                if not traffic.is_stopping.is_set():
                    time.sleep(JOB_S if traffic.published - expected > BACKLOG else SLOW_JOB_S)
                channel.basic_ack(method.delivery_tag)
            elif confirmed.done() and confirmed.result() == expected:
                return repeated
            assert time.monotonic() - last_at < PATIENCE_S, f"{expected} has not arrived"
    raise AssertionError("the broker has cancelled the consumer")


def main() -> None:
    queue, publisher_url, worker_url = sys.argv[1:]
    traffic = Traffic(queue)

    def stop_at_end_of_input() -> None:
        with open(sys.stdin.fileno(), "rb", buffering=0, closefd=False) as unbuffered:
            unbuffered.read()
        traffic.is_stopping.set()

    threading.Thread(target=stop_at_end_of_input, daemon=True).start()
    with ThreadPoolExecutor() as pool:
        confirmed = pool.submit(publish, traffic, publisher_url)
        try:
            repeated = work(traffic, worker_url, confirmed)
        finally:
            traffic.is_stopping.set()
    print(f"{confirmed.result()} confirmed and received, {repeated} repeated")


if __name__ == "__main__":
    main()
