"""Records the runs of tasks in a file, which the workers write and the test reads."""

import os
from pathlib import Path


def append(name: str) -> None:
    with open(os.environ["FRAMEWORK_RUNS"], "a") as file:
        file.write(f"{name}\n")


def record(name: str) -> int:
    """Adds a run, and returns how many the name now has."""
    append(name)
    return count(Path(os.environ["FRAMEWORK_RUNS"]), name)


def count(path: Path, name: str) -> int:
    return path.read_text().splitlines().count(name) if path.exists() else 0
