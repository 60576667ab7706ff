"""The differences from RabbitMQ that are accepted, or known and still open. All others fail.

A rule either *amends* a round, and the comparison goes on, or it *explains* a round that differs.
That ends the program, because the brokers are in different states from there on.
"""

import dataclasses
from collections import Counter
from collections.abc import Callable, Iterator

from actions import REQUEUES, Action
from client import Delivery
from difference import Difference
from observer import Round

HISTORY_HEADERS = frozenset(("x-death-consumer", "x-death-client", "x-death-attempts"))
ACQUIRED = "x-acquired-count"
LAST_REASON = "x-last-death-reason"
DEFAULT_DELIVERY_LIMIT = 20


@dataclasses.dataclass(frozen=True)
class Rule:
    name: str
    # How its row of the compatibility page begins, or None if the difference is an open fault.
    row: str | None
    explains: Callable[[Difference], bool] = lambda _: False
    amends: Callable[[Difference], Difference] = lambda difference: difference
    # Whether two runs of RabbitMQ can differ in this way too.
    is_race: bool = False


def without_headers(seen: Round, headers: frozenset[str]) -> Round:
    return {
        key: [{name: v for name, v in each.items() if name not in headers} for each in events]
        if " from " in key or key.endswith(" returned")
        else events
        for key, events in seen.items()
    }


def without_history_headers(difference: Difference) -> Difference:
    return dataclasses.replace(difference, seen=without_headers(difference.seen, HISTORY_HEADERS))


def without_former_consumers(difference: Difference) -> Difference:
    """RabbitMQ counts a get or a cancelled consumer as a consumer while it has a delivery."""
    expected, seen, action = dict(difference.expected), difference.seen, difference.action

    def amended(queue: str, theirs: int, ours: int) -> int:
        former = action.former_consumers[queue] * action.topology.is_quorum(queue)
        return ours if ours <= theirs <= ours + former else theirs

    if "queues" in expected and "queues" in seen:
        expected["queues"] = {
            queue: [ready, amended(queue, consumers, seen["queues"].get(queue, [0, 0])[1])]
            for queue, (ready, consumers) in expected["queues"].items()
        }
    return dataclasses.replace(difference, expected=expected)


def may_be_full(action: Action, queue: str, ready: int, difference: Difference) -> bool:
    """Returns whether another message can exceed the limit of a quorum queue with `ready` ones."""
    settings = action.topology.settings(queue)
    if "delayed-retry-min" in settings or "dead-letter-strategy" in settings:
        # Retries and pending dead letters count too, and no client sees how many there are.
        ended = difference.returns("nack", "reject", "recover", "close", "discard")
        ready += len({delivery.number for _, delivery in ended if delivery.queue == queue})
    if difference.has_expiry(queue):
        # They count until they are removed, and no client sees them ready.
        ready = max(ready, difference.published() - 1)
    needed = {"max-length": ready + 1, "max-length-bytes": (ready + 1) * action.largest_bytes}
    return any(amount > settings.get(key, amount) for key, amount in needed.items())


def overshoots(difference: Difference) -> bool:
    """RabbitMQ accepts a publish that does not fit, or refuses one until the queue has shrunk."""
    action = difference.action
    return action.kind.startswith(("publish", "commit")) and any(
        action.topology.quorum_overflow(queue) == "reject-publish"
        and difference.is_confined_to(queue, "confirmed", "refused", "closed")
        and any(
            may_be_full(earlier, queue, queues.get(queue, [0])[0], difference)
            for earlier, queues in difference.counted_queues()
        )
        for queue in action.queues
    )


def dead_letters_the_new_message(difference: Difference) -> bool:
    return any(
        action.topology.quorum_overflow(queue) == "reject-publish-dlx"
        and may_be_full(action, queue, ready, difference)
        and difference.is_confined_to(queue, "confirmed", "refused", "closed", "reply")
        for action, queues in difference.counted_queues()
        for queue, (ready, _) in queues.items()
    )


def keeps_messages_under_a_new_limit(difference: Difference) -> bool:
    """RabbitMQ applies a policy's limit before its overflow, and so drops from the head."""
    topology = difference.topology
    return difference.action.kind == "policy" and any(
        not topology.is_quorum(queue)
        and topology.settings(queue).get("overflow", "drop-head") != "drop-head"
        and difference.surplus(queue) < 0
        and difference.is_confined_to(queue)
        for queue in difference.queues()
    )


def counts_no_removed_expiration(difference: Difference) -> bool:
    """RabbitMQ counts the bytes of the `expiration` that it has removed from a dead letter."""
    return any("expiration=" in action.details for action in difference.actions) and any(
        "." in queue
        and difference.topology.quorum_overflow(queue) == "drop-head"
        and "max-length-bytes" in difference.topology.settings(queue)
        and difference.surplus(queue) < 0
        and difference.is_confined_to(queue)
        for queue in difference.queues()
    )


