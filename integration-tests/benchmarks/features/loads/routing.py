"""Exchanges. The size counts bindings, and the number of messages grows with it."""

from collections.abc import Callable

from benchmark_kit import client as amqp
from benchmark_kit.client import Client, Fields

from ..trial import Trial, expect
from . import clients

# The routing key and the headers of the nth binding, which only the nth message matches.
Address = Callable[[int], tuple[str, Fields]]
CHANGES_EVERY = 10


def topic(nth: int) -> tuple[str, Fields]:
    return f"region-{nth % 10}.type-{nth // 10 % 30}.tenant-{nth // 300}", {}


def headers(nth: int) -> tuple[str, Fields]:
    """Few headers with few values each, so that no single one narrows the search."""
    values = {"region": nth % 10, "type": nth // 10 % 10, "tier": nth // 100 % 10}
    return "", {name: str(each) for name, each in {**values, "tenant": nth // 1000}.items()}


async def bind(client: Client, address: Address, nth: int, queue: str = "jobs") -> None:
    key, fields = address(nth)
    pattern, arguments = (f"{key}.#", {}) if key else ("", {"x-match": "all", **fields})
    await client.request(amqp.QUEUE_BIND, amqp.binding(queue, "routes", pattern, arguments))


async def bound(trial: Trial, address: Address, queues: int = 1) -> Client:
    client = await trial.connect()
    await client.declare_exchange("routes", "topic" if address is topic else "headers")
    names = ["jobs", *(f"jobs-{nth}" for nth in range(1, queues))]
    await clients.in_parallel(trial, queues, lambda each, nth: each.declare(names[nth]))
    await clients.in_parallel(
        trial, trial.size, lambda each, nth: bind(each, address, nth, names[nth % queues])
    )
    return client


async def route(trial: Trial, address: Address, *, changing: bool = False) -> None:
    """Publish to every fourth binding. If `changing`, add one after every ten messages."""
    client = await trial.connect()
    before = await clients.ready(client, "jobs")
    messages = [
        amqp.publish_frames(*address(nth), clients.body(nth), "routes")
        for nth in range(0, trial.size, 4)
    ]
    step = CHANGES_EVERY if changing else len(messages)
    async with trial.timed(len(messages)):
        for first in range(0, len(messages), step):
            await clients.send(client, messages[first : first + step])
            if changing:
                await bind(client, address, trial.size + first)
    await clients.await_ready(client, "jobs", before + len(messages))


async def delete_exchange(trial: Trial, queues: int) -> None:
    client = await bound(trial, topic, queues)
    async with trial.timed(trial.size):
        await client.request(amqp.EXCHANGE_DELETE, amqp.names("routes") + bytes(1))
    left = await trial.api("GET", f"bindings/{trial.vhost}")
    expect("the bindings left", sum(each["source"] == "routes" for each in left), 0)


async def unbind(trial: Trial) -> None:
    """Remove all bindings of one queue, one by one."""
    await bound(trial, topic)

    async def remove(client: Client, nth: int) -> None:
        arguments = amqp.names("jobs", "routes", f"{topic(nth)[0]}.#") + amqp.table({})
        await client.request(amqp.QUEUE_UNBIND, arguments)

    async with trial.timed(trial.size):
        await clients.in_parallel(trial, trial.size, remove)
    left = await trial.api("GET", f"exchanges/{trial.vhost}/routes/bindings/source")
    expect("the bindings left", left, [])


async def spread(trial: Trial, kind: str, messages_per_queue: int) -> None:
    """Each binding has a queue of its own. An operation is one stored copy."""
    client = await trial.connect()
    await client.declare_exchange("routes", kind)

    async def add(each: Client, nth: int) -> None:
        await each.declare(f"jobs-{nth}")
        await each.request(amqp.QUEUE_BIND, amqp.binding(f"jobs-{nth}", "routes", "1"))

    await clients.in_parallel(trial, trial.size, add)
    copies = messages_per_queue * trial.size
    keys = range(messages_per_queue if kind == "fanout" else copies)
    messages = [amqp.publish_frames(str(nth), None, clients.body(nth), "routes") for nth in keys]
    async with trial.timed(copies):
        await clients.send(client, messages)
    stored = [await clients.ready(client, f"jobs-{nth}") for nth in range(trial.size)]
    expect("the stored copies", sum(stored), copies)
