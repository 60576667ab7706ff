#!/usr/bin/env python3
"""Measure how soon three nodes with many quorum queues confirm again after all were killed.

Each broker gets a cluster on loopback, with its queues and messages, and is then killed with
SIGKILL. A round starts the three nodes at once, publishes through each of them to a sample of
queues that covers every replica group, and kills them again when all of that is confirmed. Rounds
alternate between the brokers and reuse the data. CPU time and memory are read from Linux's /proc.

    integration-tests/restart_time.py --broker old=/path/to/sluicemq --broker new=./sluicemq

With --keep DIR, DIR/NAME keeps the data, and for each node its last log and command line.
"""

import argparse
import asyncio
import contextlib
import json
import os
import random
import re
import shlex
import signal
import socket
import statistics
import struct
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import astuple, dataclass
from pathlib import Path

NODES = 3
# A connection declares one queue at a time, and so does an import of definitions.
DECLARING_CONNECTIONS = 192
# Queues that are declared one after the other go to the replica groups in turn.
CONSECUTIVE_QUEUES = 32
SPREAD_QUEUES = 32
CONFIRM_WINDOW = 1000
BODY = bytes(100)
RETRY_SECONDS = 0.02
# Below the ports that the system gives to outgoing connections, so they stay free between rounds.
CLUSTER_PORTS = range(12_000, 32_000)

METHOD_FRAME, HEADER_FRAME, BODY_FRAME = 1, 2, 3
Method = tuple[int, int]
CONNECTION_START, CONNECTION_START_OK = (10, 10), (10, 11)
CONNECTION_TUNE, CONNECTION_TUNE_OK = (10, 30), (10, 31)
CONNECTION_OPEN, CONNECTION_OPEN_OK, CONNECTION_CLOSE = (10, 40), (10, 41), (10, 50)
CHANNEL_OPEN, CHANNEL_OPEN_OK, CHANNEL_CLOSE = (20, 10), (20, 11), (20, 40)
QUEUE_DECLARE, QUEUE_DECLARE_OK = (50, 10), (50, 11)
BASIC_PUBLISH, BASIC_RETURN, BASIC_ACK, BASIC_NACK = (60, 40), (60, 50), (60, 80), (60, 120)
CONFIRM_SELECT, CONFIRM_SELECT_OK = (85, 10), (85, 11)


class BenchmarkError(Exception):
    """The measurement cannot continue."""


def short_string(text: str) -> bytes:
    return bytes([len(text)]) + text.encode()