def counts_a_nack(difference: Difference) -> bool:
    return any(
        action.topology.settings(delivery.queue).get("delivery-limit", -1) >= 0
        and difference.concerns(delivery)
        for action, delivery in difference.returns("nack", "recover")
    )


def beyond_the_limit(difference: Difference, *ways: str) -> Iterator[Delivery]:
    """Yields the deliveries that RabbitMQ gives up in this round, if nothing else differs."""
    for action, delivery in difference.returns(*ways):
        limit = action.topology.settings(delivery.queue).get(
            "delivery-limit", DEFAULT_DELIVERY_LIMIT
        )
        if (
            0 <= limit <= delivery.headers.get("x-delivery-count", 0)
            and action is difference.action
        ):
            if difference.is_confined_to(delivery.queue):
                yield delivery


def keeps_suspects(difference: Difference) -> bool:
    return len(difference.action.ends) > 1 and any(
        difference.topology.settings(delivery.queue).get("delivery-limit") != 0
        for delivery in beyond_the_limit(difference, "close")
    )


def keeps_a_looping_message(difference: Difference) -> bool:
    return any(
        difference.topology.is_delay_queue(f"{delivery.queue}.dead")
        for delivery in beyond_the_limit(difference, "reject", "close")
    )


def counts_afresh(difference: Difference) -> bool:
    """RabbitMQ holds the failures in earlier queues against a dead letter."""
    given_up = beyond_the_limit(difference, "reject", "close")
    return any("." in delivery.queue for delivery in given_up)


def keeps_the_acquired_count(difference: Difference) -> bool:
    """RabbitMQ shows a dead letter's delivery count as its acquired count, until a requeue."""
    pairs = difference.unequal_deliveries()
    return len(pairs) == len(difference.keys()) and all(
        "x-death" in theirs
        and theirs | {ACQUIRED: ours.get(ACQUIRED)} == ours
        and 0 < ours[ACQUIRED] - theirs.get(ACQUIRED, 0) <= theirs.get("x-delivery-count", 0)
        for theirs, ours in pairs
    )


def requeues_in_order(difference: Difference) -> bool:
    """RabbitMQ requeues the deliveries of a channel one consumer or get after the other."""
    nacked = ((difference.action, each) for way, each in difference.action.ends if way == "nack")
    return any(
        difference.concerns(delivery)
        and len({d.consumer or d.tag for _, d in action.ends if d.queue == delivery.queue}) > 1
        for action, delivery in (*difference.returns("close", "recover"), *nacked)
    )


def retries_in_order(difference: Difference) -> bool:
    """RabbitMQ sorts the retries that are due together by their age."""
    retries = Counter(
        (id(action), delivery.queue)
        for action, delivery in difference.returns("nack", "reject", "recover", "close")
        if action.topology.has_short_retries(delivery.queue)
    )
    return any(
        count > 1 and difference.is_confined_to(queue) and difference.surplus(queue) == 0
        for (_, queue), count in retries.items()
    ) and all(
        theirs.get("message") != ours.get("message")
        for theirs, ours in difference.unequal_deliveries()
    )


def expires_at_the_limit(difference: Difference) -> bool:
    """Neither broker always applies the TTL or the length limit first."""
    pairs = difference.unequal_deliveries()
    return len(pairs) == len(difference.keys()) and all(
        theirs.get("message") == ours.get("message")
        and {theirs.get(LAST_REASON), ours.get(LAST_REASON)} == {"maxlen", "expired"}
        for theirs, ours in pairs
    )


def expires_in_each_priority(difference: Difference) -> bool:
    """RabbitMQ looks only at the first message of the highest priority."""
    return any("expiration=0" in action.details for action in difference.actions) and any(
        "max-priority" in difference.topology.settings(queue)
        and difference.surplus(queue) > 0
        and difference.is_confined_to(queue)
        for queue in difference.queues()
    )


def commits_in_order(difference: Difference) -> bool:
    """In RabbitMQ, the answers of a commit can overtake its publishes."""
    is_published = any(it.kind == "publish" and it.client == "tx" for it in difference.actions)
    return (
        difference.action.kind == "commit"
        and is_published
        and any(
            (way in REQUEUES or difference.topology.has_length_limit(delivery.queue))
            and difference.is_confined_to(delivery.queue)
            for way, delivery in difference.action.ends
        )
    )


def commits_to_a_deleted_queue(difference: Difference) -> bool:
    existing = difference.action.queues.keys()
    return (
        difference.action.kind == "commit"
        and difference.expected.get("tx closed") == ["connection 506"]
        and any(not action.queues.keys() <= existing for action in difference.actions)
    )


def is_outranked(difference: Difference, queue: str) -> bool:
    """Returns whether a channel has ended after a consumer has asked for the place of another."""
    priorities: list[int] = []
    for action in difference.actions:
        if action.kind == "consume" and action.detail("queue") == queue:
            priorities.append(int(action.detail("priority", "0")))
        elif action.kind == "close" or any(way == "close" for way, _ in action.ends):
            if priorities != sorted(priorities, reverse=True):
                return True
    return False


