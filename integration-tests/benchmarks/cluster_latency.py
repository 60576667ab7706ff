#!/usr/bin/env python3
"""Measure the confirm latency of three nodes across a slow network, and beside large messages.

`network` connects the nodes through a proxy that delays their links, and publishes through the
queue's leader and through a follower. `neighbour` connects them directly, and publishes small
messages alone and beside a queue that gets large ones. Rounds alternate between the brokers.

    integration-tests/benchmarks/cluster_latency.py --broker old=PATH --broker new=PATH
"""

import argparse
import asyncio
import contextlib
import statistics
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from benchmark_kit import command
from benchmark_kit.client import connected
from benchmark_kit.cluster import NODES, Node, amqp_ports, free_ports, leader_index, running
from benchmark_kit.load import QUORUM, generate
from benchmark_kit.proxy import delaying

STEADY = f"{QUORUM} --queue small --size 1024 --rate 2000 --confirm-window 1000"
ONE_AT_A_TIME = f"{QUORUM} --queue small --size 1024 --confirm-window 1"
LARGE = f"{QUORUM} --queue large --size 8000000 --rate 4 --confirm-window 4 --prefetch 2"
PERCENTILES = ("p50", "p90", "p99")

# Confirm latencies in milliseconds, by load and percentile.
Figures = dict[tuple[str, str], float]


async def node_for(nodes: Sequence[Node], is_leader: bool) -> Node:
    """Return a node by its role for the small messages, which a rebalance changes now and then."""
    leader = await leader_index(nodes[0], "small")
    return nodes[leader if is_leader else (leader + 1) % NODES]


async def run_load(
    options: argparse.Namespace, nodes: Sequence[Node], flags: str, *, is_leader: bool = True
) -> dict[str, float]:
    node = await node_for(nodes, is_leader)
    report = await generate(options.perf, [node], f"--time {options.seconds} {flags}")
    latency_us = report["confirm_latency_us"]
    return {percentile: latency_us[percentile] / 1000 for percentile in PERCENTILES}


@contextlib.asynccontextmanager
async def cluster(
    program: Path, directory: Path, round_trip_ms: float
) -> AsyncIterator[list[Node]]:
    directory.mkdir(parents=True)
    ports = free_ports(NODES)
    async with contextlib.AsyncExitStack() as stack:
        proxies = [
            stack.enter_context(delaying(port, round_trip_ms / 2000))
            for port in (ports if round_trip_ms else ())
        ]
        nodes = await stack.enter_async_context(running(program, directory, ports, proxies))
        async with connected((await amqp_ports(nodes))[0]) as client:
            await client.declare("small")
            await client.declare("large")
        yield nodes


def figures_of(loads: dict[str, dict[str, float]]) -> Figures:
    return {(load, name): ms for load, latency in loads.items() for name, ms in latency.items()}


async def network(options: argparse.Namespace, program: Path, directory: Path) -> Figures:
    async with cluster(program, directory, options.round_trip_ms) as nodes:
        return figures_of(
            {
                "through the leader": await run_load(options, nodes, STEADY),
                "through a follower": await run_load(options, nodes, STEADY, is_leader=False),
                "one at a time, leader": await run_load(options, nodes, ONE_AT_A_TIME),
                "one at a time, follower": await run_load(
                    options, nodes, ONE_AT_A_TIME, is_leader=False
                ),
            }
        )


async def neighbour(options: argparse.Namespace, program: Path, directory: Path) -> Figures:
    async with cluster(program, directory, 0) as nodes:
        alone = await run_load(options, nodes, STEADY)
        loads = (run_load(options, nodes, flags) for flags in (STEADY, LARGE))
        beside, _ = await asyncio.gather(*loads)
        return figures_of({"alone": alone, "beside large messages": beside})


SCENARIOS = {"network": network, "neighbour": neighbour}


async def compare(options: argparse.Namespace, root: Path) -> None:
    for scenario in [options.only] if options.only else SCENARIOS:
        rounds: dict[tuple[str, str], dict[str, list[float]]] = {}
        for number in range(1, options.rounds + 1):
            for name, program in options.broker:
                directory = root / f"{scenario}-{name}-{number}"
                measuring = SCENARIOS[scenario](options, program, directory)
                figures = await asyncio.wait_for(measuring, options.timeout)
                for (load, percentile), ms in figures.items():
                    rounds.setdefault((load, name), defaultdict(list))[percentile].append(ms)
        print(f"{scenario}: confirm latency in ms, median of {options.rounds} rounds")
        for (load, name), latency in sorted(rounds.items()):
            medians = (f"{key} {statistics.median(ms):6.1f}" for key, ms in latency.items())
            print(f"  {load:24} {name:10} {'  '.join(medians)}", flush=True)


def main() -> None:
    parser = command.new_parser(__doc__)
    parser.add_argument("--perf", default="target/release/sluicemq-perf", help="the load generator")
    parser.add_argument("--only", choices=SCENARIOS)
    parser.add_argument("--round-trip-ms", type=float, default=5)
    parser.add_argument("--seconds", type=float, default=4, help="of each load")
    parser.add_argument("--rounds", type=int, default=3)
    options = command.parse_options(parser)
    if min(options.round_trip_ms, options.seconds, options.rounds) <= 0:
        parser.error("--round-trip-ms, --seconds and --rounds must be positive")
    command.run(compare, options)


if __name__ == "__main__":
    main()
