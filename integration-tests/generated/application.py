"""Carries out the steps of a program, in a virtual host of its own."""

import contextlib

from pika import spec

from actions import REQUEUES, Actions, details, ended, send_answer
from benchmark_kit import BenchmarkError
from observer import Guide, Observer, Patience, Target, Trace
from reactions import Reactions
from topology import Program, Step, Topology, has_timers

MOST_BURSTS = 35


class Application:
    """A step is carried out by the method that its `do` names."""

    def __init__(self, program: Program, target: Target, guide: Guide, patience: Patience) -> None:
        self.program = program
        self.act = Actions(Observer(target, guide, patience, has_timers(program)))
        self.reactions = Reactions(self.act)
        self._messages = 0

    async def run(self) -> Trace:
        target, observer, vhost = self.act.target, self.act.observer, self.act.vhost
        try:
            await target.api.add_vhost(vhost)
            await observer.client.connect(target.amqp_ports[0], vhost)
            for step in self.program:
                await getattr(self, f"_{step['do']}")(step)
                await self.reactions.answer_all()
            await self.act.close_all()
            await self._empty_queues()
        finally:
            for client in (*self.act.clients.values(), observer.client):
                client.drop()
            # A virtual host that stays is in no other program's way.
            with contextlib.suppress(BenchmarkError, OSError):
                await target.api.delete(f"vhosts/{vhost}")
        return observer.trace

    async def _declare(self, step: Step) -> None:
        queue, arguments, flag = step["queue"], step["arguments"], step.get("auto_delete", False)
        method = spec.Queue.Declare(0, queue, durable=True, auto_delete=flag, arguments=arguments)
        held = list(self.act.clients[step["client"]].held)
        if await self.act.request(step["client"], method, "message_count"):
            self.act.topology = Topology(
                self.act.topology.arguments | {queue: arguments}, self.act.topology.policies
            )
            self.act.observer.queues.setdefault(queue, [0, 0])
        await self.act.settle_request(step, held)

    async def _exchange(self, step: Step) -> None:
        name, kind, arguments = step["exchange"], step["type"], step.get("arguments")
        await self.act.request_and_settle(
            step, spec.Exchange.Declare(0, name, kind, durable=True, arguments=arguments)
        )

    async def _bind(self, step: Step) -> None:
        fields = {"routing_key": step.get("key", ""), "arguments": step.get("arguments")}
        if "queue" in step:
            kind, ends = spec.Queue, (step["queue"], step["exchange"])
        else:
            kind, ends = spec.Exchange, (step["destination"], step["exchange"])
        await self.act.request_and_settle(
            step, getattr(kind, step["do"].title())(0, *ends, **fields)
        )

    _unbind = _bind

    async def _purge(self, step: Step) -> None:
        await self.act.request_and_settle(step, spec.Queue.Purge(0, step["queue"]), "message_count")

    async def _delete(self, step: Step) -> None:
        conditions = {step["condition"]: True} if "condition" in step else {}
        await self.act.request_and_settle(
            step, spec.Queue.Delete(0, step["queue"], **conditions), "message_count"
        )

    async def _policy(self, step: Step) -> None:
        queue, definition = step["queue"], step["definition"]
        path = f"policies/{self.act.vhost}/{queue}"
        if definition:
            policy = {"pattern": f"^{queue}$", "apply-to": "queues", "definition": definition}
            await self.act.target.api.put(path, policy)
        elif self.act.topology.policies.get(queue):
            await self.act.target.api.delete(path)
        else:
            return
        self.act.topology = Topology(
            self.act.topology.arguments, self.act.topology.policies | {queue: definition}
        )
        await self.act.settle("operator", "policy", details(step))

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
        for _ in range(MOST_BURSTS):
            client, count = await self.act.client(name), min(left, self.act.burst())
            first, held = self._messages + 1, list(client.held)
            self._messages += count
            for number in range(first, first + count):
                client.publish(method, properties, number)
            await client.call(spec.Exchange.Declare(0, "amq.direct", passive=True))
            lost = [] if client.is_open else ended("close", held)
            await self.act.settle(
                name, "publish", f"{first}..{self._messages} {details(step)}", lost
            )
            left -= count
            if not (left and client.is_open):
                break

    async def _consume(self, step: Step) -> None:
        name, queue = self.act.find(step, lambda client: not client.consumer), step["queue"]
        if (
            name in (None, "end")
            or self.act.topology.is_delay_queue(queue)
            or self._has_rival(step)
        ):
            return
        self.reactions.set_worker(name, step.get("worker"))
        await self.act.subscribe(name, step)

    def _has_rival(self, step: Step) -> bool:
        """Returns whether the broker would be free to choose between this consumer and another."""
        if step.get("exclusive") and not self.act.topology.is_quorum(step["queue"]):
            return False
        if self.act.topology.settings(step["queue"]).get("single-active-consumer"):
            return False
        running = (client.consumer for client in self.act.clients.values() if client.consumer)
        rank = step["queue"], step.get("priority")
        return any((other["queue"], other.get("priority")) == rank for other in running)

    async def _cancel(self, step: Step) -> None:
        if name := self.act.find(step, lambda client: client.consumer):
            client = self.act.clients[name]
            consumer, client.consumer = client.consumer or {}, None
            await client.call(spec.Basic.Cancel(consumer["tag"]))
            await self.act.settle(name, "cancel", consumer["queue"])

    async def _get(self, step: Step) -> None:
        queue, auto_ack = step["queue"], step.get("auto_ack", False)
        if self.act.topology.is_delay_queue(queue):
            return
        client = await self.act.client(step["client"])
        client.sources[None], held = (queue, auto_ack), list(client.held)
        # Between two gets, an expired message could go round a loop or not.
        for _ in range(1 if self.act.observer.has_timers else step["count"]):
            reply = await client.call(spec.Basic.Get(0, queue, auto_ack))
            if not isinstance(reply, spec.Basic.GetOk):
                break
        await self.act.settle_request(step, held)

    async def _answer(self, step: Step) -> None:
        name = self.act.find(step, lambda client: client.held)
        if not name:
            return
        client, answer, which = self.act.clients[name], step["answer"], step["which"]
        held = list(client.held)
        if which == "unknown":
            send_answer(client, answer, 1_000_000, multiple=False)
            await client.call(spec.Exchange.Declare(0, "amq.direct", passive=True))
            await self.act.settle_request(step | {"client": name}, held)
            return
        if answer in REQUEUES and self.act.retry_could_overtake(held):
            return
        choices = {"oldest": held[:1], "newest": held[-1:], "half": held[: len(held) // 2 + 1]}
        await self.act.send_answers(name, answer, choices.get(which, held), together=True)

    async def _close(self, step: Step) -> None:
        if name := self.act.find(step, lambda client: client.held or client.consumer):
            await self.act.end_channel(name, step["how"])

    async def _recover(self, step: Step) -> None:
        await self.act.recover(step)

    async def _commit(self, step: Step) -> None:
        await self.act.commit()

    async def _rollback(self, step: Step) -> None:
        await self.act.rollback()

    async def _pool(self, step: Step) -> None:
        await self.reactions.race(step)

    async def _empty_queues(self) -> None:
        for queue in sorted(self.act.observer.queues):
            if self.act.observer.queues.get(queue, [0])[0]:
                await self.act.subscribe("end", {"do": "empty", "queue": queue, "auto_ack": True})
