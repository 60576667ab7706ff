"""Runs workers, and clusters of three nodes. The tests in ../failures use this too."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from broker import BINARIES, ENVIRONMENT, run, wait_until

NODE_LINE = re.compile(r"^(amqp:\S+)  # node (\d), .* (\S+)\n", re.MULTILINE)


@dataclass
class Node:
    name: str
    amqp_url: str
    http_url: str
    directory: Path

    def sluicectl(self, *arguments: str) -> str:
        program = BINARIES / "sluicectl"
        return run(program, *arguments, "--url", self.http_url, directory=self.directory)

    def queue(self) -> dict[str, Any]:
        queues = json.loads(self.sluicectl("list", "queues", "-o", "json"))
        (jobs,) = (queue for queue in queues if queue["name"] == "jobs")
        return dict(jobs)

    def send_signal(self, number: signal.Signals) -> None:
        nodes = json.loads(self.sluicectl("status", "-o", "json"))["nodes"]
        (pid,) = (node["os_pid"] for node in nodes if node["name"] == self.name)
        os.kill(int(pid), number)

    def environment(self) -> dict[str, str]:
        runs = self.directory / "runs"
        return ENVIRONMENT | {"FRAMEWORK_URL": self.amqp_url, "FRAMEWORK_RUNS": str(runs)}


@contextlib.contextmanager
def running(
    command: list[str], environment: dict[str, str], log: Path, directory: Path | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    """Starts a program in a process group of its own, and kills that group afterwards."""
    with (
        log.open("w") as output,
        subprocess.Popen(
            command,
            cwd=directory,
            env=environment,
            stdout=output,
            stderr=output,
            start_new_session=True,
        ) as process,
    ):
        try:
            yield process
        except Exception:
            print(log.read_text(), file=sys.stderr)
            raise
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@contextlib.contextmanager
def running_cluster(directory: Path) -> Iterator[list[Node]]:
    command = [str(BINARIES / "sluicectl"), "dev", "cluster", f"--data-dir={directory / 'data'}"]
    log = directory / "cluster.log"
    with running(command, ENVIRONMENT | {"XDG_CONFIG_HOME": str(directory)}, log):
        wait_until("three nodes are ready", lambda: len(NODE_LINE.findall(log.read_text())) == 3)
        yield [
            Node(f"rabbit-{number}@127.0.0.1", amqp_url, http_url, directory)
            for amqp_url, number, http_url in NODE_LINE.findall(log.read_text())
        ]
