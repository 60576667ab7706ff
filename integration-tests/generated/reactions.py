"""Lets the workers of a program answer their deliveries."""

import collections
import copy
import functools

from pika import spec

from actions import BURST, REQUEUES, Actions, Ends, details, numbers, send_answer
from client import Client, Delivery
from topology import Step, Table
from workers import Worker

# Workers stop answering when either is used up, so that every program ends. The second counts the
# rounds that wait for the broker to come to rest, which cost far more.
MOST_ROUNDS = 3000
MOST_SLOW_ROUNDS = 70
MOST_POOL_FAILURES = 25


class Reactions:
    def __init__(self, actions: Actions) -> None:
        self.act = actions
        self.workers: dict[str, Worker] = {}
        self._slow_rounds = 0

    def set_worker(self, name: str, description: Table | None) -> None:
        self.workers.pop(name, None)
        if description:
            self.workers[name] = Worker(description)

    async def answer_all(self) -> None:
        """Lets the workers answer in turn, until none has anything left to answer."""
        has_answered = True
        while has_answered:
            has_answered = False
            for name in sorted(self.workers):
                rounds = len(self.act.observer.trace)
                if rounds < MOST_ROUNDS and self._slow_rounds < MOST_SLOW_ROUNDS:
                    has_answered |= await self._work(name)
                    self._slow_rounds += sum(
                        "queues" in r for r in self.act.observer.trace[rounds:]
                    )

    async def _work(self, name: str) -> bool:
        """Lets a worker answer once. Returns false if it has nothing to answer."""
        client, worker = self.act.clients[name], self.workers[name]
        if not (consumer := client.consumer):
            return False
        queue = consumer["queue"]
        own = [delivery for delivery in client.held if delivery.consumer == consumer["tag"]]
        # A retry could become due between two answers.
        at_most = 1 if self.act.topology.has_short_retries(queue) else BURST
        if not (chosen := worker.next_answers(own, at_most)):
            return False
        answer, deliveries = chosen
        if answer in REQUEUES and self.act.retry_could_overtake(client.held):
            answer = "ack"
        if answer in ("close", "drop"):
            await self.act.end_channel(name, "channel" if answer == "close" else "drop")
            await self.act.subscribe(name, {key: v for key, v in consumer.items() if key != "tag"})
        elif answer == "recover":
            await self.act.recover({"client": name})
        else:
            if answer in ("pass on", "republish"):
                await self._forward(name, deliveries, answer)
                answer = "ack"
            if client.is_open:
                await self.act.send_answers(name, answer, deliveries, together=worker.batch > 0)
                await self._commit_for(name)
        return True

    async def _commit_for(self, name: str) -> None:
        if name == "tx":
            await self.act.commit()

    async def _forward(self, name: str, deliveries: list[Delivery], answer: str) -> None:
        client = self.act.clients[name]
        while deliveries and client.is_open:
            count = self.act.burst()
            burst, deliveries = deliveries[:count], deliveries[count:]
            for delivery in burst:
                forward(client, delivery, answer)
            await client.call(spec.Exchange.Declare(0, "amq.direct", passive=True))
            await self.act.settle(name, "publish", f"{numbers(burst)} to {answer}")
            await self._commit_for(name)

    async def race(self, step: Step) -> None:
        """Lets workers race for the queue `q`, and compares what happens to each message."""
        self.workers.clear()
        await self.act.close_all()
        worker, queues = Worker(step["worker"]), self.act.observer.queues
        failure, (measure, _) = step["worker"].get("fail"), step["worker"].get("until", ("", 0))
        # With these, what happens to a message would depend on the others.
        if failure in ("recover", "close", "drop") or measure == "failures" or "q" not in queues:
            return
        if self.act.observer.has_timers or any(map(self.act.topology.has_length_limit, queues)):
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

        self.act.observer.is_unordered = True
        for name in ("a", "b", "c")[: step["size"]]:
            self.act.clients[name].drop()
            client = self.act.clients[name] = self.act.new_client("pool")
            client.on_delivery = functools.partial(work, client)
            await self.act.start_consumer(await self.act.client(name), step | {"queue": "q"})
        await self.act.settle("pool", "work", details(step), answered)


def forward(client: Client, delivery: Delivery, answer: str) -> None:
    """Publishes a copy with all its headers, to the delivery's own queue or to the next one."""
    properties = copy.copy(delivery.properties)
    properties.headers = delivery.headers | {"attempt": delivery.headers.get("attempt", 0) + 1}
    next_queue = "missing" if delivery.queue.startswith("r") else "r"
    key = delivery.queue if answer == "republish" else next_queue
    client.publish(spec.Basic.Publish(0, "", key), properties, delivery.number)
