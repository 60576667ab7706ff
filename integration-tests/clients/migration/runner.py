"""Runs tests one after another, and prints their results."""

import traceback
from collections.abc import Callable, Iterable


def run_tests(tests: Iterable[tuple[str, Callable[[], None]]]) -> int:
    """Takes the tests with their names, and returns the exit code."""
    passed, failed = 0, 0
    for name, test in tests:
        try:
            test()
        except Exception:
            failed += 1
            print(f"FAILED: {name}\n{traceback.format_exc()}", flush=True)
        else:
            passed += 1
            print(f"ok: {name}", flush=True)
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0
