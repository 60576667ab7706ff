"""Checks that apply to every installation, however it was made."""

import contextlib
import json
import re
import shutil
import signal
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import pika

PROGRAMS = ("sluicemq", "sluicectl")
TIMEOUT_SECONDS = 120
SYSTEM_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
MESSAGES = [f"message {number} ".encode() * 20 for number in range(200)]


class Skipped(Exception):
    """The case cannot run on this machine."""


def run(*command, **options):
    """Runs a command that must succeed and returns its standard output."""
    result = subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        **options,
    )
    assert result.returncode == 0, (
        f"`{' '.join(map(str, command))}` failed with status {result.returncode}:\n"
        f"{result.stdout}{result.stderr}"
    )
    return result.stdout


@dataclass
class Installation:
    """The commands that start the installed broker and sluicectl, and where they run."""

    broker: list
    sluicectl: list
    directory: Path

    def process_options(self):
        """Returns subprocess options that keep the caller's settings and the checkout out."""
        return {"cwd": self.directory, "env": {"PATH": SYSTEM_PATH, "HOME": str(self.directory)}}

    def control(self, broker, *arguments):
        """Runs sluicectl against the broker and returns its output."""
        url = f"--url=http://127.0.0.1:{broker.management_port}"
        return run(*self.sluicectl, url, *arguments, **self.process_options())


@dataclass
class Broker:
    process: subprocess.Popen
    amqp_port: int
    management_port: int

    @contextlib.contextmanager
    def channel(self):
        parameters = pika.ConnectionParameters("127.0.0.1", self.amqp_port)
        with pika.BlockingConnection(parameters) as connection:
            yield connection.channel()

    def stop(self, signal_number):
        """Sends the signal and returns the exit status."""
        self.process.send_signal(signal_number)
        return self.process.wait(TIMEOUT_SECONDS)


@contextlib.contextmanager
def running_broker(installation):
    """Starts the broker and waits until it is ready. Prints its log if the block fails."""
    with tempfile.NamedTemporaryFile(dir=installation.directory, suffix=".log") as file:
        log = Path(file.name)
        process = subprocess.Popen(
            installation.broker,
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            **installation.process_options(),
        )
        try:
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while not (ready := re.search(r"^ready (.*)\n", log.read_text(), re.MULTILINE)):
                assert time.monotonic() < deadline, "the broker did not become ready"
                with contextlib.suppress(subprocess.TimeoutExpired):
                    raise AssertionError(f"the broker exited with status {process.wait(0.05)}")
            ports = dict(re.findall(r"(\w+)=\S+:(\d+)", ready[1]))
            yield Broker(process, int(ports["amqp"]), int(ports["management"]))
        except Exception:
            print(f"log of the broker:\n{log.read_text()}")
            raise
        finally:
            process.kill()
            process.wait()


def publish_and_kill(installation, queue):
    """Publishes to a quorum queue with confirms, then kills the broker."""
    with running_broker(installation) as broker:
        with broker.channel() as channel:
            channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum"})
            channel.confirm_delivery()
            persistent = pika.BasicProperties(delivery_mode=pika.DeliveryMode.Persistent)
            for body in MESSAGES:
                channel.basic_publish("", queue, body, persistent, mandatory=True)
        assert broker.stop(signal.SIGKILL) == -signal.SIGKILL


def restart_and_consume(installation, queue):
    """Expects sluicectl to list the queue, and every published message in it, in order."""
    with running_broker(installation) as broker:
        queues = json.loads(installation.control(broker, "list", "queues", "--output=json"))
        assert (queue, "quorum") in [(entry["name"], entry["type"]) for entry in queues], queues

        received = []
        with broker.channel() as channel:
            for method, _, body in channel.consume(queue, inactivity_timeout=TIMEOUT_SECONDS):
                assert method, f"received only {len(received)} of {len(MESSAGES)} messages"
                received.append(body)
                channel.basic_ack(method.delivery_tag)
                if len(received) == len(MESSAGES):
                    break
        assert received == MESSAGES, "the messages differ from those that were published"
        assert broker.stop(signal.SIGTERM) == 0


def check_main_job(installation):
    """Confirmed messages survive a kill of the broker."""
    publish_and_kill(installation, "orders")
    restart_and_consume(installation, "orders")


def check_notices(prefix):
    """Expects the notices of a direct dependency, an indirect one and the web UI's library."""
    notices = (prefix / "share/doc/sluicemq/THIRD-PARTY-NOTICES").read_text()
    for holder in ["Tokio Contributors", "Amazon.com, Inc.", "Leon Sorokin"]:
        assert re.search(f"Copyright.*{holder}", notices), f"no notice of {holder}"
    assert "\nproptest " not in notices, "a library of the tests is listed"


def check_help(prefix=None, wrapper=(), home="/root"):
    """Expects man and each shell to find and load the files of both programs.

    With a prefix they search below it. Without one they use their default search paths.
    """
    environment = {"PATH": SYSTEM_PATH, "HOME": str(home), "LC_ALL": "C.UTF-8"}
    bash_directory = f"{prefix or '/usr'}/share/bash-completion/completions"
    zsh_setup = ""
    if prefix:
        environment["PATH"] = f"{prefix}/bin:{SYSTEM_PATH}"
        environment["MANPATH"] = f"{prefix}/share/man"
        environment["XDG_DATA_DIRS"] = f"{prefix}/share"
        zsh_setup = f"fpath=('{prefix}/share/zsh/site-functions' $fpath); "

    # For each tool: its arguments and what its output must contain. NAME is the program.
    probes = {
        "man": (["1", "NAME"], "SYNOPSIS"),
        "bash": (["-ec", f"source '{bash_directory}/NAME'; complete -p NAME"], "-F _NAME"),
        "zsh": (
            [
                "-fc",
                f"{zsh_setup}autoload -U compinit; compinit -u -D; "
                "autoload +X _NAME && print $_comps[NAME]",
            ],
            "_NAME",
        ),
        "fish": (["-c", "complete --do-complete 'NAME --hel'"], "--help"),
    }
    for tool, (arguments, expected) in probes.items():
        if not shutil.which(tool, path=SYSTEM_PATH):
            print(f"SKIPPED: help files for {tool}: {tool} is not installed")
            continue
        for name in PROGRAMS:
            command = [tool, *(argument.replace("NAME", name) for argument in arguments)]
            output = run(*wrapper, *command, env=environment, cwd="/")
            assert expected.replace("NAME", name) in output, f"{command} printed:\n{output}"
