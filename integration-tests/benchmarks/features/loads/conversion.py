"""Classic queues become quorum queues. The size counts messages of 1 KiB, or queues."""

import asyncio
import contextlib
import time
from dataclasses import dataclass
from pathlib import Path

from benchmark_kit import BenchmarkError
from benchmark_kit import client as amqp
from benchmark_kit.client import Client, Fields

from ..trial import Trial, expect, until
from . import clients

CLASSIC: Fields = {"x-queue-type": "classic"}
BODY_BYTES = 1024
# Half of the large backlog. The default watermark of a large machine would hold all of it.
WATERMARK_MIB = 512
FILL_BATCH = 1000
# Each client passes so many messages and then rests, which makes up to 1,000 a second.
BURST, REST_SECONDS = 10, 0.01
PREFETCH = 100
SAMPLE_SECONDS = 0.05
MESSAGES_EACH = 20
MULTIPLE = 1


@dataclass
class Publisher:
    client: Client
    count: int = 0

    async def advance(self, count: int) -> None:
        numbers = range(self.count, self.count + count)
        bodies = (nth.to_bytes(8).ljust(BODY_BYTES, b".") for nth in numbers)
        frames = (amqp.publish_frames("backlog", None, body) for body in bodies)
        self.client.writer.write(b"".join(frames))
        expect("nacks", len(await self.client.confirms([""] * count)), 0)
        self.count += count


@dataclass
class Consumer:
    """Expects each message in its order. Only one with the flag `redelivered` may come again."""

    client: Client
    count: int = 0

    async def advance(self, count: int) -> None:
        for _ in range(count):
            delivery = await self.client.delivery()
            number = clients.number_of(delivery)
            if number == self.count:
                self.count += 1
            elif number > self.count or not delivery.redelivered:
                raise BenchmarkError(f"message {number} came in place of {self.count}")
        self.client.settle(amqp.BASIC_ACK, delivery.tag, MULTIPLE)


async def keep_busy(worker: Publisher | Consumer, stop: asyncio.Event) -> float:
    """Return the seconds of the longest burst."""
    longest = 0.0
    while not stop.is_set():
        began = time.perf_counter()
        await worker.advance(BURST)
        longest = max(longest, time.perf_counter() - began)
        await asyncio.sleep(REST_SECONDS)
    return longest


async def await_progress(*workers: Publisher | Consumer) -> None:
    """Wait until each has passed more messages than it can have received in advance."""
    goals = [(worker, worker.count + 2 * PREFETCH) for worker in workers]

    async def all_have_passed() -> bool:
        return all(worker.count >= goal for worker, goal in goals)

    await until(all_have_passed)


def disk_mib(directory: Path) -> float:
    """Return the allocated space. A journal file that is also a segment counts once."""
    blocks = {}
    for file in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            status = file.stat()
            blocks[status.st_ino] = status.st_blocks
    return sum(blocks.values()) * 512 / (1 << 20)


async def peak_disk_mib(directory: Path, stop: asyncio.Event) -> float:
    peak = 0.0
    while not stop.is_set():
        peak = max(peak, disk_mib(directory))
        await asyncio.sleep(SAMPLE_SECONDS)
    return peak


async def limit_memory(trial: Trial) -> None:
    for at, node in trial.broker.nodes.items():
        name = (await trial.broker.get(at, "overview"))["node"]
        await node.put(f"nodes/{name}/alarm-limits", {"memory_bytes": WATERMARK_MIB << 20})


async def expect_quorum(trial: Trial, count: int) -> None:
    queues = await trial.api("GET", f"queues/{trial.vhost}?columns=type")
    expect("the types", [each["type"] for each in queues], ["quorum"] * count)


async def under_traffic(trial: Trial) -> None:
    """The queue is on the first node. In a cluster, its clients are on the other two."""
    home = trial.broker.directory / "node-1"
    filler = Publisher(await trial.connect())
    await filler.client.declare("backlog", CLASSIC)
    empty_mib = disk_mib(home)
    while missing := trial.size - filler.count:
        await filler.advance(min(FILL_BATCH, missing))
    publisher = Publisher(await trial.connect(1), trial.size)
    consumer = Consumer(await trial.connect(2))
    stop, stop_publisher = asyncio.Event(), asyncio.Event()

    async with trial.timed(trial.size), asyncio.TaskGroup() as group:
        filled_mib = disk_mib(home)
        await clients.subscribe(consumer.client, "backlog", PREFETCH)
        publishing = group.create_task(keep_busy(publisher, stop_publisher))
        consuming = group.create_task(keep_busy(consumer, stop))
        sampling = group.create_task(peak_disk_mib(home, stop))
        await await_progress(publisher, consumer)
        await trial.ctl("queue convert backlog")
        await await_progress(publisher, consumer)
        stop.set()
        # The consumer may have caught up, and be waiting for the publisher.
        await consuming
        stop_publisher.set()

    memory_mib = max(node.memory_mib("VmHWM") for node in trial.broker.nodes.values())
    # A tiny backlog fits into what the empty journal had allocated.
    backlog_mib = max(filled_mib - empty_mib, trial.size * BODY_BYTES / (1 << 20))
    extra_mib = sampling.result() - filled_mib
    trial.sample.update(
        publisher_pause_s=publishing.result(),
        consumer_pause_s=consuming.result(),
        memory_mib=memory_mib,
        memory_share=memory_mib / WATERMARK_MIB,
        backlog_mib=backlog_mib,
        extra_disk_mib=extra_mib,
        extra_disk_share=extra_mib / backlog_mib,
        published_meanwhile=publisher.count - trial.size,
    )
    await expect_quorum(trial, 1)
    while missing := publisher.count - consumer.count:
        await consumer.advance(min(PREFETCH // 2, missing))
    await clients.expect_empty(consumer.client, "backlog")


async def by_pattern(trial: Trial) -> None:
    """One command converts many queues with a few messages each."""

    async def add(client: Client, nth: int) -> None:
        await client.declare(f"q-{nth}", CLASSIC)
        await clients.send(client, clients.numbered(f"q-{nth}", MESSAGES_EACH))

    await clients.in_parallel(trial, trial.size, add)
    async with trial.timed(trial.size):
        await trial.ctl("queue convert --pattern ^q-")
    await expect_quorum(trial, trial.size)
    client = await trial.connect()
    stored = [await clients.ready(client, f"q-{nth}") for nth in range(trial.size)]
    expect("the messages of the queues", stored, [MESSAGES_EACH] * trial.size)
