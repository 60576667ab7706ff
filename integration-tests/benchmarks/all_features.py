#!/usr/bin/env python3
"""Measure every feature at a usual size and at ten times that, and print the rows that miss an aim.

    integration-tests/benchmarks/all_features.py --programs target/release --rabbitmq DIR
    integration-tests/benchmarks/all_features.py --core
    integration-tests/benchmarks/all_features.py '*/redeclare-*' 1/backlog-find

The exit status is 1 if a row has failed or missed an aim.
"""

import argparse
import fnmatch
import functools
import resource
import sys
from pathlib import Path

from benchmark_kit import command
from features import report, runner
from features.model import Result
from features.table import LOADS

ROWS = {load.key(row): row for load in LOADS for row in load.rows}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("patterns", nargs="*", metavar="NODES/ROW", help="rows to run; * matches any text")
    add("--core", action="store_true", help="run only the core rows")
    add("--list", action="store_true", help="print the chosen rows and their aims, and run nothing")
    add(
        "--programs",
        type=Path,
        default=Path("target/release"),
        metavar="DIR",
        help="has sluicemq, sluicectl and sluicemq-perf",
    )
    add("--rabbitmq", type=Path, metavar="DIR", help="has rabbitmq-server, rabbitmqctl and epmd")
    add("--json", type=Path, default=Path("target/features.json"), metavar="FILE", help="results")
    add("--scale", type=float, default=1, help="multiplies every size; 0.02 only tries the rows")
    add("--timeout", type=int, default=60, help="seconds for most rows; twice that to prepare")
    add("--keep", type=Path, metavar="DIR", help="keep the data and the logs in this new directory")
    options = parser.parse_args()
    if min(options.scale, options.timeout) <= 0:
        parser.error("--scale and --timeout must be positive")
    candidates = [key for key, row in ROWS.items() if row.core or not options.core]
    options.keys = set() if options.patterns else set(candidates)
    for pattern in options.patterns:
        if not (matching := fnmatch.filter(candidates, pattern)):
            parser.error(f"no row matches {pattern}; --list prints them")
        options.keys.update(matching)
    needed = [options.programs / name for name in ("sluicemq", "sluicectl", "sluicemq-perf")]
    if options.rabbitmq:
        needed += (options.rabbitmq / name for name in ("rabbitmq-server", "epmd"))
    for program in needed:
        if not (options.list or program.is_file()):
            parser.error(f"{program} does not exist; correct --programs or --rabbitmq")
    return options


def main() -> int:
    options = parse_options()
    if options.list:
        report.print_aims(LOADS, options.keys)
        return 0
    # The brokers inherit the limit, and one load has 5,000 connections.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    results: list[Result] = []
    command.run(functools.partial(runner.run, LOADS, results), options)
    report.print_summary(results, compared=bool(options.rabbitmq))
    return 1 if any(map(report.shortfalls, results)) else 0


if __name__ == "__main__":
    sys.exit(main())
