#!/usr/bin/env python3
"""Measure how fast a shovel empties a queue, on any broker with RabbitMQ's HTTP API.

Each round fills a queue with sluicemq-perf, defines a shovel that deletes itself after that many
messages, and times it. The queues shovel-rate.in and shovel-rate.out in the vhost / are deleted
before and after each round.

    integration-tests/benchmarks/shovel_rate.py --http http://HOST:15672 --uri amqp://HOST:5672
"""

import argparse
import base64
import json
import statistics
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request

SOURCE, DESTINATION = "shovel-rate.in", "shovel-rate.out"
PARAMETER = "parameters/shovel/%2F/shovel-rate"
POLL_SECONDS = 0.02
ROUND_SECONDS_MAX = 600


class Api:
    """The HTTP API, with the login of the AMQP URI."""

    def __init__(self, url: str, uri: str) -> None:
        parts = urllib.parse.urlsplit(uri)
        login = urllib.parse.unquote(f"{parts.username or 'guest'}:{parts.password or 'guest'}")
        self.url = url.rstrip("/")
        self.headers = {
            "authorization": "Basic " + base64.b64encode(login.encode()).decode(),
            "content-type": "application/json",
        }
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def send(self, method: str, path: str, body: object = None) -> bytes | None:
        """Return the response, or None for 404."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(
            f"{self.url}/api/{path}", data, self.headers, method=method
        )
        try:
            with self.opener.open(request, timeout=60) as response:
                return bytes(response.read())
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            sys.exit(f"{method} {path}: {error.code} {error.read().decode()}")

    def clean(self) -> None:
        for path in (PARAMETER, f"queues/%2F/{SOURCE}", f"queues/%2F/{DESTINATION}"):
            self.send("DELETE", path)

    def messages(self, queue: str) -> int:
        return int(json.loads(self.send("GET", f"queues/%2F/{queue}") or "{}").get("messages", 0))


def fill(options: argparse.Namespace) -> None:
    command = [options.perf, "run", "--uri", options.uri, "--queue", SOURCE, "--keep"]
    command += ["--queue-type", options.queue_type, "--consumers", "0", "--persistent"]
    command += ["--size", str(options.size), "--messages", str(options.messages)]
    subprocess.run([*command, "--confirm-window", "1000"], check=True, stdout=subprocess.DEVNULL)


def measure(api: Api, options: argparse.Namespace) -> float:
    """Return the messages per second of one round."""
    api.clean()
    fill(options)
    arguments = {"x-queue-type": options.queue_type}
    api.send("PUT", f"queues/%2F/{DESTINATION}", {"durable": True, "arguments": arguments})
    uri = "amqp://" if options.local else options.uri
    shovel = {
        "src-uri": uri,
        "src-queue": SOURCE,
        "dest-uri": uri,
        "dest-queue": DESTINATION,
        "ack-mode": "on-confirm",
        "src-delete-after": options.messages,
    }
    began = time.monotonic()
    if api.send("PUT", PARAMETER, {"value": shovel}) is None:
        sys.exit("the broker has no vhost / or does not accept shovels")
    while api.send("GET", PARAMETER) is not None:
        if time.monotonic() - began > ROUND_SECONDS_MAX:
            sys.exit(f"the shovel has not finished: {api.send('GET', 'shovels')!r}")
        time.sleep(POLL_SECONDS)
    seconds = time.monotonic() - began
    # RabbitMQ updates its counts every few seconds.
    deadline = time.monotonic() + 30
    while (arrived := api.messages(DESTINATION)) < options.messages:
        if time.monotonic() > deadline:
            sys.exit(f"only {arrived} of {options.messages} messages have arrived")
        time.sleep(0.2)
    return float(options.messages / seconds)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--http", required=True, help="the HTTP API")
    parser.add_argument("--uri", required=True, help="the AMQP listener of the same broker")
    parser.add_argument("--local", action="store_true", help="use URIs without a host")
    parser.add_argument("--perf", default="sluicemq-perf", help="the path of sluicemq-perf")
    parser.add_argument("--messages", type=int, default=200_000)
    parser.add_argument("--size", type=int, default=1024)
    parser.add_argument("--queue-type", choices=["classic", "quorum"], default="classic")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    api = Api(options.http, options.uri)
    try:
        rates = [measure(api, options) for _ in range(options.rounds)]
    finally:
        api.clean()
    rounds = ", ".join(f"{rate:,.0f}" for rate in rates)
    print(f"{statistics.median(rates):,.0f} messages/s (rounds: {rounds})")


if __name__ == "__main__":
    main()
