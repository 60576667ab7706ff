"""The old and the new broker of a migration."""

import base64
import contextlib
import json
import os
import socket
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import pika

sys.path.append(str(Path(__file__).resolve().parents[2] / "docs"))
from broker import BINARIES, ENVIRONMENT, run, running_broker, wait_until  # noqa: E402

__all__ = ["Node", "migrate", "new_broker", "old_broker", "restore", "sluicectl", "wait_until"]

COMMAND_TIMEOUT_S = 300


@dataclass
class Node:
    """The addresses of a broker's node, and the login of an administrator."""

    http: str
    amqp: str
    ca: Path | None = None
    user: str = "guest"
    password: str = "guest"
    metrics: str = ""

    def api(self, method: str, path: str, body: object = None) -> Any:
        login = base64.b64encode(f"{self.user}:{self.password}".encode()).decode()
        request = urllib.request.Request(
            f"{self.http}/api/{path}",
            method=method,
            data=None if body is None else json.dumps(body).encode(),
            headers={"Authorization": f"Basic {login}", "Content-Type": "application/json"},
        )
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca)),
        )
        with opener.open(request, timeout=30) as answer:
            return json.loads(answer.read() or "null")

    def connect(self, vhost: str) -> pika.BlockingConnection:
        address = urlsplit(self.amqp)
        tls = None
        if address.scheme == "amqps":
            tls = pika.SSLOptions(ssl.create_default_context(cafile=self.ca), address.hostname)
        login = pika.PlainCredentials(self.user, self.password)
        return pika.BlockingConnection(
            pika.ConnectionParameters(address.hostname, address.port, vhost, login, ssl_options=tls)
        )

    def ready(self, vhost: str, queues: list[str]) -> dict[str, int]:
        """Returns the lengths of those queues that are not empty."""
        with self.connect(vhost) as connection:
            channel = connection.channel()
            declared = (channel.queue_declare(queue, passive=True).method for queue in queues)
            return {queue.queue: queue.message_count for queue in declared if queue.message_count}

    def link_uri(self, vhost: str | None = None) -> str:
        """Returns the URI for a link; with a `vhost`, it includes the login."""
        address = urlsplit(self.amqp)
        query = f"?cacertfile={quote(str(self.ca))}" if self.ca else ""
        if vhost is None:
            return self.amqp + query
        login = f"{quote(self.user, safe='')}:{quote(self.password, safe='')}"
        return f"{address.scheme}://{login}@{address.netloc}/{vhost}{query}"

    @contextlib.contextmanager
    def vhost(self, name: str) -> Iterator[None]:
        """Creates a virtual host, and deletes it afterwards."""
        self.api("PUT", f"vhosts/{name}", {})
        try:
            everything = dict.fromkeys(("configure", "write", "read"), ".*")
            self.api("PUT", f"permissions/{name}/{quote(self.user, safe='')}", everything)
            yield
        finally:
            self.api("DELETE", f"vhosts/{name}")


def sluicectl(new: Node, *arguments: str, code: int = 0, old_password: str = "") -> str:
    """Runs sluicectl against the new broker, checks its exit code and returns its output."""
    result = subprocess.run(
        [BINARIES / "sluicectl", "--url", new.http, *arguments],
        env=ENVIRONMENT | {"SLUICECTL_FROM_PASSWORD": old_password},
        capture_output=True,
        text=True,
        timeout=COMMAND_TIMEOUT_S,
    )
    assert result.returncode == code, f"exit {result.returncode}:\n{result.stdout}{result.stderr}"
    return result.stdout


def migrate(old: Node, new: Node, vhost: str, *arguments: str, code: int = 0) -> Any:
    """Runs a step of a migration, and returns its report."""
    options = ["--vhost", vhost, "--json", "--from", old.http, "--from-user", old.user]
    options += ["--from-amqp", old.link_uri()]
    if old.ca:
        options += ["--from-ca", str(old.ca)]
    output = sluicectl(new, "migrate", *arguments, *options, code=code, old_password=old.password)
    return json.loads(output or "null")


def create_certificates(directory: Path) -> None:
    """Writes ca.pem, and server.pem and server.key for localhost."""
    request = "openssl req -x509 -newkey rsa:2048 -nodes -days 2"
    for options in (
        "-subj /CN=authority -keyout ca.key -out ca.pem -addext keyUsage=keyCertSign",
        "-subj /CN=localhost -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key"
        " -addext subjectAltName=DNS:localhost,IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
    ):
        run(*request.split(), *options.split(), directory=directory)


@contextlib.contextmanager
def old_broker(directory: Path, tls: bool) -> Iterator[Node]:
    """Returns the broker that the environment names, or else starts a SluiceMQ."""
    if http := os.environ.get("SLUICEMQ_TEST_OLD_HTTP"):
        amqp, ca = os.environ["SLUICEMQ_TEST_OLD_AMQP"], os.environ.get("SLUICEMQ_TEST_OLD_CA")
        has_tls = http.startswith("https:") and amqp.startswith("amqps:")
        assert has_tls or not tls, "--tls needs an https and an amqps address of the old broker"
        user = os.environ.get("SLUICEMQ_TEST_OLD_USER", "guest")
        password = os.environ.get("SLUICEMQ_TEST_OLD_PASSWORD", "guest")
        yield Node(http, amqp, Path(ca).resolve() if ca else None, user, password)
        return
    directory.mkdir()
    settings = []
    if tls:
        create_certificates(directory)
        settings = ["tls.certificate=server.pem", "tls.private_key=server.key"]
        settings += [f"listeners.{name}=127.0.0.1:0" for name in ("amqps", "management_tls")]
    with running_broker(directory, *(f"--set={setting}" for setting in settings)) as broker:
        at = broker.listeners
        if tls:
            ca = directory / "ca.pem"
            yield Node(f"https://{at['management_tls']}", f"amqps://{at['amqps']}", ca)
        else:
            yield Node(f"http://{at['management']}", f"amqp://{at['amqp']}")


def free_addresses(count: int) -> list[str]:
    with contextlib.ExitStack() as stack:
        held = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{server.getsockname()[1]}" for server in held]


@contextlib.contextmanager
def new_broker(directory: Path, count: int, *settings: str) -> Iterator[list[Node]]:
    """Starts a standalone SluiceMQ or a cluster of `count` nodes, and kills it afterwards."""
    addresses = dict(enumerate(free_addresses(count), 1))
    members = ",".join(f"{number}@{address}" for number, address in addresses.items())
    with contextlib.ExitStack() as stack:

        def start(number: int) -> Node:
            own = list(settings)
            if count > 1:
                own += [f"cluster.node={number}", f"cluster.nodes={members}"]
                own += [f"listeners.cluster={addresses[number]}"]
                own += ["cluster.secret=what the nodes of the test know"]
            home = directory / str(number)
            home.mkdir(parents=True, exist_ok=True)
            options = (f"--set={setting}" for setting in own)
            at = stack.enter_context(running_broker(home, *options)).listeners
            metrics = f"http://{at['metrics']}/metrics"
            return Node(f"http://{at['management']}", f"amqp://{at['amqp']}", metrics=metrics)

        # No node is ready before a majority has started.
        with ThreadPoolExecutor(count) as pool:
            nodes = list(pool.map(start, addresses))
        yield nodes


def restore(archive: Path, directory: Path) -> None:
    """Restores a backup where `new_broker` finds it for a standalone node."""
    home = directory / "1"
    home.mkdir(parents=True)
    run(BINARIES / "sluicemq", "restore", archive, directory=home)
