"""Deliveries that fail, and messages that become dead letters. The size counts messages."""

import asyncio
import contextlib

from benchmark_kit import client as amqp
from benchmark_kit.client import Client, Fields

from ..trial import Trial, expect
from . import clients

DEAD_LETTERS: Fields = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
AT_LEAST_ONCE: Fields = {"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}
DELAYED_RETRY: Fields = {"x-delayed-retry-type": "all", "x-delayed-retry-min": 20}
REJECT_REQUEUES, NACK_REQUEUES = 1, 2
OUTAGE_SECONDS = 0.5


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
    """Every failure counts, as in RabbitMQ."""
    if trial.is_sluicemq:
        await clients.set_policy(trial, "jobs", {"isolate-poison-messages": False})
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
    if trial.is_sluicemq:
        await clients.set_policy(trial, "jobs", {"isolate-poison-messages": False})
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
