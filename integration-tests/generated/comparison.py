"""Holds a run of a program against a trace of RabbitMQ."""

import dataclasses

from application import Application
from benchmark_kit import BenchmarkError
from difference import Difference
from observer import Guide, Patience, Round, Target, Trace
from rules import Rule
from topology import Program

# A result that never comes costs about 2 s with the first, and 20 s with the second.
BRISK = Patience(rest=2, missing=25)
CAREFUL = Patience(rest=6, missing=200, always_rests=True)


@dataclasses.dataclass
class Outcome:
    # The rounds that were equal, and the first that was not.
    trace: Trace
    difference: Difference | None
    amended_by: set[Rule]
    explained_by: Rule | None

    @property
    def has_failed(self) -> bool:
        return self.difference is not None and self.explained_by is None


class DivergedError(Exception):
    """Ends a program whose further results could not be compared."""


class RecordedGuide(Guide):
    application: Application

    def __init__(self, trace: Trace, rules: list[Rule]) -> None:
        self.trace, self.rules = trace, rules
        self.amending: set[Rule] = set()

    def expected(self, index: int) -> Round:
        return self.trace[index] if index < len(self.trace) else {"did": "nothing more"}

    def difference(self, index: int, seen: Round) -> Difference | None:
        """Returns how the round differs after the rules have amended it."""
        difference = Difference(self.expected(index), seen, self.application.act.history)
        for rule in self.rules:
            if difference.expected == difference.seen:
                break
            before, difference = difference, rule.amends(difference)
            if (before.expected, before.seen) != (difference.expected, difference.seen):
                self.amending.add(rule)
        return None if difference.expected == difference.seen else difference

    def explanation(self, difference: Difference) -> Rule | None:
        return next((rule for rule in self.rules if rule.explains(difference)), None)

    def matches(self, index: int, seen: Round) -> bool:
        return self.difference(index, seen) is None

    def explains(self, index: int, seen: Round) -> bool:
        difference = self.difference(index, seen)
        return difference is not None and self.explanation(difference) is not None

    def check(self, index: int, seen: Round) -> None:
        if not self.matches(index, seen):
            raise DivergedError


async def record(program: Program, target: Target, patience: Patience = BRISK) -> Trace:
    # Without a recording, nothing but a lost confirm makes a program wait that long.
    patience = dataclasses.replace(patience, missing=CAREFUL.missing)
    return await Application(program, target, Guide(), patience).run()


async def replay(
    program: Program, trace: Trace, target: Target, rules: list[Rule], patience: Patience = BRISK
) -> Outcome:
    guide = RecordedGuide(trace, rules)
    application = guide.application = Application(program, target, guide, patience)
    seen = application.act.observer.trace
    try:
        await application.run()
        if len(seen) < len(trace):
            seen.append({"did": "nothing more"})
    except DivergedError:
        pass
    except (BenchmarkError, OSError) as error:
        application.act.add_action("", "error", "", [])
        seen.append({"did": f"gave up: {error}"})
    difference = guide.difference(len(seen) - 1, seen[-1]) if seen else None
    rule = guide.explanation(difference) if difference else None
    return Outcome(seen, difference, guide.amending, rule)
