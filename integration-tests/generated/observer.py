"""Waits for the results of each action, and keeps them as the program's trace.

Nothing tells a client that a broker has done all that an action causes. So a run waits for the
recorded results, or without a recording until nothing has changed during some probes.
"""

import asyncio
import contextlib
import dataclasses
import time
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

from pika import spec

from benchmark_kit.brokers import wait_until
from benchmark_kit.cluster import Node
from client import Client
from topology import SHORT_MS, Table

# What followed one action. "did" describes the action. "queues" has the number of ready messages
# and of consumers of each queue. The other keys are a client and a kind of event, and list those.
Round = dict[str, Any]
Trace = list[Round]

PROBE_VHOST = "generated-probes"
LONGEST_PAUSE_SECONDS = 0.1


@dataclasses.dataclass(frozen=True)
class Patience:
    """Numbers of probes without any change. Each probe has a longer pause than the one before."""

    # After these, the broker is taken to be at rest.
    rest: int
    # After these, a result that is still missing is taken never to come.
    missing: int
    # Whether to wait for rest even when the recorded results are there.
    always_rests: bool = False


class Target:
    """A running broker. A probe passes through its log, so a slow broker gets more time."""

    def __init__(self, name: str, amqp_ports: Sequence[int], api: Node) -> None:
        self.name, self.amqp_ports, self.api = name, amqp_ports, api
        self._prober = Client(lambda kind, event: None)
        self._probing = asyncio.Lock()
        self._probes_begun = self._probes_ended = 0

    @contextlib.asynccontextmanager
    async def probing(self) -> AsyncIterator[None]:
        await self.probe()
        try:
            yield
        finally:
            self._prober.drop()

    async def probe(self) -> None:
        """Waits for a probe that begins after this call. Programs that wait together share it."""
        begun = self._probes_begun
        async with self._probing:
            if self._probes_ended <= begun:
                self._probes_begun += 1
                await wait_until(f"a probe of {self.name}", self._try_probe)
                self._probes_ended = self._probes_begun

    async def _try_probe(self) -> object:
        prober = self._prober
        if not prober.is_open:
            prober.drop()
            await self.api.add_vhost(PROBE_VHOST)
            await prober.connect(self.amqp_ports[-1], PROBE_VHOST)
            await prober.open()
            quorum = {"x-queue-type": "quorum"}
            await prober.call(spec.Queue.Declare(queue="probe", durable=True, arguments=quorum))
        return await prober.call(spec.Queue.Purge(queue="probe"))


class Guide:
    """What a run is held against. This one has no recording, and never ends a program."""

    def expected(self, index: int) -> Round | None:
        return None

    def matches(self, index: int, seen: Round) -> bool:
        return False

    def explains(self, index: int, seen: Round) -> bool:
        return False

    def check(self, index: int, seen: Round) -> None:
        """Raises an exception if the program must end here."""


class Observer:
    def __init__(self, target: Target, guide: Guide, patience: Patience, has_timers: bool) -> None:
        self.target, self.guide, self.patience = target, guide, patience
        self.has_timers = has_timers
        self.trace: Trace = []
        # For each queue that exists, its numbers of ready messages and consumers.
        self.queues: dict[str, list[int]] = {}
        # Whether several consumers have raced, so that the order of messages is open.
        self.is_unordered = False
        self.client = Client(lambda kind, event: None)
        self._events: dict[str, list[Any]] = {}
        self._changed = asyncio.Event()

    def report(self, client: str, kind: str, event: Any) -> None:
        self._events.setdefault(f"{client} {kind}", []).append(event)
        self._changed.set()

    async def settle(
        self, action: str, is_busy: Callable[[], bool], is_complete: Callable[[], bool] | None
    ) -> None:
        """Adds the action's round to the trace.

        While `is_busy`, a client waits for the broker. Once `is_complete`, nothing more can follow.
        """
        index, calm, last, since = len(self.trace), 0, None, time.monotonic()
        if expected := self.guide.expected(index):
            await self.comes_soon(lambda: self._has_events_of(expected))
        while True:
            if is_complete and is_complete():
                seen = self._round(action)
                break
            await self._count_queues()
            seen = self._round(action) | {"queues": dict(self.queues)}
            if is_complete and is_complete():
                continue
            if seen != last:
                calm, last, since = 0, seen, time.monotonic()
            if self._is_settled(index, seen, calm, since, is_busy()):
                break
            calm += 1
            await self._pause(min(0.001 * 2**calm, LONGEST_PAUSE_SECONDS))
            await self.target.probe()
        self._events = {}
        self.trace.append(seen)
        self.guide.check(index, seen)

    def _is_settled(self, index: int, seen: Round, calm: int, since: float, is_busy: bool) -> bool:
        timers_are_over = not self.has_timers or time.monotonic() - since > 2 * SHORT_MS / 1000
        rests = calm >= self.patience.rest + self.has_timers and timers_are_over
        if calm >= self.patience.missing:
            return True
        if self.guide.expected(index) is None:
            return rests and not is_busy
        if self.guide.matches(index, seen):
            return rests if self.patience.always_rests else timers_are_over
        return rests and self.guide.explains(index, seen)

    async def comes_soon(self, condition: Callable[[], bool]) -> bool:
        """Saves probes, by waiting a little for events that are likely to come."""
        with contextlib.suppress(TimeoutError):
            while not condition():
                self._changed.clear()
                async with asyncio.timeout(LONGEST_PAUSE_SECONDS):
                    await self._changed.wait()
        return condition()

    def _has_events_of(self, expected: Round) -> bool:
        wanted = (key for key in expected if key not in ("did", "queues"))
        return all(len(self._events.get(key, ())) >= len(expected[key]) for key in wanted)

    async def _pause(self, seconds: float) -> None:
        await asyncio.sleep(max(seconds, SHORT_MS / 1000 * self.has_timers))

    def _round(self, action: str) -> Round:
        seen: Round = {"did": action}
        for key, events in sorted(self._events.items()):
            if key.endswith(("confirmed", "refused")):
                seen[key] = sorted(events)
            elif self.is_unordered and " from " in key:
                seen[key] = sorted(events, key=in_message_order)
            else:
                seen[key] = list(events)
        return seen

    async def _count_queues(self) -> None:
        for queue in sorted(self.queues):
            if not self.client.is_open:
                await self.client.open()
            if reply := await self.client.call(spec.Queue.Declare(queue=queue, passive=True)):
                self.queues[queue] = [reply.message_count, reply.consumer_count]
            else:
                del self.queues[queue]


def in_message_order(delivery: Table) -> int:
    """The deliveries of one message keep their order, because the sort is stable."""
    return int(delivery["message"])
