"""Operations on a deep queue. The size counts its messages of 1 kB."""

import json

from benchmark_kit import client as amqp

from ..trial import Trial, expect
from . import clients
from .declarations import delete_queue

DEATH = {"queue": "origin", "reason": "rejected", "count": 1, "exchange": ""}
DEAD_LETTER = json.dumps(
    {"x-death": [{**DEATH, "routing-keys": ["origin"]}]}, separators=(",", ":")
)
PEEKED = 100
DEATHS_EXAMINED = 10_000


async def fill(trial: Trial, flags: str = "") -> None:
    flags += f" --queue backlog --queue-type quorum --messages {trial.size} --size 1000"
    report = await trial.perf(f"{flags} --consumers 0 --confirm-window 2000 --write-batch 100")
    expect("the confirmed messages", report["confirmed"], trial.size)


async def dead_letters(trial: Trial) -> None:
    """Fill the queue with dead letters of `origin`. Each search has a message at its end."""
    await fill(trial, flags=f"--headers {DEAD_LETTER}")
    client = await trial.connect()
    for queue in ("origin", "target"):
        await client.declare(queue)
    await clients.send(
        client, [amqp.publish_frames("backlog", {"for": n}) for n in ("find", "discard")]
    )


async def find(trial: Trial) -> None:
    async with trial.timed(trial.size):
        found = await trial.ctl(f"find backlog --header for=find --depth {2 * trial.size}")
    expect("the messages found", len(found["messages"]), 1)


async def discard(trial: Trial) -> None:
    async with trial.timed(trial.size):
        outcome = await trial.ctl("discard backlog --header for=discard")
    expect("the discarded messages", outcome["discarded"], 1)


async def deaths(trial: Trial) -> None:
    count = min(DEATHS_EXAMINED, trial.size)
    async with trial.timed(count):
        summary = await trial.api("GET", f"queues/{trial.vhost}/backlog/deaths")
    expect("the dead letters", summary["dead_letters"], count)


async def preview_move(trial: Trial) -> None:
    count = trial.size // 4
    async with trial.timed(count):
        outcome = await trial.ctl(f"move backlog target --dry-run --limit {count}")
    expect("the matched and moved messages", (outcome["matched"], outcome["moved"]), (count, 0))


async def preview_limit(trial: Trial) -> None:
    """Ask what a length limit would drop."""
    count = await clients.ready(await trial.connect(), "backlog")
    async with trial.timed():
        plan = await trial.ctl("queue set-arguments backlog --arg x-max-length=1 --dry-run")
    expect("the loss", plan["consequences"][0]["lost_messages"], count - 1)


async def transfer(trial: Trial, command: str, target: str) -> None:
    """Move or redrive half of the messages."""
    count = trial.size // 2
    async with trial.timed(count):
        await trial.ctl(f"{command} --limit {count}")
    await clients.await_ready(await trial.connect(), target, count)


async def peek(trial: Trial) -> None:
    """RabbitMQ gets the messages and requeues them."""
    count = min(PEEKED, trial.size)
    async with trial.timed():
        if trial.is_sluicemq:
            messages = await trial.ctl(f"peek backlog --count {count}")
        else:
            request = {"count": count, "ackmode": "ack_requeue_true", "encoding": "auto"}
            messages = await trial.api("POST", f"queues/{trial.vhost}/backlog/get", request)
    expect("the messages shown", len(messages), count)
    await clients.await_ready(await trial.connect(), "backlog", trial.size)


async def backup(trial: Trial) -> None:
    archive = trial.scratch / "backup.tar"
    async with trial.timed(trial.size):
        await trial.ctl("backup", archive)
    expect("the archive has the bodies", archive.stat().st_size > 1000 * trial.size, True)


async def restore(trial: Trial) -> None:
    """The cost is that of `sluicemq restore`, because no node takes part."""
    archive, data = trial.scratch / "backup.tar", trial.scratch / "restored"
    if not archive.exists():
        await trial.ctl("backup", archive)
    async with trial.timed(trial.size):
        await trial.tool("sluicemq", "restore", "--data-dir", data, archive)
    trial.sample.update(cpu_seconds=trial.sample["tool_cpu_seconds"], tool_cpu_seconds=0)
    stored = sum(file.stat().st_size for file in data.rglob("*"))
    expect("the directory has the bodies", stored > 1000 * trial.size, True)


async def purge(trial: Trial) -> None:
    client = await trial.connect()
    async with trial.timed(trial.size):
        purged = await client.request(amqp.QUEUE_PURGE, amqp.names("backlog") + bytes(1))
    expect("the purged messages", int.from_bytes(purged), trial.size)


async def delete(trial: Trial) -> None:
    await fill(trial)
    client = await trial.connect()
    async with trial.timed(trial.size):
        deleted = await delete_queue(client, "backlog")
    expect("the deleted messages", deleted, trial.size)
