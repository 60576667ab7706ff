"""What a job does in the Python workers. `Worker` in scene.py describes the settings."""

import asyncio
import json
import os
import random
import signal
import time
from pathlib import Path

import runs

URL = os.environ["FRAMEWORK_URL"]
SETTINGS = json.loads(os.environ["WORKER_SETTINGS"])
FAULT = SETTINGS["fault"]


class JobError(Exception):
    pass


def run(*jobs: int) -> None:
    """Runs one job, or a batch that fails as a whole."""
    time.sleep(_duration())
    if _record_outcome(jobs):
        return
    if FAULT == "hang":
        time.sleep(SETTINGS["hang_s"])
    _fail()


async def run_async(job: int) -> None:
    await asyncio.sleep(_duration())
    if _record_outcome((job,)):
        return
    if FAULT == "hang":
        await asyncio.sleep(SETTINGS["hang_s"])
    _fail()


def _duration() -> float:
    return float(SETTINGS["job_s"]) * random.uniform(0.5, 1.5)


def _record_outcome(jobs: tuple[int, ...]) -> bool:
    """Returns whether the jobs have succeeded. A batch records only the job that stops it."""
    is_down = SETTINGS["is_broken"] or Path(SETTINGS["outage_file"]).exists()
    for job in jobs:
        if is_down or job in SETTINGS["bad"]:
            runs.append(f"failed {job}")
            return False
    for job in jobs:
        runs.append(f"done {job}")
    return True


def _fail() -> None:
    if FAULT in ("kill", "hang"):
        # The worker has a process group of its own, which includes Celery's main process.
        os.killpg(0, signal.SIGKILL)
    if FAULT == "kill-child":
        os.kill(os.getpid(), signal.SIGKILL)
    raise JobError
