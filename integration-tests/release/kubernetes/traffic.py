"""A publisher with confirms and a consumer, which reconnect as an application would."""

import contextlib
import itertools
import threading

import pika

from single_node import until

# Enough for every replica group to have some. The backlogs are read only at the end.
WORKED = [f"work.{number}" for number in range(8)]
BACKLOGS = [f"backlog.{number}" for number in range(8)]
PAUSE_S = 0.01


class Traffic:
    def __init__(self, host, password):
        credentials = pika.PlainCredentials("user", password)
        self.parameters = pika.ConnectionParameters(
            host, credentials=credentials, heartbeat=5, socket_timeout=2
        )
        self.numbers = itertools.count()
        self.confirmed = {queue: [] for queue in WORKED + BACKLOGS}
        self.received = set()
        self.consumed = WORKED
        self.stop_publishing = threading.Event()
        with self.connect() as connection:
            channel = connection.channel()
            for queue in self.confirmed:
                channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum"})
        self.publisher = self.repeat(self.publish, self.stop_publishing)
        self.repeat(self.consume, threading.Event())

    def connect(self):
        return pika.BlockingConnection(self.parameters)

    def repeat(self, work, stop):
        def reconnect():
            while not stop.wait(0.1):
                failures = (
                    pika.exceptions.AMQPError,
                    pika.adapters.utils.connection_workflow.AMQPConnectorException,
                    OSError,
                )
                with contextlib.suppress(*failures), self.connect() as connection:
                    work(connection.channel())

        thread = threading.Thread(target=reconnect, daemon=True)
        thread.start()
        return thread

    def publish(self, channel):
        channel.confirm_delivery()
        queues = list(self.confirmed)
        while not self.stop_publishing.wait(PAUSE_S):
            number = next(self.numbers)
            queue = queues[number % len(queues)]
            channel.basic_publish("", queue, str(number), pika.BasicProperties(delivery_mode=2))
            self.confirmed[queue].append(number)

    def consume(self, channel):
        def receive(channel, method, _, body):
            self.received.add(int(body))
            channel.basic_ack(method.delivery_tag)

        channel.basic_qos(prefetch_count=100)
        queues = self.consumed
        for queue in queues:
            channel.basic_consume(queue, receive)
        while self.consumed is queues:
            channel.connection.process_data_events(time_limit=0.2)

    def expect_progress(self):
        """Waits until every queue has confirmed a new message, and the consumer has caught up."""
        before = {queue: len(numbers) for queue, numbers in self.confirmed.items()}
        until(
            "every queue confirms",
            lambda: all(len(self.confirmed[queue]) > count for queue, count in before.items()),
        )
        self.expect_received(WORKED)

    def expect_received(self, queues):
        wanted = {number for queue in queues for number in list(self.confirmed[queue])}
        until("every confirmed message is delivered", lambda: wanted <= self.received)
        return len(wanted)

    def finish(self):
        """Reads the backlogs too, and returns the number of confirmed messages."""
        self.stop_publishing.set()
        until("the publisher has its last confirm", lambda: not self.publisher.is_alive())
        self.consumed = WORKED + BACKLOGS
        return self.expect_received(self.consumed)
