"""Loads that make a node hold memory. Each prepares its queues, runs, and returns its figures."""

import argparse
import asyncio
import contextlib
import itertools
import time
import uuid
from asyncio.subprocess import PIPE, Process
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from . import RETRY_SECONDS, BenchmarkError
from . import client as amqp
from .client import Client, connected
from .cluster import Node, leader_index

FAILURES = (BenchmarkError, OSError, asyncio.IncompleteReadError)
WORKERS = Path(__file__).parent / "workers"
FILL_WINDOW_BYTES = 4_000_000
# After a load, a client gives up when nothing has happened for this long.
IDLE_SECONDS = 10
# A leak that nothing refuses ends here, where a container would have been killed.
LEAK_WATERMARKS = 3
LEAKED_CHANNELS = range(2, 2001)


@dataclass
class Tenant:
    """The virtual host of one load."""

    options: argparse.Namespace
    nodes: Sequence[Node]
    watermark_mib: int
    vhost: str
    # All loads of a scenario begin together, when each has prepared its queues.
    prepared: asyncio.Barrier

    def connect(self, nth: int = 0) -> contextlib.AbstractAsyncContextManager[Client]:
        return connected(self.nodes[nth % len(self.nodes)].listeners["amqp"], self.vhost)

    async def fill(self, queue: str, kind: str, count: int, size: int) -> None:
        """Declare a queue, and publish messages whose header `number` counts from 0."""
        window = max(1, FILL_WINDOW_BYTES // size)

        async def publish(first: int) -> None:
            async with self.connect() as client:
                await client.declare(queue, {"x-queue-type": kind})
                for number in range(first, count, window):
                    headers = [{"number": str(number)}]
                    while await client.publish_once([queue], headers, bytes(size)):
                        await asyncio.sleep(RETRY_SECONDS)

        await asyncio.gather(*map(publish, range(window)))

    async def run(
        self, places: Sequence[int], work: Callable[[Client, int], Awaitable[None]]
    ) -> str:
        """Run a client on each of these nodes for the time of the load. Say how they fared."""
        refusals: list[str] = []

        async def guarded(client: Client, nth: int) -> None:
            try:
                await work(client, nth)
            except amqp.RefusedError as error:
                refusals.append(str(error))
            except (ConnectionError, asyncio.IncompleteReadError):
                pass  # Counted below, with the clients that have not noticed yet.

        async with contextlib.AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(self.connect(each)) for each in places]
            await self.prepared.wait()
            seconds = self.options.seconds
            with contextlib.suppress(TimeoutError):
                working = map(guarded, clients, itertools.count())
                await asyncio.wait_for(asyncio.gather(asyncio.Future(), *working), seconds)
            ports = {client.writer.get_extra_info("sockname")[1] for client in clients}
            closed = ports.difference(*(node.socket_bytes() for node in self.nodes))
        refused = f", {len(refusals)} refused ({refusals[0]})" if refusals else ""
        return f"{len(closed)} of {len(clients)} clients disconnected{refused}"


Load = Callable[[Tenant], Awaitable[str]]


@dataclass(frozen=True)
class Consumers:
    """Consumers of a backlog, which read slowly or not at all."""

    kind: str
    messages: int
    size: int
    clients: int
    prefetch: int
    bytes_per_second: int = 0
    # All connect to one node that is not the queue's leader. Otherwise they are spread.
    remote: bool = False
    # Each reads one message at full speed, because first deliveries have a budget of their own.
    fast_start: bool = False

    async def __call__(self, tenant: Tenant) -> str:
        await tenant.fill("backlog", self.kind, self.messages, self.size)
        places = list(range(self.clients))
        if self.remote:
            leader = await leader_index(tenant.nodes[0], "backlog", tenant.vhost)
            places = [leader + 1] * self.clients
        arguments = {"x-stream-offset": "first"} if self.kind == "stream" else {}
        taken = 0

        async def consume(client: Client, _nth: int) -> None:
            nonlocal taken
            await client.set_prefetch(self.prefetch)
            await client.request(amqp.BASIC_CONSUME, amqp.subscription("backlog", arguments))
            if self.fast_start:
                await client.take()
            while self.bytes_per_second:
                await client.take(self.bytes_per_second)
                taken += 1

        outcome = await tenant.run(places, consume)
        return f"{taken} messages read, {outcome}"


