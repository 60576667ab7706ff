"""The types of a program, and the settings that its declarations and policies give each queue."""

import dataclasses
from typing import Any

Table = dict[str, Any]
Step = dict[str, Any]
Program = list[Step]

# A timer either runs out before the program goes on, or never. No result depends on its length.
SHORT_MS = 10
LONG_MS = 3_600_000
BODY_BYTES = 8


@dataclasses.dataclass(frozen=True)
class Topology:
    arguments: dict[str, Table]
    policies: dict[str, Table]

    def settings(self, queue: str) -> Table:
        """Returns the queue's settings by their policy keys, with RabbitMQ's precedence."""
        own = {key.removeprefix("x-"): each for key, each in self.arguments.get(queue, {}).items()}
        policy = self.policies.get(queue, {})
        merged = policy | own
        for key in own.keys() & policy.keys():
            if isinstance(own[key], int):
                # A negative number means no limit.
                merged[key] = min(own[key], policy[key], key=lambda each: (each < 0, each))
            elif own["queue-type"] == "quorum":
                merged[key] = policy[key]
        return merged

    def is_quorum(self, queue: str) -> bool:
        return self.settings(queue).get("queue-type") == "quorum"

    def has_length_limit(self, queue: str) -> bool:
        return not self.settings(queue).keys().isdisjoint(("max-length", "max-length-bytes"))

    def quorum_overflow(self, queue: str) -> str | None:
        """Returns the overflow of a quorum queue that has a length limit."""
        if not self.is_quorum(queue) or not self.has_length_limit(queue):
            return None
        return str(self.settings(queue).get("overflow", "drop-head"))

    def is_delay_queue(self, queue: str) -> bool:
        return self.settings(queue).get("message-ttl") == SHORT_MS

    def has_short_retries(self, queue: str) -> bool:
        return self.settings(queue).get("delayed-retry-min") == SHORT_MS

    def with_targets(self, queue: str) -> set[str]:
        """Returns the queue, and those that its dead letters can reach."""
        settings, found = self.settings(queue), {queue}
        if settings.get("dead-letter-exchange") == f"{queue}.dlx":
            found |= {f"{queue}.dead", f"{queue}.audit"}
        return found | {settings.get("dead-letter-routing-key", queue)}


def has_timers(program: Program) -> bool:
    """Returns whether a message of the program can expire or wait for a retry while it runs."""
    keys = ("message-ttl", "delayed-retry-min", "expiration")
    return any(
        key.endswith(keys) and value != LONG_MS
        for step in program
        for table in (step, step.get("arguments", {}), step.get("definition", {}))
        for key, value in table.items()
    )
