"""Rows that `sluicemq-perf` drives, and idle nodes."""

import asyncio
from functools import partial
from typing import Any

from benchmark_kit.client import Fields

from ..trial import Trial, expect
from . import clients

QUIET_PUBLISHER = "--queue quiet --confirm-window 1000"
IMPORT = "--queue import --size 2500 --confirm-window 1500"
OFFERED_RATE = 4000
LARGE_MESSAGES = 3


async def carry(trial: Trial, count: int, flags: str, kind: str = "quorum") -> dict[str, Any]:
    """Publish and consume, with the connections spread over the nodes."""
    arguments: Fields = {"x-queue-type": kind}
    await (await trial.connect()).declare("jobs", arguments)
    flags = f"--queue jobs --verify --messages {count} {flags}"
    async with trial.timed(count):
        report = await trial.perf(flags, range(trial.broker.size))
    expect("the consumed messages", (report["consumed"], report["verified"]), (count, True))
    return report


async def saturated(
    trial: Trial, flags: str = "--confirm-window 200", kind: str = "quorum"
) -> None:
    await carry(trial, trial.size, flags, kind)


async def many_consumers(trial: Trial) -> None:
    """The size counts consumers, which get ten messages each."""
    flags = f"--consumers {trial.size} --consumers-per-connection 50 --prefetch 1"
    await carry(trial, 10 * trial.size, f"{flags} --confirm-window 200")


async def steady(trial: Trial, rate: int) -> None:
    """The size counts milliseconds."""
    report = await carry(trial, trial.size * rate // 1000, f"--rate {rate} --confirm-window 1000")
    trial.sample["latency_ms"] = report["latency_us"]["p50"] / 1000
    trial.sample["confirm_ms"] = report["confirm_latency_us"]["p50"] / 1000


async def large_messages(trial: Trial) -> None:
    """The size counts KiB."""
    await carry(trial, LARGE_MESSAGES, f"--size {trial.size * 1024} --confirm-window 1 --idle 30")


async def idle(trial: Trial, seconds: float) -> None:
    """An operation is one second."""
    client = await trial.connect()
    await client.declare("idle")
    async with trial.timed(seconds):
        await asyncio.sleep(seconds)
    trial.sample["memory_mib"] = sum(n.memory_mib("VmRSS") for n in trial.broker.nodes.values())
    await clients.send(client, clients.numbered("idle", 1))


async def publish_for_a_time(trial: Trial, flags: str) -> tuple[float, float]:
    """Return the median confirm in ms, and the confirms a second. The size counts ms."""
    report = await trial.perf(f"--queue-type quorum --time {trial.size / 1000} {flags}")
    expect("the consumed messages", report["consumed"], report["published"])
    return report["confirm_latency_us"]["p50"] / 1000, report["confirm_rate"]


async def beside_import(trial: Trial) -> None:
    """Run a quiet publisher alone, and then beside an import at full speed."""
    run, quiet = partial(publish_for_a_time, trial), f"{QUIET_PUBLISHER} --rate 200"
    # The journal's first files are slower to write than recycled ones.
    await run(IMPORT)
    alone_ms, _ = await run(quiet)
    async with trial.timed():
        (beside_ms, _), (_, rate) = await asyncio.gather(run(quiet), run(IMPORT))
    trial.sample.update(
        operations=rate * trial.size / 1000,
        quiet_alone_ms=alone_ms,
        quiet_slowdown=beside_ms / alone_ms,
    )


async def paced_import(trial: Trial) -> None:
    """Offer 10 MB a second beside a publisher of two messages a second."""
    loads = (f"{QUIET_PUBLISHER} --rate 2", f"{IMPORT} --rate {OFFERED_RATE}")
    await publish_for_a_time(trial, loads[1])
    async with trial.timed():
        _, (_, rate) = await asyncio.gather(*(publish_for_a_time(trial, each) for each in loads))
    trial.sample.update(operations=rate * trial.size / 1000, import_rate_kept=rate / OFFERED_RATE)
