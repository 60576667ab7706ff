"""Prints and saves the results."""

import json
from collections.abc import Container, Sequence
from pathlib import Path

from .aims import Sample
from .model import Load, Result


def figures(result: Result) -> dict[str, float]:
    values = ((aim.name, aim.value(result.samples)) for aim in result.row.aims)
    return {name: value for name, value in values if value is not None}


def shortfalls(result: Result) -> list[str]:
    values = figures(result)
    return [f"failed ({failure})" for failure in result.failures] + [
        f"{aim.name} {number(values[aim.name])}, not {aim.bound} {aim.limit:.3g}"
        for aim in result.row.aims
        if aim.name in values and not aim.is_met(values[aim.name])
    ]


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def cost(sample: Sample | None) -> str:
    return number(sample["cpu_seconds"] / sample["operations"] * 1e6) if sample else "-"


def print_aims(loads: Sequence[Load], keys: Container[str]) -> None:
    for load in loads:
        for row in load.rows:
            if load.key(row) in keys:
                print(f"{load.key(row):32}{load.size:7}  {', '.join(map(str, row.aims))}")


def print_heading() -> None:
    print("The brokers' CPU time for each operation, in µs")
    print(f"{'time':>5} {'row':32}{'usual':>11}{'large':>11}{'RabbitMQ':>11}", flush=True)


def print_result(result: Result, seconds: float) -> None:
    runs = result.samples.runs
    costs = (cost(runs.get("usual")), cost(runs.get("large")), cost(runs.get("rabbitmq")))
    values = ", ".join(f"{name} {number(value)}" for name, value in figures(result).items())
    verdict = "FAILED" if result.failures else "MISSED" if shortfalls(result) else "ok"
    columns = "".join(f"{each:>11}" for each in costs)
    line = f"{seconds:5.0f} {result.key:32}{columns}  {verdict:6} {values}"
    print(line, *result.failures, sep="\n        ", flush=True)


def print_summary(results: Sequence[Result], *, compared: bool) -> None:
    short = [result for result in results if shortfalls(result)]
    print(f"\n{len(short)} of {len(results)} rows have failed or missed an aim")
    for result in short:
        print(f"  {result.key:32}{'; '.join(shortfalls(result))}")
    if not compared:
        print("The aims that refer to RabbitMQ were not checked, because --rabbitmq is missing.")


def save(file: Path, scale: float, results: Sequence[Result]) -> None:
    rows = {
        result.key: {
            "figures": figures(result),
            "shortfalls": shortfalls(result),
            **result.samples.runs,
        }
        for result in results
    }
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps({"scale": scale, "rows": rows}, indent=1) + "\n")
