"""The ways of delivering and acknowledging. The size counts messages, unless a row says more."""

import asyncio
import random

from benchmark_kit import client as amqp
from benchmark_kit.client import Client, Fields

from ..trial import Trial, expect
from . import clients

MULTIPLE = 1
PUBLISHERS = 10
GROUPS = 100
TABLES = 100
LEADER = 2


async def priorities(trial: Trial) -> None:
    client = await trial.connect()
    await client.declare("jobs")
    numbers = range(trial.size)
    messages = clients.prioritised("jobs", trial.size)
    async with trial.timed(trial.size):
        await clients.send(client, messages)
        await clients.subscribe(client, "jobs")
        order = await clients.consume(client, trial.size)
    expect("the order", order, sorted(numbers, key=lambda nth: -(nth % 9)))


async def with_header(trial: Trial, arguments: Fields, header: str, values: int) -> Client:
    """Publish messages in which a header has this many values in turn."""
    client = await trial.connect()
    await client.declare("jobs", arguments)
    messages = [
        amqp.publish_frames("jobs", {header: str(nth % values)}, clients.body(nth))
        for nth in range(trial.size)
    ]
    await clients.send(client, messages)
    return client


async def groups(trial: Trial) -> None:
    async with trial.timed(trial.size):
        client = await with_header(trial, {"x-group-header": "group"}, "group", GROUPS)
        await clients.drain(client, "jobs", range(trial.size))


async def deduplication(trial: Trial) -> None:
    keys, arguments = trial.size // 2, {"x-message-deduplication": True}
    async with trial.timed(trial.size):
        client = await with_header(trial, arguments, "x-deduplication-header", keys)
        await clients.drain(client, "jobs", range(keys))
        await clients.expect_empty(client, "jobs")


async def delayed_exchange(trial: Trial) -> None:
    client = await trial.connect()
    await client.declare("jobs")
    await client.declare_exchange("later", "x-delayed-message", {"x-delayed-type": "direct"})
    await client.request(amqp.QUEUE_BIND, amqp.binding("jobs", "later", "jobs"))
    messages = [
        amqp.publish_frames("jobs", {"x-delay": 50 + nth % 100}, clients.body(nth), "later")
        for nth in range(trial.size)
    ]
    async with trial.timed(trial.size):
        await clients.send(client, messages)
        await clients.drain(client, "jobs", range(trial.size))


async def blocked_publishers(trial: Trial, *, confirms: bool = True) -> None:
    """SluiceMQ's publishers meet a small capacity. RabbitMQ has none, and does not block them."""
    consumer = await trial.connect()
    await consumer.declare("jobs")
    if trial.is_sluicemq:
        await clients.set_policy(trial, "jobs", {"capacity-messages": 100})
    publishers = [await trial.connect(nth) for nth in range(PUBLISHERS)]
    messages = clients.numbered("jobs", trial.size)
    if not confirms:
        await asyncio.gather(*map(clients.close_channel, publishers))
    send = clients.send if confirms else clients.send_unconfirmed
    async with trial.timed(trial.size):
        sending = (send(each, messages[at::PUBLISHERS]) for at, each in enumerate(publishers))
        await asyncio.gather(clients.drain(consumer, "jobs", range(trial.size)), *sending)


async def handovers(trial: Trial) -> None:
    """As many single active consumers as messages each take one, and leave."""
    client = await trial.connect()
    await client.declare("jobs", {"x-single-active-consumer": True})
    workers = [await trial.connect() for _ in range(trial.size)]
    for worker in workers:
        await clients.subscribe(worker, "jobs", 1)

    async def take_one(worker: Client) -> int:
        (number,) = await clients.consume(worker, 1)
        await clients.close_channel(worker)
        return number

    async with trial.timed(trial.size):
        await clients.send(client, clients.numbered("jobs", trial.size))
        numbers = await asyncio.gather(*map(take_one, workers))
    expect("the messages", sorted(numbers), list(range(trial.size)))


async def held(trial: Trial, *, transactional: bool = False) -> tuple[Client, list[int]]:
    """Return a consumer that holds all messages, and their delivery tags."""
    client = await clients.filled(trial, "jobs")
    await clients.close_channel(client)
    if transactional:
        await client.request(amqp.TX_SELECT, b"")
    await clients.subscribe(client, "jobs", trial.size)
    return client, [(await client.delivery()).tag for _ in range(trial.size)]


async def acks(trial: Trial, *, shuffled: bool) -> None:
    """Acknowledge the held messages one by one in a random order, or a hundred at a time."""
    client, tags = await held(trial)
    order = random.Random(0).sample(tags, len(tags)) if shuffled else [*tags[:-1:100], tags[-1]]
    async with trial.timed(trial.size):
        for tag in order:
            client.settle(amqp.BASIC_ACK, tag, 0 if shuffled else MULTIPLE)
        await clients.expect_empty(client, "jobs")


async def close_with_unacked(trial: Trial) -> None:
    client, _ = await held(trial)
    async with trial.timed(trial.size):
        await clients.close_channel(client)
        await clients.await_ready(client, "jobs", trial.size)


async def rollback(trial: Trial) -> None:
    """Acknowledge every second held message in a transaction of its own, and roll that back."""
    client, tags = await held(trial, transactional=True)
    async with trial.timed(len(tags[::2])):
        for tag in tags[::2]:
            client.settle(amqp.BASIC_ACK, tag)
            await client.request(amqp.TX_ROLLBACK, b"")
    await clients.close_channel(client)
    await clients.await_ready(client, "jobs", trial.size)


async def timed_pause(trial: Trial) -> None:
    """A pause ends by itself, and the consumer then gets the backlog."""
    client = await clients.filled(trial, "jobs")
    await trial.ctl("queue pause jobs --for 1s")
    async with trial.timed(trial.size):
        await clients.drain(client, "jobs", range(trial.size))


async def large_tables(trial: Trial) -> None:
    """The size counts the headers of each message."""
    client = await trial.connect()
    await client.declare("jobs")
    headers = {f"{nth:x}": True for nth in range(trial.size)}
    messages = [amqp.publish_frames("jobs", headers, clients.body(nth)) for nth in range(TABLES)]
    async with trial.timed(TABLES):
        await clients.send(client, messages)
        await clients.drain(client, "jobs", range(TABLES))


async def led_by_last_node(trial: Trial) -> None:
    await (await trial.connect()).declare("jobs")
    await trial.broker.wait_for_replicas()
    await trial.broker.transfer_leaders(trial.vhost, ["jobs"], LEADER)


async def failover(trial: Trial) -> None:
    """The size counts the consumers on another node, which go on when the leader is killed."""
    publisher, worker = await trial.connect(), await trial.connect(1)
    for _ in range(trial.size):
        await clients.subscribe(worker, "jobs", 1)
    messages = clients.numbered("jobs", trial.size)
    async with trial.timed(trial.size):
        await trial.broker.kill(LEADER)
        await clients.send(publisher, messages)
        # Each consumer has room for one, so all of them are attached again.
        numbers = [clients.number_of(await worker.delivery()) for _ in messages]
    expect("the messages", sorted(numbers), list(range(trial.size)))
