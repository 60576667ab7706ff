"""Carries out a program. After each action it waits for the results, so no two actions race."""

import collections
import copy
import dataclasses
import functools
import secrets
from collections.abc import Callable

from pika import spec

from client import Client, Delivery, Method, NoAnswerError
from observer import Guide, Observer, Patience, Target, Trace
from topology import Program, Step, Topology, has_timers
from workers import Worker

# The position of each client's node in a cluster. `end` empties the queues after the program.
NODES = {"a": 0, "b": 1, "c": 2, "tx": 1, "plain": 2, "end": 1}
MODES = {"tx": spec.Tx.Select(), "plain": None, "end": None}
# RabbitMQ pauses a consumer that has 200 deliveries on their way, which a longer burst would show.
BURST = 100
# Workers stop answering when either is used up, so that every program ends. The second counts the
# rounds that wait for the broker to come to rest, which cost far more.
MOST_ROUNDS = 3000
MOST_SLOW_ROUNDS = 70
MOST_POOL_FAILURES = 25
# With these settings, the number of ready messages does not tell how full a queue is.
UNCOUNTED_LOAD = ("max-length-bytes", "delayed-retry-min", "dead-letter-strategy")


Ends = list[tuple[str, Delivery]]


@dataclasses.dataclass
class Action:
    """What the rules for differences need to know of an action."""

    kind: str
    # The deliveries that it has ended, each with the answer, or with "close".
    ends: Ends
    topology: Topology
    # The queues' numbers of ready messages and of consumers, when they were last counted before it.
    queues: dict[str, list[int]]
    # For each queue, the unsettled deliveries of gets and of cancelled consumers.
    former_consumers: collections.Counter[str]
    # The size of the largest message so far, with its properties.
    largest_bytes: int


