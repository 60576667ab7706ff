"""A round of a program that is not RabbitMQ's, and the questions that rules ask about it."""

import dataclasses
import itertools
import re
from collections.abc import Iterator

from actions import Action
from client import Delivery
from observer import Round
from topology import LONG_MS, Table, Topology


@dataclasses.dataclass(frozen=True)
class Difference:
    expected: Round
    seen: Round
    # All actions so far. The round belongs to the last.
    actions: list[Action]

    @property
    def action(self) -> Action:
        return self.actions[-1]

    @property
    def topology(self) -> Topology:
        return self.action.topology

    def keys(self) -> list[str]:
        both = self.expected.keys() | self.seen.keys()
        return sorted(key for key in both if self.expected.get(key) != self.seen.get(key))

    def kind(self) -> str:
        parts = {key.split()[1] if " " in key else key for key in self.keys()}
        return f"{self.action.kind}: {', '.join(sorted(parts))}"

    def queues(self) -> set[str]:
        """Returns the queues whose deliveries or lengths differ."""
        found = {key.split()[2] for key in self.keys() if " from " in key}
        if "queues" in self.expected and "queues" in self.seen:
            theirs, ours = self.expected["queues"], self.seen["queues"]
            found |= {q for q in theirs.keys() | ours.keys() if theirs.get(q) != ours.get(q)}
        return found

    def is_confined_to(self, queue: str, *events: str) -> bool:
        """Returns whether only this queue, its dead letters and these other events differ."""
        allowed = {"from", "queues", *events}
        if not allowed.issuperset(key.split()[1] if " " in key else key for key in self.keys()):
            return False
        return self.queues() <= self.topology.with_targets(queue)

    def first_unequal(self, key: str) -> tuple[int, Table, Table]:
        """Returns the position of the first deliveries that differ, RabbitMQ's, and ours."""
        pairs: Iterator[tuple[Table, Table]]
        pairs = itertools.zip_longest(
            self.expected.get(key, []), self.seen.get(key, []), fillvalue={}
        )
        return next((at, theirs, ours) for at, (theirs, ours) in enumerate(pairs) if theirs != ours)

    def unequal_deliveries(self) -> list[tuple[Table, Table]]:
        return [self.first_unequal(key)[1:] for key in self.keys() if " from " in key]

    def concerns(self, delivery: Delivery) -> bool:
        """Returns whether the difference begins with this message, in its queue or a target."""
        numbers = {each.get("message") for pair in self.unequal_deliveries() for each in pair}
        numbers.update(each.number for _, each in self.action.ends)
        return delivery.number in numbers and self.is_confined_to(delivery.queue)

    def surplus(self, queue: str) -> int:
        """Returns how many more messages RabbitMQ's queue has ready or has just delivered."""
        return passed(self.expected, queue) - passed(self.seen, queue)

    def surplus_consumers(self, queue: str) -> int:
        """Returns how many more consumers RabbitMQ's queue has."""
        theirs, ours = (
            it.get("queues", {}).get(queue, [0, 0]) for it in (self.expected, self.seen)
        )
        return int(theirs[1] - ours[1])

    def returns(self, *ways: str) -> Iterator[tuple[Action, Delivery]]:
        """Yields the deliveries of quorum queues that have ended in one of these ways so far."""
        for action in self.actions:
            for way, delivery in action.ends:
                if way in ways and action.topology.is_quorum(delivery.queue):
                    yield action, delivery

    def published(self) -> int:
        """Returns how many messages the program has published. Their numbers are consecutive."""
        ranges = (re.match(r"\d+\.\.(\d+) ", each.details) for each in self.actions)
        return max((int(numbers[1]) for numbers in ranges if numbers), default=0)

    def has_expiry(self, queue: str) -> bool:
        """Returns whether a message can have expired in this queue."""
        return any(
            action.topology.settings(queue).get("message-ttl", LONG_MS) < LONG_MS
            or int(action.detail("expiration", str(LONG_MS))) < LONG_MS
            for action in self.actions
        )

    def counted_queues(self) -> Iterator[tuple[Action, dict[str, list[int]]]]:
        """Yields each action with RabbitMQ's counts of the queues after it."""
        after = [action.queues for action in self.actions[1:]]
        yield from zip(self.actions, [*after, self.expected.get("queues", {})], strict=True)


def passed(seen: Round, queue: str) -> int:
    delivered = sum(len(events) for key, events in seen.items() if key.endswith(f" from {queue}"))
    return delivered + int(seen.get("queues", {}).get(queue, [0])[0])
