"""Follows a page of docs/recipes from top to bottom, as its reader would.

| Block                           | Meaning                                                     |
|---------------------------------|-------------------------------------------------------------|
| Any that begins with `# A.EXT`  | A file to save; in JavaScript, it begins with `// A.EXT`    |
| `sh`                            | Commands, which must all succeed                            |
| `text`, after commands          | Their output, in which `...` matches anything               |
| `diff`                          | An edit of a file                                           |
"""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import tempfile
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from broker import BINARIES, ENVIRONMENT, TIMEOUT_S, wait_until
from pages import fenced_blocks

FILE_NAME = re.compile(r"(?:#|//) ([\w-]+\.\w+)\n")
GIT_ENVIRONMENT = {
    "GIT_CONFIG_GLOBAL": os.devnull,
    "GIT_CONFIG_NOSYSTEM": "1",
    "GIT_AUTHOR_NAME": "test",
    "GIT_COMMITTER_NAME": "test",
    "EMAIL": "test@example.com",
}


def matches(expected: str, output: str) -> bool:
    """Returns whether the output is the expected text. A line of `...` also matches no line."""
    pattern = ".*".join(map(re.escape, re.split(r"(?m)^\.\.\.\n|\.\.\.", expected)))
    return re.fullmatch(pattern, output, re.DOTALL) is not None


@dataclass
class Terminal:
    """Commands that are running, and the file that receives their output and errors."""

    process: subprocess.Popen[bytes]
    log: Path

    def output(self) -> str:
        return self.log.read_text()

    def wait_for(self, text: str) -> None:
        """Waits until the output contains the text."""
        self.wait_for_all(f"...{text}...")

    def wait_for_all(self, expected: str) -> None:
        """Waits until the whole output matches. Fails at once if the commands end without that."""
        wait_until(
            f"the output is {expected!r}",
            lambda: self.process.poll() is not None or matches(expected, self.output()),
        )
        assert matches(expected, self.output()), f"the output is not {expected!r}"


class Recipe:
    """Saves a page's files in a directory, and runs its other blocks one at a time.

    `blocks` holds those that have not been run yet.
    """

    def __init__(self, page: Path, directory: Path, python: Path) -> None:
        self.directory = directory
        self.blocks: deque[tuple[str, str]] = deque()
        for language, text in fenced_blocks(page):
            if name := FILE_NAME.match(text):
                (directory / name[1]).write_text(text)
            else:
                self.blocks.append((language, text))

        # A link would not do: Python finds its virtual environment by the path that started it.
        launcher = directory / "bin/python3"
        launcher.parent.mkdir()
        launcher.write_text(f'#!/bin/sh\nexec {shlex.quote(str(python))} "$@"\n')
        launcher.chmod(0o755)
        self.environment = {k: v for k, v in ENVIRONMENT.items() if not k.startswith("GIT_")}
        self.environment |= GIT_ENVIRONMENT | {
            "PATH": os.pathsep.join([str(launcher.parent), str(BINARIES), ENVIRONMENT["PATH"]]),
            "XDG_CONFIG_HOME": str(directory),
            # The recipes' README mentions this warning of pika, and their outputs leave it out.
            "PYTHONWARNINGS": "ignore:BlockingConnection is deprecated:DeprecationWarning",
        }

    def run(self, keyword: str) -> str:
        """Runs the next commands, which must contain the keyword, and returns their output."""
        return self.shell(*self._next_commands(keyword))

    @contextlib.contextmanager
    def start(self, keyword: str) -> Iterator[Terminal]:
        """Leaves the next commands running. At the end, waits for their output and kills them."""
        commands, expected = self._next_commands(keyword)
        with self._terminal(commands) as terminal:
            yield terminal
            terminal.wait_for_all(expected)

    def edit(self, name: str) -> None:
        """Applies the next block, a diff, to the file."""
        language, diff = self.blocks.popleft()
        assert language == "diff", f"expected a diff, found:\n{diff}"
        lines = diff.splitlines(keepends=True)
        old = "".join(line[1:] for line in lines if line[0] != "+")
        new = "".join(line[1:] for line in lines if line[0] != "-")
        file = self.directory / name
        assert file.read_text().count(old) == 1, f"this diff does not apply to {name}:\n{diff}"
        file.write_text(file.read_text().replace(old, new))

    def shell(self, commands: str, expected: str = "...") -> str:
        """Runs commands to their end, and returns their output."""
        with self._terminal(commands) as terminal:
            assert terminal.process.wait(TIMEOUT_S) == 0, "a command failed"
            terminal.wait_for_all(expected)
            return terminal.output()

    def _next_commands(self, keyword: str) -> tuple[str, str]:
        language, commands = self.blocks.popleft()
        assert language == "sh" and keyword in commands, f"expected {keyword}, found:\n{commands}"
        shows_output = self.blocks and self.blocks[0][0] == "text"
        return commands, self.blocks.popleft()[1] if shows_output else "..."

    @contextlib.contextmanager
    def _terminal(self, commands: str) -> Iterator[Terminal]:
        with (
            tempfile.NamedTemporaryFile() as log,
            subprocess.Popen(
                ["sh", "-ec", commands],
                cwd=self.directory,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            ) as process,
        ):
            terminal = Terminal(process, Path(log.name))
            try:
                yield terminal
            except Exception as error:
                error.add_note(f"The commands\n{commands}printed:\n{terminal.output()}")
                raise
            finally:
                # Commands in the background can outlive a shell that has failed.
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