def goes_on_after_an_outranked_consumer(difference: Difference) -> bool:
    """RabbitMQ overlooks the end of a channel while a single active consumer is stepping down."""
    return all(not theirs for theirs, _ in difference.unequal_deliveries()) and any(
        difference.topology.is_quorum(queue)
        and difference.topology.settings(queue).get("single-active-consumer")
        and is_outranked(difference, queue)
        and difference.surplus(queue) <= 0 <= difference.surplus_consumers(queue)
        and difference.is_confined_to(queue)
        for queue in difference.action.queues
    )


def dead_letters_before_a_deletion(difference: Difference) -> bool:
    """RabbitMQ drops the deliveries of an auto-delete queue's last consumer with the queue."""
    ended = {delivery.queue for way, delivery in difference.action.ends if way == "close"}
    return any(
        queue not in difference.expected.get("queues", ended)
        and (difference.has_expiry(queue) or difference.topology.has_length_limit(queue))
        and difference.is_confined_to(queue)
        and all(difference.surplus(target) < 0 for target in difference.queues())
        for queue in ended
    )


def counts_no_expired_message(difference: Difference) -> bool:
    """RabbitMQ's quorum queues answer a get before they remove the expired messages behind it."""
    pairs, queue = difference.unequal_deliveries(), difference.action.detail("queue")
    return (
        difference.action.kind == "get"
        and difference.topology.is_quorum(queue)
        and difference.has_expiry(queue)
        and len(pairs) == len(difference.keys())
        and all(
            theirs | {"left": 0} == ours | {"left": 0}
            and theirs.get("left", 0) > ours.get("left", 0)
            for theirs, ours in pairs
        )
    )


def refusing_targets(difference: Difference) -> Iterator[str]:
    """Yields the queues that may have refused an `at-least-once` dead letter."""
    for action, queues in difference.counted_queues():
        topology = action.topology
        for source in queues:
            if "dead-letter-strategy" not in topology.settings(source):
                continue
            for target in queues.keys() & topology.with_targets(source) - {source}:
                refuses = topology.settings(target).get("overflow", "drop-head") != "drop-head"
                if refuses and may_be_full(action, target, queues[target][0], difference):
                    yield target


def overshoots_with_dead_letters(difference: Difference) -> bool:
    return any(
        difference.topology.is_quorum(target)
        and difference.surplus(target) > 0
        and difference.is_confined_to(target)
        for target in refusing_targets(difference)
    )


def retries_as_soon_as_there_is_room(difference: Difference) -> bool:
    return any(
        difference.surplus(target) < 0 and difference.is_confined_to(target)
        for target in refusing_targets(difference)
    )


RULES = [
    Rule("history-headers", "The headers of a dead letter", amends=without_history_headers),
    Rule(
        "former-consumers", "The consumer count of a quorum queue", amends=without_former_consumers
    ),
    Rule("exact-length-limit", "Length limit of a quorum queue", overshoots),
    Rule(
        "reject-publish-dlx", "`reject-publish-dlx` on a quorum queue", dead_letters_the_new_message
    ),
    Rule("new-limit", "A policy with a lower length limit", keeps_messages_under_a_new_limit),
    Rule("dead-letter-size", "The size of a dead letter", counts_no_removed_expiration),
    Rule("nack-counts", "A nack or a recover", counts_a_nack),
    Rule("suspects", "A channel ends", keeps_suspects),
    Rule("delivery-limit-loop", "A retry loop through the delivery limit", keeps_a_looping_message),
    Rule("count-afresh", "The delivery limit of a dead letter's next queue", counts_afresh),
    Rule("acquired-count", "`x-acquired-count` of a dead letter", keeps_the_acquired_count),
    Rule("requeue-order", "The order of requeued messages", requeues_in_order),
    Rule("retry-order", "The order of delayed retries", retries_in_order),
    Rule("death-reason", "The reason of a dead letter", expires_at_the_limit, is_race=True),
    Rule("expiry-by-priority", "An expired message behind", expires_in_each_priority),
    Rule("commit-order", "The order of a commit's publishes", commits_in_order),
    Rule("commit-after-deletion", "A commit after the queue", commits_to_a_deleted_queue),
    Rule("outranked-consumer", "A single active consumer", goes_on_after_an_outranked_consumer),
    Rule("last-consumer", "An auto-delete queue's last consumer", dead_letters_before_a_deletion),
    Rule("count-of-get", "The message count of `basic.get-ok`", counts_no_expired_message),
    Rule("dead-letter-overshoot", "Length limit of a quorum queue", overshoots_with_dead_letters),
    Rule("prompt-retry", "A full target has refused", retries_as_soon_as_there_is_room),
]
