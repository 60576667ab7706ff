"""An application with retry, delay and dead-letter queues, which records every delivery."""

import contextlib
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

import pika
from pika.adapters.blocking_connection import BlockingChannel

from brokers import Node

WORKED_QUEUES = ["orders", "work"]
CONSUMED_QUEUES = [*WORKED_QUEUES, "audit", "parked", "urgent"]
WAITING_QUEUES = ["orders.retry", "later"]
# These headers describe the deliveries within one broker.
DELIVERY_HEADERS = ("x-delivery-count", "x-acquired-count", "x-death-")
DEATH_FIELDS = ("queue", "reason", "count", "exchange", "routing-keys")


@dataclass
class Kind:
    """A kind of message. `path` has the queues from which consumers must receive it."""

    exchange: str
    key: str
    path: list[str]
    headers: dict[str, Any] = field(default_factory=dict)
    expires: bool = False


KINDS = {
    "order": Kind("shop", "order.paid", ["orders"]),
    "retried": Kind("shop", "order.created", ["orders", "orders"], {"fails": True}),
    "postponed": Kind("retry", "order.shipped", ["orders"]),
    "copied": Kind("app", "invoice", ["audit", "work"], {"CC": ["audit"]}),
    "rejected": Kind("app", "invoice", ["parked", "work"], {"fails": True}),
    "delayed": Kind("delay", "invoice", ["work"], expires=True),
    "urgent": Kind("", "urgent", ["urgent"], {"nested": {"list": [1, "é"]}}),
}


def declare(channel: BlockingChannel, ttl_ms: int) -> None:
    """Declares the topology. No queue has a dead-letter routing key."""
    exchanges = {"shop": "topic", "retry": "fanout", "delay": "fanout"}
    for exchange, kind in (exchanges | {"app": "direct", "dlx": "direct"}).items():
        channel.exchange_declare(exchange, kind, durable=True)
    dead_letters = "x-dead-letter-exchange"
    for queue, exchange, key, arguments in [
        ("orders", "shop", "order.*", {"x-queue-type": "quorum", dead_letters: "retry"}),
        ("orders.retry", "retry", "", {"x-message-ttl": ttl_ms, dead_letters: "shop"}),
        ("work", "app", "invoice", {dead_letters: "dlx"}),
        ("audit", "app", "audit", {"x-queue-mode": "lazy"}),
        ("parked", "dlx", "invoice", {}),
        ("later", "delay", "", {dead_letters: "app"}),
        ("urgent", "app", "urgent", {"x-max-priority": 5}),
    ]:
        channel.queue_declare(queue, durable=True, arguments=arguments)
        channel.queue_bind(queue, exchange, key)


def publish_round(channel: BlockingChannel, number: int, ttl_ms: int) -> None:
    """Publishes one message of each kind."""
    for name, kind in KINDS.items():
        properties = pika.BasicProperties(
            message_id=f"{name} {number}",
            correlation_id=str(number),
            content_type="text/plain",
            delivery_mode=2,
            priority=number % 5,
            timestamp=1_700_000_000 + number,
            expiration=str(ttl_ms) if kind.expires else None,
            headers=kind.headers or None,
        )
        body = f"{name} {number};".encode() * (1 + number % 50)
        channel.basic_publish(kind.exchange, kind.key, body, properties, mandatory=True)


class Journal:
    """What the consumers have received, by message id."""

    def __init__(self) -> None:
        self.deliveries: dict[str, list[dict[str, Any]]] = defaultdict(list)
        self.count = 0
        self.lock = threading.Lock()

    def add(self, queue: str, method: Any, properties: pika.BasicProperties, body: bytes) -> None:
        headers = {
            name: value
            for name, value in (properties.headers or {}).items()
            if not name.startswith(DELIVERY_HEADERS)
        }
        deaths = [[death[name] for name in DEATH_FIELDS] for death in headers.pop("x-death", [])]
        delivery = vars(properties) | {"headers": headers, "deaths": deaths, "body": body}
        delivery |= {"queue": queue, "exchange": method.exchange, "key": method.routing_key}
        with self.lock:
            own = self.deliveries[properties.message_id]
            own.append(delivery)
            own.sort(key=lambda entry: (entry["queue"], len(entry["deaths"])))
            self.count += 1


@contextlib.contextmanager
def repeating(step: Callable[[], None]) -> Iterator[None]:
    """Repeats `step` in a thread while the block runs."""
    is_stopped = threading.Event()

    def repeat() -> None:
        while not is_stopped.is_set():
            step()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            is_stopped.set()
            running.result()


@contextlib.contextmanager
def worker(node: Node, vhost: str, queues: list[str], journal: Journal) -> Iterator[None]:
    """Consumes while the block runs. It rejects a message that fails, the first time."""
    with node.connect(vhost) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=10)

        def receive(_: BlockingChannel, method: Any, properties: Any, body: bytes) -> None:
            journal.add(method.consumer_tag, method, properties, body)
            headers = properties.headers or {}
            if headers.get("fails") and "x-death" not in headers:
                channel.basic_reject(method.delivery_tag, requeue=False)
            else:
                channel.basic_ack(method.delivery_tag)

        for queue in queues:
            channel.basic_consume(queue, receive, consumer_tag=queue)
        with repeating(lambda: connection.process_data_events(0.05)):
            yield


class Traffic:
    """Publishes the same messages to several virtual hosts."""

    def __init__(self, ttl_ms: int) -> None:
        self.ttl_ms = ttl_ms
        self.rounds = 0

    @contextlib.contextmanager
    def to(self, *places: tuple[Node, str]) -> Iterator[None]:
        """Publishes with confirms while the block runs, up to 20 rounds a second."""
        with contextlib.ExitStack() as stack:
            connections = [stack.enter_context(node.connect(vhost)) for node, vhost in places]
            channels = [connection.channel() for connection in connections]
            for channel in channels:
                channel.confirm_delivery()

            def publish() -> None:
                for channel in channels:
                    publish_round(channel, self.rounds, self.ttl_ms)
                self.rounds += 1
                connections[0].sleep(0.05)

            with repeating(publish):
                yield