def long_string(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


def frame(kind: int, channel: int, payload: bytes) -> bytes:
    return struct.pack(">BH", kind, channel) + long_string(payload) + b"\xce"


def method_frame(method: Method, arguments: bytes) -> bytes:
    channel = 0 if method[0] == CONNECTION_START[0] else 1
    return frame(METHOD_FRAME, channel, struct.pack(">HH", *method) + arguments)


def publish_frames(queue: int) -> bytes:
    """Return a mandatory, persistent publish to the default exchange."""
    header = struct.pack(">HHQHB", BASIC_PUBLISH[0], 0, len(BODY), 0x1000, 2)
    return (
        method_frame(BASIC_PUBLISH, bytes(3) + short_string(queue_name(queue)) + b"\x01")
        + frame(HEADER_FRAME, 1, header)
        + frame(BODY_FRAME, 1, BODY)
    )


def queue_name(queue: int) -> str:
    return f"restart-time.{queue}"


class Client:
    """An AMQP connection with one channel in confirm mode."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.last_tag = 0

    async def receive(self, *wanted: Method) -> tuple[Method, bytes]:
        """Return the next of these methods, with its arguments."""
        while True:
            kind, _, size = struct.unpack(">BHI", await self.reader.readexactly(7))
            payload = await self.reader.readexactly(size + 1)
            if kind != METHOD_FRAME:
                continue
            method, arguments = struct.unpack_from(">HH", payload), payload[4:-1]
            if method in wanted:
                return method, arguments
            if method in (CONNECTION_CLOSE, CHANNEL_CLOSE, BASIC_RETURN):
                text = arguments[3 : 3 + arguments[2]].decode(errors="replace")
                raise BenchmarkError(f"the broker refused a request: {text}")

    async def call(self, method: Method, arguments: bytes, reply: Method) -> bytes:
        self.writer.write(method_frame(method, arguments))
        return (await self.receive(reply))[1]

    async def open(self) -> None:
        self.writer.write(b"AMQP\x00\x00\x09\x01")
        await self.receive(CONNECTION_START)
        login = short_string("PLAIN") + long_string(b"\0guest\0guest") + short_string("en_US")
        limits = await self.call(CONNECTION_START_OK, long_string(b"") + login, CONNECTION_TUNE)
        # Accept the channel and frame limits, and turn heartbeats off.
        self.writer.write(method_frame(CONNECTION_TUNE_OK, limits[:6] + bytes(2)))
        await self.call(CONNECTION_OPEN, short_string("/") + bytes(2), CONNECTION_OPEN_OK)
        await self.call(CHANNEL_OPEN, bytes(1), CHANNEL_OPEN_OK)
        await self.call(CONFIRM_SELECT, bytes(1), CONFIRM_SELECT_OK)

    async def declare(self, queue: int) -> None:
        durable = b"\x02"
        table = long_string(short_string("x-queue-type") + b"S" + long_string(b"quorum"))
        arguments = bytes(2) + short_string(queue_name(queue)) + durable + table
        await self.call(QUEUE_DECLARE, arguments, QUEUE_DECLARE_OK)

    async def publish(self, queues: Sequence[int]) -> None:
        """Publish a message to each queue, and repeat those that get a nack until none does."""
        while queues := await self.publish_once(queues):
            await asyncio.sleep(RETRY_SECONDS)

    async def publish_once(self, queues: Sequence[int]) -> list[int]:
        """Return the queues whose message got a nack."""
        unconfirmed = dict(enumerate(queues, self.last_tag + 1))
        self.last_tag += len(queues)
        self.writer.write(b"".join(map(publish_frames, queues)))
        rejected: list[int] = []
        while unconfirmed:
            method, arguments = await self.receive(BASIC_ACK, BASIC_NACK)
            last, flags = struct.unpack(">QB", arguments)
            tags = [tag for tag in unconfirmed if tag <= last] if flags & 1 else [last]
            answered = [unconfirmed.pop(tag) for tag in tags]
            if method == BASIC_NACK:
                rejected += answered
        return rejected


class Node:
    """A running broker process."""

    def __init__(self, process: asyncio.subprocess.Process, log: Path) -> None:
        self.process, self.log = process, log

    async def wait_until_ready(self) -> int:
        """Return the AMQP port."""
        while True:
            text = self.log.read_text(errors="replace")
            if ready := re.search(r"^ready.* amqp=127\.0\.0\.1:(\d+)\s", text, re.MULTILINE):
                return int(ready[1])
            if self.process.returncode is not None:
                ending = "\n".join(text.splitlines()[-5:])
                raise BenchmarkError(f"a node exited with {self.process.returncode}:\n{ending}")
            await asyncio.sleep(RETRY_SECONDS)

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        user_ticks, system_ticks = int(fields[11]), int(fields[12])
        return (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")

    def peak_mib(self) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) / 1024


@contextlib.asynccontextmanager
async def connected(port: int) -> AsyncIterator[Client]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.closing(writer):
        client = Client(reader, writer)
        await client.open()
        yield client


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


@dataclass(frozen=True)
class Restart:
    """The figures of one round. The times end with the slowest node."""

    ready_seconds: float
    confirm_seconds: float
    cpu_seconds: float
    peak_mib: float

    def __str__(self) -> str:
        return (
            f"ready {self.ready_seconds:.2f} s, confirms {self.confirm_seconds:.2f} s, "
            f"CPU of all nodes {self.cpu_seconds:.2f} s, "
            f"peak memory of the largest node {self.peak_mib:.0f} MiB"
        )


class Cluster:
    """The three nodes of one broker, and their data."""

    def __init__(self, program: Path, directory: Path, queues: int, messages: int) -> None:
        self.program, self.directory = program, directory
        self.queues, self.messages = queues, messages
        self.ports: list[int] = []
        self.consecutive = range(max(0, queues - CONSECUTIVE_QUEUES), queues)

    def command(self, number: int) -> list[str]:
        members = (f"{node}@127.0.0.1:{port}" for node, port in enumerate(self.ports, 1))
        settings = [
            *(f"listeners.{name}=127.0.0.1:0" for name in ("amqp", "management", "metrics")),
            f"listeners.cluster=127.0.0.1:{self.ports[number - 1]}",
            f"cluster.node={number}",
            f"cluster.nodes={','.join(members)}",
            "cluster.secret=the secret of a benchmark on loopback",
        ]
        data = self.directory / f"node-{number}"
        return [str(self.program), f"--data-dir={data}", *(f"--set={each}" for each in settings)]

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[list[Node]]:
        """Start all nodes, and kill them with SIGKILL at the end of the block."""
        if taken := [port for port in self.ports if not is_free(port)]:
            raise BenchmarkError(f"the ports {taken} of {self.directory} are in use; free them")
        nodes: list[Node] = []
        try:
            for number in range(1, NODES + 1):
                command, log = self.command(number), self.directory / f"node-{number}.log"
                log.with_suffix(".command").write_text(shlex.join(command) + "\n")
                with log.open("wb") as out:
                    process = await asyncio.create_subprocess_exec(*command, stdout=out, stderr=out)
                nodes.append(Node(process, log))
            yield nodes
        finally:
            for node in nodes:
                with contextlib.suppress(ProcessLookupError):
                    node.process.kill()
            for node in nodes:
                await node.process.wait()

    async def prepare(self) -> None:
        """Create the queues and their messages, unless an earlier run has kept them."""
        description = self.directory / "cluster.json"
        contents = {"queues": self.queues, "messages": self.messages}
        if description.exists():
            kept = json.loads(description.read_text())
            self.ports = kept.pop("ports")
            if kept != contents:
                raise BenchmarkError(f"{self.directory} holds {kept}; use those or remove it")
            return
        if self.directory.exists():
            raise BenchmarkError(f"{self.directory} is not a completely filled cluster; remove it")
        self.directory.mkdir(parents=True)
        free = filter(is_free, random.sample(CLUSTER_PORTS, len(CLUSTER_PORTS)))
        self.ports = [next(free) for _ in range(NODES)]
        async with self.running() as nodes:
            await self.fill(await asyncio.gather(*(node.wait_until_ready() for node in nodes)))
        description.write_text(json.dumps({**contents, "ports": self.ports}))

    async def fill(self, ports: Sequence[int]) -> None:
        async def declare(port: int, queues: Iterator[int]) -> None:
            async with connected(port) as client:
                for queue in queues:
                    await client.declare(queue)

        shared = iter(range(self.consecutive.start))
        connections = range(DECLARING_CONNECTIONS)
        await asyncio.gather(*(declare(ports[each % NODES], shared) for each in connections))
        await declare(ports[0], iter(self.consecutive))
        async with connected(ports[0]) as client:
            for _ in range(self.messages):
                for first in range(0, self.queues, CONFIRM_WINDOW):
                    await client.publish(range(self.queues)[first : first + CONFIRM_WINDOW])

    async def restart(self) -> Restart:
        spread = (self.queues * step // SPREAD_QUEUES for step in range(SPREAD_QUEUES))
        sample = sorted({*spread, *self.consecutive})
        began = time.monotonic()

        async def time_node(node: Node) -> tuple[float, float]:
            port = await node.wait_until_ready()
            ready = time.monotonic() - began
            async with connected(port) as client:
                await client.publish(sample)
            return ready, time.monotonic() - began

        async with self.running() as nodes:
            times = await asyncio.gather(*map(time_node, nodes))
            return Restart(
                ready_seconds=max(ready for ready, _ in times),
                confirm_seconds=max(confirmed for _, confirmed in times),
                cpu_seconds=sum(node.cpu_seconds() for node in nodes),
                peak_mib=max(node.peak_mib() for node in nodes),
            )


def print_medians(rounds: dict[str, list[Restart]]) -> None:
    medians = {
        name: Restart(*map(statistics.median, zip(*map(astuple, restarts), strict=True)))
        for name, restarts in rounds.items()
    }
    for name, median in medians.items():
        print(f"{name}, median: {median}")
    first, *others = medians
    for name in others:
        ratio = medians[name].confirm_seconds / medians[first].confirm_seconds
        print(f"{name} confirms again in {ratio:.2f} times the time of {first}")


async def compare(options: argparse.Namespace, root: Path) -> None:
    clusters = {
        name: Cluster(program, root / name, options.queues, options.messages)
        for name, program in options.broker
    }
    for name, cluster in clusters.items():
        print(f"{name}: preparing {options.queues:,} queues in {cluster.directory}", flush=True)
        await asyncio.wait_for(cluster.prepare(), options.timeout)
    rounds: dict[str, list[Restart]] = {name: [] for name in clusters}
    for number in range(1, options.rounds + 1):
        for name, cluster in clusters.items():
            rounds[name].append(await asyncio.wait_for(cluster.restart(), options.timeout))
            print(f"{name}, round {number}: {rounds[name][-1]}", flush=True)
    if options.rounds:
        print_medians(rounds)


def parse_broker(text: str) -> tuple[str, Path]:
    name, _, path = text.partition("=")
    if not (re.fullmatch(r"\w[\w.-]*", name) and os.path.isfile(path) and os.access(path, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{text} is not a name, '=' and the path of a program")
    return name, Path(path).resolve()


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--broker",
        action="append",
        required=True,
        type=parse_broker,
        metavar="NAME=PATH",
        help="a sluicemq program; may be repeated, and ratios refer to the first",
    )
    parser.add_argument("--queues", type=int, default=100_000)
    parser.add_argument("--messages", type=int, default=1, help="in each queue (default: 1)")
    parser.add_argument("--rounds", type=int, default=5, help="0 only prepares the data")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep the data here, and reuse it")
    parser.add_argument("--timeout", type=int, default=900, help="seconds to prepare or restart")
    options = parser.parse_args()
    if min(options.queues, options.timeout) < 1 or min(options.messages, options.rounds) < 0:
        parser.error("--queues and --timeout must be positive, --messages and --rounds at least 0")
    if len(dict(options.broker)) < len(options.broker):
        parser.error("each --broker needs a name of its own")
    return options


def main() -> None:
    options = parse_options()
    # Handle SIGTERM like Ctrl-C, so that the nodes are killed too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory(prefix="restart-time-") as temporary:
            asyncio.run(compare(options, (options.keep or Path(temporary)).resolve()))
    except TimeoutError:
        sys.exit(f"not finished after {options.timeout} s; --keep preserves the logs of the nodes")
    except (BenchmarkError, OSError, asyncio.IncompleteReadError) as error:
        sys.exit(f"failed to measure: {error}")
    except KeyboardInterrupt:
        sys.exit("interrupted")


if __name__ == "__main__":
    main()
