#!/usr/bin/env python3
"""What long work on one queue does to the latency of another: 5,000 confirmed messages a second pass through a
quorum queue while its neighbour is purged, deleted, and so on. Prints a table and asserts nothing.

    integration-tests/neighbours.py [--messages 10000000] [--only purge,delete] [--rounds 1]

Each line has a broker of its own, and the same load on it just before the work to compare with.
"""

import argparse
import base64
import contextlib
import json
import re
import statistics
import subprocess
import tempfile
import threading
import time
import urllib.request

BULK = "--queue deep --keep --persistent --confirm-window 20000 --write-batch 64"
QUORUM = "--queue-type quorum"
LATENCY = f"--queue quick {QUORUM} --size 1024 --persistent --confirm-window 1000 --rate 5000"
SECONDS = 5
FIGURES = ("p50", "p99", "p999", "max")


class Broker:
    """A running one, and the tools for it."""

    def __init__(self, options, ready_line):
        self.options = options
        self.amqp, self.management = re.search(r"amqp=(\S+) management=(\S+)", ready_line).groups()

    def load(self, flags):
        command = [self.options.perf, "run", "--json", "--uri", f"amqp://{self.amqp}", *flags.split()]
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)

    def fill(self, messages, flags=QUORUM, size=100):
        report(self.load(f"{BULK} {flags} --size {size} --consumers 0 --messages {messages}"))

    def http(self, method, path, body=None):
        login = {"authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}
        url = f"http://{self.management}/api/{path}"
        request = urllib.request.Request(url, body and json.dumps(body).encode(), login, method=method)
        with urllib.request.urlopen(request) as answer:
            return json.loads(answer.read() or "null")

    def latency_ms(self, work=lambda: None):
        load = self.load(f"{LATENCY} --time {SECONDS}")
        time.sleep(0.5)
        work()
        latency_us = report(load)["latency_us"]
        return [latency_us[figure] / 1000 for figure in FIGURES]


def report(load):
    return json.loads(load.communicate()[0])


@contextlib.contextmanager
def started(options):
    with tempfile.TemporaryDirectory() as data:
        ports = [f"--set=listeners.{name}=127.0.0.1:0" for name in ("amqp", "management", "metrics")]
        process = subprocess.Popen([options.broker, "--data-dir", data, *ports], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        try:
            ready_line = next(line for line in process.stderr if line.startswith("ready"))
            threading.Thread(target=process.stderr.read, daemon=True).start()
            yield Broker(options, ready_line)
        finally:
            process.kill()
            process.wait()


# Each of these prepares its work and answers it.


def purge(broker, messages):
    broker.fill(messages)
    return lambda: broker.http("DELETE", "queues/%2F/deep/contents")


def delete(broker, messages):
    broker.fill(messages)
    return lambda: broker.http("DELETE", "queues/%2F/deep")


def shorten(broker, messages):
    """A policy leaves room for few."""
    broker.fill(messages, flags="")
    policy = {"pattern": "^deep$", "definition": {"max-length": 1000}}
    return lambda: broker.http("PUT", "policies/%2F/short", policy)


def requeue(broker, messages):
    """A consumer dies with a fiftieth of them in hand."""
    in_hand = messages // 50
    broker.fill(in_hand, flags="")
    consumer = broker.load("--queue deep --keep --producers 0 --prefetch 0 --stuck-every 1 --time 600")
    while consumer.poll() is None and broker.http("GET", "queues/%2F/deep")["messages_unacknowledged"] < in_hand:
        time.sleep(0.1)
    return consumer.kill


def compact(broker, messages):
    """A consumer leaves every tenth of a backlog where it is; segments are compacted and checkpoints written."""
    broker.fill(messages // 100, flags="", size=4096)
    flags = "--queue deep --keep --producers 0 --prefetch 0 --ack-every 1 --stuck-every 10 --consume-rate 15000"
    return lambda: report(broker.load(f"{flags} --time {SECONDS}"))


WORKS = {work.__name__: work for work in (purge, delete, shorten, requeue, compact)}


def measure(options, prepare):
    with started(options) as broker:
        work = prepare(broker, options.messages)
        # Storage is still busy with what came in.
        time.sleep(2)
        return broker.latency_ms(), broker.latency_ms(work)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--broker", default="target/release/sluicemq")
    parser.add_argument("--perf", default="target/release/sluicemq-perf")
    parser.add_argument("--messages", type=int, default=10_000_000)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--only", default=",".join(WORKS))
    options = parser.parse_args()
    print("| ms without → with | " + " | ".join(FIGURES) + " |\n|---|" + "---|" * len(FIGURES))
    for name in options.only.split(","):
        rounds = [measure(options, WORKS[name]) for _ in range(options.rounds)]
        without, beside = ([statistics.median(figure) for figure in zip(*side)] for side in zip(*rounds))
        cells = (f"{before:.2f} → {during:.2f}" for before, during in zip(without, beside))
        print(f"| {name} | " + " | ".join(cells) + " |", flush=True)


if __name__ == "__main__":
    main()
