"""The Hypothesis strategy for programs. A program is a list of steps, and a step is a JSON object.

The first value of each choice is the plainest, because Hypothesis shrinks towards it. Any step can
be left out: one that has nothing to act on is skipped, or is refused by the broker.
"""

import dataclasses
from typing import Any, TypeVar

from hypothesis import strategies as st

from topology import LONG_MS, SHORT_MS, Program, Step, Table

T = TypeVar("T")

KEYS = ("a", "a.b", "b.b.c", "")
PATTERNS = ("a", "#", "a.*", "*", "#.c", "a.#", "*.b.#", "")
# The client `tx` uses transactions, `plain` uses nothing, and the others use confirms.
CLIENTS = ("a", "b", "c", "a", "b", "c", "tx", "plain")
# Each order of magnitude is rarer than the one before, because it costs ten times as much.
MAGNITUDES = [(1, 4)] * 60 + [(5, 30)] * 58 + [(31, 300)] * 9 + [(301, 3000)]


@dataclasses.dataclass
class Queue:
    name: str
    kind: str
    # Whether a timer moves messages into or out of it. A limit would race with that timer.
    is_timed: bool
    has_single_consumer: bool
    # RabbitMQ 4.3 loops for ever if waiting retries exceed a limit with `drop-head`.
    may_retry: bool
    declaration: Step = dataclasses.field(default_factory=dict)


class Choices:
    def __init__(self, draw: Any) -> None:
        self.draw = draw

    def pick(self, *values: T) -> T:
        return values[int(self.draw(st.integers(0, len(values) - 1)))]

    def one_in(self, count: int) -> bool:
        return self.pick(*[False] * (count - 1), True)

    def count(self) -> int:
        low, high = self.pick(*MAGNITUDES)
        return low + int(self.draw(st.integers(0, high - low)))

    def rarely(self, count: int, key: str, *values: object) -> Table:
        return {key: self.pick(*values)} if self.one_in(count) else {}


def limits(choose: Choices, queue: Queue) -> Table:
    length = choose.pick(5, 1, 2, 0, 10, 100)
    limit: Table = choose.pick({"max-length": length}, {"max-length-bytes": 12 * length})
    if queue.may_retry:
        return limit | {"overflow": "reject-publish"}
    overflows = (*("reject-publish", "drop-head") * 2, "reject-publish", "reject-publish-dlx")
    return limit | choose.rarely(2, "overflow", *overflows)


def settings(choose: Choices, queue: Queue) -> Table:
    """Returns settings that both a policy and, with `x-` before them, a declaration can have."""
    chosen: Table = {}
    if not queue.is_timed:
        if choose.one_in(2 if queue.name.endswith(".dead") else 4):
            chosen |= limits(choose, queue)
        chosen |= choose.rarely(8, "message-ttl", LONG_MS, 0)
    if queue.kind == "quorum":
        chosen |= choose.rarely(2, "delivery-limit", 2, 1, 0, 4, 30, -1)
        if queue.may_retry and choose.pick(False, True, True):
            chosen["delayed-retry-type"] = choose.pick("all", "failed", "returned", "disabled")
            # A short delay would race with the next consumer's first deliveries.
            is_short = not queue.has_single_consumer and choose.pick(True, False)
            chosen["delayed-retry-min"] = SHORT_MS if is_short else LONG_MS
    return chosen


def declare(choose: Choices, name: str, is_timed: bool, given: Table) -> Queue:
    kind = choose.pick("quorum", "classic")
    queue = Queue(name, kind, is_timed, choose.one_in(6), kind == "quorum" and choose.one_in(5))
    chosen = {"queue-type": queue.kind} | settings(choose, queue) | given
    if queue.has_single_consumer:
        chosen["single-active-consumer"] = True
    step = {"do": "declare", "client": choose.pick("a", "b", "c"), "queue": name}
    queue.declaration = dict(step)
    if queue.kind == "classic":
        chosen |= choose.rarely(4, "max-priority", 5, 1, 10)
        queue.declaration |= choose.rarely(12, "auto_delete", True)
    elif "dead-letter-exchange" in given and choose.one_in(5):
        chosen |= {"dead-letter-strategy": "at-least-once", "overflow": "reject-publish"}
    queue.declaration["arguments"] = {f"x-{key}": value for key, value in chosen.items()}
    return queue


