"""Loads under which the memory alarm must come before a kill, and must end with its cause."""

import asyncio
import json
import time

from .. import client as amqp
from ..client import Client
from . import MIB
from .disk_loads import QUEUE_PURGE, until_lasting_alarm
from .process_loads import message, send
from .trial import POLL_SECONDS, Failure, Load, Trial, beside, side_by_side

SMALL_PUBLISHERS, SMALL_RATE_EACH, SMALL_SECONDS = 8, 5000, 24
HUGE_PUBLISHERS, HUGE_BODY_BYTES, HUGE_SECONDS = 12, 16_000_000, 20
TMPFS_ROUNDS = 10
BODY_BYTES = 16_000
# The time in which a flood publishes as much as the memory limit.
FLOOD_SECONDS = 10


async def drain(trial: Trial, consumer: Client, queue: str, count: int) -> None:
    """Acknowledge so many messages, and close the consumer's channel."""
    trial.step(f"consuming {count:,} messages of {queue}")
    await consumer.set_prefetch(500)
    consumer.writer.write(amqp.method_frame(amqp.BASIC_CONSUME, amqp.subscription(queue)))
    for _ in range(count):
        await consumer.take()
        trial.did("consumed")
    # The answer shows that the broker has read all acks.
    await consumer.request(amqp.CHANNEL_CLOSE, bytes(7))


async def small_blocked(trial: Trial) -> None:
    """Flood a full queue with small messages without confirms, and then consume all of them."""
    frames, batch = message("small", 12), int(SMALL_RATE_EACH * POLL_SECONDS)

    async def flood(client: Client) -> None:
        # Only a new channel is without confirms.
        await client.request(amqp.CHANNEL_CLOSE, bytes(7))
        await client.request(amqp.CHANNEL_OPEN, bytes(1))
        end = time.monotonic() + SMALL_SECONDS
        while time.monotonic() < end:
            # A client that is not read is not stuck yet.
            trial.step("flooding the full queue")
            if not client.writer.transport.get_write_buffer_size():
                client.writer.write(frames * batch)
                trial.did("sent", batch)
            await asyncio.sleep(POLL_SECONDS)

    async def resume(client: Client) -> None:
        await client.request(amqp.CONFIRM_SELECT, bytes(1))
        await send(trial, client, frames, 1, 1)

    async with trial.client() as consumer, trial.crowd(SMALL_PUBLISHERS * trial.scale) as clients:
        await consumer.declare("small", {"x-capacity-messages": 1000})
        await side_by_side(map(flood, clients))
        await drain(trial, consumer, "small", trial.work["sent"])
        await trial.until_no_alarm()
        trial.step("publishing again on the same connections")
        await side_by_side(map(resume, clients))


async def fill_and_drain(trial: Trial) -> None:
    """Each backlog is a fifth of the memory limit, so that only what outlasts it can block."""
    frames, count = message("rounds", BODY_BYTES), trial.memory_mib * MIB // 5 // BODY_BYTES
    async with trial.client() as publisher:
        await publisher.declare("rounds")
        trial.admit()
        for number in range(1, TMPFS_ROUNDS + 1):
            async with trial.client() as consumer:
                trial.step(f"filling the empty queue in round {number}")
                await send(trial, publisher, frames, count, 50)
                await drain(trial, consumer, "rounds", count)
            await trial.until_no_alarm()


async def flood_until_alarm(trial: Trial) -> None:
    """Needs its data on tmpfs. With a disk, the node would page the flood out without an alarm."""
    frames, limit = message("flood", BODY_BYTES), trial.node(0).group.limit
    batch = int(limit / FLOOD_SECONDS * POLL_SECONDS / BODY_BYTES)

    async def flood() -> None:
        async with trial.client() as publisher:
            trial.admit()
            while True:
                await send(trial, publisher, frames, batch, 50)
                await asyncio.sleep(POLL_SECONDS)

    async with trial.client() as client:
        await client.declare("flood")
        await beside(until_lasting_alarm(trial, "memory"), flood())
        trial.step("purging the flood")
        await client.request(QUEUE_PURGE, amqp.names("flood") + bytes(1))
    await trial.until_no_alarm()
    for node in json.loads(await trial.node(0).get("management", "/api/nodes")):
        if (watermark := node["mem_limit"]) >= limit:
            raise Failure("failed", f"the watermark of {node['name']} is {watermark // MIB} MiB")


async def huge_publishers(trial: Trial) -> None:
    """Unlike other loads, this is stuck if one publisher waits while the others make progress."""
    frames = amqp.publish_frames("huge", body=bytes(HUGE_BODY_BYTES))

    async def publish(client: Client, end: float) -> None:
        while time.monotonic() < end:
            try:
                await asyncio.wait_for(send(trial, client, frames, 1, 1), trial.patience)
            except TimeoutError:
                reason = f"a publisher had no confirm for {trial.patience:g} s"
                raise Failure("stuck", reason) from None

    async def consume(client: Client) -> None:
        await client.set_prefetch(2)
        client.writer.write(amqp.method_frame(amqp.BASIC_CONSUME, amqp.subscription("huge")))
        while True:
            await client.take()
            trial.did("consumed")

    async def is_empty() -> bool:
        return trial.work["consumed"] >= trial.work["confirmed"]

    async def publish_all() -> None:
        async with trial.crowd(HUGE_PUBLISHERS * trial.scale) as clients:
            trial.step("publishing huge messages")
            end = time.monotonic() + HUGE_SECONDS
            await side_by_side(publish(client, end) for client in clients)
        await trial.until("consuming the rest of the huge messages", is_empty)
        await trial.until_no_alarm()

    async with trial.client() as consumer:
        await consumer.declare("huge")
        await beside(publish_all(), consume(consumer))


ALARM_LOADS = {
    "small-blocked": Load(small_blocked, serves_all=True),
    "tmpfs": Load(fill_and_drain, is_on_tmpfs=True),
    "parent-limit": Load(flood_until_alarm, is_on_tmpfs=True, is_nested=True),
    "high-watermark": Load(
        flood_until_alarm,
        memory_mib=256,
        is_on_tmpfs=True,
        settings=("memory.high_watermark=1GiB",),
    ),
    "huge-publishers": Load(huge_publishers, serves_all=True),
}
