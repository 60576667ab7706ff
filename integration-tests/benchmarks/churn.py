#!/usr/bin/env python3
"""Measure whether the memory of three nodes stays level while objects come and go.

    integration-tests/benchmarks/churn.py --broker new=PATH [--rounds N] [--rate N]

A round has two connections, an exchange, and an exclusive, an auto-delete and a quorum queue, each
with a binding, a consumer and a message. Some rounds add a direct reply, a virtual host with a user
and a policy, a failed login, or HTTP requests. No name is used twice. The defaults take two hours.

The audit trail is filled first. The history of statistics grows for an hour, so only the growth
after that is a leak.
"""

import argparse
import asyncio
import contextlib
import statistics
import time
from collections.abc import Sequence
from pathlib import Path

from benchmark_kit import BenchmarkError, command
from benchmark_kit import client as amqp
from benchmark_kit.client import connected
from benchmark_kit.cluster import NODES, Node, amqp_ports, free_ports, running

# With these, the Raft logs and the history of statistics reach their bounds early.
SETTINGS = [
    "storage.journal_file_size=1MiB",
    "storage.journal_cap=4MiB",
    "memory.high_watermark=128MiB",
]
REPORT_SECONDS = 60
DIRECT_REPLIES = "amq.rabbitmq.reply-to"
QUEUE_FLAGS = (amqp.EXCLUSIVE, amqp.DURABLE | amqp.AUTO_DELETE, amqp.DURABLE)
# Has no common factor with the number of nodes, so that each node gets each kind of round.
CYCLE_ROUNDS = 20
# The records that a node keeps of each category.
AUDIT_RECORDS = 1000
AUDIT_BATCH = 100


async def messaging(nodes: Sequence[Node], name: str, *login: str) -> None:
    async with (
        connected(nodes[0].listeners["amqp"], *login) as publisher,
        connected(nodes[1].listeners["amqp"], *login) as consumer,
    ):
        await publisher.declare_exchange(name, "topic")
        for flags in QUEUE_FLAGS:
            queue = f"{name}.{flags}"
            await consumer.declare(queue, flags=flags)
            await consumer.request(amqp.QUEUE_BIND, amqp.binding(queue, name, f"{name}.*"))
            await consumer.request(amqp.BASIC_CONSUME, amqp.subscription(queue))
        if not await publisher.publish_once([f"{name}.event"], exchange=name):
            for _ in QUEUE_FLAGS:
                await consumer.take()
        await publisher.request(amqp.QUEUE_DELETE, amqp.names(f"{name}.{amqp.DURABLE}") + bytes(1))
        await publisher.request(amqp.EXCHANGE_DELETE, amqp.names(name) + bytes(1))
        # The consumer only closes its socket.
        await publisher.request(amqp.CONNECTION_CLOSE, (200).to_bytes(2) + bytes(5))


async def direct_reply(nodes: Sequence[Node], name: str) -> None:
    async with (
        connected(nodes[0].listeners["amqp"]) as caller,
        connected(nodes[1].listeners["amqp"]) as server,
    ):
        await server.declare(name, flags=amqp.EXCLUSIVE)
        await server.request(amqp.BASIC_CONSUME, amqp.subscription(name))
        await caller.request(amqp.BASIC_CONSUME, amqp.subscription(DIRECT_REPLIES, auto_ack=True))
        caller.writer.write(amqp.publish_frames(name, reply_to=DIRECT_REPLIES))
        header = await server.take()
        await server.publish([header[header.index(DIRECT_REPLIES.encode()) :].decode()])
        await caller.take(ack=False)


async def tenant(nodes: Sequence[Node], name: str) -> None:
    await nodes[0].put(f"users/{name}", {"password": "guest", "tags": ""})
    await nodes[0].add_vhost(name, name)
    policy = {"pattern": f"^{name}", "definition": {"max-length": 10}}
    await nodes[0].put(f"policies/{name}/{name}", policy)
    await messaging(nodes, name, name, name)
    await nodes[0].delete(f"vhosts/{name}")
    await nodes[0].delete(f"users/{name}")


