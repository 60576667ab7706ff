"""A quorum queue on a broker of its own, its workers, and what became of its jobs."""

import contextlib
import ctypes
import functools
import json
import multiprocessing
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sized
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import pika

from broker import running_broker, wait_until
from processes import Node, running, running_cluster

HERE = Path(__file__).resolve().parent
PROGRAMS = {
    "pika": [sys.executable, "pika_worker.py"],
    "aio-pika-serial": [sys.executable, "aio_pika_worker.py", "serial"],
    "aio-pika-concurrent": [sys.executable, "aio_pika_worker.py", "concurrent"],
    "amqplib": ["node", "amqplib_worker.js"],
    "celery": [sys.executable, "celery_worker.py"],
}
NODE_PATH = os.environ.get("NODE_PATH") or str(HERE.parents[1] / ".tools" / "node_modules")
CONSUMER_TIMEOUT_S = 2
HANG_S = 5
POLL_S = 0.1
# Ends the scenes of all forked runners, so that none leaves its processes behind.
INTERRUPTED = multiprocessing.RawValue(ctypes.c_bool)


@dataclass(frozen=True)
class Worker:
    """A program of `PROGRAMS`, and its settings.

    `fault` is what a job that fails does:

      nack, reject  The worker requeues it, and goes on.
      raise         Its error ends the worker, through the library's own cleanup.
      kill          The worker gets SIGKILL.
      kill-child    Only Celery's pool process gets SIGKILL.
      hang          It outlasts the consumer timeout, and then the worker gets SIGKILL.
      hold          It waits for the end of the outage, and then succeeds. Only amqplib has this.
      none          No job fails in this scenario.
    """

    program: str
    fault: str
    # 0 is unlimited.
    prefetch: int = 50
    # Only pika has batches, and only amqplib has several connections.
    batch: int = 0
    connections: int = 1
    # The average time of a job or a batch.
    job_s: float = 0.01
    # A broken worker fails every job.
    is_broken: bool = False


class Service:
    """Keeps a worker running, as a service manager does."""

    def __init__(self, worker: Worker, environment: dict[str, str], log: Path) -> None:
        self.may_exit = worker.fault in ("raise", "kill", "hang")
        self.launch = functools.partial(running, PROGRAMS[worker.program], environment, log, HERE)
        self.stack = contextlib.ExitStack()
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        self.stack.close()
        self.process = self.stack.enter_context(self.launch())

    def restart_if_exited(self) -> bool:
        """Returns whether the worker had exited."""
        if not self.process or self.process.poll() is None:
            return False
        assert self.may_exit, f"a worker exited with {self.process.returncode}"
        self.start()
        return True


