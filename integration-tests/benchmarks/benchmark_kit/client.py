"""An AMQP client that declares, publishes and consumes, with little CPU time."""

import asyncio
import contextlib
import math
import ssl
import struct
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import NamedTuple

from . import RETRY_SECONDS, BenchmarkError

BODY = bytes(100)
BODY_FRAME_BYTES = 131_064

METHOD_FRAME, HEADER_FRAME, BODY_FRAME = 1, 2, 3
Method = tuple[int, int]
Fields = Mapping[str, str | int]
CONNECTION_START, CONNECTION_START_OK = (10, 10), (10, 11)
CONNECTION_TUNE, CONNECTION_TUNE_OK = (10, 30), (10, 31)
CONNECTION_OPEN, CONNECTION_OPEN_OK, CONNECTION_CLOSE = (10, 40), (10, 41), (10, 50)
CHANNEL_OPEN, CHANNEL_OPEN_OK, CHANNEL_CLOSE = (20, 10), (20, 11), (20, 40)
EXCHANGE_DECLARE, EXCHANGE_DELETE = (40, 10), (40, 20)
QUEUE_DECLARE, QUEUE_DECLARE_OK = (50, 10), (50, 11)
QUEUE_BIND, QUEUE_DELETE = (50, 20), (50, 40)
BASIC_CONSUME, BASIC_DELIVER = (60, 20), (60, 60)
BASIC_PUBLISH, BASIC_RETURN, BASIC_ACK, BASIC_NACK = (60, 40), (60, 50), (60, 80), (60, 120)
BASIC_QOS, BASIC_QOS_OK = (60, 10), (60, 11)
BASIC_CANCEL, BASIC_REJECT, TX_SELECT, TX_ROLLBACK = (60, 30), (60, 90), (90, 10), (90, 30)
BASIC_GET, QUEUE_PURGE, QUEUE_UNBIND = (60, 70), (50, 30), (50, 50)
CONFIRM_SELECT, CONFIRM_SELECT_OK = (85, 10), (85, 11)
# The flags of `queue.declare`.
PASSIVE, DURABLE, EXCLUSIVE, AUTO_DELETE = 1, 2, 4, 8


class RefusedError(BenchmarkError):
    """The broker closed a channel or a connection, or returned a message."""


class Delivery(NamedTuple):
    tag: int
    header: bytes
    # The first frame of the body.
    start: bytes
    redelivered: bool


def short_string(text: str) -> bytes:
    return bytes([len(text)]) + text.encode()


