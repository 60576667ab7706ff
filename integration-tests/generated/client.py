"""A connection with one channel that reports all that it receives.

It uses pika's codec without pika's channels, which answer deliveries on their own when they close.
"""

import asyncio
import dataclasses
from collections.abc import Callable
from typing import Any, cast

from pika import frame, spec

from benchmark_kit import BenchmarkError
from benchmark_kit.brokers import TIMEOUT_SECONDS
from topology import BODY_BYTES, Table

# pika has no type hints.
Method = Any
Properties = Any

CAPABILITIES = {"consumer_cancel_notify": True, "basic.nack": True, "publisher_confirms": True}


@dataclasses.dataclass
class Delivery:
    tag: int
    queue: str
    number: int
    redelivered: bool
    properties: Properties
    # The tag of the consumer, or None after `basic.get`.
    consumer: str | None

    @property
    def headers(self) -> Table:
        return self.properties.headers or {}


def describe(method: Method, properties: Properties, number: int) -> Table:
    """Returns what is compared of a message: everything but its tag and the times of its deaths."""
    seen = {"message": number, "exchange": method.exchange, "key": method.routing_key}
    seen |= {"redelivered": getattr(method, "redelivered", None)}
    seen |= {"left": getattr(method, "message_count", None)}
    seen = {key: value for key, value in seen.items() if value}
    seen |= {key: value for key, value in vars(properties).items() if value is not None}
    seen |= seen.pop("headers", {})
    if "x-death" in seen:
        seen["x-death"] = [death | {"time": "time" in death} for death in seen["x-death"]]
    return seen


