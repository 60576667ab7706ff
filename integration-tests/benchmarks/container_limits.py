#!/usr/bin/env python3
"""Judge a broker with default settings in real control groups and on small volumes.

Each load gets fresh nodes and prints one line. The exit status is 1 if a verdict is not ok.

    integration-tests/benchmarks/container_limits.py --broker target/release/sluicemq
"""

import argparse
import asyncio
import os
import resource
import signal
import sys
import tempfile
from collections import Counter
from pathlib import Path

from benchmark_kit.containers import Unavailable
from benchmark_kit.containers.alarm_loads import ALARM_LOADS
from benchmark_kit.containers.disk_loads import DISK_LOADS
from benchmark_kit.containers.judge import judge
from benchmark_kit.containers.process_loads import LIMIT_LOADS, MEMORY_LOADS
from benchmark_kit.containers.trial import Load

LOADS = MEMORY_LOADS | LIMIT_LOADS | ALARM_LOADS | DISK_LOADS


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--broker", required=True, type=Path, metavar="PATH", help="sluicemq, beside sluicectl")
    add("--only", nargs="+", choices=LOADS, metavar="LOAD", help=f"of: {', '.join(LOADS)}")
    add("--memory", type=int, default=256, metavar="MIB", help="each node's limit (default: 256)")
    add("--scale", type=int, default=1, metavar="N", help="times as many clients or queues")
    add("--nodes", type=int, choices=(1, 3), default=1)
    add("--together", action="store_true", help="run the memory loads at once, and no others")
    add("--keep", type=Path, metavar="DIR", help="keep the logs of each load in DIR/LOAD")
    add("--patience", type=float, default=30, metavar="SECONDS", help="without progress (30)")
    options = parser.parse_args()
    options.broker = options.broker.absolute()
    for program in (options.broker, options.broker.with_name("sluicectl")):
        if not (program.is_file() and os.access(program, os.X_OK)):
            parser.error(f"{program} is not a program")
    if min(options.memory, options.scale, options.patience) <= 0:
        parser.error("--memory, --scale and --patience must be positive")
    if options.together and not set(options.only or ()) <= set(MEMORY_LOADS):
        parser.error(f"--together runs only {', '.join(MEMORY_LOADS)}")
    return options


def selected(options: argparse.Namespace) -> dict[str, list[Load]]:
    if options.together:
        return {"together": [LOADS[name] for name in dict.fromkeys(options.only or MEMORY_LOADS)]}
    return {name: [LOADS[name]] for name in options.only or LOADS}


def main() -> int:
    options = parse_options()
    # Handle SIGTERM like Ctrl-C, so that nodes, groups and volumes are removed.
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    results: Counter[bool] = Counter()
    for name, loads in selected(options).items():
        # Not in /tmp, which may be in memory and would then count against the limit.
        parent = os.environ.get("TMPDIR", "/var/tmp")
        with tempfile.TemporaryDirectory(prefix="benchmark-", dir=parent) as scratch:
            logs = options.keep / name if options.keep else Path(scratch)
            logs.mkdir(parents=True, exist_ok=True)
            try:
                results[asyncio.run(judge(name, loads, options, Path(scratch), logs))] += 1
            except Unavailable as reason:
                print(f"SKIPPED: {name}: {reason}", flush=True)
    print(f"{results[True]} passed, {results[False]} failed")
    return 1 if results[False] else 0


if __name__ == "__main__":
    if sys.platform != "linux":
        print("SKIPPED: control groups need Linux")
        sys.exit()
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted")
