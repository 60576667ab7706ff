"""Makes a program from a seed, and shrinks one that fails."""

import contextlib
import json
import random
import time
from collections.abc import Callable
from typing import Any

import hypothesis
from hypothesis.database import InMemoryExampleDatabase

from programs import PROGRAMS
from topology import Program

# More than the longest program uses.
SEED_BYTES = 4096


class FoundError(Exception):
    """Tells Hypothesis that a program fails."""


class OutOfTime(BaseException):
    """Ends the shrinking. Hypothesis would take an `Exception` for another failure."""


def new_test(check: Callable[[Program], None], database: Any = None) -> Any:
    settings = hypothesis.settings(
        database=database,
        deadline=None,
        derandomize=False,
        phases=[hypothesis.Phase.reuse, hypothesis.Phase.shrink],
        suppress_health_check=list(hypothesis.HealthCheck),
        verbosity=hypothesis.Verbosity.quiet,
    )
    return settings(hypothesis.given(PROGRAMS)(check))


def try_seed(test: Any, seed: int) -> None:
    """Hypothesis's own search would try mostly small variations of a few programs."""
    test.hypothesis.fuzz_one_input(random.Random(seed).randbytes(SEED_BYTES))


def generate(seeds: range) -> list[Program]:
    programs: list[Program] = []

    def collect(program: Program) -> None:
        programs.append(program)

    test = new_test(collect)
    for seed in seeds:
        try_seed(test, seed)
    return programs


def shrink(seed: int, fails: Callable[[Program], bool], seconds: float) -> Program:
    """Returns the simplest program that was found to fail as that of the seed does."""
    (simplest,) = generate(range(seed, seed + 1))
    verdicts, end = {json.dumps(simplest): True}, time.monotonic() + seconds

    def check(program: Program) -> None:
        nonlocal simplest
        key = json.dumps(program)
        if key not in verdicts:
            if time.monotonic() > end:
                raise OutOfTime
            verdicts[key] = fails(program)
        if verdicts.get(key):
            simplest = min(program, simplest, key=lambda each: len(json.dumps(each)))
            raise FoundError

    test = new_test(check, InMemoryExampleDatabase())
    with contextlib.suppress(FoundError):
        try_seed(test, seed)
    with contextlib.suppress(FoundError, OutOfTime):
        test()
    return without_needless_steps(simplest, fails)


def without_needless_steps(program: Program, fails: Callable[[Program], bool]) -> Program:
    """Hypothesis often has no time for this, because it runs a program for each simpler value."""
    for at in reversed(range(len(program))):
        if fails(shorter := program[:at] + program[at + 1 :]):
            program = shorter
    return program