def long_string(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


def frame(kind: int, channel: int, payload: bytes) -> bytes:
    return struct.pack(">BH", kind, channel) + long_string(payload) + b"\xce"


def method_frame(method: Method, arguments: bytes, channel: int = 1) -> bytes:
    channel = 0 if method[0] == CONNECTION_START[0] else channel
    return frame(METHOD_FRAME, channel, struct.pack(">HH", *method) + arguments)


def reply_of(method: Method) -> Method:
    return method[0], method[1] + 1


def table(fields: Fields) -> bytes:
    def value(own: str | int) -> bytes:
        if isinstance(own, bool):
            return b"t" + bytes([own])
        if isinstance(own, str):
            return b"S" + long_string(own.encode())
        return b"l" + struct.pack(">q", own)

    return long_string(b"".join(short_string(key) + value(own) for key, own in fields.items()))


def publish_frames(
    key: str,
    headers: Fields | None = None,
    body: bytes = BODY,
    exchange: str = "",
    reply_to: str = "",
    priority: int = 0,
) -> bytes:
    """Return a mandatory, persistent publish."""
    flags, encoded = (0x3000, table(headers) + b"\x02") if headers else (0x1000, b"\x02")
    if priority:
        flags, encoded = flags | 0x0800, encoded + bytes([priority])
    if reply_to:
        flags, encoded = flags | 0x0200, encoded + short_string(reply_to)
    header = struct.pack(">HHQH", BASIC_PUBLISH[0], 0, len(body), flags) + encoded
    starts = range(0, len(body), BODY_FRAME_BYTES)
    return (
        method_frame(BASIC_PUBLISH, names(exchange, key) + b"\x01")
        + frame(HEADER_FRAME, 1, header)
        + b"".join(frame(BODY_FRAME, 1, body[at : at + BODY_FRAME_BYTES]) for at in starts)
    )


def names(*texts: str) -> bytes:
    """Return how the arguments of most methods begin: with a reserved field, and names."""
    return bytes(2) + b"".join(map(short_string, texts))


def declaration(queue: str, arguments: Fields, flags: int = DURABLE) -> bytes:
    kind = "quorum" if flags == DURABLE else "classic"
    return names(queue) + bytes([flags]) + table({"x-queue-type": kind, **arguments})


def binding(queue: str, exchange: str, key: str, arguments: Fields | None = None) -> bytes:
    return names(queue, exchange, key) + bytes(1) + table(arguments or {})


def subscription(queue: str, arguments: Fields | None = None, *, auto_ack: bool = False) -> bytes:
    return names(queue, "") + bytes([2 * auto_ack]) + table(arguments or {})


class Client:
    """An AMQP connection with one channel in confirm mode."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.last_tag = 0

    async def next_frame(self) -> tuple[int, bytes]:
        kind, _, size = struct.unpack(">BHI", await self.reader.readexactly(7))
        return kind, (await self.reader.readexactly(size + 1))[:-1]

    async def receive(self, *wanted: Method) -> tuple[Method, bytes]:
        """Return the next of these methods, with its arguments."""
        while True:
            kind, payload = await self.next_frame()
            if kind != METHOD_FRAME:
                continue
            method, arguments = struct.unpack_from(">HH", payload), payload[4:]
            if method in wanted:
                return method, arguments
            if method in (CONNECTION_CLOSE, CHANNEL_CLOSE, BASIC_RETURN):
                text = arguments[3 : 3 + arguments[2]].decode(errors="replace")
                raise RefusedError(f"the broker refused a request: {text}")

    async def call(self, method: Method, arguments: bytes, reply: Method) -> bytes:
        self.writer.write(method_frame(method, arguments))
        return (await self.receive(reply))[1]

    async def request(self, method: Method, arguments: bytes) -> bytes:
        return await self.call(method, arguments, reply_of(method))

    async def open(self, vhost: str = "/", user: str = "guest") -> None:
        self.writer.write(b"AMQP\x00\x00\x09\x01")
        await self.receive(CONNECTION_START)
        response = f"\0{user}\0guest".encode()
        login = short_string("PLAIN") + long_string(response) + short_string("en_US")
        limits = await self.call(CONNECTION_START_OK, long_string(b"") + login, CONNECTION_TUNE)
        # Accept the channel and frame limits, and turn heartbeats off.
        self.writer.write(method_frame(CONNECTION_TUNE_OK, limits[:6] + bytes(2)))
        await self.call(CONNECTION_OPEN, short_string(vhost) + bytes(2), CONNECTION_OPEN_OK)
        await self.call(CHANNEL_OPEN, bytes(1), CHANNEL_OPEN_OK)
        await self.call(CONFIRM_SELECT, bytes(1), CONFIRM_SELECT_OK)

    async def declare(
        self, queue: str, arguments: Fields | None = None, flags: int = DURABLE
    ) -> int:
        """Return the number of ready messages."""
        reply = await self.request(QUEUE_DECLARE, declaration(queue, arguments or {}, flags))
        return int.from_bytes(reply[-8:-4])

    async def declare_exchange(
        self, exchange: str, kind: str, arguments: Fields | None = None
    ) -> None:
        fields = names(exchange, kind) + bytes([DURABLE]) + table(arguments or {})
        await self.request(EXCHANGE_DECLARE, fields)

    async def take(self, bytes_per_second: float = math.inf, *, ack: bool = True) -> bytes:
        """Read the next delivery, and return its content header."""
        delivery = await self.delivery(bytes_per_second)
        if ack:
            self.settle(BASIC_ACK, delivery.tag)
        return delivery.header

    def settle(self, method: Method, tag: int, flags: int = 0) -> None:
        """Send an ack, a nack or a reject."""
        self.writer.write(method_frame(method, struct.pack(">QB", tag, flags)))

    async def delivery(self, bytes_per_second: float = math.inf) -> Delivery:
        _, arguments = await self.receive(BASIC_DELIVER)
        _, header = await self.next_frame()
        missing, start = int.from_bytes(header[4:12]), b""
        while missing:
            _, part = await self.next_frame()
            missing, start = missing - len(part), start or part
            await asyncio.sleep(len(part) / bytes_per_second)
        tag, redelivered = struct.unpack_from(">Q?", arguments, 1 + arguments[0])
        return Delivery(tag, header, start, redelivered)

    async def set_prefetch(self, count: int) -> None:
        await self.call(BASIC_QOS, struct.pack(">IHB", 0, count, 0), BASIC_QOS_OK)

    async def publish(self, queues: Sequence[str], body: bytes = BODY) -> int:
        """Publish a message to each queue until all are confirmed. Return the number of nacks."""
        nacks = 0
        while queues := await self.publish_once(queues, body=body):
            nacks += len(queues)
            await asyncio.sleep(RETRY_SECONDS)
        return nacks

    async def publish_once(
        self,
        queues: Sequence[str],
        headers: Sequence[Fields] = (),
        body: bytes = BODY,
        exchange: str = "",
    ) -> list[str]:
        """Return the queues whose message got a nack."""
        messages = zip(queues, headers or [{}] * len(queues), strict=True)
        self.writer.write(b"".join(publish_frames(*each, body, exchange) for each in messages))
        return await self.confirms(queues)

    async def confirms(self, queues: Sequence[str]) -> list[str]:
        """Like `publish_once`, for messages that have been written already."""
        unconfirmed = dict(enumerate(queues, self.last_tag + 1))
        self.last_tag += len(queues)
        rejected: list[str] = []
        while unconfirmed:
            method, arguments = await self.receive(BASIC_ACK, BASIC_NACK)
            last, flags = struct.unpack(">QB", arguments)
            tags = [tag for tag in unconfirmed if tag <= last] if flags & 1 else [last]
            answered = [unconfirmed.pop(tag) for tag in tags]
            if method == BASIC_NACK:
                rejected += answered
        return rejected


@contextlib.asynccontextmanager
async def connected(
    port: int, vhost: str = "/", user: str = "guest", *, tls: ssl.SSLContext | None = None
) -> AsyncIterator[Client]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
    with contextlib.closing(writer):
        client = Client(reader, writer)
        await client.open(vhost, user)
        yield client
