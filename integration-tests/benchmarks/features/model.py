"""The entries of the table, and their results."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

from .aims import GROWTH, SPEED, Aim, Samples
from .trial import Trial

Step = Callable[[Trial], Awaitable[object]]


@dataclass(frozen=True)
class Row:
    """One measurement. It needs nothing from the rows before it."""

    name: str
    step: Step
    # They also decide what runs: RabbitMQ, the large size, and a quiet publisher.
    aims: Sequence[Aim] = (SPEED, GROWTH)
    # Whether `--core` runs it.
    core: bool = False


@dataclass(frozen=True)
class Load:
    """Rows that share a virtual host and its preparation. Those that destroy it come last."""

    nodes: int
    size: int
    rows: Sequence[Row]
    prepare: Step | None = None
    # Whether RabbitMQ runs at the large size instead of the usual one.
    compare_large: bool = False
    # The round trip between the nodes.
    delay_ms: int = 0
    # Whether it needs nodes without the files and the memory of earlier loads.
    fresh: bool = False
    # Multiplies the time limits.
    patience: int = 1

    def key(self, row: Row) -> str:
        return f"{self.nodes}/{row.name}"


@dataclass
class Result:
    key: str
    row: Row
    samples: Samples
    failures: list[str] = field(default_factory=list)