def dead_letters_to(queue: str) -> Table:
    return {"dead-letter-exchange": "", "dead-letter-routing-key": queue}


def work_queue(choose: Choices, name: str) -> tuple[list[Queue], Program]:
    """Returns a queue and those for its dead letters, and the steps that connect them.

    No two queues share a target, because their dead letters would arrive in any order.
    """
    dead, exchange = f"{name}.dead", f"{name}.dlx"
    route = choose.pick("none", "none", "queue", "queue", "queue", "exchange", "loop", "delay")
    if route == "none":
        missing = choose.rarely(8, "dead-letter-exchange", "missing")
        return [declare(choose, name, False, missing)], []
    if route == "exchange":
        targets = [declare(choose, each, False, {}) for each in (dead, f"{name}.audit")]
        steps: Program = [{"do": "exchange", "exchange": exchange, "type": "fanout"}]
        steps += ({"do": "bind", "exchange": exchange, "queue": each.name} for each in targets)
        return [declare(choose, name, False, {"dead-letter-exchange": exchange}), *targets], steps
    timer = {"message-ttl": SHORT_MS}
    own = dead_letters_to(dead) | (timer if route == "delay" else {})
    back = dead_letters_to(name) | timer if route == "loop" else {}
    queue = declare(choose, name, route != "queue", own)
    return [queue, declare(choose, dead, route == "loop", back)], []


def worker(choose: Choices) -> Table:
    """Returns how a consumer answers. `workers.py` explains the keys."""
    chosen = {"then": choose.pick("ack", "ack", "discard", "pass on")}
    if choose.one_in(4):
        return chosen | choose.rarely(2, "batch", 2, 5, 50)
    failure = choose.pick(
        *("nack", "reject") * 4, "discard", "republish", "recover", "close", "drop"
    )
    own_header = {"discard": "x-death", "republish": "attempt"}.get(failure, "x-delivery-count")
    measure = choose.pick("attempts", "failures", "redelivered", own_header, "x-acquired-count")
    value = 1 if measure == "redelivered" else choose.count()
    failing: Table = {"fail": failure, "until": [measure, value], "every": choose.pick(1, 1, 2, 7)}
    return failing | chosen | choose.rarely(10, "batch", 2, 5)


