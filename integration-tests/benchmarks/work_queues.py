#!/usr/bin/env python3
"""Measure what groups, deduplication keys and scheduled messages cost on one node.

The first part runs the load of the scenario `app` on plain queues, with 100,000 groups and with a
million remembered keys, in alternating rounds. The second gives a queue 100,000 and a million
messages, and measures its memory after a restart, when their bodies are on disk.

    integration-tests/benchmarks/work_queues.py --broker new=target/release/sluicemq

sluicemq-perf must be in the broker's directory.
"""

import argparse
import asyncio
import contextlib
import json
import statistics
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from benchmark_kit import BenchmarkError, command
from benchmark_kit.client import connected, short_string
from benchmark_kit.cluster import Node

QUEUES = 20
APP = (
    "--exchange app --exchange-type topic --routing-key app.events --key-per-queue --producers 4 "
    "--confirm-window 200 --size 200..4000 --random-bytes --vary key,message-id,timestamp,trace "
    "--consumers 4 --prefetch 100 --ack-every 1 --time 8"
)
FILL = "--size 16 --confirm-window 5000 --write-batch 64 --vary message-id,trace"
GROUPS = {"x-group-header": "traceparent"}
KEYS = {
    "x-message-deduplication": True,
    "x-deduplication-property": "message_id",
    "x-deduplication-window": 3_600_000,
}
# A start reads the bodies in the journal into memory, and leaves the others on disk.
SMALL_JOURNAL = ["--set=storage.journal_cap=4MiB", "--set=storage.journal_file_size=1MiB"]
BASIC_QOS, BASIC_QOS_OK, BASIC_CANCEL, BASIC_CANCEL_OK = (60, 10), (60, 11), (60, 30), (60, 31)
BASIC_CONSUME, BASIC_CONSUME_OK, BASIC_DELIVER = (60, 20), (60, 21), (60, 60)


@contextlib.asynccontextmanager
async def running(program: Path, data: Path, *options: str) -> AsyncIterator[Node]:
    listeners = [
        f"--set=listeners.{name}=127.0.0.1:0" for name in ("amqp", "management", "metrics")
    ]
    words = [str(program), f"--data-dir={data}", *listeners, *options]
    node = Node(words, data.with_suffix(".log"))
    await node.start()
    try:
        await node.wait_until_ready()
        yield node
    finally:
        node.process.terminate()
        await node.process.wait()


async def perf(program: Path, node: Node, arguments: object, flags: str, *more: str) -> Any:
    """Return the report of a run on the queues that have these arguments."""
    words = [
        f"--uri=amqp://127.0.0.1:{node.listeners['amqp']}",
        f"--queue-args={json.dumps(arguments)}",
    ]
    words += ["--queue-type=quorum", "--persistent", "--keep", "--json", *flags.split(), *more]
    pipe = asyncio.subprocess.PIPE
    tool = program.with_name("sluicemq-perf")
    process = await asyncio.create_subprocess_exec(tool, "run", *words, stdout=pipe, stderr=pipe)
    report, errors = await process.communicate()
    if process.returncode != 0:
        raise BenchmarkError(f"sluicemq-perf failed: {errors.decode()[-500:]}")
    return json.loads(report)


async def app_rate(program: Path, data: Path, arguments: object) -> float:
    queues = f"--queue app-%d --queues {QUEUES}"
    async with running(program, data) as node, connected(node.listeners["amqp"]) as holder:
        if arguments == KEYS:
            await perf(
                program, node, arguments, f"{queues} {FILL} --ack-every 100 --messages 1000000"
            )
        if arguments == GROUPS:
            # Each group stays alive through one unacknowledged message.
            await perf(program, node, arguments, f"{queues} {FILL} --consumers 0 --messages 100000")
            await holder.call(BASIC_QOS, bytes(4) + b"\xff\xff\x00", BASIC_QOS_OK)
            for number in range(1, QUEUES + 1):
                queue, tag = short_string(f"app-{number}"), short_string("holder")
                await holder.call(
                    BASIC_CONSUME, bytes(2) + queue + tag + bytes(5), BASIC_CONSUME_OK
                )
                for _ in range(100_000 // QUEUES):
                    await holder.receive(BASIC_DELIVER)
                await holder.call(BASIC_CANCEL, tag + bytes(1), BASIC_CANCEL_OK)
        report = await perf(program, node, arguments, f"{queues} {APP}")
        return float(report["consume_rate"])


async def least_memory_mib(node: Node) -> float:
    """Return the least memory in two seconds, in which a node returns what its start has freed."""
    samples = []
    for _ in range(20):
        samples.append(node.memory_mib("RssAnon"))
        await asyncio.sleep(0.1)
    return min(samples)


async def fill(program: Path, data: Path, feature: str, count: int) -> tuple[float, float]:
    """Return the broker's CPU seconds for filling a queue, and the bytes that it then takes."""
    arguments = {"groups": GROUPS, "keys": KEYS}.get(feature, {})
    due = {"x-opt-delivery-time": int(time.time() + 86_400) * 1000}
    headers = [f"--headers={json.dumps(due)}"] if feature == "scheduled" else []
    async with running(program, data, *SMALL_JOURNAL) as node:
        empty_mib, before = node.memory_mib("RssAnon"), node.cpu_seconds()
        await perf(program, node, arguments, f"{FILL} --consumers 0 --messages {count}", *headers)
        seconds = node.cpu_seconds() - before
    async with running(program, data, *SMALL_JOURNAL) as node:
        queue = json.loads(await node.get("management", "/api/queues/%2F/sluicemq-perf"))
        if queue["messages"] != count:
            raise BenchmarkError(f"the queue has {queue['messages']} of {count} messages")
        return seconds, (await least_memory_mib(node) - empty_mib) * 2**20


async def benchmark(options: argparse.Namespace, directory: Path) -> None:
    for name, program in options.broker:
        root = directory / name
        root.mkdir(parents=True)
        rates: dict[str, list[float]] = {"plain": [], "groups": [], "keys": []}
        for turn in range(options.rounds):
            for (feature, own), arguments in zip(rates.items(), [{}, GROUPS, KEYS], strict=True):
                step = app_rate(program, root / f"app-{feature}-{turn}", arguments)
                own.append(await asyncio.wait_for(step, options.timeout))
        for feature, own in rates.items():
            rate, plain = statistics.median(own), statistics.median(rates["plain"])
            print(f"{name}: app, {feature}: {rate:,.0f} msg/s, {rate / plain:.2f} of plain")
        for feature in ["plain", "scheduled", "groups", "keys"]:
            medians = []
            for count in [100_000, 1_000_000]:
                paths = [root / f"{feature}-{count}-{turn}" for turn in range(options.rounds)]
                steps = (fill(program, path, feature, count) for path in paths)
                runs = [await asyncio.wait_for(step, options.timeout) for step in steps]
                medians.append([statistics.median(figures) for figures in zip(*runs, strict=True)])
            small, large = medians
            print(
                f"{name}: a million, {feature}: {large[1] / 1e6:.0f} B and {large[0]:.2f} µs each; "
                f"{large[1] / small[1]:.1f} times the memory and {large[0] / small[0]:.1f} times "
                "the CPU time of 100,000"
            )


if __name__ == "__main__":
    parser = command.new_parser(__doc__)
    parser.add_argument("--rounds", type=int, choices=range(1, 21), metavar="N", default=3)
    command.run(benchmark, command.parse_options(parser))
