"""What clients can do. Each action waits for its results, so no two of them race."""

import collections
import dataclasses
import functools
import secrets
from collections.abc import Callable

from pika import spec

from client import Client, Delivery, Method
from observer import Observer
from topology import Step, Topology

# The position of each client's node in a cluster. `end` empties the queues after the program.
NODES = {"a": 0, "b": 1, "c": 2, "tx": 1, "plain": 2, "end": 1}
MODES = {"tx": spec.Tx.Select(), "plain": None, "end": None}
# RabbitMQ pauses a consumer that has 200 deliveries on their way, which a longer burst would show.
BURST = 100
REQUEUES = ("nack", "reject", "recover")
# With these settings, the number of ready messages does not tell how full a queue is.
UNCOUNTED_LOAD = ("max-length-bytes", "delayed-retry-min", "dead-letter-strategy")


Ends = list[tuple[str, Delivery]]


@dataclasses.dataclass
class Action:
    """What the rules for differences need to know of an action."""

    client: str
    kind: str
    details: str
    # The deliveries that it has ended, each with the answer, or with "close".
    ends: Ends
    topology: Topology
    # The queues' numbers of ready messages and of consumers, when they were last counted before it.
    queues: dict[str, list[int]]
    # For each queue, the unsettled deliveries of gets and of cancelled consumers.
    former_consumers: collections.Counter[str]
    # The size of the largest message so far, with its properties.
    largest_bytes: int

    def detail(self, name: str, default: str = "") -> str:
        named = (word.partition("=") for word in self.details.split())
        return next((value for key, _, value in named if key == name), default)


