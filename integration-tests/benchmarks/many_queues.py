#!/usr/bin/env python3
"""Measure three nodes with many quorum queues: how they grow, idle, restart and fail over.

Each broker gets a cluster on loopback. Many connections declare the queues, and publish to each
right after declaring it, while refusals, nacks and elections are counted. The cluster is then
measured at rest, and killed with SIGKILL.

A round starts the three nodes at once, publishes through each of them to a sample of queues that
covers every replica group, and kills them again when all of that is confirmed. Rounds alternate
between the brokers and reuse the data.

After the rounds, one node is made the leader of every replica group and killed. The failover lasts
until a message that is published through the second node is confirmed, and delivered on the third.

    integration-tests/benchmarks/many_queues.py --broker old=PATH --broker new=PATH

With --keep DIR, DIR/NAME keeps the data for later runs, and each node's last log and command line.
"""

import argparse
import asyncio
import contextlib
import json
import statistics
import time
from collections.abc import Iterator, Sequence
from dataclasses import astuple, dataclass
from pathlib import Path

from benchmark_kit import BenchmarkError, command
from benchmark_kit.client import BASIC_CONSUME, Client, RefusedError, connected, subscription
from benchmark_kit.cluster import NODES, Node, amqp_ports, free_ports, place_leaders, running

# A connection declares one queue at a time, and so does an import of definitions.
DECLARING_CONNECTIONS = 600
# Queues that are declared one after the other go to the replica groups in turn.
CONSECUTIVE_QUEUES = 32
SPREAD_QUEUES = 32
REFUSAL_PAUSE_SECONDS = 1
SETTLING_SECONDS = 10
IDLE_SECONDS = 20
SCRAPES = 5
# The default timeout allows for growth that is this slow.
QUEUES_PER_SECOND_MIN = 100
# A scrape reuses the problems that the one before it has found for a second.
SCRAPE_PAUSE_SECONDS = 1.5


def queue_names(queues: Sequence[int]) -> list[str]:
    return [f"many-queues.{queue}" for queue in queues]


def elections(nodes: Sequence[Node]) -> int:
    """Return the number of elections that were no transfer of the leadership."""
    return sum(node.log.read_text(errors="replace").count("starting an election") for node in nodes)


async def time_delivery(queue: str, publisher: Client, consumer: Client, since: float) -> float:
    await publisher.publish([queue])
    await consumer.take()
    return time.monotonic() - since


@dataclass(frozen=True)
class Restart:
    """The figures of one round. The times end with the slowest node."""

    ready_seconds: float
    confirm_seconds: float
    cpu_seconds: float
    peak_mib: float

    def __str__(self) -> str:
        return (
            f"ready {self.ready_seconds:.2f} s, confirms {self.confirm_seconds:.2f} s, "
            f"CPU of all nodes {self.cpu_seconds:.2f} s, "
            f"peak memory of the largest node {self.peak_mib:.0f} MiB"
        )


