"""Runs all applications side by side through one event, and counts what became of their jobs."""

import asyncio
import collections
import contextlib
import dataclasses
import time
from collections.abc import Callable, Sequence

import pika

import events
from applications import APPLICATIONS
from benchmark_kit import BenchmarkError
from benchmark_kit.brokers import POLL_SECONDS, Broker, wait_until
from clients import Channel, Job, connect

# The row for problems that concern no application's queue.
BROKER_ROW = "broker"
PROBE_QUEUE = "probe"
# An application has come to rest when the broker has served this many probes without its progress.
PROBES = 80


@dataclasses.dataclass
class Outcome:
    """The counts of each application, and the texts of its closes, nacks and problems."""

    counts: dict[str, dict[str, int]]
    details: dict[str, list[str]]


class Trial:
    def __init__(self, broker: Broker, vhost: str) -> None:
        self.broker, self.vhost = broker, vhost
        self.applications = [application() for application in APPLICATIONS.values()]
        self.clients = [client for each in self.applications for client in each.clients]
        # The clients' node first. The others are used while it is down.
        self.ports = [broker.amqp_ports[-1], *broker.amqp_ports[:-1]]

    async def run(self, event: events.Event) -> Outcome:
        quorum_queues = [
            queue
            for application in self.applications
            for queue, kind in application.queues.items()
            if kind == "quorum"
        ]
        await self.broker.add_vhost(self.vhost)
        await asyncio.to_thread(self._declare)
        await self.broker.wait_for_replicas()
        if self.broker.size > 1:
            await self.broker.transfer_leaders(self.vhost, quorum_queues, events.LEADER_NODE)
        try:
            for client in self.clients:
                client.begin(self.vhost, self.ports)
            await wait_until("the applications to start", self._all_run)
            await asyncio.sleep(events.CALM_SECONDS)
            workers = [client for client in self.clients if client.is_worker]
            await event.happen(events.Target(self.broker, self.vhost, quorum_queues, workers))
            await asyncio.sleep(events.CALM_SECONDS)
            problems = await self.broker.problems(self.vhost)
            for application in self.applications:
                application.finishing.set()
            await asyncio.to_thread(self._wait_while_changing, self._open_jobs)
        finally:
            for client in self.clients:
                client.stopping.set()
        await asyncio.to_thread(self._wait_while_changing, self._running_clients)
        if bugs := [client.bug for client in self.clients if client.bug]:
            raise BenchmarkError(f"a client failed: {bugs[0]!r}")
        outcome = await asyncio.to_thread(self._count, problems)
        await self.broker.delete_vhost(self.vhost)
        return outcome

    def _declare(self) -> None:
        """Declares each queue through the node that is to have it, and publishes the backlogs."""
        for kind, at in (("classic", events.CLASSIC_NODE), ("quorum", events.LEADER_NODE)):
            with connect(self.vhost, [self.broker.amqp_ports[at % self.broker.size]]) as connection:
                channel = connection.channel()
                for application in self.applications:
                    arguments = {"x-queue-type": kind, **application.queue_arguments}
                    for queue in (q for q, own in application.queues.items() if own == kind):
                        channel.queue_declare(queue, durable=True, arguments=arguments)
        with connect(self.vhost, self.ports) as connection:
            channel = connection.channel()
            channel.queue_declare(PROBE_QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
            channel.tx_select()
            for application in self.applications:
                application.prepare(channel)
                channel.tx_commit()

    async def _all_run(self) -> bool:
        working = (a.ledger.has_completed_any() for a in self.applications if a.jobs_per_second)
        return all(working) and all(client.is_connected for client in self.clients)

    def _open_jobs(self) -> list[int]:
        return [count for each in self.applications for count in each.ledger.progress()]

    def _running_clients(self) -> list[int]:
        return [client.is_alive() for client in self.clients]

    def _wait_while_changing(self, remaining: Callable[[], Sequence[int]]) -> None:
        """Waits until nothing remains, or what remains has not changed during `PROBES` probes.

        A probe is a message that passes through a quorum queue, so a slow machine waits longer.
        """
        with connect(self.vhost, self.ports) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            last, probes = remaining(), 0
            while any(last) and probes < PROBES:
                channel.basic_publish("", PROBE_QUEUE, b"")
                channel.basic_get(PROBE_QUEUE, auto_ack=True)
                time.sleep(POLL_SECONDS)
                now = remaining()
                last, probes = now, probes + 1 if now == last else 0

    def _count(self, problems: Sequence[tuple[str, str]]) -> Outcome:
        with connect(self.vhost, self.ports) as connection:
            channel, found, dead = connection.channel(), [], []
            withheld: collections.Counter[str] = collections.Counter()
            for each in self.applications:
                for queue in each.counted_queues:
                    found += drain(channel, queue)
                    declared = channel.queue_declare(queue, passive=True)
                    withheld[each.name] += declared.method.message_count
            for queue in self.broker.dead_letter_queues:
                # Such a queue exists only once it is needed.
                with contextlib.suppress(pika.exceptions.ChannelClosedByBroker):
                    dead += drain(connection.channel(), queue)
        reported = collections.defaultdict(list)
        for kind, name in problems:
            owner = name.partition(".")[0]
            reported[owner if owner in APPLICATIONS else BROKER_ROW].append(f"{kind}: {name}")
        outcome = Outcome({}, {})
        for each in self.applications:
            uncounted = each.queues.keys() - each.counted_queues
            own_dead = (job for job in dead if job.application == each.name)
            outcome.counts[each.name] = each.ledger.counts(
                queued=(job.number for job in found if job.application == each.name),
                dead=(job.number for job in own_dead if job.died_in not in uncounted),
                withheld=withheld[each.name],
            )
            outcome.details[each.name] = each.ledger.closes + each.ledger.nacks
        for row in (*APPLICATIONS, BROKER_ROW):
            outcome.counts.setdefault(row, {})["problems"] = len(reported[row])
            outcome.details.setdefault(row, []).extend(reported[row])
        return outcome


def drain(channel: Channel, queue: str) -> list[Job]:
    """Takes all messages of a queue. They stay unacknowledged, so none is returned twice."""
    jobs = []
    while (properties := channel.basic_get(queue)[1]) is not None:
        jobs.append(Job.of(properties))
    return jobs
