"""Prints programs, differences and the summary."""

import collections
import json
from typing import Any

from comparison import Outcome
from observer import Round
from rules import Rule
from topology import Program, Table

SHOWN_ROUNDS = 25
SHOWN_EVENTS = 8


def print_program(program: Program) -> None:
    print("[\n" + ",\n".join(f"  {json.dumps(step)}" for step in program) + "\n]")


def events(listed: list[Any]) -> str:
    shown = [str(each.get("message", each) if isinstance(each, dict) else each) for each in listed]
    if len(shown) > SHOWN_EVENTS:
        shown[SHOWN_EVENTS - 1 : -1] = [f"… ({len(shown)} in all)"]
    return " ".join(shown) or "nothing"


def outline(deliveries: list[Table], at: int, own: Table, other: Table) -> str:
    fields = {key: value for key, value in own.items() if value != other.get(key)}
    return f"{events(deliveries)}; number {at + 1} has {json.dumps(fields)}"


def brief(seen: Round) -> str:
    parts = [f"{key} {events(seen[key])}" for key in seen if key not in ("did", "queues")]
    parts += (
        f"{queue} has {ready}" for queue, (ready, _) in seen.get("queues", {}).items() if ready
    )
    return f"{seen['did']}  => {'; '.join(parts)}" if parts else str(seen["did"])


def print_difference(title: str, outcome: Outcome) -> None:
    if not (difference := outcome.difference):
        return
    print(f"\n{title}: {difference.kind()}")
    equal = outcome.trace[:-1]
    for index, seen in enumerate(equal):
        if index < SHOWN_ROUNDS - 10 or index >= len(equal) - 10:
            print(f"  {index + 1:4} {brief(seen)}")
    print(f"  {len(equal) + 1:4} {difference.expected['did']}")
    for key in difference.keys():
        theirs, ours = (each.get(key, []) for each in (difference.expected, difference.seen))
        if " from " in key:
            at, first, second = difference.first_unequal(key)
            theirs = outline(theirs, at, first, second)
            ours = outline(ours, at, second, first)
        elif key not in ("did", "queues"):
            theirs, ours = events(theirs), events(ours)
        print(f"       {key}\n         expected: {theirs}\n         seen:     {ours}")


class Summary:
    def __init__(self) -> None:
        self.runs: collections.Counter[str] = collections.Counter()
        self.rules: collections.Counter[Rule] = collections.Counter()
        self.failures: dict[str, list[str]] = collections.defaultdict(list)
        # The runs whose difference did not come again.
        self.unrepeated: list[str] = []
        self.compared_rounds = self.recorded_rounds = 0

    def add(self, name: str, target: str, outcome: Outcome, recorded_rounds: int) -> None:
        self.runs[target] += 1
        self.rules.update(filter(None, (*outcome.amended_by, outcome.explained_by)))
        self.compared_rounds += len(outcome.trace)
        self.recorded_rounds += recorded_rounds
        if outcome.difference and outcome.has_failed:
            self.failures[outcome.difference.kind()].append(f"{name} on {target}")

    def failed(self) -> int:
        return sum(map(len, self.failures.values()))

    def print(self, rules: list[Rule]) -> None:
        print("\nPrograms: " + ", ".join(f"{n} on {target}" for target, n in self.runs.items()))
        print(f"Actions compared: {self.compared_rounds} of {self.recorded_rounds}")
        for rule in rules:
            print(f"{self.rules[rule]:6}  {rule.name}: {rule.row or 'OPEN'}")
        for kind, names in sorted(self.failures.items()):
            print(f"{len(names):6}  FAILED at {kind}: {', '.join(names[:8])}")
        if self.unrepeated:
            print(f"Differed only in a first, hurried run: {', '.join(self.unrepeated)}")
        print(f"\n{self.runs.total() - self.failed()} passed, {self.failed()} failed")