class Scene:
    """The jobs are numbered from 0. Clients use the first of the nodes."""

    def __init__(self, nodes: list[Node], stack: contextlib.ExitStack, timeout_s: float) -> None:
        self.nodes = nodes
        self.node = nodes[0]
        self.stack = stack
        self.timeout_s = timeout_s
        self.services: list[Service] = []
        self.published = 0
        self.bad: set[int] = set()
        # How often each job has succeeded, in the order of their first successes.
        self.done: Counter[int] = Counter()
        self.dead: set[int] = set()
        # The job of each failure, in their order.
        self.failures: list[int] = []
        self.restarts = 0
        # How many jobs that are not bad may become dead letters.
        self.allowed_losses = 0
        self.outage_file = self.node.directory / "outage"
        self.runs = stack.enter_context((self.node.directory / "runs").open("a+"))
        self.partial_line = ""
        self.connection = pika.BlockingConnection(pika.URLParameters(self.node.amqp_url))
        self.channel = self.connection.channel()

    def declare(self, limit: int | None, has_timeout: bool) -> None:
        """Declares the queue `jobs`. What is not given keeps its default."""
        policy: dict[str, object] = {
            "dead-letter-exchange": "",
            "dead-letter-routing-key": "dead",
            "dead-letter-strategy": "at-least-once",
        }
        if limit is not None:
            policy["delivery-limit"] = limit
        if has_timeout:
            policy["consumer-timeout"] = CONSUMER_TIMEOUT_S * 1000
        self.node.sluicectl("set_policy", "jobs", "^jobs$", json.dumps(policy))
        for name in ("dead", "jobs"):
            self.channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum"})
        self.channel.basic_consume("dead", self._on_dead_letter)
        if len(self.nodes) > 1:
            leader = self.nodes[1].name
            if self.node.queue()["leader"] != leader:
                self.node.sluicectl("transfer_leadership", "jobs", leader)
            wait_until("the second node leads", lambda: self.node.queue()["leader"] == leader)

    def _on_dead_letter(self, channel: Any, method: Any, properties: Any, _body: bytes) -> None:
        self.dead.add(int(properties.message_id))
        channel.basic_ack(method.delivery_tag)

    def publish(self, count: int) -> None:
        """Publishes jobs as Celery's tasks. The other workers read only the message id."""
        for job in range(self.published, self.published + count):
            properties = pika.BasicProperties(
                message_id=str(job),
                content_type="application/json",
                delivery_mode=pika.DeliveryMode.Persistent,
                headers={"task": "job", "id": str(job)},
            )
            self.channel.basic_publish("", "jobs", json.dumps([[job], {}, {}]), properties)
            self.published += 1

    def ended(self) -> set[int]:
        return self.dead.union(self.done)

    def declare_ok(self) -> Any:
        return self.channel.queue_declare("jobs", passive=True).method

    def start(self, worker: Worker) -> Service:
        settings = asdict(worker) | {
            "bad": sorted(self.bad),
            "outage_file": str(self.outage_file),
            "hang_s": HANG_S,
        }
        environment = self.node.environment() | {
            "WORKER_SETTINGS": json.dumps(settings),
            "NODE_PATH": NODE_PATH,
            "PYTHONPATH": str(HERE.with_name("frameworks")),
            "PYTHONDONTWRITEBYTECODE": "1",
        }
        log = self.node.directory / f"worker-{len(self.services)}.log"
        service = Service(worker, environment, log)
        self.stack.enter_context(service.stack)
        self.services.append(service)
        service.start()
        return service

    def stop(self, service: Service, number: signal.Signals) -> None:
        """Sends a signal to a worker, and waits for its end. SIGTERM must end it properly."""
        process, service.process = service.process, None
        assert process
        process.send_signal(number)
        self.wait("the worker has stopped", lambda: process.poll() is not None)
        code = process.returncode
        assert number != signal.SIGTERM or code == 0, f"the worker stopped with {code}"

    def kill_leader(self) -> None:
        name = self.node.queue()["leader"]
        assert name != self.node.name, "the leader has moved to the node of the clients"
        (leader,) = (node for node in self.nodes if node.name == name)
        leader.send_signal(signal.SIGKILL)
        self.wait("another node leads", lambda: self.node.queue().get("leader") not in (name, None))

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        """Restarts workers until the condition holds. Fails as soon as too many jobs are lost."""
        deadline = time.monotonic() + self.timeout_s
        while True:
            self._poll()
            if condition():
                return
            assert time.monotonic() < deadline, f"timed out waiting until {what}"
            self.connection.sleep(POLL_S)

    def wait_for_count(self, what: str, jobs: Sized, count: int) -> None:
        self.wait(what, lambda: len(jobs) >= count)

    def _poll(self) -> None:
        assert not INTERRUPTED.value, "interrupted"
        *lines, self.partial_line = (self.partial_line + self.runs.read()).split("\n")
        for outcome, job in map(str.split, lines):
            if outcome == "done":
                self.done[int(job)] += 1
            else:
                self.failures.append(int(job))
        lost = self.dead - self.bad
        assert len(lost) <= self.allowed_losses, (
            f"healthy jobs were dead-lettered, such as {sorted(lost)[:12]}"
        )
        self.restarts += sum(service.restart_if_exited() for service in self.services)

    def go_on_for(self, seconds: float) -> None:
        """Lets an outage last. No check depends on this time."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self._poll()
            self.connection.sleep(POLL_S)

    def finish(self) -> None:
        """Waits until every job has run or is a dead letter, and none can become one any more."""
        self.wait("every job has ended", lambda: len(self.ended()) == self.published)
        self.wait("no job is ready", lambda: self.declare_ok().message_count == 0)
        self.wait("the queue is empty", lambda: self.node.queue().get("messages") == 0)
        # A job that ran can be a dead letter too, if its ack was lost.
        self.channel.queue_declare("dead", passive=True)
        self.connection.process_data_events()
        self._poll()

    def summary(self) -> str:
        return (
            f"{len(self.done)} of {self.published} jobs done, {len(self.failures)} failures, "
            f"{len(self.dead & self.bad)} bad and {len(self.dead - self.bad)} healthy dead letters"
        )


@contextlib.contextmanager
def running_scene(directory: Path, is_cluster: bool, timeout_s: float) -> Iterator[Scene]:
    with contextlib.ExitStack() as stack:
        if is_cluster:
            nodes = stack.enter_context(running_cluster(directory))
        else:
            at = stack.enter_context(running_broker(directory)).listeners
            amqp_url = f"amqp://guest:guest@{at['amqp']}/%2F"
            nodes = [Node("standalone", amqp_url, f"http://{at['management']}", directory)]
        yield Scene(nodes, stack, timeout_s)
