"""What happens to the broker or to the workers while the applications run."""

import asyncio
import dataclasses
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial

from benchmark_kit.brokers import Alarm, Broker, wait_until
from clients import Client

# On three nodes, each begins an event with one role. A single node has all three.
LEADER_NODE, CLASSIC_NODE, CLIENT_NODE = range(3)
ROLES = {"leader": LEADER_NODE, "classic": CLASSIC_NODE, "client": CLIENT_NODE}

# A broker may read a blocked publisher slowly, so that its buffers fill only after half a minute.
DISK_ALARM_SECONDS = 45
MEMORY_ALARM_SECONDS = 10
ALARM_BEFORE_STOP_SECONDS = 5
UNDISTURBED_SECONDS = 10
DOWN_SECONDS = 3
# How long the applications run undisturbed before an event, after it, and between its parts.
CALM_SECONDS = 2
DEPLOYS = 3


@dataclasses.dataclass(frozen=True)
class Target:
    """What an event acts on."""

    broker: Broker
    vhost: str
    quorum_queues: Sequence[str]
    workers: Sequence[Client]


@dataclasses.dataclass(frozen=True)
class Event:
    happen: Callable[[Target], Awaitable[None]]
    # The roles of the nodes that it takes down.
    down: Collection[str] = ()
    crashes: bool = False
    deploys: int = 0
    # How long publishers have been blocked when their node goes down.
    blocked_seconds: int = 0


async def nothing(_target: Target) -> None:
    await asyncio.sleep(UNDISTURBED_SECONDS)


async def alarm(kind: Alarm, at: int, seconds: int, target: Target) -> None:
    await target.broker.set_alarm(at, kind, True)
    await asyncio.sleep(seconds)
    await target.broker.set_alarm(at, kind, False)


async def stop_in_alarm(at: int, target: Target) -> None:
    await target.broker.set_alarm(at, "disk", True)
    await asyncio.sleep(ALARM_BEFORE_STOP_SECONDS)
    # The restart also ends the alarm, because the limit is not stored.
    await restart(at, target)


async def restart(at: int, target: Target, crash: bool = False) -> None:
    await (target.broker.kill(at) if crash else target.broker.stop(at))
    await asyncio.sleep(DOWN_SECONDS)
    await target.broker.start(at)
    await target.broker.wait_for_replicas()


async def rolling_restart(target: Target) -> None:
    for at in range(target.broker.size):
        await restart(at, target)
        await asyncio.sleep(CALM_SECONDS)


async def transfer(target: Target) -> None:
    await target.broker.transfer_leaders(target.vhost, target.quorum_queues, CLASSIC_NODE)


async def deploy(target: Target) -> None:
    async def restart_worker(worker: Client) -> None:
        async def is_back() -> bool:
            return worker.sessions > sessions

        sessions = worker.sessions
        worker.restart()
        await wait_until("a worker to reconnect", is_back)

    for _ in range(DEPLOYS):
        await asyncio.gather(*map(restart_worker, target.workers))
        await asyncio.sleep(CALM_SECONDS)


async def change_policy(target: Target) -> None:
    """Sets, changes and deletes limits that no queue reaches."""
    first = {"max-length": 100_000, "overflow": "reject-publish"}
    for definition in (first, {"max-length": 50_000, "message-ttl": 3_600_000}, None):
        await target.broker.set_policy(target.vhost, definition)
        await asyncio.sleep(CALM_SECONDS)


def events(size: int) -> dict[str, Event]:
    """Returns the events for this number of nodes, by name."""

    def roles(at: int) -> list[str]:
        return [role for role, node in ROLES.items() if node % size == at]

    clients = CLIENT_NODE % size
    found = {
        "none": Event(nothing),
        # On three nodes, one alarm reaches the clients from another node, and one is local.
        "memory-alarm": Event(partial(alarm, "memory", LEADER_NODE, MEMORY_ALARM_SECONDS)),
        "disk-alarm": Event(partial(alarm, "disk", clients, DISK_ALARM_SECONDS)),
        "stop-in-alarm": Event(
            partial(stop_in_alarm, clients),
            roles(clients),
            blocked_seconds=ALARM_BEFORE_STOP_SECONDS,
        ),
        "deploy": Event(deploy, deploys=DEPLOYS),
        "policy-change": Event(change_policy),
    }
    for at in range(size):
        suffix = f"-{roles(at)[0]}-node" if size > 1 else ""
        found[f"stop{suffix}"] = Event(partial(restart, at), roles(at))
        found[f"crash{suffix}"] = Event(partial(restart, at, crash=True), roles(at), crashes=True)
    if size > 1:
        found["rolling-restart"] = Event(rolling_restart, ROLES)
        found["leader-transfer"] = Event(transfer)
    return found
