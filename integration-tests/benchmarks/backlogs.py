#!/usr/bin/env python3
"""Measure backlogs on a model of a cloud volume: 125 MB/s, 3,000 IOPS and 1 ms. Needs root.

    integration-tests/benchmarks/backlogs.py --broker old=PATH --broker new=PATH [--nodes 3]

`growing`        Backlogs grow in 5,000 queues, while another queue's consumer keeps up.
`stalled-read`   The volume stalls while consumers read messages that are not cached.
`out-of-order`   A grouped and a scheduled backlog drain from disk, compared with a plain one.
                 `scheduled` drains while it becomes due, and `paced` is a plain backlog that
                 is consumed at that rate. `overdue` is all due before its consumer starts.
`draining`       Backlogs that are not cached drain, from 1 queue and from 100.
`fanout`         Small messages fill 50 queues, at a watermark of 307 MiB.
`start-memory`   A node starts with 3 million tiny messages, at a watermark of 128 MiB.
`start-reads`    A node starts with 100 deep queues.
`deep-queue`     One queue of tiny messages fills, restarts and drains, at a watermark of 256 MiB.
"""

import argparse
import asyncio
import contextlib
import os
import random
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmark_kit import command
from benchmark_kit.client import connected
from benchmark_kit.cluster import Node, amqp_ports, running_nodes
from benchmark_kit.load import QUORUM, generate, longest_wait
from benchmark_kit.volume import CLOUD, VOLUME_BYTES, mounted

MIB = 1 << 20
FILL = f"{QUORUM} --consumers 0 --confirm-window 2000 --write-batch 64 --idle 30"
DRAIN = f"{QUORUM} --producers 0 --prefetch 250 --ack-every 1 --idle 30"
SMALL_JOURNAL = ["storage.journal_file_size=16MiB", "storage.journal_cap=64MiB"]
STALL_SECONDS, POLL_SECONDS = 5, 0.05
DECLARING_CONNECTIONS = 50
OUT_OF_ORDER_MESSAGES = 30_000
# Scheduled messages become due during the second period of this length after publishing starts.
DUE_MS = 3000
# The volume of the deep queue is larger by this for each message. What is written takes memory.
DEEP_MESSAGE_BYTES = 128


@dataclass
class Bench:
    """The nodes of one measurement, each on a volume of its own."""

    options: argparse.Namespace
    nodes: list[Node]
    directory: Path
    stalls: list[Callable[[float], None]]

    async def load(self, flags: str) -> dict[str, float]:
        report = await generate(self.options.perf, self.nodes, flags, may_stall=True)
        return {**report, "wait": longest_wait(report) if report["confirmed"] else 0}

    def evict(self) -> None:
        """Remove the nodes' files from the page cache."""
        os.sync()
        for path in self.directory.glob("node-*/*/*"):
            with contextlib.suppress(OSError), path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def read_mib(self) -> float:
        texts = (Path(f"/proc/{node.process.pid}/io").read_text() for node in self.nodes)
        return sum(int(text.split()[1]) for text in texts) / MIB

    def cpu_seconds(self) -> float:
        return sum(node.cpu_seconds() for node in self.nodes)

    def peak_mib(self) -> float:
        return max(node.memory_mib("VmHWM") for node in self.nodes)

    async def restart(self) -> float:
        """Kill all nodes, and start them without a cache. Return the seconds that this takes."""
        for node in self.nodes:
            node.process.kill()
            await node.process.wait()
        self.evict()
        began = time.monotonic()
        for node in self.nodes:
            await node.start()
        await amqp_ports(self.nodes)
        return time.monotonic() - began


Start = Callable[[Sequence[str]], contextlib.AbstractAsyncContextManager[Bench]]


async def declare(node: Node, queues: Sequence[str]) -> None:
    async with connected(node.listeners["amqp"]) as client:
        for queue in queues:
            await client.declare(queue)


async def growing(start: Start) -> str:
    async with start([]) as bench:
        queues, size = bench.options.queues, 4096
        names = [f"q-{nth + 1}" for nth in range(queues)]
        shares = (names[first::DECLARING_CONNECTIONS] for first in range(DECLARING_CONNECTIONS))
        await asyncio.gather(*(declare(bench.nodes[0], share) for share in shares))
        lasting = f"--time {bench.options.seconds}"
        heavy = f"{FILL} --queue q-%d --queues {queues} --exchange x --key-per-queue --size {size}"
        light = f"{QUORUM} --queue light --confirm-window 100 --rate 5"
        filling = asyncio.create_task(bench.load(f"{heavy} {lasting}"))
        # The load binds its queues first.
        while not (filling.done() or any(bench.directory.glob("*/journal/*2.journal"))):
            await asyncio.sleep(POLL_SECONDS)
        other, filled = await bench.load(f"{light} {lasting}"), await filling
    return (
        f"{filled['confirm_rate'] * size / CLOUD.bytes_per_second:.0%} of the bandwidth, "
        f"{filled['refused']} nacks; another queue's longest confirm took {other['wait']:.2f} s"
    )


