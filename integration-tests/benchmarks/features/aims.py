"""What a row must reach."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal

# SluiceMQ at the usual size, SluiceMQ at ten times that, and RabbitMQ.
Run = Literal["usual", "large", "rabbitmq"]
# The figures of one run, by name.
Sample = dict[str, float]


@dataclass
class Samples:
    # SluiceMQ's run at the size of RabbitMQ's.
    compared: Run
    runs: dict[Run, Sample] = field(default_factory=dict)

    def advantage(self, figure: str) -> float:
        return self.runs["rabbitmq"][figure] / self.runs[self.compared][figure]

    def growth(self) -> float:
        def cost(run: Run) -> float:
            return self.runs[run]["cpu_seconds"] + self.runs[run]["tool_cpu_seconds"]

        return cost("large") / cost("usual")


@dataclass(frozen=True)
class Aim:
    name: str
    needs: Run
    figure: Callable[[Samples], float]
    bound: Literal["at least", "at most"]
    limit: float

    def __str__(self) -> str:
        return f"{self.name} {self.bound} {self.limit:.3g}"

    def value(self, samples: Samples) -> float | None:
        """Return nothing if a run that the figure needs has failed or was left out."""
        return self.figure(samples) if {"usual", self.needs} <= samples.runs.keys() else None

    def is_met(self, value: float) -> bool:
        return value >= self.limit if self.bound == "at least" else value <= self.limit


def advantage(name: str, figure: str, times: float) -> Aim:
    """RabbitMQ's figure is at least this many times SluiceMQ's."""
    return Aim(name, "rabbitmq", lambda samples: samples.advantage(figure), "at least", times)


def bounded(figure: str, run: Run, bound: Literal["at least", "at most"], limit: float) -> Aim:
    return Aim(figure, run, lambda samples: samples.runs[run][figure], bound, limit)


SPEED = advantage("speed", "cpu_seconds", 2)
STEADY_SPEED = advantage("speed", "cpu_seconds", 3)
CLIENT_SPEED = advantage("client_speed", "seconds", 2)
LATENCY = advantage("latency_advantage", "latency_ms", 1)
MEMORY = advantage("memory_advantage", "memory_mib", 2)
GROWTH = Aim("growth", "large", Samples.growth, "at most", 15)
QUIET = bounded("quiet_wait_ms", "large", "at most", 50)
PROMPT = bounded("seconds", "large", "at most", 2)
SLOWDOWN = bounded("quiet_slowdown", "usual", "at most", 5)
RATE_KEPT = bounded("import_rate_kept", "usual", "at least", 2 / 3)
CONVERSION = (
    bounded("publisher_pause_s", "large", "at most", 2),
    bounded("consumer_pause_s", "large", "at most", 2),
    bounded("memory_share", "large", "at most", 1),
    bounded("extra_disk_share", "large", "at most", 1),
)
