"""Loads that fill a volume, and the ways out of that."""

import asyncio
import contextlib
import errno
import itertools
import os
import shutil
import time
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path

from .. import client as amqp
from ..client import Client, RefusedError
from ..cluster import amqp_ports
from . import MIB
from .process_loads import message, send
from .trial import ALARMS, POLL_SECONDS, Failure, Load, Trial, beside, side_by_side

QUEUE_PURGE = (50, 30)
QUEUES = [f"queue-{nth}" for nth in range(50)]
WINDOW, FANOUT_RATE = 100, 1200
# Well above the journal's size, so that most of it is in files that can be freed.
BACKLOG_BYTES = 800_000_000
SNAPSHOT_BYTES, BODY_BYTES = 850_000_000, 100_000
LASTING_ALARM_SECONDS, OBSERVED_SECONDS = 2, 10

# The numbers of each queue's messages that were confirmed, and later those that must be gone.
Numbers = dict[str, set[int]]
Cause = Callable[[Trial, Client, Numbers], Awaitable[None]]


async def take_number(client: Client) -> int:
    """Acknowledge the next delivery, and return its header `number`."""
    header = await client.take()
    return int.from_bytes(header.split(amqp.short_string("number") + b"l")[1][:8])


async def publish_numbers(
    trial: Trial, client: Client, key: str, numbers: range, size: int, exchange: str = ""
) -> set[int]:
    """Return the numbers that were confirmed."""
    for number in numbers:
        client.writer.write(amqp.publish_frames(key, {"number": number}, bytes(size), exchange))
    confirmed = set(numbers) - set(map(int, await client.confirms(list(map(str, numbers)))))
    trial.did("confirmed", len(confirmed))
    return confirmed


async def until_lasting_alarm(trial: Trial, resource: str = "disk") -> None:
    """An alarm that the broker ends by itself would prove nothing about the way out."""
    last_without = time.monotonic()

    async def has_lasted() -> bool:
        nonlocal last_without
        status, text = await trial.node(0).ask(ALARMS)
        if status != 503 or f'"{resource}"' not in text:
            last_without = time.monotonic()
        return time.monotonic() - last_without > LASTING_ALARM_SECONDS

    await trial.until(f"waiting for a lasting {resource} alarm", has_lasted)


async def fanout(trial: Trial, client: Client, stored: Numbers) -> None:
    async def publish() -> None:
        began = time.monotonic()
        for first in itertools.count(0, WINDOW):
            await asyncio.sleep(began + first / FANOUT_RATE - time.monotonic())
            numbers = range(first, first + WINDOW)
            confirmed = await publish_numbers(trial, client, "", numbers, 16_000, "all")
            for own in stored.values():
                own |= confirmed

    await client.declare_exchange("all", "fanout")
    for queue in QUEUES:
        await client.request(amqp.QUEUE_BIND, amqp.binding(queue, "all", ""))
    await beside(until_lasting_alarm(trial), publish())


@contextlib.contextmanager
def until_full() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise


def use_all_space(volume: Path) -> None:
    with (volume / "another-file").open("ab") as file:
        for step in (16 * MIB, 4096):
            with until_full():
                while True:
                    os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, step)


def use_all_inodes(volume: Path) -> None:
    with until_full():
        for nth in itertools.count():
            (volume / f"another-file-{nth}").touch()


