"""The container engine, and the clients and waits that the tests of the image share."""

import base64
import contextlib
import json
import os
import pathlib
import re
import shutil
import subprocess
import time
import urllib.error
import urllib.request

import stand_ins

ROOT = pathlib.Path(__file__).resolve().parent.parent
DOCKERFILE = ROOT / "docker" / "Dockerfile"
SUITE = re.search(r"ARG BASE_IMAGE=debian:(\w+)-slim", DOCKERFILE.read_text())[1]
# The first Docker that reads the health check's --start-interval.
DOCKER_MIN = 25
PATIENCE_S = 60
GUEST = ["-e", "RABBITMQ_DEFAULT_USER=guest", "-e", "RABBITMQ_DEFAULT_PASS=guest"]


def say(text):
    print(text, flush=True)


class Skip(Exception):
    """This machine lacks something that the test needs."""


class Engine:
    """A container engine: the one that runs, else one started here and ended with the test."""

    def __init__(self, folder):
        self.folder = folder
        self.daemon = None
        self.environment = dict(os.environ, DOCKER_BUILDKIT="1")

    def open(self):
        if not self.answers():
            self.start()
        if is_too_old(self.run("version", "-f", "{{.Server.Version}}")):
            raise Skip(f"the engine that runs here is older than Docker {DOCKER_MIN}")
        # Newer command lines need a plugin to build; Debian's older one does not.
        self.builder = next(
            (
                program
                for program in ["docker", "/usr/bin/docker"]
                if shutil.which(program) and self.can_build(program)
            ),
            None,
        )
        if self.builder is None:
            raise Skip("no docker command that can build (buildx is missing)")

    def answers(self):
        if not shutil.which("docker"):
            return False
        asked = subprocess.run(["docker", "info"], env=self.environment, capture_output=True)
        return asked.returncode == 0

    def can_build(self, program):
        asked = subprocess.run(
            [program, "build", "--help"], env=self.environment, capture_output=True, text=True
        )
        return asked.returncode == 0 and "buildx component is missing" not in (
            asked.stdout + asked.stderr
        )

    def start(self):
        if os.geteuid() != 0:
            raise Skip("no container engine answers, and only root can start one")
        if not shutil.which("dockerd"):
            install("engine")
        if not shutil.which("dockerd"):
            raise Skip("no container engine answers, and dockerd is not installed")
        path = os.environ["PATH"]
        if is_too_old(subprocess.check_output(["dockerd", "--version"], text=True)):
            install("base-image")
            newer = stand_ins.make_engine(self.folder / "engine-programs", SUITE)
            path = os.pathsep.join([*map(str, newer), path])
        socket = f"unix://{self.folder}/engine.sock"
        self.environment["DOCKER_HOST"] = socket
        log = open(self.folder / "engine.log", "w")
        self.daemon = subprocess.Popen(
            [
                "dockerd",
                "--host",
                socket,
                "--data-root",
                str(self.folder / "engine"),
                "--exec-root",
                str(self.folder / "engine-run"),
                "--pidfile",
                str(self.folder / "engine.pid"),
            ],
            env=dict(os.environ, PATH=path),
            stdout=log,
            stderr=log,
        )
        deadline = time.monotonic() + PATIENCE_S
        while not self.answers():
            if self.daemon.poll() is not None or time.monotonic() > deadline:
                raise Skip("dockerd does not start here; its log ends with: " + self.tail())
            time.sleep(0.1)

    def tail(self):
        lines = (self.folder / "engine.log").read_text().splitlines()
        return " | ".join(lines[-5:])

    def run(self, *words, check=True, stdin=None):
        ran = subprocess.run(
            ["docker", *words],
            env=self.environment,
            capture_output=True,
            text=True,
            stdin=stdin,
        )
        if check and ran.returncode != 0:
            raise AssertionError(f"docker {' '.join(words)}: {ran.stdout}{ran.stderr}")
        return ran.stdout.strip()

    def build(self, *words, show_progress):
        ran = subprocess.run(
            [self.builder, "build", "--progress=plain", *words],
            env=self.environment,
            cwd=ROOT,
            stdout=None if show_progress else subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        if ran.returncode != 0:
            raise AssertionError(f"the image is not built:\n{ran.stdout or 'see above'}")

    def close(self):
        if self.daemon is not None:
            self.daemon.terminate()
            self.daemon.wait()


def is_too_old(version):
    return int(re.search(r"\d+", version)[0]) < DOCKER_MIN


def install(what):
    """Whoever asks looks whether it is there."""
    subprocess.run([ROOT / "integration-tests" / "install", what], capture_output=True)


def until(what, holds):
    """Waits for a condition; its last error is told when it does not come to pass."""
    deadline = time.monotonic() + PATIENCE_S
    last = None
    while time.monotonic() < deadline:
        try:
            found = holds()
            if found:
                return found
        except (OSError, AssertionError, urllib.error.URLError) as error:
            last = error
        time.sleep(0.05)
    raise AssertionError(f"it did not come to pass that {what}: {last}")


def api(port, path, user="guest", password="guest"):
    request = urllib.request.Request(f"http://127.0.0.1:{port}/api{path}")
    token = base64.b64encode(f"{user}:{password}".encode()).decode()
    request.add_header("Authorization", f"Basic {token}")
    with urllib.request.urlopen(request, timeout=10) as answer:
        return json.load(answer)


def connect(port, user="guest", password="guest"):
    import pika

    return pika.BlockingConnection(
        pika.ConnectionParameters(
            "127.0.0.1",
            port,
            credentials=pika.PlainCredentials(user, password),
            heartbeat=10,
            blocked_connection_timeout=PATIENCE_S,
        )
    )


def published_port(engine, container, port):
    line = engine.run("port", container, f"{port}/tcp").splitlines()[0]
    return int(line.rsplit(":", 1)[1])


def logged(engine, container, *options):
    ran = subprocess.run(
        ["docker", "logs", *options, container],
        env=engine.environment,
        capture_output=True,
        text=True,
    )
    return (ran.stdout + ran.stderr).splitlines()


def health(engine, container):
    return engine.run("inspect", "-f", "{{.State.Health.Status}}", container)


def wait_until_healthy(engine, container):
    def is_healthy():
        status = engine.run("inspect", "-f", "{{.State.Status}} {{.State.ExitCode}}", container)
        if status.startswith("exited"):
            raise RuntimeError(f"the container has {status}")
        return health(engine, container) == "healthy"

    until("the container is healthy", is_healthy)


@contextlib.contextmanager
def running(engine, image, *options, command=(), is_read_only=True):
    """Yields a healthy container with the image's own user and volume."""
    container = engine.run(
        "run", "-d", f"--read-only={is_read_only}", "--health-interval", "250ms",
        "-p", "127.0.0.1::5672", "-p", "127.0.0.1::15672", *GUEST, *options, image, *command,
    )  # fmt: skip
    try:
        wait_until_healthy(engine, container)
        yield container
    except BaseException:
        say("\n".join(logged(engine, container)[-30:]))
        say(engine.run("inspect", "-f", "{{json .State.Health}}", container, check=False))
        raise
    finally:
        engine.run("rm", "-f", "-v", container, check=False)
