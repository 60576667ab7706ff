"""Runs many programs side by side, repeats those that differ, and shrinks those that fail."""

import asyncio
import sys

import report
import search
from comparison import BRISK, CAREFUL, Outcome, record, replay
from observer import Patience, Target
from recordings import Case
from rules import Rule
from topology import Program

REPETITIONS = 2


class Trials:
    def __init__(
        self,
        rabbitmq: Target | None,
        targets: list[Target],
        rules: list[Rule],
        summary: report.Summary,
    ) -> None:
        self.rabbitmq, self.summary = rabbitmq, summary
        self.targets, self.rules = targets, rules
        if rabbitmq and not targets:
            self.targets, self.rules = [rabbitmq], [rule for rule in rules if rule.is_race]
        # For each kind of failure, its shortest program.
        self._failures: dict[str, tuple[Case, Target]] = {}

    async def run(self, cases: list[Case], jobs: int) -> None:
        waiting = iter(cases)

        async def work() -> None:
            for case in waiting:
                await self._try(case)
                sys.stdout.flush()

        await asyncio.gather(*(work() for _ in range(jobs)))

    async def _try(self, case: Case) -> None:
        if self.rabbitmq:
            case.trace = await record(case.program, self.rabbitmq)
        for target in self.targets:
            outcome = first = await self._replay(case, target, BRISK)
            for _ in range(REPETITIONS):
                # On a busy machine, a run can go on or give up too early, or meet an election.
                if not outcome.has_failed:
                    break
                await target.probe()
                if self.rabbitmq:
                    case.trace = await record(case.program, self.rabbitmq, CAREFUL)
                outcome = await self._replay(case, target, CAREFUL)
            self.summary.add(case.name, target.name, outcome, len(case.trace or []))
            if outcome.difference and outcome.has_failed:
                report.print_difference(f"FAILED {case.name} on {target.name}", outcome)
                known = self._failures.get(kind := outcome.difference.kind())
                if not known or len(case.program) < len(known[0].program):
                    self._failures[kind] = case, target
                if target is self.rabbitmq:
                    case.trace = None
            elif first.has_failed:
                report.print_difference(f"NOT REPEATED {case.name} on {target.name}", first)
                self.summary.unrepeated.append(f"{case.name} on {target.name}")

    async def _replay(self, case: Case, target: Target, patience: Patience) -> Outcome:
        return await replay(case.program, case.trace or [], target, self.rules, patience)

    async def shrink_failures(self, seconds: float) -> None:
        for kind, (case, target) in self._failures.items():
            await self._shrink(kind, case, target, seconds)

    async def _shrink(self, kind: str, case: Case, target: Target, seconds: float) -> None:
        loop = asyncio.get_running_loop()

        async def outcome_of(program: Program, patience: Patience) -> Outcome:
            assert self.rabbitmq
            trace = await record(program, self.rabbitmq, patience)
            return await replay(program, trace, target, self.rules, patience)

        def fails(program: Program) -> bool:
            outcome = asyncio.run_coroutine_threadsafe(outcome_of(program, BRISK), loop).result()
            return bool(
                outcome.has_failed and outcome.difference and outcome.difference.kind() == kind
            )

        program = await asyncio.to_thread(search.shrink, int(case.name), fails, seconds)
        report.print_difference(
            f"SHRUNK {case.name} on {target.name}", await outcome_of(program, CAREFUL)
        )
        report.print_program(program)