class Application:
    def __init__(self, program: Program, target: Target, guide: Guide, patience: Patience) -> None:
        self.program, self.target = program, target
        self.vhost = f"generated-{secrets.token_hex(6)}"
        self.observer = Observer(target, guide, patience, has_timers(program))
        self.topology = Topology({}, {})
        self.actions: list[Action] = []
        self.clients = {name: self._new_client(name) for name in NODES}
        self.workers: dict[str, Worker] = {}
        self._uncommitted: list[tuple[str, Delivery]] = []
        self._messages = self._consumers = self._slow_rounds = 0

    def _new_client(self, reports_as: str) -> Client:
        return Client(functools.partial(self.observer.report, reports_as))

    async def run(self) -> Trace:
        await self.target.api.add_vhost(self.vhost)
        try:
            await self.observer.client.connect(self.target.amqp_ports[0], self.vhost)
            for step in self.program:
                await getattr(self, f"_{step['do']}")(step)
                await self._let_workers_answer()
            await self._close_all()
            await self._empty_queues()
        except NoAnswerError as error:
            seen = {"did": f"wait in vain for the reply to {error}"}
            self.observer.trace.append(seen)
            self._add_action("wait", [])
            self.observer.guide.check(len(self.observer.trace) - 1, seen)
        finally:
            for client in (*self.clients.values(), self.observer.client):
                client.drop()
            await self.target.api.delete(f"vhosts/{self.vhost}")
        return self.observer.trace

    async def _client(self, name: str) -> Client:
        """Returns the client with an open channel."""
        client, ports = self.clients[name], self.target.amqp_ports
        if not client.is_connected:
            await client.connect(ports[NODES[name] % len(ports)], self.vhost)
        if not client.is_open:
            if name == "tx":
                self._uncommitted = []
            await client.open(MODES.get(name, spec.Confirm.Select()))
        return client

    def _find(self, step: Step, is_fit: Callable[[Client], object]) -> str | None:
        """Returns the step's client if the step can act on it, or else another one."""
        return next((n for n in (step["client"], *NODES) if is_fit(self.clients[n])), None)

    async def _settle(
        self,
        name: str,
        kind: str,
        text: str = "",
        ends: Ends | None = None,
        is_complete: Callable[[], bool] | None = None,
    ) -> None:
        def is_busy() -> bool:
            return any(client.unconfirmed for client in self.clients.values())

        self._add_action(kind, [] if ends is None else ends)
        await self.observer.settle(f"{name}: {kind} {text}".strip(), is_busy, is_complete)

    def _add_action(self, kind: str, ends: Ends) -> None:
        clients = self.clients.values()
        running = {client.consumer["tag"] for client in clients if client.consumer}
        held = [delivery for client in clients for delivery in client.held]
        held += (delivery for _, delivery in self._uncommitted)
        former = collections.Counter(each.queue for each in held if each.consumer not in running)
        largest = max(client.largest_bytes for client in clients)
        queues = dict(self.observer.queues)
        self.actions.append(Action(kind, ends, self.topology, queues, former, largest))

    async def _request(self, name: str, method: Method, *fields: str) -> Method:
        reply = await (await self._client(name)).call(method)
        if reply and fields:
            self.observer.report(name, "reply", {field: getattr(reply, field) for field in fields})
        return reply

    async def _reach_queues(self, client: Client, deliveries: list[Delivery]) -> None:
        """Follows answers, which have no reply, with a request that takes the same way."""
        for queue in sorted({each.queue for each in deliveries} & self.observer.queues.keys()):
            if client.is_open:
                await client.call(spec.Queue.Declare(queue=queue, passive=True))

    async def _declare(self, step: Step) -> None:
        queue, arguments, flag = step["queue"], step["arguments"], step.get("auto_delete", False)
        method = spec.Queue.Declare(0, queue, durable=True, auto_delete=flag, arguments=arguments)
        held = list(self.clients[step["client"]].held)
        if await self._request(step["client"], method, "message_count"):
            self.topology = Topology(
                self.topology.arguments | {queue: arguments}, self.topology.policies
            )
            self.observer.queues.setdefault(queue, [0, 0])
        await self._settle_request(step, held)

    async def _settle_request(self, step: Step, held: list[Delivery]) -> None:
        """Ends a request. If it was refused, its channel has ended with the deliveries `held`."""
        name = step.get("client", "a")
        lost = [] if self.clients[name].is_open else ended("close", held)
        await self._settle(name, step["do"], details(step), lost)

    async def _simple(self, step: Step, method: Method, *fields: str) -> None:
        name = step.get("client", "a")
        held = list(self.clients[name].held)
        await self._request(name, method, *fields)
        await self._settle_request(step, held)

    async def _exchange(self, step: Step) -> None:
        name, kind, arguments = step["exchange"], step["type"], step.get("arguments")
        await self._simple(
            step, spec.Exchange.Declare(0, name, kind, durable=True, arguments=arguments)
        )

    async def _bind(self, step: Step) -> None:
        fields = {"routing_key": step.get("key", ""), "arguments": step.get("arguments")}
        if "queue" in step:
            kind, ends = spec.Queue, (step["queue"], step["exchange"])
        else:
            kind, ends = spec.Exchange, (step["destination"], step["exchange"])
        await self._simple(step, getattr(kind, step["do"].title())(0, *ends, **fields))

    _unbind = _bind

    async def _purge(self, step: Step) -> None:
        await self._simple(step, spec.Queue.Purge(0, step["queue"]), "message_count")

    async def _delete(self, step: Step) -> None:
        conditions = {step["condition"]: True} if "condition" in step else {}
        await self._simple(step, spec.Queue.Delete(0, step["queue"], **conditions), "message_count")

    async def _policy(self, step: Step) -> None:
        queue, definition = step["queue"], step["definition"]
        path = f"policies/{self.vhost}/{queue}"
        if definition:
            policy = {"pattern": f"^{queue}$", "apply-to": "queues", "definition": definition}
            await self.target.api.put(path, policy)
        elif self.topology.policies.get(queue):
            await self.target.api.delete(path)
        else:
            return
        self.topology = Topology(
            self.topology.arguments, self.topology.policies | {queue: definition}
        )
        await self._settle("operator", "policy", details(step))

    async def _publish(self, step: Step) -> None:
        name, left = step["client"], step["count"]
        mandatory = step.get("mandatory", False)
        method = spec.Basic.Publish(0, step.get("exchange", ""), step["key"], mandatory)
        properties = spec.BasicProperties(
            headers=step.get("headers"),
            delivery_mode=1 if step.get("transient") else 2,
            priority=step.get("priority"),
            expiration=str(step["expiration"]) if "expiration" in step else None,
        )
        for _ in range(MOST_SLOW_ROUNDS // 2):
            client, count = await self._client(name), min(left, self._burst())
            first, held = self._messages + 1, list(client.held)
            self._messages += count
            for number in range(first, first + count):
                client.publish(method, properties, number)
            await client.call(spec.Exchange.Declare(0, "amq.direct", passive=True))
            lost = [] if client.is_open else ended("close", held)
            await self._settle(name, "publish", f"{first}..{self._messages} {details(step)}", lost)
            left -= count
            if not (left and client.is_open):
                break

    def _burst(self) -> int:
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

    async def _consume(self, step: Step) -> None:
        name, queue = self._find(step, lambda client: not client.consumer), step["queue"]
        if name in (None, "end") or self.topology.is_delay_queue(queue) or self._has_rival(step):
            return
        self.workers.pop(name, None)
        if "worker" in step:
            self.workers[name] = Worker(step["worker"])
        await self._subscribe(name, step)

    def _has_rival(self, step: Step) -> bool:
        """Returns whether the broker would be free to choose between this consumer and another."""
        if step.get("exclusive") and not self.topology.is_quorum(step["queue"]):
            return False
        if self.topology.settings(step["queue"]).get("single-active-consumer"):
            return False
        running = (client.consumer for client in self.clients.values() if client.consumer)
        rank = step["queue"], step.get("priority")
        return any((other["queue"], other.get("priority")) == rank for other in running)

    async def _start_consumer(self, client: Client, step: Step) -> None:
        self._consumers += 1
        tag, auto_ack = f"consumer-{self._consumers}", step.get("auto_ack", False)
        client.consumer = step | {"tag": tag}
        client.sources[tag] = step["queue"], auto_ack
        await client.call(spec.Basic.Qos(prefetch_count=step.get("prefetch", 0)))
        arguments = {"x-priority": step["priority"]} if "priority" in step else None
        flags = {"no_ack": auto_ack, "exclusive": step.get("exclusive", False)}
        await client.call(spec.Basic.Consume(0, step["queue"], tag, arguments=arguments, **flags))

    async def _subscribe(self, name: str, step: Step) -> None:
        client = await self._client(name)
        held = list(client.held)
        await self._start_consumer(client, step)
        await self._settle_request(step | {"client": name}, held)

    async def _cancel(self, step: Step) -> None:
        if name := self._find(step, lambda client: client.consumer):
            client = self.clients[name]
            consumer, client.consumer = client.consumer or {}, None
            await client.call(spec.Basic.Cancel(consumer["tag"]))
            await self._settle(name, "cancel", consumer["queue"])

    async def _get(self, step: Step) -> None:
        queue, auto_ack = step["queue"], step.get("auto_ack", False)
        if self.topology.is_delay_queue(queue):
            return
        client = await self._client(step["client"])
        client.sources[None], held = (queue, auto_ack), list(client.held)
        # Between two gets, an expired message could go round a loop or not.
        for _ in range(1 if self.observer.has_timers else step["count"]):
            if not isinstance(
                await client.call(spec.Basic.Get(0, queue, auto_ack)), spec.Basic.GetOk
            ):
                break
        await self._settle_request(step, held)

    async def _answer(self, step: Step) -> None:
        name = self._find(step, lambda client: client.held)
        if not name:
            return
        client, answer, which = self.clients[name], step["answer"], step["which"]
        held = list(client.held)
        if which == "unknown":
            send_answer(client, answer, 1_000_000, multiple=False)
            await client.call(spec.Exchange.Declare(0, "amq.direct", passive=True))
            await self._settle_request(step | {"client": name}, held)
            return
        choices = {"oldest": held[:1], "newest": held[-1:], "half": held[: len(held) // 2 + 1]}
        await self._send_answers(name, answer, choices.get(which, held), together=True)

    async def _send_answers(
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
            await self._settle(name, f"uncommitted {answer}", numbers(deliveries))
        else:
            await self._settle(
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

    async def _recover(self, step: Step) -> None:
        if name := self._find(step, lambda client: client.held):
            client = self.clients[name]
            held, client.held = client.held, []
            await client.call(spec.Basic.Recover(requeue=True))
            await self._reach_queues(client, held)
            await self._settle(name, "recover", numbers(held), ended("recover", held))

    async def _close(self, step: Step) -> None:
        if name := self._find(step, lambda client: client.held or client.consumer):
            await self._end_channel(name, step["how"])

    async def _end_channel(self, name: str, how: str) -> None:
        held = list(self.clients[name].held)
        if name == "tx":
            held += (delivery for _, delivery in self._uncommitted)
        await self.clients[name].close(how)
        await self._settle(name, "close", how, ended("close", held))

    async def _commit(self, step: Step) -> None:
        client = self.clients["tx"]
        if client.is_open:
            answered, self._uncommitted = self._uncommitted, []
            deliveries = [delivery for _, delivery in answered]
            await client.call(spec.Tx.Commit())
            await self._reach_queues(client, deliveries)
            await self._settle("tx", "commit", numbers(deliveries), answered)

    async def _rollback(self, step: Step) -> None:
        client = self.clients["tx"]
        if client.is_open:
            client.held += (delivery for _, delivery in self._uncommitted)
            client.held.sort(key=lambda delivery: delivery.tag)
            self._uncommitted = []
            await self._simple(step, spec.Tx.Rollback())

    async def _let_workers_answer(self) -> None:
        has_answered = True
        while has_answered:
            has_answered = False
            for name in sorted(self.workers):
                rounds = len(self.observer.trace)
                if rounds < MOST_ROUNDS and self._slow_rounds < MOST_SLOW_ROUNDS:
                    has_answered |= await self._work(name)
                    self._slow_rounds += sum("queues" in r for r in self.observer.trace[rounds:])

    async def _work(self, name: str) -> bool:
        """Lets a worker answer once. Returns false if it has nothing to answer."""
        client, worker = self.clients[name], self.workers[name]
        if not (consumer := client.consumer):
            return False
        queue = consumer["queue"]
        own = [delivery for delivery in client.held if delivery.consumer == consumer["tag"]]
        # A retry could become due between two answers.
        at_most = 1 if self.topology.has_short_retries(queue) else BURST
        if not (chosen := worker.next_answers(own, at_most)):
            return False
        answer, deliveries = chosen
        if answer in ("close", "drop"):
            await self._end_channel(name, "channel" if answer == "close" else "drop")
            await self._subscribe(name, {key: v for key, v in consumer.items() if key != "tag"})
        elif answer == "recover":
            await self._recover({"client": name})
        else:
            if answer in ("pass on", "republish"):
                await self._forward(name, deliveries, answer)
                answer = "ack"
            if client.is_open:
                await self._send_answers(name, answer, deliveries, together=worker.batch > 0)
                await self._commit_for(name)
        return True

    async def _commit_for(self, name: str) -> None:
        if name == "tx":
            await self._commit({})

    async def _forward(self, name: str, deliveries: list[Delivery], answer: str) -> None:
        client = self.clients[name]
        while deliveries and client.is_open:
            count = self._burst()
            burst, deliveries = deliveries[:count], deliveries[count:]
            for delivery in burst:
                forward(client, delivery, answer)
            await client.call(spec.Exchange.Declare(0, "amq.direct", passive=True))
            await self._settle(name, "publish", f"{numbers(burst)} to {answer}")
            await self._commit_for(name)

    async def _pool(self, step: Step) -> None:
        """Lets workers race for the queue `q`, and compares what happens to each message."""
        await self._close_all()
        worker, queues = Worker(step["worker"]), self.observer.queues
        failure, (measure, _) = step["worker"].get("fail"), step["worker"].get("until", ("", 0))
        # With these, what happens to a message would depend on the others.
        if failure in ("recover", "close", "drop") or measure == "failures" or "q" not in queues:
            return
        if self.observer.has_timers or any(map(self.topology.has_length_limit, queues)):
            return
        seen: collections.Counter[int] = collections.Counter()
        answered: Ends = []

        def work(client: Client, delivery: Delivery) -> None:
            seen[delivery.number] += 1
            is_tired = seen[delivery.number] > MOST_POOL_FAILURES
            answer = "ack" if is_tired else worker.answer(delivery)
            worker.failures[delivery.number] += answer == failure
            answered.append((answer, delivery))
            if answer in ("pass on", "republish"):
                forward(client, delivery, answer)
                answer = "ack"
            send_answer(client, answer, delivery.tag, multiple=False)

        self.observer.is_unordered = True
        for name in ("a", "b", "c")[: step["size"]]:
            self.clients[name].drop()
            client = self.clients[name] = self._new_client("pool")
            client.on_delivery = functools.partial(work, client)
            await self._start_consumer(await self._client(name), step | {"queue": "q"})
        await self._settle("pool", "work", details(step), answered)

    async def _close_all(self) -> None:
        self.workers.clear()
        for name, client in self.clients.items():
            if client.held or client.consumer or (name == "tx" and client.is_open):
                await self._end_channel(name, "connection")

    async def _empty_queues(self) -> None:
        for queue in sorted(self.observer.queues):
            if self.observer.queues.get(queue, [0])[0]:
                await self._subscribe("end", {"do": "empty", "queue": queue, "auto_ack": True})


def send_answer(client: Client, answer: str, tag: int, multiple: bool) -> None:
    if answer == "ack":
        client.send(spec.Basic.Ack(tag, multiple))
    elif answer == "nack" or multiple:
        client.send(spec.Basic.Nack(tag, multiple, requeue=answer == "nack"))
    else:
        client.send(spec.Basic.Reject(tag, requeue=answer == "reject"))


def forward(client: Client, delivery: Delivery, answer: str) -> None:
    """Publishes a copy with all its headers, to the delivery's own queue or to the next one."""
    properties = copy.copy(delivery.properties)
    properties.headers = delivery.headers | {"attempt": delivery.headers.get("attempt", 0) + 1}
    next_queue = "missing" if delivery.queue.startswith("r") else "r"
    key = delivery.queue if answer == "republish" else next_queue
    client.publish(spec.Basic.Publish(0, "", key), properties, delivery.number)


def ended(way: str, deliveries: list[Delivery]) -> Ends:
    return [(way, delivery) for delivery in deliveries]


def details(step: Step) -> str:
    shown = {key: value for key, value in step.items() if key not in ("do", "client")}
    return " ".join(details(v) if isinstance(v, dict) else f"{k}={v}" for k, v in shown.items())


def numbers(deliveries: list[Delivery]) -> str:
    listed = [str(delivery.number) for delivery in deliveries]
    return ",".join(listed if len(listed) <= 6 else [*listed[:3], "…", listed[-1]])
