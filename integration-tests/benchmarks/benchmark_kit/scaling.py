"""Operations whose CPU time must be linear at most. Each returns the seconds that a node took."""

import asyncio
import contextlib
import json

from . import client as amqp
from .client import connected
from .cluster import Node

CONNECTIONS = 50
QUIET_SECONDS = 0.3


async def settled_cpu_seconds(node: Node) -> float:
    """Return the node's CPU time, once it has finished its background work."""
    while True:
        before = node.cpu_seconds()
        await asyncio.sleep(QUIET_SECONDS)
        if node.cpu_seconds() - before < QUIET_SECONDS / 10:
            return before


async def hash_unbinding(node: Node, scale: int) -> float:
    """Disconnect the owners of 2,000 exclusive queues on a consistent-hash exchange."""
    async with contextlib.AsyncExitStack() as stack:

        async def own(first: int) -> None:
            client = await stack.enter_async_context(connected(node.listeners["amqp"]))
            await client.declare_exchange("hash", "x-consistent-hash")
            for nth in range(first, 2000 * scale, CONNECTIONS):
                await client.declare(f"q-{nth}", flags=amqp.EXCLUSIVE)
                await client.request(amqp.QUEUE_BIND, amqp.binding(f"q-{nth}", "hash", "1"))

        await asyncio.gather(*map(own, range(CONNECTIONS)))
        before = await settled_cpu_seconds(node)
    return await settled_cpu_seconds(node) - before


async def vhost_deletion(node: Node, scale: int) -> float:
    """Delete a quarter of 1,000 virtual hosts."""
    vhosts = [f"v-{nth}" for nth in range(1000 * scale)]
    definitions = json.dumps({"vhosts": [{"name": vhost} for vhost in vhosts]})
    await node.request("POST", "management", "/api/definitions", definitions)
    before = await settled_cpu_seconds(node)
    for vhost in vhosts[::4]:
        await node.delete(f"vhosts/{vhost}")
    return await settled_cpu_seconds(node) - before
