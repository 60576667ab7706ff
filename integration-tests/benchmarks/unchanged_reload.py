#!/usr/bin/env python3
"""Measure how the cost of reloading unchanged policy files grows with their size.

One node reads a file of version 2 with 2,500 policies and 5,000 queues, and another a file with a
tenth of both. Each round reloads both over HTTP.

    integration-tests/benchmarks/unchanged_reload.py --broker new=target/release/sluicemq
"""

import argparse
import asyncio
import contextlib
import json
import statistics
import time
from pathlib import Path

from benchmark_kit import BenchmarkError, command
from benchmark_kit.cluster import Node, standalone

POLICIES = (250, 2500)
QUEUES_PER_POLICY = 2
ROUNDS = 21


def policy_file(policies: int) -> str:
    lines = ["version: 2", "vhosts:", "  /:", "    policies:"]
    for nth in range(policies):
        fields = f"name: p{nth}, pattern: '^team-{nth}[.]', definition: {{capacity: 1MiB}}"
        lines.append(f"      - {{{fields}}}")
    lines.append("    queues:")
    for nth in range(policies * QUEUES_PER_POLICY):
        lines.append(f"      - {{name: team-{nth % policies}.{nth}, type: quorum}}")
    return "\n".join(lines) + "\n"


async def reload_seconds(node: Node) -> float:
    began = time.perf_counter()
    await node.request("POST", "management", "/api/reload")
    return time.perf_counter() - began


async def measure(name: str, program: Path, directory: Path) -> None:
    nodes: list[Node] = []
    async with contextlib.AsyncExitStack() as stack:
        for policies in POLICIES:
            file = directory / f"{name}-{policies}" / "policies.yaml"
            file.parent.mkdir(parents=True)
            file.write_text(policy_file(policies))
            started = standalone(program, file.parent, [f"policies.path={file}"])
            nodes += await stack.enter_async_context(started)
            await nodes[-1].wait_until_ready()
            last = f"/api/queues/%2F/team-{policies - 1}.{policies - 1}"
            if not json.loads(await nodes[-1].get("management", last))["policy"]:
                raise BenchmarkError(f"{name} has not applied {file}")
        rounds = [[await reload_seconds(node) for node in nodes] for _ in range(ROUNDS)]
    small, large = (statistics.median(times) for times in zip(*rounds, strict=True))
    print(f"{name}: {small * 1000:.1f} ms and {large * 1000:.1f} ms, {large / small:.1f} times")


async def benchmark(options: argparse.Namespace, directory: Path) -> None:
    for name, program in options.broker:
        await asyncio.wait_for(measure(name, program, directory), options.timeout)


if __name__ == "__main__":
    command.run(benchmark, command.parse_options(command.new_parser(__doc__)))
