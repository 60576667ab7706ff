"""Policy files. The size counts their queues, and there is a policy for every two."""

import json
from pathlib import Path

from ..trial import Trial, expect

QUEUES_PER_SET = 20


def write(trial: Trial, directory: Path, name: str, queues: range, limit: int = 1000) -> Path:
    """Write a set, and move it into place so that the broker never reads half of it."""
    policies = [
        {
            "name": f"{name}-{nth}",
            "pattern": f"^{name}-{nth}[.]",
            "definition": {"max-length": limit},
        }
        for nth in queues[::2]
    ]
    entries = [{"name": f"{name}-{nth - nth % 2}.{nth}", "type": "quorum"} for nth in queues]
    vhosts = {trial.vhost: {"policies": policies, "queues": entries}}
    draft = trial.scratch / "draft"
    draft.write_text(json.dumps({"version": 2, "name": name, "vhosts": vhosts}, indent=1))
    return draft.rename(directory / f"{name}.yaml")


def broker_files(trial: Trial) -> Path:
    return trial.broker.directory.parent / "policies"


async def expect_limit(trial: Trial, name: str, limit: int) -> None:
    queue = await trial.api("GET", f"queues/{trial.vhost}/{name}-0.0")
    expect("the queue's limit", queue["effective_policy_definition"], {"max-length": limit})


async def reload(trial: Trial) -> None:
    state = await trial.api("POST", "reload")
    expect("the faults of the files", state["policies"]["faults"], [])


async def one_file(trial: Trial) -> None:
    write(trial, broker_files(trial), "main", range(trial.size))
    await reload(trial)


async def many_sets(trial: Trial) -> None:
    for first in range(0, trial.size, QUEUES_PER_SET):
        write(trial, broker_files(trial), f"team{first}", range(QUEUES_PER_SET))
    await reload(trial)


async def reload_unchanged(trial: Trial, name: str) -> None:
    async with trial.timed(trial.size):
        await reload(trial)
    await expect_limit(trial, name, 1000)


async def reload_changed(trial: Trial, name: str, queues: int = 0) -> None:
    """Raise the limit in every policy of one set."""
    async with trial.timed(trial.size):
        write(trial, broker_files(trial), name, range(queues or trial.size), 2000)
        await reload(trial)
    await expect_limit(trial, name, 2000)


async def plan(trial: Trial) -> None:
    file = write(trial, trial.scratch, "main", range(trial.size), 3000)
    async with trial.timed(trial.size):
        changes = await trial.ctl("policy plan", file)
    expect("the changed policies", len(changes["policies"]), len(range(0, trial.size, 2)))


async def apply(trial: Trial) -> None:
    file = write(trial, trial.scratch, "client", range(trial.size))
    async with trial.timed(trial.size):
        await trial.ctl("policy apply", file)
    await expect_limit(trial, "client", 1000)


async def drift(trial: Trial) -> None:
    async with trial.timed(trial.size):
        changes = await trial.ctl("policy drift", broker_files(trial) / "main.yaml")
    expect("the drift", (changes["set"], changes["policies"]), ("main", []))