async def stalled_read(start: Start) -> str:
    async with start(SMALL_JOURNAL) as bench:
        messages = "--queue q-%d --queues 8 --size 8192 --messages 25600"
        await bench.load(f"{FILL} --producers 8 {messages}")
        bench.evict()
        draining = asyncio.create_task(bench.load(f"{DRAIN} --consumers 4 {messages}"))
        before, longest = bench.read_mib(), 0.0
        async with connected(bench.nodes[0].listeners["amqp"]) as client:
            while bench.read_mib() < before + 10:
                await asyncio.sleep(POLL_SECONDS / 10)
            bench.stalls[0](STALL_SECONDS)
            end = time.monotonic() + STALL_SECONDS
            while (began := time.monotonic()) < end:
                await client.set_prefetch(1)
                await bench.nodes[0].get("metrics", "/healthz/live")
                longest = max(longest, time.monotonic() - began)
                await asyncio.sleep(POLL_SECONDS)
        await draining
        lost = sum(node.log.read_text().count("cluster link is down") for node in bench.nodes)
    return f"an idle client and a health check waited {longest:.2f} s; {lost} links went down"


async def out_of_order(start: Start) -> str:
    count, due = OUT_OF_ORDER_MESSAGES, int(time.time() * 1000)
    kinds: dict[str, tuple[str, Callable[[int], str | int]]] = {
        "plain": ("other", lambda nth: nth),
        "ordered": ("key", lambda _: str(random.randrange(1000))),
        "fair": ("key", lambda nth: str(nth * 10 // count)),
        "scheduled": ("x-opt-delivery-time", lambda _: due + random.randrange(DUE_MS)),
    }
    kinds |= {"paced": kinds["plain"], "overdue": kinds["scheduled"]}
    # One ack a millisecond wakes the queue as often as the delivery times do.
    pace = f"--ack-every {count // DUE_MS} --consume-rate {count * 1000 // DUE_MS}"
    paced = DRAIN.replace("--ack-every 1", pace)
    figures = []
    async with start([]) as bench:
        for kind, (header, value) in kinds.items():
            arguments: dict[str, str | int] = {"x-memory-limit": 8 * MIB, "x-memory-high-water": 1}
            arguments |= {"x-group-header": "key"} if header == "key" else {}
            arguments |= {"x-group-max-unacked": 0} if kind == "fair" else {}
            due = int(time.time() * 1000) + DUE_MS
            async with connected(bench.nodes[0].listeners["amqp"]) as client:
                await client.declare(kind, arguments)
                for first in range(0, count, 1000):
                    headers = [{header: value(nth)} for nth in range(first, first + 1000)]
                    await client.publish_once([kind] * len(headers), headers)
            if kind == "overdue":
                cpu = bench.cpu_seconds()
                await asyncio.sleep((due + DUE_MS) / 1000 - time.time())
                figures.append(f"becoming due took {bench.cpu_seconds() - cpu:.2f} s of CPU")
            consumer = paced if kind == "paced" else DRAIN
            read, cpu = bench.read_mib(), bench.cpu_seconds()
            await bench.load(f"{consumer} --queue {kind} --messages {count}")
            read, cpu = bench.read_mib() - read, bench.cpu_seconds() - cpu
            figures.append(f"{kind} read {read:.1f} MiB in {cpu:.2f} s of CPU")
    return "; ".join(figures)


async def draining(start: Start) -> str:
    figures, size, count = [], 16384, 40_000
    async with start(SMALL_JOURNAL) as bench:
        for queues in (1, 100):
            messages = f"--queue q{queues}-%d --queues {queues} --size {size} --messages {count}"
            await bench.load(f"{FILL} --exchange x{queues} --key-per-queue {messages}")
            bench.evict()
            began = time.monotonic()
            await bench.load(f"{DRAIN} --consumers {min(queues, 4)} {messages}")
            share = count * size / (time.monotonic() - began) / CLOUD.bytes_per_second
            figures.append(f"{share:.0%} of one volume's bandwidth from {queues}")
    return ", ".join(figures)


async def fanout(start: Start) -> str:
    async with start(["memory.high_watermark=307MiB"]) as bench:
        queues = "--queue q-%d --queues 50 --exchange x --exchange-type fanout"
        report = await bench.load(f"{FILL} {queues} --size 200 --messages 100000")
        logs = "".join(node.log.read_text() for node in bench.nodes)
        alarms = len(re.findall(r"alarm.*memory|memory.*alarm", logs))
        return f"{report['confirmed']} confirmed, {bench.peak_mib():.0f} MiB, {alarms} alarm lines"


async def start_memory(start: Start) -> str:
    async with start(["memory.high_watermark=128MiB"]) as bench:
        report = await bench.load(f"{FILL} --queue q --size 8 --messages 3000000")
        before = bench.peak_mib() / 128
        await bench.restart()
        await bench.load(f"{DRAIN} --queue q --messages 1000")
        after = bench.peak_mib() / 128
    return f"{report['confirmed']} messages took {before:.2f} watermarks, and a start {after:.2f}"


async def start_reads(start: Start) -> str:
    async with start([]) as bench:
        queues = "--queue q-%d --queues 100 --exchange x --key-per-queue"
        await bench.load(f"{FILL} {queues} --size 16384 --messages 76800")
        journal = sum(path.stat().st_size for path in bench.directory.glob("*/journal/*.journal"))
        seconds = await bench.restart()
        read = bench.read_mib()
    return f"read {read:.0f} MiB in {seconds:.1f} s; the journal had {journal / MIB:.0f} MiB"


async def deep_queue(start: Start) -> str:
    async with start(["memory.high_watermark=256MiB"]) as bench:
        wanted = bench.options.messages
        filled = await bench.load(f"{FILL} --queue q --size 8 --messages {wanted}")
        filling = bench.peak_mib() / 256
        seconds = await bench.restart()
        starting = bench.peak_mib() / 256
        consumer = f"{QUORUM} --producers 0 --prefetch 2000 --ack-every 100 --idle 30"
        drained = await bench.load(f"{consumer} --queue q --messages {filled['confirmed']}")
        return (
            f"{filled['confirmed']} of {wanted} confirmed at {filled['confirm_rate']:.0f} msg/s "
            f"in {filling:.2f} watermarks; a start took {seconds:.1f} s and {starting:.2f}; "
            f"{drained['consumed']} drained at {drained['consume_rate']:.0f} msg/s "
            f"in {bench.peak_mib() / 256:.2f}"
        )


SCENARIOS: dict[str, Callable[[Start], Awaitable[str]]] = {
    scenario.__name__.replace("_", "-"): scenario
    for scenario in (
        growing,
        stalled_read,
        out_of_order,
        draining,
        fanout,
        start_memory,
        start_reads,
        deep_queue,
    )
}


def starter(options: argparse.Namespace, program: Path, directory: Path, size: int) -> Start:
    @contextlib.asynccontextmanager
    async def start(settings: Sequence[str]) -> AsyncIterator[Bench]:
        with contextlib.ExitStack() as stack:
            numbers = range(1, options.nodes + 1)
            volumes = (mounted(directory / f"node-{number}", CLOUD, size) for number in numbers)
            stalls = [stack.enter_context(volume) for volume in volumes]
            async with running_nodes(program, directory, options.nodes, settings) as nodes:
                await amqp_ports(nodes)
                yield Bench(options, nodes, directory, stalls)

    return start


async def compare(options: argparse.Namespace, root: Path) -> None:
    for scenario in options.only or SCENARIOS:
        extra = options.messages * DEEP_MESSAGE_BYTES if scenario == "deep-queue" else 0
        for name, program in options.broker:
            start = starter(options, program, root / f"{scenario}-{name}", VOLUME_BYTES + extra)
            figures = await asyncio.wait_for(SCENARIOS[scenario](start), options.timeout)
            print(f"{scenario}, {name}: {figures}", flush=True)


def main() -> None:
    parser = command.new_parser(__doc__)
    parser.add_argument("--perf", default="target/release/sluicemq-perf", help="the load generator")
    parser.add_argument("--only", choices=SCENARIOS, action="append")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1)
    parser.add_argument("--queues", type=int, default=5000, help="in which backlogs grow")
    parser.add_argument("--seconds", type=int, default=60, help="for which they grow")
    parser.add_argument("--messages", type=int, default=100_000_000, help="in the deep queue")
    command.run(compare, command.parse_options(parser))


if __name__ == "__main__":
    main()
