"""Decides how a consumer answers its deliveries.

A worker fails on each message whose number is a multiple of `every`, in the way that `fail` names,
`until` a measure has reached a value. It answers all other deliveries as `then` says. With `batch`,
it waits for that many deliveries, and answers them all like the first.
"""

import collections
import itertools

from client import Delivery
from topology import Table

# Beyond 100 requeues, a quorum queue slows a loop down to one delivery a second.
MOST_QUORUM_REQUEUES = 104
# Ends the wait for a header that does not grow, after enough attempts to pass the default limit.
SPARE_ATTEMPTS = 22


class Worker:
    def __init__(self, description: Table) -> None:
        self.description = description
        self.batch: int = description.get("batch", 0)
        self.failures: collections.Counter[int] = collections.Counter()

    def answer(self, delivery: Delivery, earlier_failures: int = 0) -> str:
        own = self.description
        fails = (
            "fail" in own
            and delivery.number % own["every"] == 0
            and self._measure(delivery, earlier_failures) < own["until"][1]
            and self.failures[delivery.number] < own["until"][1] + SPARE_ATTEMPTS
            and delivery.headers.get("x-acquired-count", 0) < MOST_QUORUM_REQUEUES
        )
        return str(own["fail" if fails else "then"])

    def _measure(self, delivery: Delivery, earlier_failures: int) -> int:
        match self.description["until"][0]:
            case "attempts":
                return self.failures[delivery.number]
            case "failures":
                return self.failures.total() + earlier_failures
            case "redelivered":
                return delivery.redelivered
            case "x-death":
                return sum(death["count"] for death in delivery.headers.get("x-death", []))
            case header:
                return int(delivery.headers.get(header, 0))

    def next_answers(self, held: list[Delivery], at_most: int) -> tuple[str, list[Delivery]] | None:
        """Returns the next answer, and the oldest deliveries that get it.

        A broker may deliver after each answer, or after several. So answers are sent together only
        if both give the same order: they are equal, and concern like messages in their order.
        """
        if len(held) < max(self.batch, 1):
            return None
        answer, chosen = self.answer(held[0]), held[: max(self.batch, 1)]
        if not self.batch:
            for before, delivery in itertools.pairwise(held[:at_most]):
                is_like = (
                    delivery.number == before.number + 1
                    and delivery.redelivered == before.redelivered
                    and delivery.properties.priority == before.properties.priority
                    and delivery.properties.expiration == before.properties.expiration
                    and counts(delivery) == counts(before)
                )
                if not is_like or self.answer(delivery, len(chosen)) != answer:
                    break
                chosen.append(delivery)
        if answer == self.description.get("fail"):
            self.failures.update(delivery.number for delivery in chosen)
        return answer, chosen


def counts(delivery: Delivery) -> tuple[object, object]:
    return delivery.headers.get("x-delivery-count"), delivery.headers.get("x-acquired-count")