class Actions:
    def __init__(self, observer: Observer) -> None:
        self.observer, self.target = observer, observer.target
        self.vhost = f"generated-{secrets.token_hex(6)}"
        self.topology = Topology({}, {})
        self.history: list[Action] = []
        self.clients = {name: self.new_client(name) for name in NODES}
        self._uncommitted: Ends = []
        self._consumers = 0

    def new_client(self, reports_as: str) -> Client:
        return Client(functools.partial(self.observer.report, reports_as))

    async def client(self, name: str) -> Client:
        """Returns the client with an open channel."""
        client, ports = self.clients[name], self.target.amqp_ports
        if not client.is_connected:
            await client.connect(ports[NODES[name] % len(ports)], self.vhost)
        if not client.is_open:
            if name == "tx":
                self._uncommitted = []
            await client.open(MODES.get(name, spec.Confirm.Select()))
        return client

    def find(self, step: Step, is_fit: Callable[[Client], object]) -> str | None:
        """Returns the step's client if the step can act on it, or else another one."""
        return next((n for n in (step["client"], *NODES) if is_fit(self.clients[n])), None)

    async def settle(
        self,
        name: str,
        kind: str,
        text: str = "",
        ends: Ends | None = None,
        is_complete: Callable[[], bool] | None = None,
    ) -> None:
        def is_busy() -> bool:
            return any(client.unconfirmed for client in self.clients.values())

        self.add_action(name, kind, text, [] if ends is None else ends)
        await self.observer.settle(f"{name}: {kind} {text}".strip(), is_busy, is_complete)

    def add_action(self, name: str, kind: str, text: str, ends: Ends) -> None:
        clients = self.clients.values()
        running = {client.consumer["tag"] for client in clients if client.consumer}
        held = [delivery for client in clients for delivery in client.held]
        held += (delivery for _, delivery in self._uncommitted)
        former = collections.Counter(each.queue for each in held if each.consumer not in running)
        largest = max(client.largest_bytes for client in clients)
        queues = dict(self.observer.queues)
        self.history.append(Action(name, kind, text, ends, self.topology, queues, former, largest))

    async def request(self, name: str, method: Method, *fields: str) -> Method:
        reply = await (await self.client(name)).call(method)
        if reply and fields:
            self.observer.report(name, "reply", {field: getattr(reply, field) for field in fields})
        return reply

    async def _reach_queues(self, client: Client, deliveries: list[Delivery]) -> None:
        """Follows answers, which have no reply, with a request that takes the same way."""
        for queue in sorted({each.queue for each in deliveries} & self.observer.queues.keys()):
            if client.is_open:
                await client.call(spec.Queue.Declare(queue=queue, passive=True))

    async def settle_request(self, step: Step, held: list[Delivery]) -> None:
        """Ends a request. If it was refused, its channel has ended with the deliveries `held`."""
        name = step.get("client", "a")
        lost = [] if self.clients[name].is_open else ended("close", held)
        await self.settle(name, step["do"], details(step), lost)

    async def request_and_settle(self, step: Step, method: Method, *fields: str) -> None:
        name = step.get("client", "a")
        held = list(self.clients[name].held)
        await self.request(name, method, *fields)
        await self.settle_request(step, held)

    def burst(self) -> int:
        """Returns how many messages can be published at once with a certain result."""
        queues = self.observer.queues
        is_moving = self.observer.has_timers or any(c.consumer for c in self.clients.values())
        bursts = [BURST if is_moving else 30 * BURST]
        for queue, (ready, _) in queues.items():
            # RabbitMQ's quorum queues go on accepting until they have told the publisher.
            if "." not in queue and self.topology.quorum_overflow(queue) == "reject-publish":
                settings = self.topology.settings(queue)
                is_known = settings.keys().isdisjoint(UNCOUNTED_LOAD)
                bursts.append(max(settings["max-length"] - ready, 1) if is_known else 1)
        return min(bursts)

    async def start_consumer(self, client: Client, step: Step) -> None:
        self._consumers += 1
        tag, auto_ack = f"consumer-{self._consumers}", step.get("auto_ack", False)
        client.consumer = step | {"tag": tag}
        client.sources[tag] = step["queue"], auto_ack
        # With automatic acks, a prefetch would make a quorum queue of RabbitMQ pause at any moment.
        await client.call(spec.Basic.Qos(prefetch_count=0 if auto_ack else step["prefetch"]))
        arguments = {"x-priority": step["priority"]} if "priority" in step else None
        flags = {"no_ack": auto_ack, "exclusive": step.get("exclusive", False)}
        await client.call(spec.Basic.Consume(0, step["queue"], tag, arguments=arguments, **flags))

    async def subscribe(self, name: str, step: Step) -> None:
        client = await self.client(name)
        held = list(client.held)
        await self.start_consumer(client, step)
        await self.settle_request(step | {"client": name}, held)

    def retry_could_overtake(self, deliveries: list[Delivery]) -> bool:
        """Returns whether a short retry delay would race with the next ready message."""
        return any(
            self.topology.has_short_retries(queue) and self.observer.queues.get(queue, [0])[0]
            for queue in {delivery.queue for delivery in deliveries}
        )

    async def send_answers(
        self, name: str, answer: str, deliveries: list[Delivery], together: bool
    ) -> None:
        client = self.clients[name]
        is_oldest = client.held[: len(deliveries)] == deliveries
        if together and answer == "reject":
            # `basic.reject` cannot name several deliveries.
            deliveries = deliveries[:1]
        if together and is_oldest and len(deliveries) > 1:
            send_answer(client, answer, deliveries[-1].tag, multiple=True)
        else:
            for delivery in deliveries:
                send_answer(client, answer, delivery.tag, multiple=False)
        tags = {delivery.tag for delivery in deliveries}
        client.held = [each for each in client.held if each.tag not in tags]
        is_complete = self._replacement_check(name, answer, deliveries)
        client.flush()
        if not (is_complete and await self.observer.comes_soon(is_complete)):
            await self._reach_queues(client, deliveries)
        if name == "tx":
            self._uncommitted += ((answer, each) for each in deliveries)
            await self.settle(name, f"uncommitted {answer}", numbers(deliveries))
        else:
            await self.settle(
                name, answer, numbers(deliveries), ended(answer, deliveries), is_complete
            )

    def _replacement_check(
        self, name: str, answer: str, answered: list[Delivery]
    ) -> Callable[[], bool] | None:
        """Returns a test for the deliveries that replace the answered ones and end the round."""
        client, kept = self.clients[name], len(self.clients[name].held)
        tag = (client.consumer or {}).get("tag", "")
        if self.observer.has_timers or answer == "discard" or name == "tx":
            return None
        if any(each.consumer != tag for each in answered):
            return None
        if answer == "ack":
            has_more = self.observer.queues.get(answered[0].queue, [0])[0] >= len(answered)
            return (lambda: len(client.held) == kept + len(answered)) if has_more else None
        same = [each.number for each in answered]
        return lambda: [each.number for each in client.held[kept:]] == same

    async def recover(self, step: Step) -> None:
        name = self.find(step, lambda client: client.held)
        if name and not self.retry_could_overtake(self.clients[name].held):
            client = self.clients[name]
            held, client.held = client.held, []
            await client.call(spec.Basic.Recover(requeue=True))
            await self._reach_queues(client, held)
            await self.settle(name, "recover", numbers(held), ended("recover", held))

    async def end_channel(self, name: str, how: str) -> None:
        held = list(self.clients[name].held)
        if name == "tx":
            held += (delivery for _, delivery in self._uncommitted)
        await self.clients[name].close(how)
        await self.settle(name, "close", how, ended("close", held))

    async def close_all(self) -> None:
        for name, client in self.clients.items():
            if client.held or client.consumer or (name == "tx" and client.is_open):
                await self.end_channel(name, "connection")

    async def commit(self) -> None:
        client = self.clients["tx"]
        if client.is_open:
            answered, self._uncommitted = self._uncommitted, []
            deliveries = [delivery for _, delivery in answered]
            await client.call(spec.Tx.Commit())
            await self._reach_queues(client, deliveries)
            await self.settle("tx", "commit", numbers(deliveries), answered)

    async def rollback(self) -> None:
        client = self.clients["tx"]
        if client.is_open:
            client.held += (delivery for _, delivery in self._uncommitted)
            client.held.sort(key=lambda delivery: delivery.tag)
            self._uncommitted = []
            await self.request_and_settle({"do": "rollback", "client": "tx"}, spec.Tx.Rollback())


def send_answer(client: Client, answer: str, tag: int, multiple: bool) -> None:
    if answer == "ack":
        client.send(spec.Basic.Ack(tag, multiple))
    elif answer == "nack" or multiple:
        client.send(spec.Basic.Nack(tag, multiple, requeue=answer == "nack"))
    else:
        client.send(spec.Basic.Reject(tag, requeue=answer == "reject"))


def ended(way: str, deliveries: list[Delivery]) -> Ends:
    return [(way, delivery) for delivery in deliveries]


def details(step: Step) -> str:
    shown = {key: value for key, value in step.items() if key not in ("do", "client")}
    return " ".join(details(v) if isinstance(v, dict) else f"{k}={v}" for k, v in shown.items())


def numbers(deliveries: list[Delivery]) -> str:
    listed = [str(delivery.number) for delivery in deliveries]
    return ",".join(listed if len(listed) <= 6 else [*listed[:3], "…", listed[-1]])
