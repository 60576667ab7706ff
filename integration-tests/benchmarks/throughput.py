#!/usr/bin/env python3
"""Compare builds in the scenarios of `sluicemq-perf`, on one node or on three.

A cluster's rate depends on which nodes lead its groups, and on which have the clients. A new
cluster spreads its leaders only over minutes, so each broker first gets the same even spread. The
rounds then alternate between the brokers, and give the clients each order of the nodes in turn.
Two starts of one program can differ by over 10 %, so smaller differences need several `--starts`.

    integration-tests/benchmarks/throughput.py --broker old=PATH --broker new=PATH --nodes 3
"""

import argparse
import asyncio
import contextlib
import itertools
import shutil
import statistics
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from benchmark_kit import command
from benchmark_kit.client import connected
from benchmark_kit.cluster import NODES, Node, amqp_ports, place_leaders, running_nodes
from benchmark_kit.load import run_scenario

# The default of `quorum.groups`. Consecutive queues go to the groups in turn.
GROUPS = 8
# For the journal's first files, which are slower to write than recycled ones.
WARM_UP_SECONDS = 5


@dataclass
class Rounds:
    """The results of one broker in one scenario."""

    rates: list[float] = field(default_factory=list)
    cpu_times: list[float] = field(default_factory=list)


@contextlib.asynccontextmanager
async def started(program: Path, directory: Path, count: int) -> AsyncIterator[list[Node]]:
    directory.mkdir(parents=True)
    async with running_nodes(program, directory, count) as nodes:
        ports = await amqp_ports(nodes)
        if count > 1:
            leaders = {f"group-{number}": number % count for number in range(GROUPS)}
            async with connected(ports[0]) as client:
                for queue in leaders:
                    await client.declare(queue)
                await client.publish(list(leaders))
            await place_leaders(nodes[0], leaders)
        yield nodes


def describe(values: Sequence[float], unit: str, baseline: Sequence[float]) -> str:
    """Return the median, and that of the rounds' ratios with their range."""
    text = f"{statistics.median(values):,.1f} {unit}"
    if values is baseline:
        return text
    ratios = [own / other for own, other in zip(values, baseline, strict=True)]
    return f"{text}, {statistics.median(ratios):.2f} times ({min(ratios):.2f} to {max(ratios):.2f})"


async def measure(
    options: argparse.Namespace,
    brokers: dict[str, list[Node]],
    scenario: str,
    results: dict[str, Rounds],
) -> None:
    orders = {name: itertools.cycle(itertools.permutations(own)) for name, own in brokers.items()}
    for number in range(options.rounds):
        for name in reversed(brokers) if number % 2 else iter(brokers):
            report = await run_scenario(options.perf, next(orders[name]), scenario, options.seconds)
            rate = report["consume_rate"] or report["churn_rate"] or report["publish_rate"]
            results[name].rates.append(rate)
            results[name].cpu_times.append(report["broker"]["cpu_us_per_message"])


def print_results(scenario: str, results: dict[str, Rounds]) -> None:
    first = next(iter(results.values()))
    for name, own in results.items():
        print(
            f"{scenario}, {name}: {describe(own.rates, 'a second', first.rates)}; "
            f"{describe(own.cpu_times, 'µs of CPU', first.cpu_times)}",
            flush=True,
        )


async def compare(options: argparse.Namespace, root: Path) -> None:
    results = {
        scenario: {name: Rounds() for name, _ in options.broker}
        for scenario in options.scenario or ["app"]
    }
    for start in range(options.starts):
        print(f"After start {start + 1} of {options.starts}:", flush=True)
        directory = root / f"start-{start + 1}"
        async with contextlib.AsyncExitStack() as stack:
            brokers = {}
            async with asyncio.timeout(options.timeout):
                for name, program in reversed(options.broker) if start % 2 else options.broker:
                    starting = started(program, directory / name, options.nodes)
                    brokers[name] = await stack.enter_async_context(starting)
                    await run_scenario(options.perf, brokers[name], "app", WARM_UP_SECONDS)
            for scenario, own in results.items():
                await asyncio.wait_for(measure(options, brokers, scenario, own), options.timeout)
                print_results(scenario, own)
        if not options.keep:
            shutil.rmtree(directory)


def main() -> None:
    parser = command.new_parser(__doc__)
    parser.add_argument("--perf", default="target/release/sluicemq-perf", help="the load generator")
    parser.add_argument("--nodes", type=int, choices=(1, NODES), default=1)
    parser.add_argument("--scenario", action="append", help="may be repeated (default: app)")
    parser.add_argument("--starts", type=int, default=1, help="each runs all rounds on new nodes")
    parser.add_argument("--rounds", type=int, default=12, help="six cover all orders of the nodes")
    parser.add_argument("--seconds", type=float, default=2, help="of each round")
    options = command.parse_options(parser)
    if min(options.starts, options.rounds, options.seconds) <= 0:
        parser.error("--starts, --rounds and --seconds must be positive")
    command.run(compare, options)


if __name__ == "__main__":
    main()
