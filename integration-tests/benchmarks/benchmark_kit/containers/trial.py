"""What a load works with: its nodes, its clients, and the record of what became of them."""

import argparse
import asyncio
import base64
import contextlib
import errno
import re
import socket
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from ..client import Client, RefusedError
from ..cluster import Node
from .limits import Group

POLL_SECONDS = 0.1
HANDSHAKES_AT_ONCE = 50
ALARMS = "/api/health/checks/alarms"
CLEAR_REASON = re.compile("memory|watermark|descriptor|open files|max_connections", re.IGNORECASE)
DISCONNECTED = (ConnectionError, asyncio.IncompleteReadError)


class Failure(Exception):
    """A verdict other than ok, and its reason."""

    def __init__(self, verdict: str, reason: str) -> None:
        super().__init__(reason)
        self.verdict = verdict


def is_clear(refusal: str) -> bool:
    return bool(CLEAR_REASON.search(refusal)) and "INTERNAL_ERROR" not in refusal


async def side_by_side(jobs: Iterable[Coroutine[None, None, object]]) -> None:
    """Run all jobs. The first error cancels the others, and is raised by itself."""
    try:
        async with asyncio.TaskGroup() as tasks:
            for job in jobs:
                tasks.create_task(job)
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None


async def beside(main: Awaitable[object], *others: Coroutine[None, None, object]) -> None:
    """Run the other jobs until the main one ends. An error in any of them ends all."""
    tasks = [asyncio.ensure_future(job) for job in (main, *others)]
    try:
        for finished in asyncio.as_completed(tasks):
            await finished
            if tasks[0].done():
                tasks[0].result()
                return
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


class Member(Node):
    """A node in a control group. `volume` has its data directory."""

    def __init__(self, command: list[str], log: Path, group: Group, volume: Path) -> None:
        super().__init__([*group.prefix(), *command], log)
        self.group, self.volume = group, volume
        self.should_run = False
        self.starts = 0

    async def start(self) -> None:
        if self.starts:
            self.log.rename(self.log.with_suffix(f".start-{self.starts}.log"))
        self.starts += 1
        await super().start()
        self.should_run = True

    async def stop(self) -> None:
        self.should_run = False
        self.process.terminate()
        await self.process.wait()

    async def ask(self, path: str, method: str = "GET") -> tuple[int, str]:
        """Return the status and the body of an HTTP response. Without a response, it is 0."""
        port = self.listeners["management" if path.startswith("/api") else "metrics"]
        login = f"Authorization: Basic {base64.b64encode(b'guest:guest').decode()}"
        with contextlib.suppress(ConnectionError):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            with contextlib.closing(writer):
                request = f"{method} {path} HTTP/1.0\r\n{login}\r\nContent-Length: 0\r\n\r\n"
                writer.write(request.encode())
                head, _, body = (await reader.read()).decode().partition("\r\n\r\n")
                if head:
                    return int(head.split()[1]), body
        return 0, ""

    async def is_ready(self) -> bool:
        return (await self.ask("/healthz/ready"))[0] == 200


