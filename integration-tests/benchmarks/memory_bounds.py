#!/usr/bin/env python3
"""Measure the memory that clients can make a node hold, and what its limits cost healthy clients.

    integration-tests/benchmarks/memory_bounds.py --broker old=PATH --broker new=PATH

The watermark is 128 MiB unless stated. Beside each load, another virtual host waits for confirms.

`remote-*`          Three nodes. Consumers read slowly or not at all, away from the queue's leader.
`pika-*`, `php-*`   30 workers with prefetch 20 take 5 s for 500 kB. `pika-many`: 100, at 614 MiB.
`slow-readers`      30 consumers read 60 kB/s without a pause.
`leaked-*`          Clients create objects until they are refused. The node then restarts.
`unread-returns`    Publishers of unroutable, mandatory messages never read.
`small-deliveries`  Fast consumers start beside slow ones of another queue, at 614 MiB.
`socket-buffers`    50 consumers of a stream stop reading.
`remembered-keys`   Empty queues remember deduplication keys. The node then restarts.
`together`          Three nodes. A load of each kind at once, with clients spread over the nodes.

`hash-unbinding` and `vhost-deletion` compare the CPU time at two sizes.
"""

import argparse
import asyncio
import contextlib
import os
import shutil
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from benchmark_kit import command, scaling
from benchmark_kit import memory_loads as loads
from benchmark_kit.cluster import NODES, Node, amqp_ports, running_nodes, standalone
from benchmark_kit.memory_loads import Consumers, Leak, Load, Tenant, Workers

SAMPLE_SECONDS = 0.5


class Peaks:
    """The most that a node had in resident memory and in its clients' sockets, in MiB."""

    def __init__(self, node: Node) -> None:
        self.node, self.resident, self.sockets = node, 0.0, 0.0

    def sample(self) -> None:
        with contextlib.suppress(OSError, IndexError):  # The node has exited.
            self.resident = max(self.resident, self.node.memory_mib("VmHWM"))
            self.sockets = max(self.sockets, sum(self.node.socket_bytes().values()) / (1 << 20))

    async def watch(self, prepared: asyncio.Barrier) -> None:
        await prepared.wait()
        # Resets the peak, which so far is that of filling the queues.
        Path(f"/proc/{self.node.process.pid}/clear_refs").write_text("5")
        while True:
            # Listing the sockets is slow, and the timed clients share this event loop.
            await asyncio.to_thread(self.sample)
            await asyncio.sleep(SAMPLE_SECONDS)

    def describe(self, watermark_mib: int) -> str:
        self.sample()
        code = self.node.process.returncode
        return (
            f"{self.node.log.stem}: peak {self.resident / watermark_mib:.2f} watermarks, "
            f"and {self.sockets:.0f} MiB in sockets"
            + ("" if code is None else f"; exited with {code}")
        )


async def figures_of(load: Load, tenant: Tenant) -> str:
    try:
        return f"{tenant.vhost}: {await load(tenant)}"
    except loads.FAILURES as error:
        await tenant.prepared.abort()
        return f"{tenant.vhost}: failed: {error!r}"
    except asyncio.BrokenBarrierError:
        return f"{tenant.vhost}: not run, because another load failed to prepare"


@dataclass(frozen=True)
class Memory:
    """Loads that run at once, each with the name of its virtual host."""

    tenants: Sequence[tuple[str, Load]]
    cluster: bool = False
    watermark_mib: int = 128
    restart: bool = False

    async def __call__(
        self, options: argparse.Namespace, program: Path, directory: Path
    ) -> list[str]:
        settings = [f"memory.high_watermark={self.watermark_mib}MiB"]
        count = NODES if self.cluster else 1
        async with running_nodes(program, directory, count, settings) as nodes:
            await amqp_ports(nodes)
            lines = await self.measure(options, nodes)
            if self.restart:
                for node in nodes:
                    with contextlib.suppress(ProcessLookupError):
                        node.process.kill()
                    await node.process.wait()
                    await node.start()
                await amqp_ports(nodes)
                briefly = argparse.Namespace(**{**vars(options), "seconds": 3})
                tenant = Tenant(briefly, nodes, self.watermark_mib, "bystander", asyncio.Barrier(1))
                after = [await figures_of(loads.bystander, tenant)]
                after += (Peaks(node).describe(self.watermark_mib) for node in nodes)
                lines += (f"after a restart, {line}" for line in after)
            return lines

    async def measure(self, options: argparse.Namespace, nodes: Sequence[Node]) -> list[str]:
        tenants = [*self.tenants, ("bystander", loads.bystander)]
        for vhost, _ in tenants:
            await nodes[0].add_vhost(vhost)
        prepared = asyncio.Barrier(len(tenants) + len(nodes))
        peaks = [Peaks(node) for node in nodes]
        watching = [asyncio.create_task(each.watch(prepared)) for each in peaks]
        try:
            lines = await asyncio.gather(
                *(
                    figures_of(load, Tenant(options, nodes, self.watermark_mib, vhost, prepared))
                    for vhost, load in tenants
                )
            )
        finally:
            for task in watching:
                task.cancel()
        return [*lines, *(each.describe(self.watermark_mib) for each in peaks)]


