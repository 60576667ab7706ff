"""Controls RabbitMQ. Its nodes have their own files, ports and port mapper."""

import asyncio
import secrets
from collections.abc import Sequence
from pathlib import Path

from . import BenchmarkError, brokers

# Erlang's schedulers must not busy-wait, which would starve the applications on a small machine.
ERLANG_FLAGS = "+sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}"


def node_name(at: int) -> str:
    return f"rabbit-{at + 1}@localhost"


class RabbitMQ(brokers.Broker):
    def __init__(
        self,
        directory: Path,
        size: int,
        programs: Path,
        plugins: Sequence[str] = (),
        settings: Sequence[str] = (),
    ) -> None:
        super().__init__(directory, size)
        self.programs, self.settings = programs, settings
        self.plugins = ["rabbitmq_management", *plugins]
        self.environment = [
            "env",
            f"HOME={directory}",
            f"ERL_EPMD_PORT={self.spare_port}",
            "ERL_EPMD_ADDRESS=127.0.0.1",
            f"RABBITMQ_CONF_ENV_FILE={directory}/absent",
            f"RABBITMQ_ADVANCED_CONFIG_FILE={directory}/absent.config",
            f"RABBITMQ_ENABLED_PLUGINS_FILE={directory}/plugins",
            f"RABBITMQ_MNESIA_BASE={directory}",
            f"RABBITMQ_LOG_BASE={directory}",
            f"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS={ERLANG_FLAGS}",
            f"RABBITMQ_CTL_ERL_ARGS={ERLANG_FLAGS}",
        ]

    async def boot(self) -> None:
        (self.directory / "plugins").write_text(f"[{','.join(self.plugins)}].\n")
        cookie = self.directory / ".erlang.cookie"
        cookie.touch(0o600)
        cookie.write_text(secrets.token_hex())
        # Otherwise the first node starts a port mapper that outlives it.
        await self.spawn("epmd", [*self.environment, str(self.programs / "epmd")])
        for at in range(self.size):
            (self.directory / f"node-{at + 1}.conf").write_text(self._configuration(at))
        await super().boot()
        if len(await self.get(0, "nodes")) != self.size:
            raise BenchmarkError("the nodes did not form one cluster")

    def _configuration(self, at: int) -> str:
        lines = [
            f"listeners.tcp.default = 127.0.0.1:{self.amqp_ports[at]}",
            "management.tcp.ip = 127.0.0.1",
            f"management.tcp.port = {self.http_ports[at]}",
            "cluster_formation.peer_discovery_backend = classic_config",
            *self.settings,
        ]
        if "rabbitmq_prometheus" in self.plugins:
            lines.append("prometheus.tcp.ip = 127.0.0.1")
            lines.append(f"prometheus.tcp.port = {self.metrics_ports[at]}")
        if self.certificate:
            lines.append(f"listeners.ssl.default = 127.0.0.1:{self.tls_ports[at]}")
            lines += (f"ssl_options.{key} = {self.certificate}" for key in ("certfile", "keyfile"))
            lines.append("ssl_options.verify = verify_none")
        for peer in range(self.size):
            lines.append(f"cluster_formation.classic_config.nodes.{peer + 1} = {node_name(peer)}")
        return "\n".join(lines) + "\n"

    def node_command(self, at: int) -> list[str]:
        return [
            *self.environment,
            f"RABBITMQ_NODENAME={node_name(at)}",
            f"RABBITMQ_CONFIG_FILE={self.directory}/node-{at + 1}.conf",
            f"RABBITMQ_DIST_PORT={self.cluster_ports[at]}",
            # Makes the script replace itself with the Erlang VM, so that SIGKILL reaches the VM.
            "RUNNING_UNDER_SYSTEMD=true",
            str(self.programs / "rabbitmq-server"),
        ]

    async def set_alarm_limit(self, at: int, alarm: brokers.Alarm, exceeded: bool) -> None:
        if alarm == "memory":
            share = 0.0 if exceeded else brokers.DEFAULT_MEMORY_WATERMARK
            await self._ctl(at, "set_vm_memory_high_watermark", str(share))
        else:
            size = (
                brokers.MORE_THAN_ANY_DISK_BYTES if exceeded else brokers.DEFAULT_DISK_LIMIT_BYTES
            )
            await self._ctl(at, "set_disk_free_limit", str(size))

    async def transfer_leaders(self, vhost: str, queues: Sequence[str], to: int) -> None:
        # No command transfers a chosen queue. This is the function that `rebalance` calls.
        names = ",".join(f'rabbit_misc:r(<<"{vhost}">>, queue, <<"{name}">>)' for name in queues)
        expression = f"""
            [{{ok, _}} = rabbit_quorum_queue:transfer_leadership(Queue, node())
             || Name <- [{names}],
                {{ok, Queue}} <- [rabbit_amqqueue:lookup(Name)],
                element(2, amqqueue:get_pid(Queue)) =/= node()].
        """
        await self._ctl(to, "eval", expression)

    async def problems(self, vhost: str) -> list[tuple[str, str]]:
        # RabbitMQ has no list of problems. Its overview page marks alarms and stopped nodes.
        nodes = await self.get(0, "nodes")
        found = [("node-down", node["name"]) for node in nodes if not node["running"]]
        return found + [("alarm", "cluster")] * await self.has_alarm(0)

    async def _ctl(self, at: int, *arguments: str) -> None:
        program = str(self.programs / "rabbitmqctl")
        command = [*self.environment, program, "-n", node_name(at), *arguments]
        tool = await self.spawn("rabbitmqctl", command)
        if await asyncio.wait_for(tool.process.wait(), brokers.TIMEOUT_SECONDS):
            raise BenchmarkError(f"rabbitmqctl {arguments[0]} failed:\n{tool.log.read_text()}")
