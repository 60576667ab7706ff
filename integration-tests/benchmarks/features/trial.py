"""What a row works with: a virtual host on a broker, the tools, and the stopwatch."""

import asyncio
import contextlib
import json
import resource
import signal
import time
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from benchmark_kit import RETRY_SECONDS, BenchmarkError
from benchmark_kit import client as amqp
from benchmark_kit.brokers import Broker
from benchmark_kit.client import Client
from benchmark_kit.load import run_perf
from benchmark_kit.sluicemq import SluiceMQ

from .aims import Sample

# A broker has settled when it takes less than this share of a core for this long.
SETTLED_SHARE, SETTLED_SECONDS = 0.2, 0.05
SETTLE_ATTEMPTS = 30
QUIET_FLAGS = "--queue quiet --keep --persistent --consumers 0 --rate 100 --confirm-window 1000"


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise BenchmarkError(f"{what}: expected {wanted!r:.80}, found {found!r:.80}")


async def until(condition: Callable[[], Awaitable[object]]) -> None:
    """Poll ever more rarely, because polls cost CPU time. The row's time limit ends the wait."""
    pause = RETRY_SECONDS
    while not await condition():
        await asyncio.sleep(pause)
        pause = min(0.5, pause * 1.5)


@contextlib.asynccontextmanager
async def started(*command: str | Path) -> AsyncIterator[Process]:
    process = await asyncio.create_subprocess_exec(*command, stdout=PIPE, stderr=PIPE)
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def output(process: Process, name: str) -> bytes:
    printed, errors = await process.communicate()
    if process.returncode:
        raise BenchmarkError(f"{name} failed: {errors.decode(errors='replace')[:300]}")
    return printed


@dataclass
class Trial:
    broker: Broker
    programs: Path
    vhost: str
    size: int
    # Closes the connections, and removes the files, at the end of the load.
    resources: contextlib.AsyncExitStack
    scratch: Path
    # These two belong to the current row.
    has_quiet_publisher: bool = False
    sample: Sample = field(default_factory=dict)
    _cpu_readings: dict[int, float] = field(default_factory=dict)

    @property
    def is_sluicemq(self) -> bool:
        return isinstance(self.broker, SluiceMQ)

    def uri(self, at: int = 0, vhost: str = "") -> str:
        return f"amqp://127.0.0.1:{self.broker.amqp_ports[at]}/{vhost or self.vhost}"

    async def connect(self, nth: int = 0) -> Client:
        """Return a connection to the nth node, counting round."""
        port = self.broker.amqp_ports[nth % self.broker.size]
        return await self.resources.enter_async_context(amqp.connected(port, self.vhost))

    async def api(self, method: str, path: str, content: object = None) -> Any:
        text = "" if content is None else json.dumps(content)
        body = await self.broker.nodes[0].request(method, "management", f"/api/{path}", text)
        return json.loads(body or "null")

    async def tool(self, name: str, *arguments: str | Path) -> bytes:
        """Run one of the programs, and add its CPU time to the sample."""
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        async with started(self.programs / name, *arguments) as process:
            printed = await output(process, name)
        spent = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
        self.sample["tool_cpu_seconds"] = self.sample.get("tool_cpu_seconds", 0) + spent
        return printed

    async def ctl(self, words: str, *paths: Path) -> Any:
        url = f"http://127.0.0.1:{self.broker.http_ports[0]}"
        options = f"--url {url} --user guest --password guest --vhost {self.vhost} -o json"
        printed = await self.tool("sluicectl", *options.split(), *words.split(), *paths)
        return json.loads(printed or "null")

    async def perf(self, flags: str, nodes: Sequence[int] = (0,)) -> dict[str, Any]:
        """Run the load generator with persistent messages, and return its report."""
        uris = (f"--uri={self.uri(at)}" for at in nodes)
        arguments = ["run", "--json", "--keep", "--persistent", *uris, *flags.split()]
        report = await run_perf(str(self.programs / "sluicemq-perf"), arguments)
        expect("refused and returned messages", report["refused"] + report["returned"], 0)
        return report

    def _cpu_seconds(self) -> float:
        """A node that has ended keeps its last reading."""
        for node in self.broker.nodes.values():
            if node.process.returncode is None:
                self._cpu_readings[node.process.pid] = node.cpu_seconds()
        return sum(self._cpu_readings.values())

    async def _busy_share(self, seconds: float) -> float:
        """Return the share of a core that the nodes take in this time."""
        before, began = self._cpu_seconds(), time.perf_counter()
        await asyncio.sleep(seconds)
        return (self._cpu_seconds() - before) / (time.perf_counter() - began)

    async def _settled_cpu_seconds(self, background: float = 0) -> float:
        for _ in range(SETTLE_ATTEMPTS):
            before = self._cpu_seconds()
            if await self._busy_share(SETTLED_SECONDS) < SETTLED_SHARE + background:
                return before
        return self._cpu_seconds()

    @contextlib.asynccontextmanager
    async def timed(self, operations: float = 1) -> AsyncIterator[None]:
        """Measure the block. The CPU time includes the work that the nodes finish after it."""
        await self._settled_cpu_seconds()
        async with contextlib.AsyncExitStack() as stack:
            background = 0.0
            if self.has_quiet_publisher:
                await stack.enter_async_context(self._quiet_publisher())
                background = await self._busy_share(2 * SETTLED_SECONDS)
            self.sample.update(size=self.size, operations=operations, tool_cpu_seconds=0)
            before, began = self._cpu_seconds(), time.perf_counter()
            yield
            self.sample["seconds"] = time.perf_counter() - began
            self.sample["cpu_seconds"] = await self._settled_cpu_seconds(background) - before

    @contextlib.asynccontextmanager
    async def _quiet_publisher(self) -> AsyncIterator[None]:
        """Publish in another virtual host, from a process that the row's client cannot delay."""
        command = ["run", "--json", f"--uri={self.uri(vhost='%2F')}", *QUIET_FLAGS.split()]
        async with amqp.connected(self.broker.amqp_ports[0]) as client:
            earlier = await client.declare("quiet")

            async def has_begun() -> bool:
                return process.returncode is not None or await client.declare("quiet") > earlier

            async with started(self.programs / "sluicemq-perf", *command) as process:
                await until(has_begun)
                yield
                with contextlib.suppress(ProcessLookupError):
                    process.send_signal(signal.SIGINT)
                report = json.loads(await output(process, "the quiet publisher"))
        expect("the quiet publisher's confirms", report["confirmed"], report["published"])
        self.sample["quiet_wait_ms"] = report["confirm_latency_us"]["max"] / 1000
