#!/usr/bin/env python3
"""Faults and operations at random, on a cluster with small journals, under `sluicemq-perf soak`.

Fails when the soak's oracle does, when an operation is not done, when a node panics, or when members differ in the end.
Knows processes and the HTTP API; what needs a network of its own is in cluster/faults.rs.
"""

import argparse
import asyncio
import base64
import contextlib
import json
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

PATIENCE_S = 60
# The soak's last seconds are without faults.
CALM_S = 15
CHUNKS_UNDER_WAY_MAX = 256
LOGIN = "Basic " + base64.b64encode(b"guest:guest").decode()


def free_addresses():
    """The same after each start of a node, and below the ports that the system gives to whoever dials."""
    for port in random.sample(range(12_000, 32_000), 1_000):
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)):
                yield f"127.0.0.1:{port}"


def wait_until(what, holds):
    end = time.monotonic() + PATIENCE_S
    while not holds():
        if time.monotonic() > end:
            raise SystemExit(f"waited in vain until {what}")
        time.sleep(0.1)


def delay_way(entrance, target, delay_s):
    """What goes through the entrance arrives so much later, both ways. Needs no netem, which many kernels lack."""

    async def carry(reader, writer):
        under_way = asyncio.Queue(CHUNKS_UNDER_WAY_MAX)

        async def take():
            with contextlib.suppress(OSError):
                while chunk := await reader.read(1 << 18):
                    await under_way.put((time.monotonic() + delay_s, chunk))
            await under_way.put(None)

        taking = asyncio.create_task(take())
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while next_chunk := await under_way.get():
                await asyncio.sleep(next_chunk[0] - time.monotonic())
                writer.write(next_chunk[1])
                await writer.drain()
        taking.cancel()

    async def connect(near_reader, near_writer):
        with contextlib.suppress(OSError), contextlib.closing(near_writer):
            far_reader, far_writer = await asyncio.open_connection(*target.split(":"))
            await asyncio.gather(carry(near_reader, far_writer), carry(far_reader, near_writer))

    async def serve():
        await (await asyncio.start_server(connect, *entrance.split(":"))).serve_forever()

    threading.Thread(target=asyncio.run, args=[serve()], daemon=True).start()


class Node:
    def __init__(self, number, program, options, folder, addresses):
        self.number, self.program, self.journal_mib = number, program, options.journal
        self.data = folder / str(number)
        self.listeners = {name: next(addresses) for name in ("amqp", "management", "metrics", "cluster")}
        self.process = None
        self.dialled_at = next(addresses) if options.delay else self.listeners["cluster"]
        if options.delay:
            delay_way(self.dialled_at, self.listeners["cluster"], options.delay / 1000)

    def start(self, nodes):
        settings = [f"listeners.{name}={address}" for name, address in self.listeners.items()] + [
            f"cluster.node={self.number}",
            "cluster.nodes=" + ",".join(f"{node.number}@{node.dialled_at}" for node in nodes),
            "cluster.secret=what the nodes of the test know",
            f"storage.journal_file_size={self.journal_mib // 4}MiB",
            f"storage.journal_cap={self.journal_mib}MiB",
        ]
        with open(f"{self.data}.log", "a") as log:
            words = [self.program, "--data-dir", self.data, *(f"--set={setting}" for setting in settings)]
            self.process = subprocess.Popen(words, stdout=log, stderr=log)

    def stop(self, how):
        if self.process.poll() is not None:
            raise SystemExit(f"node {self.number} has ended by itself")
        self.process.send_signal(how)
        self.process.wait(PATIENCE_S)

    def ask(self, method, path, body=None):
        url = f"http://{self.listeners['management']}/api/{path}"
        headers = {"Authorization": LOGIN, "Content-Type": "application/json"}
        request = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE_S) as answer:
            return json.loads(answer.read() or "null")

    def serves(self):
        try:
            return self.ask("GET", "overview")
        except OSError:
            return False


