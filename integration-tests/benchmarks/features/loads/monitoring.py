"""What dashboards and operators read. The size counts the queues or connections that exist."""

import re

from ..trial import Trial, expect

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
