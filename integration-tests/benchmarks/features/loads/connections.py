"""Connections and channels. The size counts them."""

import asyncio
import base64
import hashlib
import os
import ssl

from benchmark_kit import client as amqp

from ..trial import Trial, expect, until
from . import clients

AT_ONCE, LOGINS_AT_ONCE = 50, 10
PBKDF2_ITERATIONS, PBKDF2_SALT_BYTES = 600_000, 16


async def open_many(trial: Trial) -> None:
    for first in range(0, trial.size, AT_ONCE):
        await asyncio.gather(*(trial.connect() for _ in range(min(AT_ONCE, trial.size - first))))

    async def all_are_counted() -> bool:
        totals = (await trial.api("GET", "overview"))["object_totals"]
        return bool(min(totals["connections"], totals["channels"]) >= trial.size)

    await until(all_are_counted)


async def reconnect(trial: Trial, *, secure: bool) -> None:
    tls = ssl.create_default_context(cafile=trial.broker.certificate) if secure else None
    port = (trial.broker.tls_ports if secure else trial.broker.amqp_ports)[0]
    async with trial.timed(trial.size):
        for _ in range(trial.size):
            async with amqp.connected(port, trial.vhost, tls=tls) as client:
                await client.request(amqp.CONNECTION_CLOSE, b"\x00\xc8" + bytes(5))


async def slow_logins(trial: Trial) -> None:
    """Users whose password hash is slow on purpose log in, ten at a time."""
    names = [f"{trial.vhost}-{nth}" for nth in range(trial.size)]
    for name in names:
        # The broker remembers a hash that it has checked, so each must differ.
        salt = os.urandom(PBKDF2_SALT_BYTES)
        digest = hashlib.pbkdf2_hmac("sha256", b"guest", salt, PBKDF2_ITERATIONS)
        user = {
            "password_hash": base64.b64encode(salt + digest).decode(),
            "hashing_algorithm": "rabbit_password_hashing_pbkdf2_sha256",
            "tags": "",
        }
        await trial.api("PUT", f"users/{name}", user)
        await trial.broker.nodes[0].add_vhost(trial.vhost, name)

    async def log_in(name: str) -> None:
        async with amqp.connected(trial.broker.amqp_ports[0], trial.vhost, name) as client:
            await client.request(amqp.CONNECTION_CLOSE, b"\x00\xc8" + bytes(5))

    async with trial.timed(trial.size):
        for first in range(0, trial.size, LOGINS_AT_ONCE):
            await asyncio.gather(*map(log_in, names[first : first + LOGINS_AT_ONCE]))
    await trial.api("POST", "users/bulk-delete", {"users": names})


async def channel_churn(trial: Trial) -> None:
    client = await trial.connect()
    async with trial.timed(trial.size):
        for _ in range(trial.size):
            await clients.close_channel(client)


async def disconnect(trial: Trial) -> None:
    """Clients with an exclusive queue each go away at once."""
    owners = [await trial.connect() for _ in range(trial.size)]
    await asyncio.gather(
        *(each.declare(f"q-{nth}", flags=amqp.EXCLUSIVE) for nth, each in enumerate(owners))
    )

    async def queues() -> int:
        path = f"queues/{trial.vhost}?disable_stats=true&columns=name"
        return len(await trial.api("GET", path))

    async def all_are_gone() -> bool:
        return await queues() == 0

    expect("the exclusive queues", await queues(), trial.size)
    async with trial.timed(trial.size):
        for owner in owners:
            owner.writer.close()
        await until(all_are_gone)
