"""The command line of a benchmark that compares brokers."""

import argparse
import asyncio
import os
import re
import signal
import sys
import tempfile
from collections.abc import Callable, Coroutine
from pathlib import Path

from . import BenchmarkError

Benchmark = Callable[[argparse.Namespace, Path], Coroutine[None, None, None]]


def parse_broker(text: str) -> tuple[str, Path]:
    name, _, path = text.partition("=")
    if not (re.fullmatch(r"\w[\w.-]*", name) and os.path.isfile(path) and os.access(path, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{text} is not a name, '=' and the path of a program")
    return name, Path(path).resolve()


def new_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--broker",
        action="append",
        required=True,
        type=parse_broker,
        metavar="NAME=PATH",
        help="a sluicemq program; may be repeated, and ratios refer to the first",
    )
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep the data and the logs here")
    parser.add_argument("--timeout", type=int, default=900, help="seconds for each step")
    return parser


def parse_options(parser: argparse.ArgumentParser) -> argparse.Namespace:
    options = parser.parse_args()
    if options.timeout < 1:
        parser.error("--timeout must be positive")
    if len(dict(options.broker)) < len(options.broker):
        parser.error("each --broker needs a name of its own")
    return options


def run(benchmark: Benchmark, options: argparse.Namespace) -> None:
    """Run the benchmark in a directory of its own, and exit with a message if it fails."""
    # Handle SIGTERM like Ctrl-C, so that the nodes are killed too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory(prefix="benchmark-") as temporary:
            asyncio.run(benchmark(options, (options.keep or Path(temporary)).resolve()))
    except TimeoutError:
        sys.exit(f"not finished after {options.timeout} s; --keep preserves the logs of the nodes")
    except (BenchmarkError, OSError, asyncio.IncompleteReadError) as error:
        sys.exit(f"failed to measure: {error}")
    except KeyboardInterrupt:
        sys.exit("interrupted")