async def another_program(
    use_all: Callable[[Path], None], trial: Trial, client: Client, stored: Numbers
) -> None:
    async def keep_full() -> None:
        while True:
            for node in trial.nodes:
                use_all(node.volume)
            await asyncio.sleep(POLL_SECONDS)

    trial.step("filling the queues")
    for queue in QUEUES:
        numbers = range(BACKLOG_BYTES // BODY_BYTES // len(QUEUES))
        stored[queue] = await publish_numbers(trial, client, queue, numbers, BODY_BYTES)
    await beside(until_lasting_alarm(trial), keep_full())


async def read_all(trial: Trial, queue: str, expected: set[int]) -> set[int]:
    """Acknowledge at least the expected messages and as many as are ready. Return their numbers."""
    async with trial.client() as client:
        ready, missing, seen = await client.declare(queue), set(expected), set[int]()
        await client.set_prefetch(WINDOW)
        client.writer.write(amqp.method_frame(amqp.BASIC_CONSUME, amqp.subscription(queue)))
        while missing or len(seen) < ready:
            seen.add(number := await take_number(client))
            missing.discard(number)
            trial.did("consumed")
        # The answer shows that the broker has read all acks.
        await client.request(amqp.CHANNEL_CLOSE, bytes(7))
        return seen


async def take_way_out(trial: Trial, way: str, stored: Numbers) -> None:
    trial.step(f"trying to {way}")
    if way == "consume":
        for queue in QUEUES:
            stored[queue] = await read_all(trial, queue, stored[queue])
        return
    async with trial.client() as client:
        for queue in QUEUES:
            method = QUEUE_PURGE if way == "purge" else amqp.QUEUE_DELETE
            await client.request(method, amqp.names(queue) + bytes(1))
            trial.did(f"queues {way}d")


async def exists(trial: Trial, queue: str) -> bool:
    async with trial.client() as client:
        try:
            await client.declare(queue, flags=amqp.PASSIVE)
        except RefusedError as error:
            if "NOT_FOUND" not in str(error):
                raise
            return False
        return True


async def restart(trial: Trial) -> None:
    trial.step("stopping")
    await side_by_side(node.stop() for node in trial.nodes)
    trial.step("starting again")
    await side_by_side(node.start() for node in trial.nodes)
    await amqp_ports(trial.nodes)
    for node in trial.nodes:
        await trial.until("waiting for readiness after the restart", node.is_ready)


async def full_volume(cause: Cause, way: str, trial: Trial) -> None:
    stored: Numbers = {queue: set() for queue in QUEUES}
    async with trial.client() as client:
        for queue in QUEUES:
            await client.declare(queue)
            trial.admit()
        await cause(trial, client, stored)
    await take_way_out(trial, way, stored)
    await trial.until_no_alarm()
    await trial.check_service()
    await restart(trial)
    trial.step("looking for what has returned")
    for queue in QUEUES:
        if way == "delete":
            if await exists(trial, queue):
                raise Failure("failed", f"the deleted {queue} has returned")
        elif returned := stored[queue] & await read_all(trial, queue, set()):
            raise Failure("failed", f"{len(returned):,} messages have returned to {queue}")


async def leave_behind(trial: Trial) -> None:
    """Publish a backlog while the third node is stopped, and start that node again."""
    async with trial.client() as client:
        await client.declare("large")
        trial.admit()
    trial.step("stopping node 3")
    await trial.nodes[2].stop()
    async with trial.client() as client:
        trial.step("filling the queue")
        await send(trial, client, message("large", BODY_BYTES), SNAPSHOT_BYTES // BODY_BYTES, 50)
    trial.step("starting node 3")
    await trial.nodes[2].start()
    await trial.nodes[2].wait_until_ready()


async def snapshot_large(trial: Trial) -> None:
    returning, most = trial.nodes[2], 0

    async def has_caught_up() -> bool:
        nonlocal most
        used = shutil.disk_usage(returning.volume).used
        trial.did("MiB at most on node 3", max(0, used // MIB - most))
        most = max(most, used // MIB)
        return used >= SNAPSHOT_BYTES and await returning.is_ready()

    await leave_behind(trial)
    await trial.until("waiting for node 3 to catch up", has_caught_up)
    await trial.until_no_alarm()
    # Without node 2, a confirm proves that node 3 appends.
    trial.step("stopping node 2")
    await trial.nodes[1].stop()
    await trial.check_service(queue="large")


async def snapshot_oversized(trial: Trial) -> None:
    returning = trial.nodes[2]

    async def is_reported() -> bool:
        return "snapshot-declined" in (await trial.node(0).ask("/api/problems"))[1]

    await leave_behind(trial)
    await trial.until("waiting for the problem snapshot-declined", is_reported)
    trial.step("publishing through nodes 1 and 2")
    async with trial.client(0) as first, trial.client(1) as second:
        end = time.monotonic() + OBSERVED_SECONDS
        while time.monotonic() < end:
            for client in (first, second):
                await send(trial, client, message("large", 1000), 1, 1)
            if await returning.is_ready():
                raise Failure("failed", "node 3 is ready without its snapshot")
            await asyncio.sleep(POLL_SECONDS)


CAUSES: dict[str, Cause] = {
    "fanout": fanout,
    "full": partial(another_program, use_all_space),
    "inodes": partial(another_program, use_all_inodes),
}
DISK_LOADS = {
    **{
        f"{name}-{way}": Load(partial(full_volume, cause, way), volumes_mib=(2048, 2048, 2048))
        for name, cause in CAUSES.items()
        for way in ("consume", "purge", "delete")
    },
    "snapshot-large": Load(snapshot_large, nodes=3, volumes_mib=(None, None, 1500)),
    "snapshot-oversized": Load(snapshot_oversized, nodes=3, volumes_mib=(None, None, 700)),
}