@dataclass(frozen=True)
class Cost:
    """An operation at its basic size and at `--factor` times that, each on a new node."""

    operation: Callable[[Node, int], Awaitable[float]]

    async def __call__(
        self, options: argparse.Namespace, program: Path, directory: Path
    ) -> list[str]:
        async def seconds(scale: int) -> float:
            (directory / str(scale)).mkdir()
            async with standalone(program, directory / str(scale)) as nodes:
                await amqp_ports(nodes)
                return max(await self.operation(nodes[0], scale), 1 / os.sysconf("SC_CLK_TCK"))

        small, large = await seconds(1), await seconds(options.factor)
        ratio = f"{options.factor} times the size took {large / small:.1f} times the CPU"
        return [f"{ratio}: {small:.2f} s and {large:.2f} s"]


READING = Consumers("quorum", 60, 8 << 20, clients=60, prefetch=1, bytes_per_second=250_000)
BACKLOGS = {
    "reading": READING,
    "paused": Consumers("quorum", 40, 8 << 20, clients=40, prefetch=1),
    "classic": Consumers("classic", 2000, 500_000, clients=100, prefetch=20),
}
WORKERS = {
    f"{library}-{acks}": Workers(library, acks, clients=30)
    for library in ("pika", "php")
    for acks in ("manual", "automatic")
}
LEAKS = {f"leaked-{kind}": Leak(kind) for kind in ("bindings", "queues", "channels", "consumers")}
SLOW = Consumers("quorum", 600, 500_000, clients=30, prefetch=20, bytes_per_second=60_000)
STREAM = Consumers("stream", 200, 100_000, clients=50, prefetch=1000)
# The backlogs are smaller than in the single scenarios, so that they fill in reasonable time.
TOGETHER: list[tuple[str, Load]] = [
    ("consumers", READING),
    ("consumers", loads.small_deliveries),
    ("classic", replace(BACKLOGS["classic"], messages=600)),
    *((name, replace(load, clients=3)) for name, load in WORKERS.items()),
    *((name, replace(load, clients=30)) for name, load in LEAKS.items()),
    ("returns", loads.unread_returns),
    ("stream", STREAM),
    ("keys", loads.remembered_keys),
]
SCENARIOS: dict[str, Memory | Cost] = {
    **{
        f"remote-{name}": Memory([("consumers", replace(load, remote=True))], cluster=True)
        for name, load in BACKLOGS.items()
    },
    **{name: Memory([("workers", load)]) for name, load in WORKERS.items()},
    "pika-many": Memory([("workers", Workers("pika", "manual", clients=100))], watermark_mib=614),
    "slow-readers": Memory([("consumers", SLOW)]),
    **{name: Memory([("leak", load)], restart=True) for name, load in LEAKS.items()},
    "unread-returns": Memory([("returns", loads.unread_returns)]),
    "small-deliveries": Memory(
        [
            ("consumers", replace(READING, messages=100, clients=40, fast_start=True)),
            ("consumers", loads.small_deliveries),
        ],
        watermark_mib=614,
    ),
    "socket-buffers": Memory([("stream", STREAM)]),
    "remembered-keys": Memory([("keys", loads.remembered_keys)], restart=True),
    "together": Memory(TOGETHER, cluster=True),
    "hash-unbinding": Cost(scaling.hash_unbinding),
    "vhost-deletion": Cost(scaling.vhost_deletion),
}


async def compare(options: argparse.Namespace, root: Path) -> None:
    for scenario in options.only or SCENARIOS:
        for name, program in options.broker:
            directory = root / f"{scenario}-{name}"
            directory.mkdir(parents=True)
            measuring = SCENARIOS[scenario](options, program, directory)
            lines = await asyncio.wait_for(measuring, options.timeout)
            print(f"{scenario}, {name}:", *lines, sep="\n  ", flush=True)
            if not options.keep:
                shutil.rmtree(directory)


def main() -> None:
    parser = command.new_parser(__doc__)
    parser.add_argument("--only", choices=SCENARIOS, action="append")
    parser.add_argument("--seconds", type=int, default=25, help="of each load (default: 25)")
    parser.add_argument("--factor", type=int, default=10, help="between two sizes (default: 10)")
    python = Path(__file__).resolve().parents[1] / ".tools/venv/bin/python"
    parser.add_argument("--python", default=python, help="an interpreter that has pika")
    options = command.parse_options(parser)
    if options.seconds < 1 or options.factor <= 1:
        parser.error("--seconds must be positive, and --factor at least 2")
    command.run(compare, options)


if __name__ == "__main__":
    main()
