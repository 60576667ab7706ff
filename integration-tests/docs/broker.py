"""Runs the built programs: a broker on free loopback ports, and sluicectl against it."""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from pages import ROOT

TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target")
BINARIES = Path(os.environ.get("BINARIES_DIR") or TARGET / "debug").resolve()
TIMEOUT_S = 60
# The examples must not depend on the settings or the proxy of whoever runs the test.
ENVIRONMENT = {
    name: value
    for name, value in os.environ.items()
    if not name.startswith(("SLUICE", "RABBITMQ_")) and not name.lower().endswith("_proxy")
}


def run(*command: str | Path, directory: Path) -> str:
    """Runs a command in `directory` and returns its output. Fails unless it exits with 0."""
    result = subprocess.run(
        command,
        cwd=directory,
        env=ENVIRONMENT | {"XDG_CONFIG_HOME": str(directory)},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
    )
    shown = " ".join(map(str, command))
    assert result.returncode == 0, f"{shown} failed:\n{result.stdout}{result.stderr}"
    return result.stdout


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    """Polls until the condition holds."""
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)


@dataclass
class Broker:
    """A running broker. `listeners` maps the names in its ready line to HOST:PORT."""

    directory: Path
    listeners: dict[str, str]

    def sluicectl(self, *arguments: str) -> str:
        url = f"http://{self.listeners['management']}"
        return run(BINARIES / "sluicectl", "--url", url, *arguments, directory=self.directory)


@contextlib.contextmanager
def running_broker(
    directory: Path, *options: str, variables: dict[str, str] | None = None
) -> Iterator[Broker]:
    """Starts a broker with `directory` as its working directory, and kills it afterwards."""
    command = [str(BINARIES / "sluicemq"), *options]
    command += [f"--set=listeners.{name}=127.0.0.1:0" for name in ("amqp", "management", "metrics")]
    environment = ENVIRONMENT | (variables or {})
    log = directory / "broker.log"

    def ready_lines() -> list[str]:
        lines = log.read_text().splitlines(keepends=True)
        return [line for line in lines if line.startswith("ready ") and line.endswith("\n")]

    with (
        log.open("w") as output,
        subprocess.Popen(
            command, cwd=directory, env=environment, stdout=output, stderr=output
        ) as process,
    ):
        try:
            wait_until("the broker is ready", lambda: bool(ready_lines() or process.poll()))
            assert ready_lines(), "the broker did not start"
            yield Broker(directory, dict(word.split("=") for word in ready_lines()[0].split()[1:]))
        except AssertionError:
            print(log.read_text(), file=sys.stderr)
            raise
        finally:
            process.kill()
