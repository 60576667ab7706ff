"""The two ends of a link, and the broker that runs it."""

import contextlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import ProxyHandler, build_opener

import pika
from pika.adapters.blocking_connection import BlockingChannel

from brokers import Node, new_broker, sluicectl, wait_until


@dataclass
class End:
    """A broker's virtual host as one end of a link."""

    node: Callable[[], Node]
    vhost: str
    is_local: bool

    def uri(self) -> str:
        return f"amqp:///{self.vhost}" if self.is_local else self.node().link_uri(self.vhost)

    @contextlib.contextmanager
    def channel(self) -> Iterator[BlockingChannel]:
        with self.node().connect(self.vhost) as connection:
            yield connection.channel()

    def declare(self, queue: str, arguments: Any = None, exchange: str = "", key: str = "") -> None:
        with self.channel() as channel:
            channel.queue_declare(queue, durable=True, arguments=arguments)
            if exchange:
                channel.exchange_declare(exchange, "topic", durable=True)
                channel.queue_bind(queue, exchange, key or "#")

    def publish(self, key: str, numbers: Iterable[int], exchange: str = "", size: int = 0) -> None:
        with self.channel() as channel:
            channel.confirm_delivery()
            for number in numbers:
                body = str(number).encode().ljust(size)
                channel.basic_publish(exchange, key, body, pika.BasicProperties(delivery_mode=2))

    @contextlib.contextmanager
    def full(self, queue: str) -> Iterator[None]:
        """Makes a queue refuse all messages but one."""
        keys = {"max-length": 1, "overflow": "reject-publish"}
        policy = f"policies/{self.vhost}/full"
        self.node().api("PUT", policy, {"pattern": f"^{queue}$", "definition": keys})
        yield
        self.node().api("DELETE", policy)

    def close_links(self) -> None:
        """Closes the connection of a link from another broker, once there is one."""
        node = self.node()

        def close() -> bool:
            for connection in node.api("GET", f"vhosts/{self.vhost}/connections"):
                title = connection.get("client_properties", {}).get("connection_name", "")
                if title.startswith(("Shovel", "Federation")):
                    # The list of connections can be several seconds old.
                    with contextlib.suppress(HTTPError):
                        node.api("DELETE", f"connections/{quote(connection['name'], safe='')}")
                        return True
            return False

        wait_until("a link is connected", close)

    def queues(self) -> dict[str, Any]:
        return {queue["name"]: queue for queue in self.node().api("GET", f"queues/{self.vhost}")}

    def has_consumer(self) -> bool:
        return bool(self.node().api("GET", f"consumers/{self.vhost}"))

    def length(self, queue: str) -> int:
        return self.node().ready(self.vhost, [queue]).get(queue, 0)

    def receive(self, queue: str, wanted: Iterable[int]) -> list[int]:
        """Consumes until all these numbers have arrived. Returns all that have, in order."""
        missing, received = set(wanted), []
        with self.channel() as channel:
            channel.basic_qos(prefetch_count=10)
            for method, _, body in channel.consume(queue, inactivity_timeout=90):
                assert method, f"{len(missing)} messages are missing, such as {min(missing)}"
                channel.basic_ack(method.delivery_tag)
                received.append(int(body))
                missing.discard(received[-1])
                if not missing:
                    break
        return received


class Brokers:
    """The SluiceMQ that runs the links, and the other broker."""

    def __init__(self, other: Node, vhost: str, directory: Path) -> None:
        self.vhost, self.directory = vhost, directory
        self.running = contextlib.ExitStack()
        self.restart()
        self.own.api("PUT", f"vhosts/{vhost}", {})
        everything = dict.fromkeys(("configure", "write", "read"), ".*")
        self.own.api("PUT", f"permissions/{vhost}/guest", everything)
        self.local = End(lambda: self.own, vhost, is_local=True)
        self.remote = End(lambda: other, vhost, is_local=False)

    def restart(self, home: str = "own") -> None:
        """Kills the node and starts it again."""
        self.running.close()
        [self.own] = self.running.enter_context(new_broker(self.directory / home, 1))

    def shovel(self, source: End, destination: End, **keys: Any) -> None:
        value = {"src-uri": source.uri(), "dest-uri": destination.uri(), "reconnect-delay": 1}
        value |= {key.replace("_", "-"): keys[key] for key in keys}
        self.own.api("PUT", f"parameters/shovel/{self.vhost}/link", {"value": value})

    def status(self) -> dict[str, Any]:
        return next(iter(self.own.api("GET", f"shovels/{self.vhost}")), {})

    def wait_until_running(self) -> None:
        wait_until("the shovel runs", lambda: self.status().get("state") == "running")

    def wait_until_held(self) -> None:
        """Waits until the shovel's destination has refused a message, or the shovel has paused."""

        def is_held() -> bool:
            status = self.status()
            return bool(status.get("paused") or status.get("reason"))

        wait_until("the shovel is held back", is_held)

    def control(self, action: str) -> None:
        sluicectl(self.own, "shovel", action, "link", "--vhost", self.vhost)

    def federate(self, pattern: str, **keys: Any) -> None:
        value = {"uri": self.remote.uri(), "reconnect-delay": 1}
        value |= {key.replace("_", "-"): keys[key] for key in keys}
        self.own.api("PUT", f"parameters/federation-upstream/{self.vhost}/other", {"value": value})
        policy = {"pattern": pattern, "definition": {"federation-upstream": "other"}}
        self.own.api("PUT", f"policies/{self.vhost}/federated", policy)
        self.wait_until_federated()

    def federation_state(self) -> str | None:
        links = self.own.api("GET", f"federation-links/{self.vhost}")
        return links[0]["status"] if links else None

    def wait_until_federated(self) -> None:
        wait_until("the federation link runs", lambda: self.federation_state() == "running")

    def metric(self, name: str) -> float:
        with build_opener(ProxyHandler({})).open(self.own.metrics, timeout=30) as answer:
            lines = answer.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(name))

    def problems(self) -> str:
        return str(self.own.api("GET", "problems"))