class Steps:
    """Makes the steps that follow the declarations."""

    def __init__(self, choose: Choices, queues: list[Queue], exchange_type: str | None) -> None:
        self.choose, self.queues, self.exchange_type = choose, queues, exchange_type
        self.work_queues = [queue.name for queue in queues if "." not in queue.name]

    def any(self, draw: Any) -> Step:
        makers = [self.publish] * 6 + [self.consume, self.answer] * 5 + [self.get, self.close] * 3
        makers += [self.policy, self.cancel, self.transaction] * 2 + [self.change, self.recover]
        makers += [self.binding] * 2 * bool(self.exchange_type)
        return Choices(draw).pick(*makers)()

    def _queue(self) -> Queue:
        return self.choose.pick(*self.queues[:1] * 3, *self.queues)

    def _step(self, action: str, **fields: object) -> Step:
        return {"do": action, "client": self.choose.pick(*CLIENTS), **fields}

    def publish(self) -> Step:
        choose = self.choose
        step = self._step("publish", key=choose.pick("q", *self.work_queues), count=choose.count())
        if self.exchange_type and choose.pick(False, True, True):
            step |= {"exchange": "events", "key": choose.pick(*KEYS)}
            step |= choose.rarely(2, "headers", {"k": 1}, {"k": 1, "l": "v"}, {"CC": ["a"]})
        elif choose.one_in(15):
            step |= choose.pick({"key": "missing"}, {"exchange": "missing"})
        step |= choose.rarely(3, "mandatory", True) | choose.rarely(5, "transient", True)
        step |= choose.rarely(4, "priority", 9, 0, 1, 4, 5, 40)
        return step | choose.rarely(10, "expiration", LONG_MS, 0)

    def consume(self) -> Step:
        choose = self.choose
        prefetch = choose.pick(1, 1, 2, 3, 10, 25, 250, 0)
        step = self._step("consume", queue=self._queue().name, prefetch=prefetch)
        style = choose.pick("hold", "hold", "hold", "work", "work", "work", "work", "auto_ack")
        if style != "hold":
            step |= {"worker": worker(choose)} if style == "work" else {"auto_ack": True}
        return step | choose.rarely(2, "priority", 1, 5, -1) | choose.rarely(12, "exclusive", True)

    def get(self) -> Step:
        step = self._step("get", queue=self._queue().name, count=self.choose.pick(1, 2, 3, 12))
        return step | self.choose.rarely(5, "auto_ack", True)

    def answer(self) -> Step:
        action = self.choose.pick("ack", "nack", "reject", "discard")
        which = self.choose.pick(*("oldest", "newest", "all", "half") * 5, "unknown")
        return self._step("answer", answer=action, which=which)

    def recover(self) -> Step:
        return self._step("recover")

    def cancel(self) -> Step:
        return self._step("cancel")

    def close(self) -> Step:
        return self._step("close", how=self.choose.pick("channel", "connection", "drop"))

    def transaction(self) -> Step:
        return {"do": self.choose.pick("commit", "commit", "rollback"), "client": "tx"}

    def policy(self) -> Step:
        queue = self._queue()
        definition = settings(self.choose, queue)
        if not (definition or queue.is_timed or self.choose.one_in(3)):
            definition = limits(self.choose, queue)
        return {"do": "policy", "queue": queue.name, "definition": definition}

    def change(self) -> Step:
        queue = self._queue()
        action = self.choose.pick("purge", "purge", "delete", "declare", "declare otherwise")
        if action == "declare":
            return queue.declaration
        if action == "declare otherwise":
            arguments = queue.declaration["arguments"] | {"x-expires": LONG_MS}
            return queue.declaration | {"arguments": arguments}
        step = self._step(action, queue=queue.name)
        if action == "delete":
            step |= self.choose.rarely(3, "condition", "if_empty", "if_unused")
        return step

    def binding(self) -> Step:
        action = self.choose.pick("bind", "bind", "bind", "unbind")
        step: Step = {"do": action, "exchange": "events"}
        if self.choose.one_in(6):
            step["destination"] = "spare"
        else:
            step["queue"] = self.choose.pick(*self.work_queues)
        if self.exchange_type == "headers":
            match = self.choose.pick("any", "all")
            fields: Table = self.choose.pick({"k": 1}, {"k": 1, "l": "v"}, {"k": 2}, {})
            return step | {"arguments": {"x-match": match, **fields}}
        return step | {
            "key": self.choose.pick(*PATTERNS if self.exchange_type == "topic" else KEYS)
        }

    def exchanges(self) -> Program:
        if not self.exchange_type:
            return []
        events: Step = {"do": "exchange", "exchange": "events", "type": self.exchange_type}
        return [
            events | self.choose.rarely(4, "arguments", {"alternate-exchange": "spare"}),
            {"do": "exchange", "exchange": "spare", "type": "fanout"},
            {"do": "bind", "exchange": "spare", "queue": self.work_queues[-1]},
            self.binding(),
            self.binding(),
        ]

    def pool(self) -> Step:
        size, prefetch = self.choose.pick(2, 3), self.choose.pick(1, 5, 100)
        return {"do": "pool", "size": size, "prefetch": prefetch, "worker": worker(self.choose)}


def program(draw: Any) -> Program:
    choose = Choices(draw)
    queues, routes = work_queue(choose, "q")
    if choose.one_in(4):
        more_queues, more_routes = work_queue(choose, "r")
        queues, routes = queues + more_queues, routes + more_routes
    exchange_type = choose.pick(*[None] * 8, "direct", "fanout", "topic", "headers")
    make = Steps(choose, queues, exchange_type)
    steps = [queue.declaration for queue in queues] + routes + make.exchanges()
    further = st.lists(st.composite(make.any)(), max_size=8)
    for usual in (make.publish, make.consume):
        if choose.pick(False, True, True, True, True):
            steps.append(usual())
        steps += draw(further)
    if choose.one_in(8):
        steps += [make.publish(), make.pool()]
    return steps


PROGRAMS = st.composite(program)()