@dataclass(frozen=True)
class Workers:
    """Processes with a real client library. After the load they empty the queue without pauses."""

    library: str
    acks: str
    clients: int

    @contextlib.asynccontextmanager
    async def started(self, tenant: Tenant, node: Node) -> AsyncIterator[Process]:
        program = {
            "pika": (tenant.options.python, WORKERS / "pika_worker.py"),
            "php": ("php", WORKERS / "php_worker.php"),
        }[self.library]
        arguments = (str(node.listeners["amqp"]), tenant.vhost, self.acks)
        worker = await asyncio.create_subprocess_exec(*program, *arguments, stdin=PIPE, stdout=PIPE)
        try:
            assert worker.stdout
            if await worker.stdout.readline() != b"started\n":
                raise BenchmarkError(f"{program[1]} failed to start; install its client library")
            yield worker
        finally:
            with contextlib.suppress(ProcessLookupError):
                worker.kill()
            await worker.wait()

    async def __call__(self, tenant: Tenant) -> str:
        messages = 30 * self.clients
        await tenant.fill("tasks", "quorum", messages, 500_000)
        done: Counter[int] = Counter()
        disconnections = 0
        last_task: float

        async def follow(worker: Process) -> None:
            nonlocal disconnections, last_task
            assert worker.stdin and worker.stdout
            worker.stdin.write(f"{busy_until}\n".encode())
            async for line in worker.stdout:
                if line == b"disconnected\n":
                    disconnections += 1
                else:
                    done[int(line)] += 1
                    last_task = time.time()

        async with contextlib.AsyncExitStack() as stack:
            nodes = itertools.islice(itertools.cycle(tenant.nodes), self.clients)
            workers = [
                await stack.enter_async_context(self.started(tenant, each)) for each in nodes
            ]
            await tenant.prepared.wait()
            busy_until = last_task = time.time() + tenant.options.seconds
            following = asyncio.gather(*map(follow, workers))
            await asyncio.sleep(tenant.options.seconds)
            in_time = len(done)
            while len(done) < messages and time.time() < max(last_task, busy_until) + IDLE_SECONDS:
                await asyncio.sleep(RETRY_SECONDS)
            if any(worker.returncode is not None for worker in workers):
                raise BenchmarkError("a worker exited; see its output above")
        await following
        left = await remaining_tasks(tenant) - done.keys() if len(done) < messages else set()
        return (
            f"{in_time} tasks done in time, {disconnections} disconnections, "
            f"{done.total() - len(done)} repeats, {len(left)} left in the queue, "
            f"{messages - len(done) - len(left)} of {messages} lost"
        )


async def remaining_tasks(tenant: Tenant) -> set[int]:
    numbers, field = set(), amqp.short_string("number") + b"S"
    async with tenant.connect() as client:
        await client.request(amqp.BASIC_CONSUME, amqp.subscription("tasks"))
        with contextlib.suppress(TimeoutError):
            while True:
                value = (await asyncio.wait_for(client.take(), IDLE_SECONDS / 3)).partition(field)[
                    2
                ]
                numbers.add(int(value[4 : 4 + int.from_bytes(value[:4])]))
    return numbers


