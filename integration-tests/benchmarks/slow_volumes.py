#!/usr/bin/env python3
"""Measure three nodes whose volumes are saturated or stall, and a node that returns.

`saturated` offers volumes of 8 MB/s more than they take. `stalled` stops a leader's volume of
125 MB/s under a light load. Both need root. `returning` counts what a node is sent when it has
missed a few messages beside a large backlog.

    integration-tests/benchmarks/slow_volumes.py --broker old=PATH --broker new=PATH
"""

import argparse
import asyncio
import contextlib
import json
import re
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path

from benchmark_kit import command
from benchmark_kit.client import connected
from benchmark_kit.cluster import NODES, Node, amqp_ports, free_ports, leader_index, running
from benchmark_kit.load import QUORUM, generate, longest_wait
from benchmark_kit.proxy import delaying
from benchmark_kit.volume import CLOUD, Speed, mounted

SMALL = Speed(8e6, 300)
QUEUES, BODY_BYTES, MIB = 8, 8192, 1 << 20
MESSAGES = f"{QUORUM} --queues {QUEUES} --size {BODY_BYTES} --confirm-window 2000 --prefetch 100"
LOAD = f"{MESSAGES} --queue load-%d"
WATERMARK_MIB, MISSED_MIB = 307, 80
# The load runs this long before and after a stall.
MARGIN_SECONDS = 5
POLL_SECONDS = 0.5


async def declare(nodes: Sequence[Node]) -> None:
    """Return when each queue of the load has a leader."""
    queues = [f"load-{number + 1}" for number in range(QUEUES)]
    async with connected((await amqp_ports(nodes))[0]) as client:
        for queue in queues:
            await client.declare(queue)
        await client.publish(queues)


async def sum_over_groups(node: Node, metric: str) -> int:
    text = (await node.get("metrics", "/metrics")).decode()
    return sum(map(int, re.findall(rf"^rabbitmq_raft_{metric}\b.* (\d+)$", text, re.MULTILINE)))


@contextlib.asynccontextmanager
async def cluster(
    program: Path, directory: Path, speed: Speed, settings: Sequence[str] = ()
) -> AsyncIterator[tuple[list[Node], list[Callable[[float], None]]]]:
    """Return the nodes, and for each a function that stalls its volume."""
    with contextlib.ExitStack() as stack:
        volumes = (mounted(directory / f"node-{number + 1}", speed) for number in range(NODES))
        stalls = [stack.enter_context(volume) for volume in volumes]
        async with running(program, directory, free_ports(NODES), settings=settings) as nodes:
            await declare(nodes)
            yield nodes, stalls


async def saturated(options: argparse.Namespace, program: Path, directory: Path) -> str:
    seconds = options.seconds or 90
    async with cluster(program, directory, SMALL) as (nodes, _):
        terms = await sum_over_groups(nodes[0], "term")
        flags = f"{LOAD} --producers {options.publishers} --consumers 2 --time {seconds}"
        load = asyncio.create_task(generate(options.perf, nodes, flags, may_stall=True))
        await asyncio.wait([load], timeout=seconds * 0.9)
        problems = json.loads(await nodes[0].get("management", "/api/problems"))["items"]
        report = await load
        elections = await sum_over_groups(nodes[0], "term") - terms
    return (
        f"{report['confirm_rate'] * BODY_BYTES / SMALL.bytes_per_second:.0%} of the bandwidth, "
        f"{report['confirmed']} confirmed, {report['refused']} nacks, {elections} elections, "
        f"{report['consumed']} delivered at {report['consume_rate']:.0f}/s; "
        f"problems: {sorted(problem['kind'] for problem in problems)}"
    )


async def stalled(options: argparse.Namespace, program: Path, directory: Path) -> str:
    seconds = options.seconds or 40
    settings = [f"memory.high_watermark={WATERMARK_MIB}MiB"]
    async with cluster(program, directory, CLOUD, settings) as (nodes, stalls):
        leader = await leader_index(nodes[0], "load-1")
        others = nodes[:leader] + nodes[leader + 1 :]
        flags = f"{LOAD} --rate 300 --time {seconds + 2 * MARGIN_SECONDS}"
        load = asyncio.create_task(generate(options.perf, others, flags, may_stall=True))
        await asyncio.sleep(MARGIN_SECONDS)
        stalls[leader](seconds)
        report = await load
        return (
            f"that node took {nodes[leader].memory_mib('VmHWM') / WATERMARK_MIB:.2f} watermarks; "
            f"publishers on the others waited {longest_wait(report):.1f} s, "
            f"{report['confirmed']} confirmed, {report['refused']} nacks"
        )


async def returning(options: argparse.Namespace, program: Path, directory: Path) -> str:
    ports = free_ports(NODES)
    reads: list[int] = []
    with delaying(ports[-1], 0, reads.append) as proxy:
        async with running(program, directory, ports, [*ports[:-1], proxy]) as nodes:
            await declare(nodes)
            *others, absent = nodes
            count = options.backlog_mib * MIB // BODY_BYTES
            backlog = f"{MESSAGES} --queue backlog-%d --consumers 0 --messages {count}"
            await generate(options.perf, others, backlog)
            await catch_up(absent, others[0])
            absent.process.terminate()
            await absent.process.wait()
            count = MISSED_MIB * MIB // BODY_BYTES
            await generate(options.perf, others, f"{LOAD} --messages {count}")
            reads.clear()
            await absent.start()
            await absent.wait_until_ready()
            await catch_up(absent, others[0])
    return f"missed {MISSED_MIB} MiB, and was sent {sum(reads) / MIB:.0f} MiB"


async def catch_up(node: Node, other: Node) -> None:
    metric = "last_applied"
    while await sum_over_groups(node, metric) != await sum_over_groups(other, metric):
        await asyncio.sleep(POLL_SECONDS)


SCENARIOS = {"saturated": saturated, "stalled": stalled, "returning": returning}


async def compare(options: argparse.Namespace, root: Path) -> None:
    for scenario in [options.only] if options.only else SCENARIOS:
        for name, program in options.broker:
            directory = root / f"{scenario}-{name}"
            directory.mkdir(parents=True)
            measuring = SCENARIOS[scenario](options, program, directory)
            figures = await asyncio.wait_for(measuring, options.timeout)
            print(f"{scenario}, {name}: {figures}", flush=True)


def main() -> None:
    parser = command.new_parser(__doc__)
    parser.add_argument("--perf", default="target/release/sluicemq-perf", help="the load generator")
    parser.add_argument("--only", choices=SCENARIOS)
    parser.add_argument("--seconds", type=int, help="of the overload (90) or of the stall (40)")
    parser.add_argument("--publishers", type=int, default=4, help="that saturate the volumes")
    parser.add_argument("--backlog-mib", type=int, default=600, help="that the returning node has")
    options = command.parse_options(parser)
    numbers = (options.seconds, options.publishers, options.backlog_mib)
    if any(number is not None and number <= 0 for number in numbers):
        parser.error("--seconds, --publishers and --backlog-mib must be positive")
    command.run(compare, options)


if __name__ == "__main__":
    main()
