"""Shovels and federation, which connect to their own broker. The size counts messages."""

from ..trial import Trial, until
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


async def shovel_from_exchange(trial: Trial) -> None:
    """The messages pass through the shovel's buffer."""
    client = await trial.connect()
    await client.declare("target")
    ends = {"src-uri": trial.uri(), "src-exchange": "amq.direct", "src-exchange-key": "jobs"}
    ends |= {"dest-uri": trial.uri(), "dest-queue": "target"}
    path = f"parameters/shovel/{trial.vhost}/link"
    await trial.api("PUT", path, {"value": ends})
    await until(lambda: trial.api("GET", f"exchanges/{trial.vhost}/amq.direct/bindings/source"))
    messages = clients.numbered("jobs", trial.size, "amq.direct")
    async with trial.timed(trial.size):
        await clients.send(client, messages)
        await clients.await_ready(client, "target", trial.size)
    await trial.api("DELETE", path)
    await clients.drain(client, "target", range(trial.size))