async def failed_login(nodes: Sequence[Node], name: str) -> None:
    with contextlib.suppress(amqp.RefusedError, asyncio.IncompleteReadError):
        async with connected(nodes[0].listeners["amqp"], user=name):
            pass


async def polling(nodes: Sequence[Node], _name: str) -> None:
    for path in ("overview", "queues", "connections"):
        await nodes[0].get("management", f"/api/{path}")
    await nodes[0].get("metrics", "/metrics")


ADDITIONS = {0: direct_reply, 5: tenant, 10: failed_login, 15: polling}


async def one_round(nodes: Sequence[Node], number: int) -> None:
    nodes = [*nodes[number % NODES :], *nodes[: number % NODES]]
    await messaging(nodes, f"round-{number}")
    if addition := ADDITIONS.get(number % CYCLE_ROUNDS):
        await addition(nodes, f"addition-{number}")


async def fill_audit_trail(node: Node, first: int) -> None:
    """Add a batch of records to each category that the rounds would take many hours to fill."""
    numbers = range(first, first + AUDIT_BATCH)
    for number in numbers:
        await node.put("users/filler", {"password": "guest", "tags": f"tag-{number}"})
        policy = {"pattern": "^$", "definition": {"max-length": number}}
        await node.put("policies/%2F/filler", policy)
    # Each takes seconds.
    await asyncio.gather(*(failed_login([node], f"filler-{number}") for number in numbers))


def summary(samples: Sequence[Sequence[float]]) -> str:
    """Describe the MiB that each node had after each round."""
    half = samples[len(samples) // 2 :]
    fits = (statistics.linear_regression(range(len(half)), own) for own in zip(*half, strict=True))
    memory = ", ".join(f"{mib:.1f}" for mib in samples[-1])
    growth = ", ".join(f"{fit.slope * (1 << 20):+.0f}" for fit in fits)
    return f"{memory} MiB of anonymous memory; {growth} bytes a round in the last half"


async def churn(options: argparse.Namespace, name: str, nodes: Sequence[Node]) -> None:
    for first in range(0, NODES * AUDIT_RECORDS, AUDIT_BATCH):
        filling = fill_audit_trail(nodes[first // AUDIT_RECORDS], first)
        await asyncio.wait_for(filling, options.timeout)
    samples: list[list[float]] = []
    began, reports, failures = time.monotonic(), 0, 0
    for number in range(1, options.rounds + 1):
        try:
            await asyncio.wait_for(one_round(nodes, number), options.timeout)
        except (BenchmarkError, OSError, asyncio.IncompleteReadError) as error:
            failures += 1
            print(f"{name}, round {number} failed and may leave objects: {error!r}", flush=True)
        await asyncio.sleep(began + number / options.rate - time.monotonic())
        samples.append([node.memory_mib("RssAnon") for node in nodes])
        due = (time.monotonic() - began) // REPORT_SECONDS
        if number >= CYCLE_ROUNDS and (due > reports or number == options.rounds):
            reports = int(due)
            progress = f"minute {reports}, {number} rounds, {failures} failed"
            print(f"{name}, {progress}: {summary(samples)}", flush=True)


async def compare(options: argparse.Namespace, root: Path) -> None:
    for name, program in options.broker:
        (root / name).mkdir(parents=True)
        async with running(program, root / name, free_ports(NODES), settings=SETTINGS) as nodes:
            await asyncio.wait_for(amqp_ports(nodes), options.timeout)
            await churn(options, name, nodes)


def main() -> None:
    parser = command.new_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=14_400)
    parser.add_argument("--rate", type=float, default=2, help="rounds a second (default: 2)")
    options = command.parse_options(parser)
    if options.rounds < CYCLE_ROUNDS or not options.rate > 0:
        parser.error(f"--rounds must be at least {CYCLE_ROUNDS}, and --rate positive")
    command.run(compare, options)


if __name__ == "__main__":
    main()
