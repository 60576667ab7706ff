"""Runs the load generator, `sluicemq-perf`."""

import asyncio
import contextlib
import itertools
import json
from collections.abc import Sequence
from typing import Any

from . import BenchmarkError
from .cluster import Node

QUORUM = "--queue-type quorum --persistent --keep"


async def generate(
    perf: str, nodes: Sequence[Node], flags: str, *, may_stall: bool = False
) -> dict[str, Any]:
    """Spread the connections of a workload over the nodes, and return its report."""
    uris = (f"--uri=amqp://127.0.0.1:{node.listeners['amqp']}" for node in nodes)
    return await run_perf(perf, ["run", "--json", *uris, *flags.split()], may_stall=may_stall)


async def run_scenario(
    perf: str, nodes: Sequence[Node], scenario: str, seconds: float
) -> dict[str, Any]:
    """Like `generate`, for a built-in scenario. The report has the CPU time of the nodes."""
    target = ",uri=".join(
        f"amqp://127.0.0.1:{node.listeners['amqp']},pid={node.process.pid}" for node in nodes
    )
    flags = f"--rounds 1 --pause 0 --time {seconds} --scenario {scenario} --target broker={target}"
    result = await run_perf(perf, ["compare", "--json", *flags.split()])
    return dict(result["scenarios"][0]["targets"][0]["rounds"][0]["report"])


async def run_perf(
    perf: str, arguments: Sequence[str], *, may_stall: bool = False
) -> dict[str, Any]:
    pipe = asyncio.subprocess.PIPE
    load = await asyncio.create_subprocess_exec(perf, *arguments, stdout=pipe, stderr=pipe)
    try:
        report, errors = await load.communicate()
    finally:
        with contextlib.suppress(ProcessLookupError):
            load.kill()
    if load.returncode and not (may_stall and report and b"the run stalled" in errors):
        raise BenchmarkError(f"the load generator failed: {errors.decode(errors='replace')}")
    return dict(json.loads(report))


def longest_wait(report: dict[str, Any]) -> float:
    """Return the seconds of the longest confirm, or of the longest time without any."""
    runs = itertools.groupby(second["confirm_rate"] for second in report["seconds"])
    gaps = (len(list(run)) for rate, run in runs if rate == 0)
    return max([float(report["confirm_latency_us"]["max"]) / 1e6, *gaps])
