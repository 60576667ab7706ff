"""Starts the brokers, and keeps them for the next load."""

import argparse
import contextlib
import shutil
from collections.abc import Hashable
from pathlib import Path

from benchmark_kit import BenchmarkError, proxy
from benchmark_kit.brokers import Broker
from benchmark_kit.rabbitmq import RabbitMQ
from benchmark_kit.sluicemq import SluiceMQ

from .model import Load
from .trial import output, started

MESSAGE_BYTES_MAX = 128 << 20
PLUGINS = ("prometheus", "shovel", "federation", "consistent_hash_exchange")
CERTIFICATE_REQUEST = (
    "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=127.0.0.1 -keyout - "
    "-addext subjectAltName=IP:127.0.0.1"
)


class Fleet:
    """One product's running broker. It is replaced when a load needs other nodes."""

    def __init__(self, options: argparse.Namespace, directory: Path, rabbitmq: Path | None) -> None:
        self.options, self.directory, self.rabbitmq = options, directory, rabbitmq
        self._broker: Broker | None = None
        self._shape: Hashable = None
        self._stack = contextlib.AsyncExitStack()
        self._starts = 0
        # A start that has failed is not tried again, because each try can take minutes.
        self._failed: dict[Hashable, str] = {}

    async def broker_for(self, load: Load) -> Broker:
        shape = load.nodes, load.delay_ms
        if self._broker and self._shape == shape:
            return self._broker
        await self.close()
        if shape not in self._failed:
            try:
                self._broker, self._shape = await self._start(load), shape
                return self._broker
            except (BenchmarkError, OSError) as error:
                self._failed[shape] = str(error)
        raise BenchmarkError(f"the broker did not start: {self._failed[shape]}")

    async def close(self) -> None:
        self._broker = None
        await self._stack.aclose()

    async def _start(self, load: Load) -> Broker:
        self._starts += 1
        directory = self.directory / f"start-{self._starts}"
        if not self.options.keep:
            self._stack.callback(shutil.rmtree, directory, ignore_errors=True)
        (directory / "policies").mkdir(parents=True)
        broker: Broker
        if self.rabbitmq:
            plugins = [f"rabbitmq_{name}" for name in PLUGINS]
            settings = [f"max_message_size = {MESSAGE_BYTES_MAX}"]
            broker = RabbitMQ(directory / "nodes", load.nodes, self.rabbitmq, plugins, settings)
        else:
            broker = self._sluicemq(load, directory)
        broker.certificate = await self._certificate()
        return await self._stack.enter_async_context(broker)

    def _sluicemq(self, load: Load, directory: Path) -> SluiceMQ:
        settings = [
            f"limits.max_message_size={MESSAGE_BYTES_MAX}",
            f"policies.path={directory / 'policies'}",
        ]
        program = self.options.programs.resolve() / "sluicemq"
        broker = SluiceMQ(directory / "nodes", load.nodes, program, settings)
        if load.delay_ms:
            proxies = (proxy.delaying(port, load.delay_ms / 2000) for port in broker.cluster_ports)
            broker.peer_ports = [self._stack.enter_context(each) for each in proxies]
        return broker

    async def _certificate(self) -> Path:
        file = self.directory / "certificate.pem"
        if not file.exists():
            async with started("openssl", *CERTIFICATE_REQUEST.split()) as process:
                file.write_bytes(await output(process, "openssl"))
        return file