class Trial:
    """One run of a load, or of several loads at once."""

    def __init__(self, options: argparse.Namespace, directory: Path, loads: int) -> None:
        self.broker: Path = options.broker
        self.memory_mib: int = options.memory
        self.scale: int = options.scale
        self.patience: float = options.patience
        self.policy_file = directory / "policies.yaml"
        self.nodes: list[Member] = []
        # Each load gets what it cannot do without, and then waits here for the others.
        self.prepared = asyncio.Barrier(loads)
        self.admitted = self.refused = 0
        self.closed_silently: set[Member] = set()
        self.work: Counter[str] = Counter()
        self.step("starting")

    def sized(self, count: int) -> int:
        """Adapt a number of clients or queues that is meant for 256 MiB."""
        return count * self.scale * self.memory_mib // 256

    def step(self, stage: str) -> None:
        self.stage, self.last_progress = stage, time.monotonic()

    def did(self, work: str, count: int = 1) -> None:
        if count:
            self.work[work] += count
            self.last_progress = time.monotonic()

    def admit(self, count: int = 1) -> None:
        self.admitted += count
        self.last_progress = time.monotonic()

    def refuse(self, count: int = 1) -> None:
        self.refused += count
        self.last_progress = time.monotonic()

    @contextlib.contextmanager
    def may_be_refused(self, count: int = 1) -> Iterator[None]:
        """End the block at a clear refusal, and count so many clients or queues as refused."""
        try:
            yield
        except RefusedError as error:
            if not is_clear(str(error)):
                raise
            self.refuse(count)

    async def until(self, stage: str, condition: Callable[[], Awaitable[bool]]) -> None:
        self.step(stage)
        while not await condition():
            await asyncio.sleep(POLL_SECONDS)

    async def until_no_alarm(self) -> None:
        async def has_none() -> bool:
            running = [node for node in self.nodes if node.should_run]
            return all([(await node.ask(ALARMS))[0] == 200 for node in running])

        await self.until("waiting for the alarm to end", has_none)

    def node(self, nth: int) -> Member:
        return self.nodes[nth % len(self.nodes)]

    async def connect(self, nth: int) -> Client:
        port = self.node(nth).listeners["amqp"]
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        # Thousands of clients would otherwise use up the TCP memory of the whole machine.
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 128 << 10)
        client = Client(reader, writer)
        try:
            await client.open()
        except BaseException:
            writer.transport.abort()
            raise
        return client

    @contextlib.asynccontextmanager
    async def client(self, nth: int = 0) -> AsyncIterator[Client]:
        """Open a connection that the load cannot do without."""
        client = await self.connect(nth)
        try:
            yield client
        finally:
            client.writer.transport.abort()

    @contextlib.asynccontextmanager
    async def crowd(self, count: int, refusals: int | None = None) -> AsyncIterator[list[Client]]:
        """Try so many connections, or stop after so many refusals. Return the admitted ones."""
        clients: list[Client] = []
        numbers, tried = iter(range(count)), 0

        async def connect_some() -> None:
            nonlocal tried
            for nth in numbers:
                try:
                    with self.may_be_refused():
                        clients.append(await self.connect(nth))
                        self.admit()
                except DISCONNECTED:
                    self.closed_silently.add(self.node(nth))
                    self.refuse()
                except OSError as error:
                    if error.errno not in (errno.EMFILE, errno.EADDRNOTAVAIL):
                        raise
                    self.did("stops at the benchmark's own limit of sockets")
                    return
                tried += 1
                if refusals and tried - len(clients) >= refusals:
                    return

        try:
            self.step("connecting")
            await side_by_side(connect_some() for _ in range(HANDSHAKES_AT_ONCE))
            yield clients
        finally:
            for client in clients:
                client.writer.transport.abort()

    async def check_service(self, nth: int = 0, queue: str = "probe") -> None:
        """Wait until a new client is admitted and gets a confirm."""
        self.step(f"publishing to {queue} with a new client of node {nth + 1}")
        while True:
            with contextlib.suppress(RefusedError, *DISCONNECTED):
                async with self.client(nth) as client:
                    await client.declare(queue)
                    await client.publish([queue])
                    return
            await asyncio.sleep(POLL_SECONDS)


@dataclass(frozen=True)
class Load:
    """A load, and where its nodes differ from the command line's."""

    run: Callable[[Trial], Coroutine[None, None, None]]
    nodes: int | None = None
    memory_mib: int | None = None
    pids: int | None = None
    # Words before the broker's command.
    prefix: tuple[str, ...] = ()
    # The size of each node's volume, or None for the benchmark's own directory.
    volumes_mib: tuple[int | None, ...] = (None, None, None)
    # Whether the data is in memory instead, where it counts towards the node's limit.
    is_on_tmpfs: bool = False
    # Whether the memory limit is on the parent of the node's group.
    is_nested: bool = False
    settings: tuple[str, ...] = ()
    policy_file: str | None = None
    serves_all: bool = False
