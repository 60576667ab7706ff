"""Runs the chosen rows. A row that fails or hangs does not stop the others."""

import argparse
import asyncio
import contextlib
import tempfile
import time
import uuid
from collections.abc import Sequence
from pathlib import Path

from benchmark_kit import BenchmarkError

from . import report
from .aims import QUIET, Run, Samples
from .fleet import Fleet
from .model import Load, Result
from .trial import Trial

SIZE_MIN = 10


async def run(
    loads: Sequence[Load], results: list[Result], options: argparse.Namespace, directory: Path
) -> None:
    """Add the result of each chosen row to `results`, print it and save it."""
    ours = Fleet(options, directory / "sluicemq", None)
    fleets: dict[Run, Fleet] = {"usual": ours, "large": ours}
    if options.rabbitmq:
        fleets["rabbitmq"] = Fleet(options, directory / "rabbitmq", options.rabbitmq.resolve())
    report.print_heading()
    began = time.monotonic()
    try:
        for load in loads:
            compared: Run = "large" if load.compare_large else "usual"
            rows = (row for row in load.rows if load.key(row) in options.keys)
            chosen = [Result(load.key(row), row, Samples(compared)) for row in rows]
            for each, fleet in fleets.items():
                if pending := [result for result in chosen if takes_part(load, result, each)]:
                    await run_load(options, fleet, load, each, pending)
            for result in chosen:
                results.append(result)
                report.print_result(result, time.monotonic() - began)
                report.save(options.json, options.scale, results)
    finally:
        for fleet in fleets.values():
            await fleet.close()


def takes_part(load: Load, result: Result, run: Run) -> bool:
    if run == "usual":
        return True
    needed = any(aim.needs == run for aim in result.row.aims)
    return not result.failures and (needed or (run == "large" and load.compare_large))


async def run_load(
    options: argparse.Namespace, fleet: Fleet, load: Load, run: Run, pending: list[Result]
) -> None:
    """Measure the rows in one run. After a failure, the others get a new preparation."""
    size = max(SIZE_MIN, round(load.size * options.scale))
    if run == "large" or (run == "rabbitmq" and load.compare_large):
        size *= 10
    timeout = load.patience * options.timeout
    if load.fresh:
        await fleet.close()
    while pending:
        # The rows that a failure at this point belongs to.
        affected, seconds = pending[:], 2 * timeout
        try:
            async with contextlib.AsyncExitStack() as resources:
                broker = await fleet.broker_for(load)
                scratch = resources.enter_context(tempfile.TemporaryDirectory(dir=fleet.directory))
                vhost = f"load-{uuid.uuid4().hex[:8]}"
                trial = Trial(broker, options.programs, vhost, size, resources, Path(scratch))
                async with asyncio.timeout(seconds):
                    await broker.add_vhost(vhost)
                    if load.prepare:
                        await load.prepare(trial)
                while pending:
                    affected, seconds = pending[:1], timeout
                    await measure(trial, pending[0], run, seconds)
                    del pending[0]
        # A mistake in one row must not stop the others either.
        except Exception as error:
            for result in affected:
                result.failures.append(f"{run}: {describe(error, seconds)}")
            del pending[: len(affected)]
            await fleet.close()
        else:
            await clean(fleet, load, trial, options.timeout)


async def measure(trial: Trial, result: Result, run: Run, seconds: int) -> None:
    trial.sample, trial.has_quiet_publisher = {}, QUIET in result.row.aims
    async with asyncio.timeout(seconds):
        await result.row.step(trial)
    result.samples.runs[run] = trial.sample


async def clean(fleet: Fleet, load: Load, trial: Trial, seconds: int) -> None:
    """Leave nothing for the next load. After a prepared load, SluiceMQ starts anew."""
    if not (trial.is_sluicemq and load.prepare):
        with contextlib.suppress(BenchmarkError, OSError):
            async with asyncio.timeout(seconds):
                if any(each["name"] == trial.vhost for each in await trial.api("GET", "vhosts")):
                    await trial.broker.delete_vhost(trial.vhost)
            return
    await fleet.close()


def describe(error: Exception, seconds: int) -> str:
    if isinstance(error, TimeoutError):
        return f"not finished after {seconds} s"
    return " ".join(str(error).split()) if isinstance(error, BenchmarkError) else repr(error)