class Client(asyncio.Protocol):
    def __init__(self, report: Callable[[str, Any], None]) -> None:
        self.report = report
        self.is_connected = self.is_open = False
        # The number of the channel. Each has a new one, so that no late frame reaches the next.
        self.channel = 0
        self.largest_bytes = 0
        self.on_delivery: Callable[[Delivery], None] | None = None
        self._received, self._unsent = b"", bytearray()
        self._reply: asyncio.Future[Method] | None = None
        self._content: list[Any] = []
        self._forget_channel()

    def _forget_channel(self) -> None:
        self.is_open = False
        self.held: list[Delivery] = []
        self.unconfirmed: dict[int, int] = {}
        # The `consume` step of the running consumer.
        self.consumer: Table | None = None
        # For each consumer's tag, and for None as that of `basic.get`: the queue and `no_ack`.
        self.sources: dict[str | None, tuple[str, bool]] = {}
        self._confirms, self._published, self._last_tag = False, 0, 0

    async def connect(self, port: int, vhost: str) -> None:
        self._received, self.channel = b"", 0
        await asyncio.get_running_loop().create_connection(lambda: self, "127.0.0.1", port)
        self._unsent += frame.ProtocolHeader().marshal()
        await self._next_reply()
        login = spec.Connection.StartOk({"capabilities": CAPABILITIES}, "PLAIN", "\0guest\0guest")
        if limits := await self.call(login):
            self.send(spec.Connection.TuneOk(limits.channel_max, limits.frame_max, 0))
        if not await self.call(spec.Connection.Open(vhost)):
            raise BenchmarkError("the broker refused a connection")

    async def open(self, mode: Method = None) -> None:
        """Opens a channel. `mode` is `confirm.select` or `tx.select`."""
        self.channel += 1
        self.is_open = self.is_connected
        await self.call(spec.Channel.Open())
        if mode:
            await self.call(mode)
        self._confirms = isinstance(mode, spec.Confirm.Select)

    async def close(self, how: str) -> None:
        if how == "channel":
            await self.call(spec.Channel.Close(200, "", 0, 0))
        elif how == "connection":
            await self.call(spec.Connection.Close(200, "", 0, 0))
        if how != "channel":
            self.drop()
        self._forget_channel()

    def drop(self) -> None:
        if self.is_connected:
            self.transport.set_protocol(asyncio.Protocol())
            self.transport.abort()
        self.is_connected = False
        self._forget_channel()

    def send(self, method: Method) -> None:
        """Adds a method to what the next `flush` writes."""
        channel = 0 if method.NAME.startswith("Connection") else self.channel
        self._unsent += frame.Method(channel, method).marshal()

    def publish(self, method: Method, properties: Properties, number: int) -> None:
        self.send(method)
        self.largest_bytes = max(
            self.largest_bytes, BODY_BYTES + sum(map(len, properties.encode()))
        )
        self._unsent += frame.Header(self.channel, BODY_BYTES, properties).marshal()
        self._unsent += frame.Body(self.channel, b"%0*d" % (BODY_BYTES, number)).marshal()
        if self._confirms:
            self._published += 1
            self.unconfirmed[self._published] = number

    def flush(self) -> None:
        if self._unsent and self.is_connected:
            self.transport.write(bytes(self._unsent))
        self._unsent.clear()

    async def call(self, method: Method) -> Method:
        """Returns the reply, or None if the channel or the connection has ended instead."""
        self.send(method)
        try:
            return await self._next_reply()
        except TimeoutError:
            raise BenchmarkError(f"no reply to {method.NAME}") from None

    async def _next_reply(self) -> Method:
        self.flush()
        if not self.is_connected:
            return None
        self._reply = asyncio.get_running_loop().create_future()
        async with asyncio.timeout(TIMEOUT_SECONDS):
            return await self._reply

    def _answer(self, reply: Method) -> None:
        if self._reply and not self._reply.done():
            self._reply.set_result(reply)
        elif reply:
            self.report("unexpected", reply.NAME)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport, self.is_connected = cast(asyncio.Transport, transport), True

    def connection_lost(self, exc: Exception | None) -> None:
        self.report("closed", "socket")
        self.drop()
        self._answer(None)

    def data_received(self, data: bytes) -> None:
        received, offset = self._received + data, 0
        while offset < len(received) and self.is_connected:
            size, decoded = frame.decode_frame(received, offset)
            if not decoded:
                break
            offset += size
            if decoded.channel_number == 0 or decoded.channel_number == self.channel:
                self._on_frame(decoded)
        self._received = received[offset:]
        self.flush()

    def _on_frame(self, decoded: Any) -> None:
        if isinstance(decoded, frame.Header):
            self._content.append(decoded.properties)
        elif isinstance(decoded, frame.Body):
            method, properties = self._content
            self._on_message(method, properties, int(decoded.fragment))
        elif isinstance(decoded, frame.Method):
            self._on_method(decoded.method)

    def _on_method(self, method: Method) -> None:
        match method.NAME:
            case "Basic.Deliver" | "Basic.GetOk" | "Basic.Return":
                self._content = [method]
            case "Basic.Ack" | "Basic.Nack":
                last = method.delivery_tag
                tags = [t for t in self.unconfirmed if t <= last] if method.multiple else [last]
                for tag in tags:
                    kind = "confirmed" if method.NAME == "Basic.Ack" else "refused"
                    self.report(kind, self.unconfirmed.pop(tag, -1))
            case "Basic.Cancel":
                self.consumer = None
                self.report("cancelled", method.consumer_tag)
            case "Channel.Close":
                self.report("closed", f"channel {method.reply_code}")
                self.send(spec.Channel.CloseOk())
                self._forget_channel()
                self._answer(None)
            case "Connection.Close":
                self.report("closed", f"connection {method.reply_code}")
                self.send(spec.Connection.CloseOk())
                self.flush()
                self.drop()
                self._answer(None)
            case _:
                self._answer(method)

    def _on_message(self, method: Method, properties: Properties, number: int) -> None:
        seen = describe(method, properties, number)
        if method.NAME == "Basic.Return":
            is_late = self._confirms and number not in self.unconfirmed.values()
            self.report("returned", seen | {"code": method.reply_code, "after confirm": is_late})
            return
        self._last_tag += 1
        if method.delivery_tag != self._last_tag:
            seen["tag out of order"] = True
        consumer = getattr(method, "consumer_tag", None)
        queue, no_ack = self.sources[consumer]
        self.report(f"from {queue}", seen)
        tag, redelivered = method.delivery_tag, method.redelivered
        delivery = Delivery(tag, queue, number, redelivered, properties, consumer)
        if self.on_delivery:
            self.on_delivery(delivery)
        elif not no_ack:
            self.held.append(delivery)
        if consumer is None:
            self._answer(method)
