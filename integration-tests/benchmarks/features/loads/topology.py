"""Changes to many queues. The size counts the queues, each of which has a binding."""

from typing import Any

from benchmark_kit import client as amqp
from benchmark_kit.client import Client

from ..trial import Trial, expect, until
from . import clients

POLICIES = 100
MESSAGES_EACH = 50
FOR_ALL = {"pattern": "^q-", "apply-to": "queues", "priority": 9, "definition": {"max-length": 999}}


def definitions(trial: Trial) -> dict[str, list[dict[str, Any]]]:
    names = [f"q-{nth}" for nth in range(trial.size)]
    queue = {"durable": True, "auto_delete": False, "arguments": {"x-queue-type": "quorum"}}
    binding = {"source": "amq.direct", "destination_type": "queue", "arguments": {}}
    policy = {"apply-to": "queues", "priority": 0, "definition": {"max-length": 1000}}
    objects: dict[str, list[dict[str, Any]]] = {
        "queues": [{"name": name, **queue} for name in names],
        "bindings": [{"destination": name, "routing_key": name, **binding} for name in names],
        "policies": [
            {"name": f"p-{nth}", "pattern": f"^q-.*{nth:02}$", **policy} for nth in range(POLICIES)
        ],
    }
    return {
        kind: [{"vhost": trial.vhost, **each} for each in items] for kind, items in objects.items()
    }


async def create(trial: Trial) -> None:
    """Declare the queues as applications would, so that no row depends on the import's speed."""
    await trial.api("POST", "definitions", {"policies": definitions(trial)["policies"]})

    async def add(client: Client, nth: int) -> None:
        await client.declare(f"q-{nth}")
        await client.request(amqp.QUEUE_BIND, amqp.binding(f"q-{nth}", "amq.direct", f"q-{nth}"))

    await clients.in_parallel(trial, trial.size, add)


async def import_all(trial: Trial) -> None:
    content = definitions(trial)
    async with trial.timed(trial.size):
        await trial.api("POST", "definitions", content)
    bindings = await trial.api("GET", f"exchanges/{trial.vhost}/amq.direct/bindings/source")
    expect("the bindings", len(bindings), trial.size)


async def preview_import(trial: Trial) -> None:
    content = definitions(trial)
    content["policies"].append({"vhost": trial.vhost, "name": "preview", **FOR_ALL, "priority": 10})
    async with trial.timed(trial.size):
        plan = await trial.api("POST", "import-plan", content)
    expect("the plan names the new policy", "'preview'" in str(plan), True)


async def preview_policy(trial: Trial) -> None:
    policy = {**FOR_ALL, "priority": 10}
    async with trial.timed(trial.size):
        plan = await trial.api("POST", f"policies/{trial.vhost}/preview/plan", policy)
    expect("the affected queues", plan["queue_count"], trial.size)


async def policy_for_all(trial: Trial) -> None:
    async def has_reached_the_last() -> bool:
        queue = await trial.api("GET", f"queues/{trial.vhost}/q-{trial.size - 1}")
        return bool(queue.get("policy") == "all")

    async with trial.timed(trial.size):
        await trial.api("PUT", f"policies/{trial.vhost}/all", FOR_ALL)
        await until(has_reached_the_last)


async def restart(trial: Trial) -> None:
    """Measure the start, until the last queue answers."""
    await trial.broker.stop(0)
    async with trial.timed(trial.size):
        await trial.broker.start(0)
        await clients.send(await trial.connect(), clients.numbered(f"q-{trial.size - 1}", 1))


async def backlogs(trial: Trial) -> None:
    """Give each queue some messages, one at a time in turn."""
    client = await trial.connect()
    names = [f"q-{nth}" for nth in range(trial.size)]
    one_each = [amqp.publish_frames(name, None, clients.body(0)) for name in names]
    async with trial.timed(MESSAGES_EACH * trial.size):
        await clients.send(client, one_each * MESSAGES_EACH)
    expect("the messages of a queue", await clients.ready(client, names[0]), MESSAGES_EACH)


async def delete_vhost(trial: Trial) -> None:
    async with trial.timed(trial.size):
        await trial.broker.delete_vhost(trial.vhost)
    left = await trial.api("GET", "queues?disable_stats=true&columns=vhost")
    expect("the queues left", sum(each["vhost"] == trial.vhost for each in left), 0)
