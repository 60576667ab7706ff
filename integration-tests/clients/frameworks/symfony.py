"""A Symfony Messenger worker on three nodes, while the leader of its queue changes.

Symfony does not run a job that has the `redelivered` flag, and without retries it discards the job.
"""

import re
import shutil
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

from broker import TIMEOUT_S, wait_until
from processes import Node, running, running_cluster

APPLICATION = ["php", str(Path(__file__).resolve().with_name("symfony_app.php"))]
PHP_HAS_PACKAGES = """
exit((int) !(extension_loaded('amqp')
    && stream_resolve_include_path('Symfony/Component/Messenger/Bridge/Amqp/autoload.php')
    && stream_resolve_include_path('Symfony/Component/EventDispatcher/autoload.php')));
"""
JOBS = 1000
JOBS_BEFORE_THE_CHANGE = 50
JOB_MS = 5
# A crash may flag the job that the worker holds, and twice what it takes in a tenth of a second.
MOST_FLAGGED_BY_A_CRASH = 1 + 2 * 100 // JOB_MS


def is_installed() -> bool:
    check = ["php", "-r", PHP_HAS_PACKAGES]
    return bool(shutil.which("php")) and subprocess.run(check, timeout=TIMEOUT_S).returncode == 0


def jobs_never_run(directory: Path, change: Callable[[Node, Node], object]) -> list[int]:
    """Works off a backlog, and meanwhile calls `change` with the leader and the third node."""
    runs = directory / "runs"
    runs.touch()

    def recorded(outcome: str) -> set[int]:
        return set(map(int, re.findall(rf"^{outcome} (\d+)\n", runs.read_text(), re.MULTILINE)))

    with running_cluster(directory) as nodes:
        send = [*APPLICATION, "send", str(JOBS)]
        subprocess.run(send, env=nodes[0].environment(), timeout=TIMEOUT_S, check=True)
        leader_name = nodes[0].queue()["leader"]
        (leader,) = (node for node in nodes if node.name == leader_name)
        local, third = (node for node in nodes if node is not leader)
        work = [*APPLICATION, "work", str(JOB_MS)]
        with running(work, local.environment(), directory / "worker.log") as worker:

            def has_handled(jobs: int) -> bool:
                assert worker.poll() is None, "the worker has exited"
                return len(recorded("(?:ran|rejected)")) >= jobs

            wait_until("the first jobs have run", lambda: has_handled(JOBS_BEFORE_THE_CHANGE))
            assert local.queue()["leader"] == leader.name, "the leader has changed too early"
            change(leader, third)
            assert not has_handled(JOBS // 2), "the change came too late to meet a backlog"
            wait_until("every job has run or was rejected", lambda: has_handled(JOBS))
            wait_until("the queue is empty", lambda: local.queue().get("messages") == 0)
            assert local.queue()["leader"] != leader.name, "the leader has not changed"
    never_run = sorted(set(range(JOBS)) - recorded("ran"))
    print(f"{len(recorded('rejected'))} jobs were rejected, and {len(never_run)} never ran")
    return never_run


def symfony_runs_every_job_when_the_leader_stops(directory: Path) -> None:
    lost = jobs_never_run(directory, lambda leader, _: leader.send_signal(signal.SIGTERM))
    assert not lost, f"these jobs never ran: {lost}"


def symfony_runs_every_job_when_the_leader_is_moved(directory: Path) -> None:
    lost = jobs_never_run(
        directory, lambda leader, third: leader.sluicectl("transfer_leadership", "jobs", third.name)
    )
    assert not lost, f"these jobs never ran: {lost}"


def symfony_rejects_few_jobs_when_the_leader_crashes(directory: Path) -> None:
    lost = jobs_never_run(directory, lambda leader, _: leader.send_signal(signal.SIGKILL))
    assert len(lost) <= MOST_FLAGGED_BY_A_CRASH, f"these jobs never ran: {lost}"


TESTS = [
    symfony_runs_every_job_when_the_leader_stops,
    symfony_runs_every_job_when_the_leader_is_moved,
    symfony_rejects_few_jobs_when_the_leader_crashes,
]
