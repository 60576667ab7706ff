"""Controls SluiceMQ."""

import json
from collections.abc import Sequence
from pathlib import Path

from . import brokers, cluster


class SluiceMQ(brokers.Broker):
    dead_letter_queues = ("sluicemq.dead-letters",)

    def __init__(self, directory: Path, size: int, program: Path, settings: Sequence[str]) -> None:
        super().__init__(directory, size)
        self.program, self.settings = program, settings
        # Where the nodes reach each other, which can be through proxies.
        self.peer_ports = self.cluster_ports

    def node_command(self, at: int) -> list[str]:
        if self.size == 1:
            command = [str(self.program), f"--data-dir={self.directory}/node-1"]
        else:
            port, peers = self.cluster_ports[at], self.peer_ports
            command = cluster.node_command(self.program, self.directory, at + 1, port, peers)
        settings = [
            f"listeners.amqp=127.0.0.1:{self.amqp_ports[at]}",
            f"listeners.management=127.0.0.1:{self.http_ports[at]}",
            f"listeners.metrics=127.0.0.1:{self.metrics_ports[at]}",
            *self.settings,
        ]
        if self.certificate:
            settings.append(f"listeners.amqps=127.0.0.1:{self.tls_ports[at]}")
            settings += (f"tls.{key}={self.certificate}" for key in ("certificate", "private_key"))
        return command + [f"--set={each}" for each in settings]

    async def set_alarm_limit(self, at: int, alarm: brokers.Alarm, exceeded: bool) -> None:
        limits: dict[str, float]
        if alarm == "memory":
            limits = {"memory_share": 0 if exceeded else brokers.DEFAULT_MEMORY_WATERMARK}
        elif exceeded:
            limits = {"disk_free_bytes": brokers.MORE_THAN_ANY_DISK_BYTES}
        else:
            limits = {"disk_free_bytes": brokers.DEFAULT_DISK_LIMIT_BYTES}
        await self.nodes[at].put(f"nodes/{await self._name(at)}/alarm-limits", limits)

    async def transfer_leaders(self, vhost: str, queues: Sequence[str], to: int) -> None:
        name = await self._name(to)

        async def all_have_moved() -> bool:
            for queue in queues:
                if (await self.get(to, f"queues/{vhost}/{queue}"))["leader"] != name:
                    path, target = f"/api/queues/quorum/{vhost}/{queue}/leader", {"node": name}
                    await self.nodes[to].request("POST", "management", path, json.dumps(target))
                    return False
            return True

        await brokers.wait_until(f"the leaders to move to node {to + 1}", all_have_moved)

    async def problems(self, vhost: str) -> list[tuple[str, str]]:
        items = (await self.get(0, "problems"))["items"]
        return [
            (item["kind"], item["object"]["name"])
            for item in items
            if item["object"].get("vhost", vhost) == vhost
        ]

    async def _name(self, at: int) -> str:
        return str((await self.get(at, "overview"))["node"])
