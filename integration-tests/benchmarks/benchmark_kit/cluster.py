"""Three broker processes on loopback. Reading their CPU time and memory needs Linux."""

import asyncio
import base64
import contextlib
import json
import random
import re
import shlex
import socket
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path

from . import RETRY_SECONDS, BenchmarkError

NODES = 3
# Below the ports that the system gives to outgoing connections, so they stay free between rounds.
CLUSTER_PORTS = range(12_000, 32_000)


class Node:
    """A broker process."""

    def __init__(self, command: Sequence[str], log: Path) -> None:
        self.command, self.log = command, log
        self.listeners: dict[str, int] = {}

    async def start(self) -> None:
        with self.log.open("wb") as out:
            self.process = await asyncio.create_subprocess_exec(
                *self.command, stdout=out, stderr=out
            )

    async def wait_until_ready(self) -> int:
        """Return the AMQP port, and record the ports of all listeners."""
        while True:
            text = self.log.read_text(errors="replace")
            if ready := re.search(r"^ready (.*)\n", text, re.MULTILINE):
                found = re.findall(r"(\w+)=127\.0\.0\.1:(\d+)", ready[1])
                self.listeners = {name: int(port) for name, port in found}
                return self.listeners["amqp"]
            if self.process.returncode is not None:
                ending = "\n".join(text.splitlines()[-5:])
                raise BenchmarkError(f"a node exited with {self.process.returncode}:\n{ending}")
            await asyncio.sleep(RETRY_SECONDS)

    async def get(self, listener: str, path: str) -> bytes:
        return await self.request("GET", listener, path)

    async def put(self, path: str, content: object) -> None:
        await self.request("PUT", "management", f"/api/{path}", json.dumps(content))

    async def delete(self, path: str) -> None:
        await self.request("DELETE", "management", f"/api/{path}")

    async def add_vhost(self, vhost: str, user: str = "guest") -> None:
        await self.put(f"vhosts/{vhost}", {})
        everything = dict.fromkeys(("configure", "write", "read"), ".*")
        await self.put(f"permissions/{vhost}/{user}", everything)

    async def request(self, method: str, listener: str, path: str, content: str = "") -> bytes:
        """Return the body of an HTTP response."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.listeners[listener])
        with contextlib.closing(writer):
            login = base64.b64encode(b"guest:guest").decode()
            headers = f"Authorization: Basic {login}\r\nContent-Length: {len(content)}\r\n"
            headers += "Content-Type: application/json\r\n"
            writer.write(f"{method} {path} HTTP/1.0\r\n{headers}\r\n{content}".encode())
            head, _, body = (await reader.read()).partition(b"\r\n\r\n")
        if head.split()[1:2] not in ([b"200"], [b"201"], [b"204"]):
            raise BenchmarkError(f"{method} {path} failed: {body[:200].decode(errors='replace')}")
        return body

    def cpu_seconds(self) -> float:
        # The clock that clock_getcpuclockid(3) returns. /proc counts only in steps of 10 ms.
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def memory_mib(self, field: str) -> float:
        """Return `VmRSS`, the resident memory, `VmHWM`, its peak, or `RssAnon`, without files."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.partition(f"{field}:")[2].split()[0]) / 1024

    def socket_bytes(self) -> dict[int, int]:
        """Return the bytes in the kernel buffers of each AMQP connection, by the client's port."""
        established = rf":{self.listeners['amqp']:04X} \w+:(\w+) 01 (\w+):(\w+)"
        rows = re.findall(established, Path("/proc/net/tcp").read_text())
        return {int(port, 16): int(unsent, 16) + int(unread, 16) for port, unsent, unread in rows}


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


def free_ports(count: int) -> list[int]:
    free = filter(is_free, random.sample(CLUSTER_PORTS, len(CLUSTER_PORTS)))
    return [next(free) for _ in range(count)]


def node_command(
    program: Path, directory: Path, number: int, port: int, addresses: Sequence[int]
) -> list[str]:
    members = (f"{node}@127.0.0.1:{address}" for node, address in enumerate(addresses, 1))
    settings = [
        *(f"listeners.{name}=127.0.0.1:0" for name in ("amqp", "management", "metrics")),
        f"listeners.cluster=127.0.0.1:{port}",
        f"cluster.node={number}",
        f"cluster.nodes={','.join(members)}",
        "cluster.secret=the secret of a benchmark on loopback",
    ]
    data = directory / f"node-{number}"
    return [str(program), f"--data-dir={data}", *(f"--set={each}" for each in settings)]


@contextlib.asynccontextmanager
async def running(
    program: Path,
    directory: Path,
    ports: Sequence[int],
    proxies: Sequence[int] = (),
    settings: Sequence[str] = (),
) -> AsyncIterator[list[Node]]:
    """Start a node for each port, and kill all with SIGKILL at the end of the block.

    With `proxies`, the nodes reach each other through those ports.
    """
    if taken := [port for port in ports if not is_free(port)]:
        raise BenchmarkError(f"the ports {taken} of {directory} are in use; free them")
    nodes: list[Node] = []
    try:
        for number, port in enumerate(ports, 1):
            command = node_command(program, directory, number, port, proxies or ports)
            command += (f"--set={each}" for each in settings)
            log = directory / f"node-{number}.log"
            log.with_suffix(".command").write_text(shlex.join(command) + "\n")
            node = Node(command, log)
            await node.start()
            nodes.append(node)
        yield nodes
    finally:
        for node in nodes:
            with contextlib.suppress(ProcessLookupError):
                node.process.kill()
        for node in nodes:
            await node.process.wait()


@contextlib.asynccontextmanager
async def standalone(
    program: Path, directory: Path, settings: Sequence[str] = ()
) -> AsyncIterator[list[Node]]:
    """Like `running`, for one node without a cluster."""
    listeners = (f"listeners.{name}=127.0.0.1:0" for name in ("amqp", "management", "metrics"))
    options = (f"--set={each}" for each in (*listeners, *settings))
    node = Node(
        [str(program), f"--data-dir={directory}/node-1", *options], directory / "node-1.log"
    )
    await node.start()
    try:
        yield [node]
    finally:
        with contextlib.suppress(ProcessLookupError):
            node.process.kill()
        await node.process.wait()


def running_nodes(
    program: Path, directory: Path, count: int, settings: Sequence[str] = ()
) -> contextlib.AbstractAsyncContextManager[list[Node]]:
    """Like `running` on free ports. A single node is standalone."""
    if count == 1:
        return standalone(program, directory, settings)
    return running(program, directory, free_ports(count), settings=settings)


async def amqp_ports(nodes: Sequence[Node]) -> list[int]:
    """Wait until all nodes are ready."""
    return await asyncio.gather(*(node.wait_until_ready() for node in nodes))


async def leader_index(asked: Node, queue: str, vhost: str = "%2F") -> int:
    """Return the position of a queue's leader among the nodes."""
    found = json.loads(await asked.get("management", f"/api/queues/{vhost}/{queue}"))
    leader = found["node" if found["type"] == "classic" else "leader"]
    return int(re.findall(r"\d+", leader)[0]) - 1


async def place_leaders(asked: Node, positions: Mapping[str, int]) -> None:
    """Make the node at each position the leader of that queue, and so of its replica group."""
    while wrong := [own for own, at in positions.items() if await leader_index(asked, own) != at]:
        target = json.dumps({"node": f"rabbit-{positions[wrong[0]] + 1}@127.0.0.1"})
        path = f"/api/queues/quorum/%2F/{wrong[0]}/leader"
        await asked.request("POST", "management", path, target)
        await asyncio.sleep(RETRY_SECONDS)