class Cluster:
    """The three nodes of one broker, and their data."""

    def __init__(self, program: Path, directory: Path, queues: int, messages: int) -> None:
        self.program, self.directory = program, directory
        self.queues, self.messages = queues, messages
        self.ports: list[int] = []
        self.consecutive = range(max(0, queues - CONSECUTIVE_QUEUES), queues)

    async def prepare(self) -> None:
        """Create the queues and their messages, unless an earlier run has kept them."""
        description = self.directory / "cluster.json"
        contents = {"queues": self.queues, "messages": self.messages}
        if description.exists():
            kept = json.loads(description.read_text())
            self.ports = kept.pop("ports")
            if kept != contents:
                raise BenchmarkError(f"{self.directory} holds {kept}; use those or remove it")
            return
        if self.directory.exists():
            raise BenchmarkError(f"{self.directory} is not a completely filled cluster; remove it")
        self.directory.mkdir(parents=True)
        self.ports = free_ports(NODES)
        async with running(self.program, self.directory, self.ports) as nodes:
            await self.grow(nodes)
            await self.measure_at_rest(nodes)
        description.write_text(json.dumps({**contents, "ports": self.ports}))

    def report(self, text: str) -> None:
        print(f"{self.directory.name}: {text}", flush=True)

    async def grow(self, nodes: Sequence[Node]) -> None:
        refusals, nacks, longest = 0, 0, 0.0
        declared = 0

        def count_queue() -> None:
            nonlocal declared
            declared += 1
            if 10 * declared // self.queues > 10 * (declared - 1) // self.queues:
                self.report(
                    f"{declared:,} queues after {time.monotonic() - began:.1f} s, "
                    f"{elections(nodes) - before} elections"
                )

        async def declare(port: int, queues: Iterator[int]) -> None:
            nonlocal refusals, nacks, longest
            queue, since = next(queues, None), time.monotonic()
            while queue is not None:
                try:
                    async with connected(port) as client:
                        while queue is not None:
                            [name] = queue_names([queue])
                            await client.declare(name)
                            rejected = await client.publish([name] * self.messages)
                            nacks += rejected
                            longest = max(longest, time.monotonic() - since)
                            count_queue()
                            queue, since = next(queues, None), time.monotonic()
                except RefusedError as error:
                    if not refusals:
                        self.report(f"at queue {queue}, {error}")
                    refusals += 1
                    await asyncio.sleep(REFUSAL_PAUSE_SECONDS)

        ports = await amqp_ports(nodes)
        before, began = elections(nodes), time.monotonic()
        shared = iter(range(self.consecutive.start))
        connections = range(DECLARING_CONNECTIONS)
        await asyncio.gather(*(declare(ports[each % NODES], shared) for each in connections))
        await declare(ports[0], iter(self.consecutive))
        self.report(
            f"grew in {time.monotonic() - began:.1f} s, the slowest queue took {longest:.1f} s, "
            f"{refusals} refusals, {nacks} nacks, {elections(nodes) - before} elections"
        )

    async def measure_at_rest(self, nodes: Sequence[Node]) -> None:
        before = elections(nodes)
        await asyncio.sleep(SETTLING_SECONDS)
        cpu_seconds = sum(node.cpu_seconds() for node in nodes)
        await asyncio.sleep(IDLE_SECONDS)
        cpu_seconds = sum(node.cpu_seconds() for node in nodes) - cpu_seconds
        memory_mib = max(node.memory_mib("VmRSS") for node in nodes)
        scrape_seconds = []
        for _ in range(SCRAPES):
            began = time.monotonic()
            await nodes[0].get("metrics", "/metrics")
            scrape_seconds.append(time.monotonic() - began)
            await asyncio.sleep(SCRAPE_PAUSE_SECONDS)
        self.report(
            f"idle CPU of all nodes {100 * cpu_seconds / IDLE_SECONDS:.1f} % of a core, "
            f"memory of the largest node {memory_mib:.0f} MiB, "
            f"/metrics in {statistics.median(scrape_seconds):.2f} s, "
            f"{elections(nodes) - before} elections"
        )

    async def restart(self) -> Restart:
        spread = (self.queues * step // SPREAD_QUEUES for step in range(SPREAD_QUEUES))
        sample = queue_names(sorted({*spread, *self.consecutive}))
        began = time.monotonic()

        async def time_node(node: Node) -> tuple[float, float]:
            port = await node.wait_until_ready()
            ready = time.monotonic() - began
            async with connected(port) as client:
                await client.publish(sample)
            return ready, time.monotonic() - began

        async with running(self.program, self.directory, self.ports) as nodes:
            times = await asyncio.gather(*map(time_node, nodes))
            return Restart(
                ready_seconds=max(ready for ready, _ in times),
                confirm_seconds=max(confirmed for _, confirmed in times),
                cpu_seconds=sum(node.cpu_seconds() for node in nodes),
                peak_mib=max(node.memory_mib("VmHWM") for node in nodes),
            )

    async def fail_over(self) -> None:
        # These queues are empty, so every delivery is of a message from after the kill.
        queues = [f"failover.{number}" for number in range(CONSECUTIVE_QUEUES)]
        async with (
            running(self.program, self.directory, self.ports) as nodes,
            contextlib.AsyncExitStack() as stack,
        ):
            ports = await amqp_ports(nodes)
            clients = []
            for queue in queues:
                publisher = await stack.enter_async_context(connected(ports[1]))
                consumer = await stack.enter_async_context(connected(ports[2]))
                await consumer.declare(queue)
                await consumer.request(BASIC_CONSUME, subscription(queue))
                clients.append((queue, publisher, consumer))
            await asyncio.sleep(SETTLING_SECONDS)
            await place_leaders(nodes[0], dict.fromkeys(queues, 0))
            nodes[0].process.kill()
            killed = time.monotonic()
            seconds = await asyncio.gather(*(time_delivery(*each, killed) for each in clients))
            self.report(
                f"failover: first delivery after {min(seconds):.2f} s, "
                f"all groups after {max(seconds):.2f} s"
            )
            for queue in queues:
                await nodes[1].delete(f"queues/%2F/{queue}")


def print_medians(rounds: dict[str, list[Restart]]) -> None:
    medians = {
        name: Restart(*map(statistics.median, zip(*map(astuple, restarts), strict=True)))
        for name, restarts in rounds.items()
    }
    for name, median in medians.items():
        print(f"{name}, median: {median}")
    first, *others = medians
    for name in others:
        ratio = medians[name].confirm_seconds / medians[first].confirm_seconds
        print(f"{name} confirms again in {ratio:.2f} times the time of {first}")


async def compare(options: argparse.Namespace, root: Path) -> None:
    clusters = {
        name: Cluster(program, root / name, options.queues, options.messages)
        for name, program in options.broker
    }
    for name, cluster in clusters.items():
        print(f"{name}: preparing {options.queues:,} queues in {cluster.directory}", flush=True)
        await asyncio.wait_for(cluster.prepare(), options.timeout)
    rounds: dict[str, list[Restart]] = {name: [] for name in clusters}
    for number in range(1, options.rounds + 1):
        for name, cluster in clusters.items():
            rounds[name].append(await asyncio.wait_for(cluster.restart(), options.timeout))
            print(f"{name}, round {number}: {rounds[name][-1]}", flush=True)
    if options.rounds:
        print_medians(rounds)
        for cluster in clusters.values():
            await asyncio.wait_for(cluster.fail_over(), options.timeout)


def main() -> None:
    parser = command.new_parser(__doc__)
    parser.add_argument("--queues", type=int, default=100_000)
    parser.add_argument("--messages", type=int, default=1, help="in each queue (default: 1)")
    parser.add_argument("--rounds", type=int, default=5, help="0 only prepares the data")
    growth_seconds = parser.parse_args().queues // QUEUES_PER_SECOND_MIN
    parser.set_defaults(timeout=max(parser.get_default("timeout"), growth_seconds))
    options = command.parse_options(parser)
    if options.queues < 1 or min(options.messages, options.rounds) < 0:
        parser.error("--queues must be positive, --messages and --rounds at least 0")
    command.run(compare, options)


if __name__ == "__main__":
    main()
