"""Deliveries that fail, and messages that become dead letters. The size counts messages."""

import asyncio
import contextlib

from benchmark_kit import client as amqp
from benchmark_kit.client import Client, Fields

from ..trial import Trial, expect, until
from . import clients

DEAD_LETTERS: Fields = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
AT_LEAST_ONCE: Fields = {"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}
DELAYED_RETRY: Fields = {"x-delayed-retry-type": "all", "x-delayed-retry-min": 20}
REJECT_REQUEUES, NACK_REQUEUES = 1, 2
OUTAGE_SECONDS = 0.5
DEFAULT_DEAD_LETTERS = "sluicemq.dead-letters"


async def jobs(trial: Trial, arguments: Fields) -> Client:
    client = await clients.filled(trial, "jobs", {**DEAD_LETTERS, **arguments})
    await client.declare("dead")
    return client


async def requeue(trial: Trial, arguments: Fields, *, retry_after: bool = False) -> None:
    """Every second message fails once."""
    client = await jobs(trial, arguments)
    failing, done = set(range(1, trial.size, 2)), list[int]()
    async with trial.timed(trial.size):
        await clients.subscribe(client, "jobs")
        while len(done) < trial.size:
            delivery = await client.delivery()
            if (number := clients.number_of(delivery)) not in failing:
                done.append(number)
                client.settle(amqp.BASIC_ACK, delivery.tag)
                continue
            failing.remove(number)
            if retry_after:
                headers = {"delivery-tag": delivery.tag}
                client.writer.write(amqp.publish_frames("", headers, b"1", "sluicemq.retry-after"))
            client.settle(amqp.BASIC_NACK, delivery.tag, NACK_REQUEUES)
        await clients.expect_empty(client, "jobs")
    expect("the finished jobs", sorted(done), list(range(trial.size)))


async def fail_always(trial: Trial, arguments: Fields, every: int, flags: int) -> None:
    """Reject every nth message until it is a dead letter."""
    client, watcher = await jobs(trial, arguments), await trial.connect()
    bad = range(1, trial.size, every)
    good = set(range(trial.size)).difference(bad)
    all_done = asyncio.Event()

    async def work() -> None:
        await clients.subscribe(client, "jobs")
        while True:
            delivery = await client.delivery()
            if (number := clients.number_of(delivery)) in bad:
                client.settle(amqp.BASIC_REJECT, delivery.tag, flags)
            else:
                client.settle(amqp.BASIC_ACK, delivery.tag)
                good.remove(number)
            if not good:
                all_done.set()

    async with trial.timed(trial.size), asyncio.TaskGroup() as group:
        worker = group.create_task(work())
        await all_done.wait()
        await clients.await_ready(watcher, "dead", len(bad))
        worker.cancel()
    await clients.drain(watcher, "dead", bad)


async def reject(trial: Trial, arguments: Fields) -> None:
    await fail_always(trial, arguments, 2, 0)


async def delivery_limit(trial: Trial) -> None:
    await fail_always(trial, {"x-delivery-limit": 2}, 2, REJECT_REQUEUES)


async def poison(trial: Trial) -> None:
    await fail_always(trial, {"x-delivery-limit": 1}, 100, REJECT_REQUEUES)


async def outage(trial: Trial) -> None:
    """The worker fails every job for a while, and an operator then retries the waiting ones."""
    client = await jobs(trial, {})
    worker = await trial.connect()
    async with trial.timed(trial.size):
        await clients.subscribe(worker, "jobs", max(1, trial.size // 10))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(OUTAGE_SECONDS):
                while True:
                    worker.settle(amqp.BASIC_NACK, (await worker.delivery()).tag, NACK_REQUEUES)
        worker.writer.close()
        await clients.await_ready(client, "jobs", trial.size)
        await trial.ctl("queue retry jobs")
        await clients.drain(client, "jobs", range(trial.size))
    expect("dead letters", await clients.ready(client, "dead"), 0)


async def ack_timeouts(trial: Trial) -> None:
    """As many workers as messages each hold one beyond its time."""
    arguments = {**DEAD_LETTERS, "x-consumer-timeout": 1000, "x-delivery-limit": -1}
    client = await jobs(trial, arguments)
    workers = [await trial.connect() for _ in range(trial.size)]

    async def hang(worker: Client) -> None:
        await clients.subscribe(worker, "jobs", 1)
        await worker.delivery()
        await worker.receive(amqp.CHANNEL_CLOSE, amqp.BASIC_CANCEL)

    async with trial.timed(trial.size):
        await asyncio.gather(*map(hang, workers))
        await clients.await_ready(client, "jobs", trial.size)


async def dropped(trial: Trial, arguments: Fields, kept: int) -> None:
    """The queue's own limit makes dead letters of what is published."""
    client = await trial.connect()
    await client.declare("dead")
    await client.declare("jobs", {**DEAD_LETTERS, **arguments})
    messages = clients.numbered("jobs", trial.size)
    async with trial.timed(trial.size):
        await clients.send(client, messages)
        await clients.await_ready(client, "dead", trial.size - kept)


async def mass_expiry(trial: Trial, *, dead_lettered: bool) -> None:
    """A backlog expires at once: its messages wait behind one that lives until it is taken."""
    client = await trial.connect()
    await client.declare("dead")
    await client.declare("jobs", DEAD_LETTERS if dead_lettered else {})
    await clients.send(client, clients.numbered("jobs", 1))
    flags = "--queue jobs --consumers 0 --confirm-window 1000 --write-batch 100"
    await trial.perf(
        f"{flags} --size {clients.BODY_BYTES} --property expiration=1 --messages {trial.size}"
    )
    expect("the backlog", await clients.ready(client, "jobs"), trial.size + 1)
    async with trial.timed(trial.size):
        await client.request(amqp.BASIC_GET, amqp.names("jobs") + b"\x01")
        await clients.await_ready(client, "jobs", 0)
        await clients.await_ready(client, "dead", trial.size if dead_lettered else 0)


async def refused(trial: Trial) -> None:
    """A full queue refuses what is published, and dead-letters it."""
    client = await trial.connect()
    await client.declare("dead")
    await client.declare(
        "jobs", {**DEAD_LETTERS, "x-max-length": 1, "x-overflow": "reject-publish-dlx"}
    )
    await clients.send(client, clients.numbered("jobs", 1))
    batches = [["jobs"] * (trial.size // 10)] * 10
    async with trial.timed(trial.size):
        nacks = sum([len(await client.publish_once(batch)) for batch in batches])
        await clients.await_ready(client, "dead", nacks)
    queued = await clients.ready(client, "jobs")
    expect("the nacked and the queued", nacks + queued, sum(map(len, batches)) + 1)


async def unrouted(trial: Trial) -> None:
    """The dead letters of a classic queue reach no queue, so the default one keeps them."""
    client = await trial.connect()
    await client.declare("jobs", {**DEAD_LETTERS, "x-queue-type": "classic", "x-max-length": 1})
    messages = clients.numbered("jobs", trial.size + 1)

    async def default_queue_exists() -> bool:
        queues = await trial.api("GET", f"queues/{trial.vhost}?disable_stats=true&columns=name")
        return any(each["name"] == DEFAULT_DEAD_LETTERS for each in queues)

    async with trial.timed(trial.size):
        await clients.send(client, messages)
        await until(default_queue_exists)
        await clients.await_ready(client, DEFAULT_DEAD_LETTERS, trial.size)


async def redrive_priorities(trial: Trial) -> None:
    """Dead letters of nine priorities return to their queue."""
    client = await trial.connect()
    await client.declare("dead")
    await client.declare("jobs", DEAD_LETTERS)
    await clients.send(client, clients.prioritised("jobs", trial.size))
    await clients.subscribe(client, "jobs")
    for _ in range(trial.size):
        client.settle(amqp.BASIC_REJECT, (await client.delivery()).tag)
    await clients.expect_empty(client, "jobs")
    await clients.await_ready(client, "dead", trial.size)
    async with trial.timed(trial.size):
        await trial.ctl("redrive dead")
    await clients.drain(client, "jobs", range(trial.size))
