"""An AMQP client that declares quorum queues and publishes, with little CPU time."""

import asyncio
import contextlib
import struct
from collections.abc import AsyncIterator, Mapping, Sequence

from . import RETRY_SECONDS, BenchmarkError

BODY = bytes(100)

METHOD_FRAME, HEADER_FRAME, BODY_FRAME = 1, 2, 3
Method = tuple[int, int]
Fields = Mapping[str, str | int]
CONNECTION_START, CONNECTION_START_OK = (10, 10), (10, 11)
CONNECTION_TUNE, CONNECTION_TUNE_OK = (10, 30), (10, 31)
CONNECTION_OPEN, CONNECTION_OPEN_OK, CONNECTION_CLOSE = (10, 40), (10, 41), (10, 50)
CHANNEL_OPEN, CHANNEL_OPEN_OK, CHANNEL_CLOSE = (20, 10), (20, 11), (20, 40)
QUEUE_DECLARE, QUEUE_DECLARE_OK = (50, 10), (50, 11)
BASIC_PUBLISH, BASIC_RETURN, BASIC_ACK, BASIC_NACK = (60, 40), (60, 50), (60, 80), (60, 120)
BASIC_QOS, BASIC_QOS_OK = (60, 10), (60, 11)
CONFIRM_SELECT, CONFIRM_SELECT_OK = (85, 10), (85, 11)


def short_string(text: str) -> bytes:
    return bytes([len(text)]) + text.encode()


def long_string(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


def frame(kind: int, channel: int, payload: bytes) -> bytes:
    return struct.pack(">BH", kind, channel) + long_string(payload) + b"\xce"


def method_frame(method: Method, arguments: bytes) -> bytes:
    channel = 0 if method[0] == CONNECTION_START[0] else 1
    return frame(METHOD_FRAME, channel, struct.pack(">HH", *method) + arguments)


def table(fields: Fields) -> bytes:
    def value(own: str | int) -> bytes:
        if isinstance(own, str):
            return b"S" + long_string(own.encode())
        return b"l" + struct.pack(">q", own)

    return long_string(b"".join(short_string(key) + value(own) for key, own in fields.items()))


def publish_frames(queue: str, headers: Fields | None = None) -> bytes:
    """Return a mandatory, persistent publish to the default exchange."""
    flags, encoded = (0x3000, table(headers)) if headers else (0x1000, b"")
    header = struct.pack(">HHQH", BASIC_PUBLISH[0], 0, len(BODY), flags) + encoded + b"\x02"
    return (
        method_frame(BASIC_PUBLISH, bytes(3) + short_string(queue) + b"\x01")
        + frame(HEADER_FRAME, 1, header)
        + frame(BODY_FRAME, 1, BODY)
    )


def declaration(queue: str, arguments: Fields) -> bytes:
    durable = b"\x02"
    return bytes(2) + short_string(queue) + durable + table({"x-queue-type": "quorum", **arguments})


class Client:
    """An AMQP connection with one channel in confirm mode."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.last_tag = 0

    async def receive(self, *wanted: Method) -> tuple[Method, bytes]:
        """Return the next of these methods, with its arguments."""
        while True:
            kind, _, size = struct.unpack(">BHI", await self.reader.readexactly(7))
            payload = await self.reader.readexactly(size + 1)
            if kind != METHOD_FRAME:
                continue
            method, arguments = struct.unpack_from(">HH", payload), payload[4:-1]
            if method in wanted:
                return method, arguments
            if method in (CONNECTION_CLOSE, CHANNEL_CLOSE, BASIC_RETURN):
                text = arguments[3 : 3 + arguments[2]].decode(errors="replace")
                raise BenchmarkError(f"the broker refused a request: {text}")

    async def call(self, method: Method, arguments: bytes, reply: Method) -> bytes:
        self.writer.write(method_frame(method, arguments))
        return (await self.receive(reply))[1]

    async def open(self) -> None:
        self.writer.write(b"AMQP\x00\x00\x09\x01")
        await self.receive(CONNECTION_START)
        login = short_string("PLAIN") + long_string(b"\0guest\0guest") + short_string("en_US")
        limits = await self.call(CONNECTION_START_OK, long_string(b"") + login, CONNECTION_TUNE)
        # Accept the channel and frame limits, and turn heartbeats off.
        self.writer.write(method_frame(CONNECTION_TUNE_OK, limits[:6] + bytes(2)))
        await self.call(CONNECTION_OPEN, short_string("/") + bytes(2), CONNECTION_OPEN_OK)
        await self.call(CHANNEL_OPEN, bytes(1), CHANNEL_OPEN_OK)
        await self.call(CONFIRM_SELECT, bytes(1), CONFIRM_SELECT_OK)

    async def declare(self, queue: str, arguments: Fields | None = None) -> None:
        await self.call(QUEUE_DECLARE, declaration(queue, arguments or {}), QUEUE_DECLARE_OK)

    async def set_prefetch(self, count: int) -> None:
        await self.call(BASIC_QOS, struct.pack(">IHB", 0, count, 0), BASIC_QOS_OK)

    async def publish(self, queues: Sequence[str]) -> int:
        """Publish a message to each queue until all are confirmed. Return the number of nacks."""
        nacks = 0
        while queues := await self.publish_once(queues):
            nacks += len(queues)
            await asyncio.sleep(RETRY_SECONDS)
        return nacks

    async def publish_once(
        self, queues: Sequence[str], headers: Sequence[Fields] = ()
    ) -> list[str]:
        """Return the queues whose message got a nack."""
        unconfirmed = dict(enumerate(queues, self.last_tag + 1))
        self.last_tag += len(queues)
        self.writer.write(b"".join(map(publish_frames, queues, headers or [{}] * len(queues))))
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
async def connected(port: int) -> AsyncIterator[Client]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.closing(writer):
        client = Client(reader, writer)
        await client.open()
        yield client