class Cluster:
    def __init__(self, program, nodes, dice, only):
        self.program, self.nodes, self.dice, self.only = program, nodes, dice, only

    def start(self, nodes):
        for node in nodes:
            node.start(self.nodes)
        for node in nodes:
            wait_until(f"node {node.number} serves", node.serves)

    def restart(self, nodes, how=signal.SIGKILL):
        for node in nodes:
            node.stop(how)
        time.sleep(self.dice.uniform(0, 3))
        self.start(nodes)

    def upgrade(self):
        """One node after the other; while programs are mixed, any node is killed."""
        for node in (node for node in self.nodes if node.program != self.program):
            time.sleep(self.dice.uniform(2, 5))
            print(f"{time.strftime('%X')} upgrade: node {node.number}", flush=True)
            node.program = self.program
            self.restart([node], signal.SIGTERM)
            time.sleep(self.dice.uniform(2, 5))
            self.restart([self.dice.choice(self.nodes)])

    def pause(self, node):
        node.process.send_signal(signal.SIGSTOP)
        time.sleep(self.dice.uniform(0.5, 5))
        node.process.send_signal(signal.SIGCONT)

    def slow_disk(self, node):
        inject = f"inject=fdatasync,fsync:delay_exit={self.dice.randrange(100, 600)}ms"
        words = ["strace", "-f", "-qqq", "-o/dev/null", "-etrace=fdatasync,fsync", "-e", inject, f"-p{node.process.pid}"]
        with subprocess.Popen(words) as strace:
            time.sleep(self.dice.uniform(1, 5))
            strace.terminate()

    def lose_disk(self, node):
        node.stop(signal.SIGKILL)
        shutil.rmtree(node.data)
        self.start([node])
        self.await_voters()

    def shrink_and_grow(self, node, through):
        path = f"queues/quorum/replicas/on/rabbit-{node.number}@127.0.0.1"
        results = through.ask("DELETE", f"{path}/shrink")
        time.sleep(self.dice.uniform(0, 4))
        results += through.ask("POST", f"{path}/grow", {"strategy": "even"})
        if any(result["result"] != "ok" for result in results):
            raise SystemExit(f"members do not change: {results}")
        self.await_voters()

    def groups(self):
        ask = self.nodes[0].ask
        return [ask("GET", f"queues/quorum/%2F/{queue['name']}/status") for queue in ask("GET", "queues")]

    def await_voters(self):
        def voters(members):
            return sum(member["Membership"] == "voter" and "Term" in member for member in members)

        wait_until("all members vote", lambda: all(voters(members) == 3 for members in self.groups()))

    def are_members_equal(self):
        return all(len({(own.get("Last Applied"), own.get("Messages")) for own in members}) == 1 for members in self.groups())

    def suffer(self):
        node, other = self.dice.sample(self.nodes, 2)
        faults = {
            "kill": lambda: self.restart([node]),
            "kill two": lambda: self.restart([node, other]),
            "kill all": lambda: self.restart(self.nodes),
            "stop": lambda: self.restart([node], signal.SIGTERM),
            "pause": lambda: self.pause(node),
            "slow disk": lambda: self.slow_disk(node),
            "lose disk": lambda: self.lose_disk(node),
            "shrink and grow": lambda: self.shrink_and_grow(node, other),
            "rebalance": lambda: node.ask("POST", "rebalance/queues"),
        }
        name = self.dice.choice(self.only or list(faults))
        print(f"{time.strftime('%X')} {name}: node {node.number}", flush=True)
        faults[name]()


@contextlib.contextmanager
def soak(cluster, perf, queues, *options):
    """Yields once it has its queues; has to end well behind the block."""
    uris = [f"--uri=amqp://{node.listeners['amqp']}" for node in cluster.nodes]
    process = subprocess.Popen([perf, "soak", f"--queues={queues}", "--keep", *options, *uris])
    try:
        wait_until("the soak has its queues", lambda: len(cluster.groups()) == queues)
        yield process
        if process.wait():
            columns = "name,leader,messages_ready,messages_unacknowledged,consumers"
            left = cluster.nodes[0].ask("GET", f"queues?columns={columns}")
            raise SystemExit("\n".join(["the soak has failed and left:", *map(str, left)]))
    finally:
        process.kill()
    wait_until("all members are equal", cluster.are_members_equal)


def play(cluster, perf, seconds):
    with soak(cluster, perf, 4, f"--time={seconds}", "--rate=2000"):
        end = time.monotonic() + seconds - CALM_S
        cluster.upgrade()
        while time.monotonic() < end:
            time.sleep(cluster.dice.uniform(0.5, 3))
            cluster.suffer()


def play_one_by_one(cluster, perf, seconds):
    """A queue that one change of its leader has stopped is set going by the next, so a long soak sees the last fault only."""
    end, first = time.monotonic() + seconds, cluster.nodes[0]
    while time.monotonic() < end:
        with soak(cluster, perf, 8, "--time=86400", "--rate=50", "--producers=12", "--consumers=18", "--idle=15") as process:
            time.sleep(cluster.dice.uniform(0.5, 1.5))
            cluster.suffer()
            time.sleep(cluster.dice.uniform(0.5, 1.5))
            process.terminate()
        for queue in first.ask("GET", "queues"):
            first.ask("DELETE", f"queues/%2F/{queue['name']}")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--time", type=int, default=300, metavar="SECONDS")
    parser.add_argument("--seed", type=int, default=random.getrandbits(32), help="of the choice of faults")
    parser.add_argument("--programs", type=Path, default=Path(__file__).parent / "../target/release", metavar="DIR")
    parser.add_argument("--delay", type=int, default=0, metavar="MS", help="between nodes, each way")
    parser.add_argument("--journal", type=int, default=4, metavar="MIB", help="the cap of each node's, 4 at least")
    parser.add_argument("--upgrade-from", type=Path, metavar="PROGRAM", help="a sluicemq of the release before, to begin with")
    parser.add_argument("--one-by-one", action="store_true", help="a short soak for each fault")
    parser.add_argument("--fault", action="append", metavar="NAME", help="only this one, as it is printed; may be repeated")
    options = parser.parse_args()
    if options.one_by_one and options.upgrade_from:
        parser.error("an upgrade takes the one long soak: give --upgrade-from or --one-by-one")
    program = options.programs / "sluicemq"
    folder, addresses = Path(tempfile.mkdtemp()), free_addresses()
    print(f"--seed {options.seed}; after a failure data and logs stay in {folder}", flush=True)
    first_program = options.upgrade_from or program
    nodes = [Node(number, first_program, options, folder, addresses) for number in range(1, options.nodes + 1)]
    try:
        cluster = Cluster(program, nodes, random.Random(options.seed), options.fault)
        cluster.start(nodes)
        (play_one_by_one if options.one_by_one else play)(cluster, options.programs / "sluicemq-perf", options.time)
    finally:
        for process in filter(None, (node.process for node in nodes)):
            process.kill()
            process.wait()
    if any("task panicked" in log.read_text() for log in folder.glob("*.log")):
        raise SystemExit("a node has panicked")
    shutil.rmtree(folder)
    print("all members are equal")


if __name__ == "__main__":
    main()
