#!/usr/bin/env python3
"""Measure what publishers that wait for each confirm pay, and what a quiet cluster costs.

`volume` compares the median confirm of 50 such publishers with that of one, on one node with a
cloud volume. It needs root. `syncs` counts the journal syncs of three nodes at 10 messages a
second, with a consumer. `idle` counts the context switches of three nodes with one empty queue.

    integration-tests/benchmarks/waiting_publishers.py --broker old=PATH --broker new=PATH
"""

import argparse
import asyncio
import contextlib
import re
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from benchmark_kit import command
from benchmark_kit.cluster import NODES, Node, amqp_ports, free_ports, running, standalone
from benchmark_kit.load import QUORUM, generate
from benchmark_kit.volume import CLOUD, mounted

QUEUE = "load"
LOAD = f"{QUORUM} --queue {QUEUE} --size 1024 --confirm-window 1"
# For the elections of the groups that the queue does not use.
SETTLING_SECONDS = 3


async def journal_syncs(node: Node) -> int:
    text = (await node.get("metrics", "/metrics")).decode()
    pattern = r"^sluicemq_journal_sync_duration_seconds_count\b.* (\d+)$"
    return int(re.findall(pattern, text, re.MULTILINE)[0])


def context_switches(nodes: Sequence[Node]) -> Counter[str]:
    """Return the voluntary switches of each thread. The others depend on the machine's load."""
    switches: Counter[str] = Counter()
    for node in nodes:
        for thread in Path(f"/proc/{node.process.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                rest = (thread / "status").read_text().partition("\nvoluntary_ctxt_switches:")[2]
                switches[thread.name] = int(rest.split()[0])
    return switches


@contextlib.asynccontextmanager
async def cluster(
    options: argparse.Namespace, program: Path, directory: Path
) -> AsyncIterator[list[Node]]:
    async with running(program, directory, free_ports(NODES)) as nodes:
        await amqp_ports(nodes)
        await generate(options.perf, nodes, f"{LOAD} --messages 1")
        await asyncio.sleep(SETTLING_SECONDS)
        yield nodes


async def volume(options: argparse.Namespace, program: Path, directory: Path) -> str:
    medians, figures = [], []
    with mounted(directory / "node-1", CLOUD):
        async with standalone(program, directory) as nodes:
            await amqp_ports(nodes)
            for publishers in (1, 50):
                before = await journal_syncs(nodes[0])
                flags = f"{LOAD} --producers {publishers} --time {options.seconds}"
                report = await generate(options.perf, nodes, flags)
                batch = report["confirmed"] / (await journal_syncs(nodes[0]) - before)
                medians.append(report["confirm_latency_us"]["p50"] / 1000)
                figures.append(
                    f"{publishers} publishing: {medians[-1]:.2f} ms, "
                    f"{report['confirm_rate']:.0f}/s, {batch:.1f} messages a sync"
                )
    return f"{medians[1] / medians[0]:.2f} times a lone confirm; {'; '.join(figures)}"


async def syncs(options: argparse.Namespace, program: Path, directory: Path) -> str:
    async with cluster(options, program, directory) as nodes:
        before = {node: await journal_syncs(node) for node in nodes}
        report = await generate(options.perf, nodes, f"{LOAD} --rate 10 --time {options.seconds}")
        counts = [await journal_syncs(node) - before[node] for node in nodes]
    return ", ".join(f"{count / report['confirmed']:.2f}" for count in counts) + " syncs a message"


async def idle(options: argparse.Namespace, program: Path, directory: Path) -> str:
    async with cluster(options, program, directory) as nodes:
        before = context_switches(nodes)
        await asyncio.sleep(options.seconds)
        switches = (context_switches(nodes) - before).total()
    return f"{switches / options.seconds:.0f} context switches a second on all nodes together"


SCENARIOS = {"volume": volume, "syncs": syncs, "idle": idle}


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
    parser.add_argument("--seconds", type=int, default=4, help="of each measurement")
    options = command.parse_options(parser)
    if options.seconds <= 0:
        parser.error("--seconds must be positive")
    command.run(compare, options)


if __name__ == "__main__":
    main()
