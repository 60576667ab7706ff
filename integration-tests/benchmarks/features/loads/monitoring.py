"""What dashboards and operators read. The size counts the queues or connections that exist."""

import re
from urllib.parse import quote

from benchmark_kit.client import Client

from ..trial import Trial, expect, until
from . import clients

# Short requests are repeated, so that the broker's background work matters little.
REPEATS = 10


def expect_all(trial: Trial, kind: str, found: int) -> None:
    """The benchmark's own queues and connections may be counted too."""
    expect(f"the {kind} reported", min(found, trial.size), trial.size)


async def overview(trial: Trial, kind: str) -> None:
    async with trial.timed(REPEATS):
        for _ in range(REPEATS):
            totals = (await trial.api("GET", "overview"))["object_totals"]
    expect_all(trial, kind, totals[kind])


async def metrics(trial: Trial, kind: str, path: str = "/metrics", repeats: int = REPEATS) -> None:
    async with trial.timed(repeats):
        for _ in range(repeats):
            text = await trial.broker.nodes[0].get("metrics", path)
    totals = re.findall(rf"^rabbitmq_{kind} (\d+)", text.decode(), re.MULTILINE)
    expect_all(trial, kind, sum(map(int, totals)))


async def listing(trial: Trial, kind: str) -> None:
    async with trial.timed():
        items = await trial.api("GET", kind)
    expect_all(trial, kind, len(items))


async def export(trial: Trial) -> None:
    async with trial.timed():
        definitions = await trial.api("GET", "definitions")
    expect_all(trial, "queues", len(definitions["queues"]))


async def poll_queues(trial: Trial) -> None:
    """Ask for every fifth queue by its name, as autoscalers do."""
    names = [f"q-{nth}" for nth in range(0, trial.size, 5)]
    async with trial.timed(len(names)):
        for name in names:
            expect(
                "the queue", (await trial.api("GET", f"queues/{trial.vhost}/{name}"))["name"], name
            )


async def poll_connections(trial: Trial) -> None:
    """Ask for every fifth connection by its name."""
    names = [each["name"] for each in await trial.api("GET", "connections?columns=name")][::5]
    async with trial.timed(len(names)):
        for name in names:
            found = await trial.api("GET", f"connections/{quote(name, safe='')}")
            expect("the connection", found["name"], name)


async def max_wait(trial: Trial) -> None:
    """Each queue has a message that becomes late, and is reported."""

    async def add(client: Client, nth: int) -> None:
        await client.declare(f"q-{nth}", {"x-max-wait": 1000})
        await clients.send(client, clients.numbered(f"q-{nth}", 1))

    async def all_are_late() -> bool:
        problems = await trial.api("GET", f"problems?vhost={trial.vhost}")
        # The list is cut off, but begins with the problems of nodes.
        others = sum(each["kind"] != "max-wait-exceeded" for each in problems["items"])
        return bool(problems["total"] - others == trial.size)

    await clients.in_parallel(trial, trial.size, add)
    async with trial.timed(trial.size):
        await until(all_are_late)


async def ctl_list(trial: Trial) -> None:
    async with trial.timed():
        items = await trial.ctl("list queues")
    expect_all(trial, "queues", len(items))


async def doctor(trial: Trial) -> None:
    async with trial.timed():
        findings = await trial.ctl("doctor")
    expect(
        "a finding about the user guest", any("guest" in each["risk"] for each in findings), True
    )


async def why(trial: Trial) -> None:
    async with trial.timed():
        answer = await trial.ctl("queue why q-0")
    expect("the consumers", answer["figures"]["consumers"], 0)
