#!/usr/bin/env python3
"""Measure how much a busy queue delays the confirms of a quiet one, on three nodes.

In `import`, 200 messages a second go beside a publisher of 2 kB that keeps 1,000 unconfirmed. In
`large`, 1,000 a second go beside five messages of 4 MB a second. Each load runs alone, and then
both run through the same node. One node leads both queues.

    integration-tests/benchmarks/busy_neighbour.py --broker old=PATH --broker new=PATH
"""

import argparse
import asyncio
import contextlib
import itertools
import statistics
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

from benchmark_kit import command
from benchmark_kit.client import connected
from benchmark_kit.cluster import NODES, Node, amqp_ports, place_leaders, running_nodes
from benchmark_kit.load import QUORUM, generate
from benchmark_kit.volume import CLOUD, mounted


class Scenario(NamedTuple):
    quiet: str
    busy: str
    percentile: str


class Figures(NamedTuple):
    alone_ms: float
    beside_ms: float
    latency_ratio: float
    # The busy publisher's rate beside the quiet one, as a share of its rate alone.
    rate_share: float
    busy_rate: float


SCENARIOS = {
    "import": Scenario("--rate 200", "--size 2048 --confirm-window 1000", "p50"),
    "large": Scenario("--rate 1000", "--size 4000000 --rate 5 --confirm-window 5", "p99"),
}
# A new queue goes to the replica group with the fewest queues.
GROUPS = {"same": ["quorum.groups=1"], "different": []}
ROLES = ("leader", "follower")


async def measure(options: argparse.Namespace, node: Node, scenario: Scenario) -> Figures:
    async def run(queue: str, flags: str) -> tuple[float, float]:
        flags = f"{QUORUM} --time {options.seconds} --queue {queue} {flags}"
        report = await generate(options.perf, [node], flags)
        return report["confirm_latency_us"][scenario.percentile] / 1000, report["confirm_rate"]

    quiet = ("quiet", f"--size 1024 --confirm-window 1000 {scenario.quiet}")
    busy = ("busy", scenario.busy)
    # The journal's first files are slower to write than recycled ones.
    await run("busy", SCENARIOS["import"].busy)
    alone_ms, _ = await run(*quiet)
    _, rate_alone = await run(*busy)
    (beside_ms, _), (_, rate) = await asyncio.gather(run(*quiet), run(*busy))
    return Figures(alone_ms, beside_ms, beside_ms / alone_ms, rate / rate_alone, rate)


async def run_round(
    options: argparse.Namespace, program: Path, directory: Path, case: tuple[str, str, str]
) -> Figures:
    scenario, groups, role = case
    directory.mkdir(parents=True)
    async with contextlib.AsyncExitStack() as stack:
        for number in range(1, NODES + 1) if options.cloud_volume else ():
            stack.enter_context(mounted(directory / f"node-{number}", CLOUD))
        cluster = running_nodes(program, directory, NODES, GROUPS[groups])
        nodes = await stack.enter_async_context(cluster)
        async with connected((await amqp_ports(nodes))[0]) as client:
            await client.declare("quiet")
            await client.declare("busy")
        await place_leaders(nodes[0], {"quiet": 0, "busy": 0})
        return await measure(options, nodes[ROLES.index(role)], SCENARIOS[scenario])


async def compare(options: argparse.Namespace, root: Path) -> None:
    scenarios = [options.only] if options.only else list(SCENARIOS)
    for case in itertools.product(scenarios, GROUPS, ROLES):
        rounds: dict[str, list[Figures]] = defaultdict(list)
        for number, (name, program) in itertools.product(range(options.rounds), options.broker):
            directory = root / "-".join([*case, name, str(number + 1)])
            measuring = run_round(options, program, directory, case)
            rounds[name].append(await asyncio.wait_for(measuring, options.timeout))
        print("{}, {} replica group, through the {}".format(*case))
        for name, figures in rounds.items():
            median = Figures(*map(statistics.median, zip(*figures, strict=True)))
            print(
                f"  {name:10} {SCENARIOS[case[0]].percentile} {median.alone_ms:.2f} ms alone, "
                f"{median.beside_ms:.2f} ms beside it: {median.latency_ratio:.1f} times; the busy "
                f"publisher keeps {median.rate_share:.0%} of its rate, {median.busy_rate:.0f}/s",
                flush=True,
            )


def main() -> None:
    parser = command.new_parser(__doc__)
    parser.add_argument("--perf", default="target/release/sluicemq-perf", help="the load generator")
    parser.add_argument("--only", choices=SCENARIOS)
    parser.add_argument("--cloud-volume", action="store_true", help="model one for each node")
    parser.add_argument("--seconds", type=float, default=3, help="of each load")
    parser.add_argument("--rounds", type=int, default=3)
    options = command.parse_options(parser)
    if min(options.seconds, options.rounds) <= 0:
        parser.error("--seconds and --rounds must be positive")
    command.run(compare, options)


if __name__ == "__main__":
    main()
