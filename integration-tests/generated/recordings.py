"""The file of recordings: compressed lines of JSON, each with a program and RabbitMQ's trace.

It holds the programs themselves, because another version of Hypothesis makes others from a seed.
"""

import dataclasses
import json
import lzma
from collections.abc import Iterable
from pathlib import Path

from observer import Trace
from topology import Program


@dataclasses.dataclass
class Case:
    name: str
    program: Program
    trace: Trace | None = None


def read(path: Path) -> list[Case]:
    with lzma.open(path, "rt") as lines:
        next(lines)
        return [Case(**json.loads(line)) for line in lines]


def write(path: Path, version: str, cases: Iterable[Case]) -> None:
    with lzma.open(path, "wt") as lines:
        for line in ({"broker": version}, *map(vars, cases)):
            print(json.dumps(line, separators=(",", ":")), file=lines)
