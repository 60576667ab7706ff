"""What many rows ask of their clients. Each message has its number at the start of its body."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

from benchmark_kit import client as amqp
from benchmark_kit.client import Client, Delivery, Fields

from ..trial import Trial, expect, until

BODY_BYTES = 200
WINDOW = 200
CONNECTIONS = 20


def body(number: int) -> bytes:
    return number.to_bytes(8).ljust(BODY_BYTES, b".")


def number_of(delivery: Delivery) -> int:
    return int.from_bytes(delivery.start[:8])


def numbered(key: str, count: int, exchange: str = "") -> list[bytes]:
    return [amqp.publish_frames(key, None, body(nth), exchange) for nth in range(count)]


def prioritised(key: str, count: int) -> list[bytes]:
    """Like `numbered`, with the priorities 1 to 9 in turn."""
    return [amqp.publish_frames(key, None, body(nth), priority=1 + nth % 9) for nth in range(count)]


async def send(client: Client, messages: Sequence[bytes]) -> None:
    """Publish with one write for each message, as client libraries do, until all are confirmed."""
    for first in range(0, len(messages), WINDOW):
        window = messages[first : first + WINDOW]
        for message in window:
            client.writer.write(message)
        expect("nacks", len(await client.confirms([""] * len(window))), 0)


async def send_unconfirmed(client: Client, messages: Sequence[bytes]) -> None:
    for message in messages:
        client.writer.write(message)
        await client.writer.drain()


async def filled(trial: Trial, queue: str, arguments: Fields | None = None) -> Client:
    """Declare a queue, and give it as many messages as the size says."""
    client = await trial.connect()
    await client.declare(queue, arguments)
    await send(client, numbered(queue, trial.size))
    return client


async def subscribe(client: Client, queue: str, prefetch: int = WINDOW) -> bytes:
    """Return the encoded consumer tag."""
    await client.set_prefetch(prefetch)
    return await client.request(amqp.BASIC_CONSUME, amqp.subscription(queue))


async def consume(client: Client, count: int) -> list[int]:
    """Acknowledge this many deliveries, and return their numbers."""
    numbers = []
    for _ in range(count):
        delivery = await client.delivery()
        client.settle(amqp.BASIC_ACK, delivery.tag)
        numbers.append(number_of(delivery))
    return numbers


async def drain(client: Client, queue: str, numbers: Iterable[int]) -> None:
    """Consume exactly these messages, in any order."""
    wanted = sorted(numbers)
    await subscribe(client, queue)
    expect(f"the messages of {queue}", sorted(await consume(client, len(wanted))), wanted)


async def ready(client: Client, queue: str) -> int:
    return await client.declare(queue, flags=amqp.PASSIVE)


async def await_ready(client: Client, queue: str, count: int) -> None:
    async def has_them() -> bool:
        return await ready(client, queue) == count

    await until(has_them)


async def close_channel(client: Client) -> None:
    """Return the unacknowledged messages, and go on with a channel without confirms."""
    await client.request(amqp.CHANNEL_CLOSE, b"\x00\xc8" + bytes(5))
    await client.request(amqp.CHANNEL_OPEN, bytes(1))


async def expect_empty(client: Client, queue: str) -> None:
    await close_channel(client)
    expect(f"the messages left in {queue}", await ready(client, queue), 0)


async def in_parallel(
    trial: Trial, count: int, work: Callable[[Client, int], Awaitable[object]]
) -> None:
    """Do the work for each number. Many connections share the broker's syncs."""

    async def share(first: int) -> None:
        async with amqp.connected(trial.broker.amqp_ports[0], trial.vhost) as client:
            for nth in range(first, count, CONNECTIONS):
                await work(client, nth)

    await asyncio.gather(*map(share, range(min(count, CONNECTIONS))))


async def set_policy(trial: Trial, queue: str, definition: Mapping[str, object]) -> None:
    policy = {"pattern": f"^{queue}$", "apply-to": "queues", "definition": definition}
    await trial.api("PUT", f"policies/{trial.vhost}/{queue}", policy)
