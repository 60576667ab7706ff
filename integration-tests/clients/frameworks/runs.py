"""Records the runs of tasks in a file, which the workers write and the test reads."""

import os
from pathlib import Path


def record(name: str) -> int:
    """Adds a run, and returns how many the name now has."""
    path = Path(os.environ["FRAMEWORK_RUNS"])
    with path.open("a") as file:
        file.write(f"{name}\n")
    return count(path, name)


def count(path: Path, name: str) -> int:
    return path.read_text().splitlines().count(name) if path.exists() else 0
