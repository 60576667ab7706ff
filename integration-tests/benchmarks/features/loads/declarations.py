"""Applications that declare as they go, and requests with replies. The size counts rounds."""

from benchmark_kit import client as amqp
from benchmark_kit.client import Client

from ..trial import Trial, expect
from . import clients

DIRECT_REPLY = "amq.rabbitmq.reply-to"
REDECLARATIONS = {
    "queue": (amqp.QUEUE_DECLARE, amqp.declaration("jobs", {})),
    "exchange": (
        amqp.EXCHANGE_DECLARE,
        amqp.names("routes", "direct") + bytes([amqp.DURABLE]) + amqp.table({}),
    ),
    "binding": (amqp.QUEUE_BIND, amqp.binding("jobs", "routes", "jobs")),
}


async def redeclare(trial: Trial, kind: str, node: int = 0, size_per_round: int = 1) -> None:
    """Repeat a declaration before each publish, without confirms."""
    first, rounds = await trial.connect(), trial.size // size_per_round
    for method, arguments in REDECLARATIONS.values():
        await first.request(method, arguments)
    client = await trial.connect(node)
    await clients.close_channel(client)
    messages = clients.numbered("jobs", rounds, "routes")
    async with trial.timed(rounds):
        for message in messages:
            await client.request(*REDECLARATIONS[kind])
            client.writer.write(message)
        await clients.await_ready(client, "jobs", rounds)
    await delete_queue(first, "jobs")


async def delete_queue(client: Client, queue: str) -> int:
    """Return the number of its messages."""
    return int.from_bytes(await client.request(amqp.QUEUE_DELETE, amqp.names(queue) + bytes(1)))


async def queue_churn(trial: Trial, kind: str) -> None:
    """Declare, bind and delete a queue."""
    client = await trial.connect()
    exclusive = kind == "exclusive"
    arguments = {} if exclusive else {"x-queue-type": kind}
    async with trial.timed(trial.size):
        for nth in range(trial.size):
            queue = f"jobs-{nth}"
            await client.declare(queue, arguments, amqp.EXCLUSIVE if exclusive else amqp.DURABLE)
            await client.request(amqp.QUEUE_BIND, amqp.binding(queue, "amq.direct", queue))
            await delete_queue(client, queue)
    expect("the bindings left", await trial.api("GET", f"bindings/{trial.vhost}"), [])


def reply_address(header: bytes) -> str:
    """Read `reply_to`, which is the last property of a request and follows its delivery mode."""
    flags = int.from_bytes(header[12:14])
    at = 14 + (4 + int.from_bytes(header[14:18]) if flags & 0x2000 else 0) + 1
    return header[at + 1 : at + 1 + header[at]].decode()


async def rpc(trial: Trial, *, direct: bool) -> None:
    """Replies come by direct reply-to, or through a new queue for each request."""
    caller, server = await trial.connect(), await trial.connect(1)
    await server.declare("requests", {"x-queue-type": "classic"})
    for each in (caller, server):
        await clients.close_channel(each)
    await server.request(amqp.BASIC_CONSUME, amqp.subscription("requests", auto_ack=True))
    if direct:
        await caller.request(amqp.BASIC_CONSUME, amqp.subscription(DIRECT_REPLY, auto_ack=True))
    async with trial.timed(trial.size):
        for nth in range(trial.size):
            queue = DIRECT_REPLY if direct else f"reply-{nth}"
            if not direct:
                await caller.declare(queue, flags=amqp.EXCLUSIVE)
                await caller.request(amqp.BASIC_CONSUME, amqp.subscription(queue, auto_ack=True))
            body = clients.body(nth)
            caller.writer.write(amqp.publish_frames("requests", None, body, reply_to=queue))
            request = await server.delivery()
            address = reply_address(request.header)
            server.writer.write(amqp.publish_frames(address, None, request.start))
            expect("the reply", clients.number_of(await caller.delivery()), nth)
            if not direct:
                await delete_queue(caller, queue)