@dataclass(frozen=True)
class Leak:
    """Clients that create bindings, queues, channels or consumers until they are refused."""

    kind: str
    clients: int = 100

    def request(self, nth: int) -> tuple[amqp.Method, bytes, int]:
        """Return a method, its arguments and its channel."""
        if self.kind == "channels":
            return amqp.CHANNEL_OPEN, bytes(1), LEAKED_CHANNELS[nth]
        if self.kind == "consumers":
            return amqp.BASIC_CONSUME, amqp.subscription("events"), 1
        name = f"session.{uuid.uuid4()}"
        if self.kind == "bindings":
            return amqp.QUEUE_BIND, amqp.binding("events", "amq.topic", f"{name}.events.*"), 1
        return amqp.QUEUE_DECLARE, amqp.declaration(name, {"x-queue-type": "classic"}), 1

    async def __call__(self, tenant: Tenant) -> str:
        async with tenant.connect() as client:
            await client.declare("events")
        created = 0

        async def leak(client: Client, _nth: int) -> None:
            nonlocal created
            numbers = (
                iter(range(len(LEAKED_CHANNELS))) if self.kind == "channels" else itertools.count()
            )
            while batch := [self.request(nth) for nth in itertools.islice(numbers, 50)]:
                largest = max(node.memory_mib("VmRSS") for node in tenant.nodes)
                if largest > LEAK_WATERMARKS * tenant.watermark_mib:
                    return
                client.writer.write(b"".join(itertools.starmap(amqp.method_frame, batch)))
                for method, _, _ in batch:
                    await client.receive(amqp.reply_of(method))
                    created += 1

        outcome = await tenant.run(range(self.clients), leak)
        return f"{created} {self.kind}, {outcome}"


async def unread_returns(tenant: Tenant) -> str:
    sent, frames = 0, amqp.publish_frames("unbound", body=bytes(10_000)) * 10

    async def publish(client: Client, _nth: int) -> None:
        nonlocal sent
        while True:
            client.writer.write(frames)
            await client.writer.drain()
            await asyncio.sleep(0)  # Lets the other clients run while this socket is not full.
            sent += 10

    outcome = await tenant.run(range(6), publish)
    return f"{sent} unroutable messages sent, {outcome}"


async def small_deliveries(tenant: Tenant) -> str:
    """Fast consumers start at different times, each on a queue of its own."""
    clients, count, taken, longest = 10, 20, 0, 0.0
    for nth in range(clients):
        await tenant.fill(f"small-{nth}", "quorum", count, 200_000)

    async def consume(client: Client, nth: int) -> None:
        nonlocal taken, longest
        await asyncio.sleep(tenant.options.seconds / 2 * (nth + 1) / clients)
        began = time.monotonic()
        try:
            await client.set_prefetch(1)
            await client.request(amqp.BASIC_CONSUME, amqp.subscription(f"small-{nth}"))
            for _ in range(count):
                await client.take()
                taken += 1
        finally:
            longest = max(longest, time.monotonic() - began)

    outcome = await tenant.run(range(clients), consume)
    return f"{taken} of {clients * count} small messages read within {longest:.1f} s, {outcome}"


async def remembered_keys(tenant: Tenant) -> str:
    """Four queues remember the key of each message for a day, while their consumers keep up."""
    queues, window, confirmed = 4, 1000, 0
    arguments = {"x-message-deduplication": True, "x-deduplication-window": 86_400_000}
    async with tenant.connect() as client:
        for nth in range(queues):
            await client.declare(f"keys-{nth}", arguments)

    async def work(client: Client, nth: int) -> None:
        nonlocal confirmed
        queue = f"keys-{nth % queues}"
        if nth >= queues:
            await client.request(amqp.BASIC_CONSUME, amqp.subscription(queue, auto_ack=True))
            while await client.reader.read(1 << 20):
                pass
            return
        frames = amqp.publish_frames(queue, {"x-deduplication-header": "#" * 12}, b"x")
        before, _, after = frames.partition(b"#" * 12)
        for first in itertools.count(step=window):
            keys = range(first, first + window)
            client.writer.write(b"".join(b"%b%012d%b" % (before, key, after) for key in keys))
            rejected = await client.confirms([queue] * window)
            confirmed += window - len(rejected)

    outcome = await tenant.run(range(2 * queues), work)
    return f"{confirmed} keys confirmed, {outcome}"


async def bystander(tenant: Tenant) -> str:
    """A client on each node publishes five small messages a second."""
    async with tenant.connect() as client:
        await client.declare("light")
    confirms, longest = 0, 0.0

    async def publish(client: Client, _nth: int) -> None:
        nonlocal confirms, longest
        while True:
            began = time.monotonic()
            try:
                await client.publish(["light"])
            finally:
                longest = max(longest, time.monotonic() - began)
            confirms += 1
            await asyncio.sleep(0.2)

    outcome = await tenant.run(range(len(tenant.nodes)), publish)
    return f"{confirms} confirms, the longest wait {longest:.1f} s, {outcome}"
