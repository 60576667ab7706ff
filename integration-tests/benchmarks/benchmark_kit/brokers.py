"""How a broker is controlled. Nodes are addressed by their position, from 0."""

import abc
import asyncio
import contextlib
import json
import signal
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, Self

from . import BenchmarkError
from .cluster import Node, free_ports

Alarm = Literal["memory", "disk"]

POLL_SECONDS = 0.1
# Ends a run whose broker hangs. No count depends on it.
TIMEOUT_SECONDS = 180
MORE_THAN_ANY_DISK_BYTES = 10**18
DEFAULT_DISK_LIMIT_BYTES = 50_000_000
DEFAULT_MEMORY_WATERMARK = 0.6


async def wait_until(what: str, condition: Callable[[], Awaitable[object]]) -> None:
    """Polls until the condition is true. A failed request counts as false."""
    failure = ""
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while True:
                try:
                    if await condition():
                        return
                except (BenchmarkError, OSError) as error:
                    failure = f": {error}"
                await asyncio.sleep(POLL_SECONDS)
    except TimeoutError:
        raise BenchmarkError(f"timed out waiting for {what}{failure}") from None


class Broker(abc.ABC):
    """One node or a cluster on loopback, which runs for the length of an `async with` block.

    This class has what the brokers share: signals, and RabbitMQ's HTTP API.
    """

    # The queues in which the broker itself keeps dead letters.
    dead_letter_queues: Sequence[str] = ()

    def __init__(self, directory: Path, size: int) -> None:
        self.directory, self.size = directory, size
        # Clients reconnect to the same addresses, so the ports must outlast a restart.
        self.spare_port, *ports = free_ports(5 * size + 1)
        self.amqp_ports, self.tls_ports, self.cluster_ports = ports[0::5], ports[1::5], ports[2::5]
        self.http_ports, self.metrics_ports = ports[3::5], ports[4::5]
        # A PEM file with a certificate and its key. If it is set, the nodes listen on `tls_ports`.
        self.certificate: Path | None = None
        self.nodes: dict[int, Node] = {}
        self._starts = 0
        self._processes = contextlib.AsyncExitStack()

    @abc.abstractmethod
    def node_command(self, at: int) -> list[str]:
        """Returns the command that becomes the node's process."""

    @abc.abstractmethod
    async def set_alarm_limit(self, at: int, alarm: Alarm, exceeded: bool) -> None:
        """Sets the alarm's limit to one that is exceeded, or back to the default."""

    @abc.abstractmethod
    async def transfer_leaders(self, vhost: str, queues: Sequence[str], to: int) -> None:
        """Makes the node the leader of these quorum queues."""

    @abc.abstractmethod
    async def problems(self, vhost: str) -> list[tuple[str, str]]:
        """Returns the kind and the object's name of each problem that an operator is shown."""

    async def __aenter__(self) -> Self:
        self.directory.mkdir(parents=True)
        try:
            await self.boot()
        except BaseException:
            await self._processes.aclose()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._processes.aclose()

    async def boot(self) -> None:
        await asyncio.gather(*map(self.start, range(self.size)))

    async def spawn(self, name: str, command: Sequence[str]) -> Node:
        """Starts a process with a log of its own, and kills it at the end of the block."""
        self._starts += 1
        node = Node(command, self.directory / f"{self._starts:02}-{name}.log")
        await node.start()
        self._processes.push_async_callback(self._end, node, signal.SIGKILL)
        return node

    async def start(self, at: int) -> None:
        node = self.nodes[at] = await self.spawn(f"node-{at + 1}", self.node_command(at))
        node.listeners = {
            "amqp": self.amqp_ports[at],
            "management": self.http_ports[at],
            "metrics": self.metrics_ports[at],
        }

        async def serves_or_exited() -> object:
            check = "health/checks/ready-to-serve-clients"
            return node.process.returncode is not None or await self.get(at, check)

        await wait_until(f"node {at + 1} to start", serves_or_exited)
        if node.process.returncode is not None:
            raise BenchmarkError(f"node {at + 1} exited:\n{node.log.read_text()[-2000:]}")

    async def stop(self, at: int) -> None:
        await self._end(self.nodes[at], signal.SIGTERM)

    async def kill(self, at: int) -> None:
        await self._end(self.nodes[at], signal.SIGKILL)

    async def _end(self, node: Node, number: signal.Signals) -> None:
        with contextlib.suppress(ProcessLookupError):
            node.process.send_signal(number)
        await asyncio.wait_for(node.process.wait(), TIMEOUT_SECONDS)

    async def wait_for_replicas(self) -> None:
        """Waits until the quorum queues can do without any one node, as before an upgrade."""

        async def none_is_critical() -> object:
            check = "health/checks/node-is-quorum-critical"
            return [await self.get(at, check) for at in range(self.size)]

        if self.size > 1:
            await wait_until("all replicas", none_is_critical)

    async def set_alarm(self, at: int, alarm: Alarm, raised: bool) -> None:
        async def has_changed() -> bool:
            return await self.has_alarm(at) == raised

        await self.set_alarm_limit(at, alarm, raised)
        await wait_until(f"the {alarm} alarm to {'begin' if raised else 'end'}", has_changed)

    async def has_alarm(self, at: int) -> bool:
        try:
            await self.get(at, "health/checks/alarms")
        except BenchmarkError as error:
            if '"failed"' not in str(error):
                raise
            return True
        return False

    async def set_policy(self, vhost: str, definition: Mapping[str, object] | None) -> None:
        """Sets the policy of all queues, or deletes it."""
        path = f"policies/{vhost}/all"
        if definition is None:
            await self.nodes[0].delete(path)
        else:
            policy = {"pattern": ".*", "apply-to": "queues", "definition": definition}
            await self.nodes[0].put(path, policy)

    async def add_vhost(self, vhost: str) -> None:
        await self.nodes[0].add_vhost(vhost)

    async def delete_vhost(self, vhost: str) -> None:
        await self.nodes[0].delete(f"vhosts/{vhost}")

    async def version(self) -> str:
        overview = await self.get(0, "overview")
        return f"{overview['product_name']} {overview['product_version']}"

    async def get(self, at: int, path: str) -> Any:
        return json.loads(await self.nodes[at].get("management", f"/api/{path}"))
