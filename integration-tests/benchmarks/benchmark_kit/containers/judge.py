"""Starts the nodes of a trial, watches them under the load, and gives the verdict."""

import argparse
import asyncio
import contextlib
import re
import threading
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path

from .. import BenchmarkError
from ..client import RefusedError
from ..cluster import amqp_ports, free_ports, node_command
from . import MIB, limits
from .trial import (
    DISCONNECTED,
    POLL_SECONDS,
    Failure,
    Load,
    Member,
    Trial,
    beside,
    is_clear,
    side_by_side,
)

SAMPLE_SECONDS = 0.02
LOG_LINES = 12
LOGGED_REFUSAL = re.compile(r"^.*(?:connection.*refus|refus.*connection).*$", re.I | re.M)


def broker_command(program: Path, volume: Path, number: int, ports: Sequence[int]) -> list[str]:
    if len(ports) > 1:
        return node_command(program, volume, number, ports[number - 1], ports)
    listeners = (f"--set=listeners.{own}=127.0.0.1:0" for own in ("amqp", "management", "metrics"))
    return [str(program), f"--data-dir={volume}/node-1", *listeners]


@contextlib.asynccontextmanager
async def started(
    trial: Trial, load: Load, count: int, scratch: Path, logs: Path
) -> AsyncIterator[None]:
    with contextlib.ExitStack() as stack:
        mib, ports = load.memory_mib or trial.memory_mib, free_ports(count)
        for number, group in enumerate(
            stack.enter_context(limits.groups(count, mib, load.pids, load.is_nested)), 1
        ):
            volume = scratch / f"volume-{number}"
            volume.mkdir()
            if load.is_on_tmpfs:
                # It is so large that memory runs out before the disk alarm comes.
                stack.enter_context(limits.tmpfs(volume, 4 * mib))
            elif size := load.volumes_mib[number - 1]:
                stack.enter_context(limits.volume(volume, size))
            command = [*load.prefix, *broker_command(trial.broker, volume, number, ports)]
            command += (f"--set={each}" for each in load.settings)
            if load.policy_file:
                trial.policy_file.write_text(load.policy_file)
                command.append(f"--set=policies.path={trial.policy_file}")
            trial.nodes.append(Member(command, logs / f"node-{number}.log", group, volume))
        try:
            for node in trial.nodes:
                await node.start()
            yield
        finally:
            for node in trial.nodes:
                if node.starts:
                    with contextlib.suppress(ProcessLookupError):
                        node.process.kill()
                    await node.process.wait()


@contextlib.contextmanager
def sampled(nodes: Sequence[Member]) -> Iterator[list[int]]:
    """Keep each node's peak, in a thread because the clients can keep the event loop busy."""
    peaks, ended = [0] * len(nodes), threading.Event()

    def sample() -> None:
        while not ended.wait(SAMPLE_SECONDS):
            for nth, node in enumerate(nodes):
                peaks[nth] = max(peaks[nth], node.group.unreclaimable_bytes())

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield peaks
    finally:
        ended.set()
        thread.join()


def death(trial: Trial) -> Failure | None:
    for number, node in enumerate(trial.nodes, 1):
        if node.group.kills():
            return Failure("killed", f"node {number} reached its memory limit")
        if node.should_run and node.process.returncode is not None:
            return Failure("killed", f"node {number} exited with {node.process.returncode}")
    return None


async def watch(trial: Trial) -> None:
    while time.monotonic() - trial.last_progress < trial.patience:
        if failure := death(trial):
            raise failure
        await asyncio.sleep(POLL_SECONDS)
    raise Failure("stuck", f"no progress for {trial.patience:g} s")


async def work(trial: Trial, loads: Sequence[Load]) -> None:
    await amqp_ports(trial.nodes)
    for node in trial.nodes:
        await trial.until("waiting for readiness", node.is_ready)
    # Declares the queue of the later checks while there is room for it.
    await trial.check_service()
    await side_by_side(load.run(trial) for load in loads)
    await trial.check_service()
    for node in trial.closed_silently:
        if not any(map(is_clear, LOGGED_REFUSAL.findall(node.log.read_text(errors="replace")))):
            raise Failure(
                "unclear refusal", f"closed in the handshake; no reason in {node.log.name}"
            )
    if trial.refused and any(load.serves_all for load in loads):
        raise Failure("failed", "not all were served")


async def outcome(trial: Trial, loads: Sequence[Load]) -> Failure | None:
    try:
        await beside(work(trial, loads), watch(trial))
        return death(trial)
    except Failure as error:
        failure = error
    except RefusedError as error:
        failure = Failure("failed" if is_clear(str(error)) else "unclear refusal", str(error))
    except DISCONNECTED:
        failure = Failure("unclear refusal", "an admitted client was cut off without a reason")
    except BenchmarkError as error:
        failure = Failure("failed", str(error))
    # Clients notice the end of a node before its exit status is known.
    exits = [asyncio.create_task(node.process.wait()) for node in trial.nodes if node.should_run]
    if exits:
        await asyncio.wait(exits, timeout=1, return_when=asyncio.FIRST_COMPLETED)
    failure = death(trial) or failure
    return Failure(failure.verdict, f"{failure} (last step: {trial.stage})")


async def judge(
    name: str, loads: Sequence[Load], options: argparse.Namespace, scratch: Path, logs: Path
) -> bool:
    """Run the loads at once on fresh nodes, print a line, and return whether the verdict is ok."""
    trial, began = Trial(options, scratch, len(loads)), time.monotonic()
    # Loads that run together differ only in whether they need a policy file.
    setup = max(loads, key=lambda load: bool(load.policy_file))
    async with started(trial, setup, setup.nodes or options.nodes, scratch, logs):
        with sampled(trial.nodes) as peaks:
            failure = await outcome(trial, loads)
    peak, limit = max(peaks), trial.nodes[0].group.limit
    if peak > limit and not failure:
        failure = Failure("killed", "with its TCP buffers, a node exceeded its limit")
    parts = [
        f"{name:<21}{failure.verdict if failure else 'ok':<16}"
        f"peak {peak // MIB} of {limit // MIB} MiB",
        f"{trial.admitted:,} admitted",
        f"{trial.refused:,} refused",
        *(f"{count:,} {what}" for what, count in trial.work.items()),
        f"{time.monotonic() - began:.0f} s",
    ]
    print(", ".join(parts) + (f": {failure}" if failure else ""), flush=True)
    for node in trial.nodes if failure else ():
        for line in node.log.read_text(errors="replace").splitlines()[-LOG_LINES:]:
            print(f"    {node.log.stem}: {line[:300]}", flush=True)
    return not failure
