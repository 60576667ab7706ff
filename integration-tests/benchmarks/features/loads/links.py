"""Shovels and federation, which connect to their own broker. The size counts messages."""

from ..trial import Trial
from . import clients


async def shovel(trial: Trial) -> None:
    client = await clients.filled(trial, "source")
    await client.declare("target")
    ends = {"src-uri": trial.uri(), "src-queue": "source"}
    ends |= {"dest-uri": trial.uri(), "dest-queue": "target"}
    async with trial.timed(trial.size):
        await trial.api("PUT", f"parameters/shovel/{trial.vhost}/link", {"value": ends})
        await clients.await_ready(client, "target", trial.size)
    await trial.api("DELETE", f"parameters/shovel/{trial.vhost}/link")
    await clients.drain(client, "target", range(trial.size))


async def federation(trial: Trial) -> None:
    """A consumer of a federated queue gets the backlog of its upstream."""
    client = await clients.filled(trial, "source")
    await client.declare("target")
    path = f"parameters/federation-upstream/{trial.vhost}/link"
    await trial.api("PUT", path, {"value": {"uri": trial.uri(), "queue": "source"}})
    async with trial.timed(trial.size):
        await clients.set_policy(trial, "target", {"federation-upstream": "link"})
        await clients.drain(client, "target", range(trial.size))
    await trial.api("DELETE", path)
