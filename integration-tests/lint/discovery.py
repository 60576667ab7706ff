"""Finds the repository's scripts and classifies them by language and as test or source."""

import enum
import fnmatch
import os
import re
import subprocess
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
EXEMPT_LIST = HERE / "exempt.txt"
PROGRAMS = [Path("integration-tests", name) for name in ("benchmarks", "comparison", "generated")]


class Language(enum.Enum):
    PYTHON = enum.auto()
    SHELL = enum.auto()
    JAVASCRIPT = enum.auto()


EXTENSIONS = {
    Language.PYTHON: {".py", ".pyi"},
    Language.SHELL: {".sh", ".bash"},
    Language.JAVASCRIPT: {".js", ".mjs", ".cjs"},
}
INTERPRETERS = {
    Language.PYTHON: rb"python[\d.]*",
    Language.SHELL: rb"(ba|da|k)?sh",
    Language.JAVASCRIPT: rb"node(js)?",
}
TEST_NAMES = ("test", "test[-_.]*", "*[-_.]test", "*[-_.]test.*")


def repository_files() -> list[Path]:
    """Returns the files that git tracks or would track, relative to the root."""
    listing = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    if (ROOT / ".git").exists():
        output = subprocess.check_output(["git", *listing], cwd=ROOT)
    else:
        # An empty repository elsewhere lets git apply the ignore files of an exported tree.
        with tempfile.TemporaryDirectory() as empty:
            subprocess.run(["git", "init", "--quiet", "--bare", empty], check=True)
            git = ["git", f"--git-dir={empty}", f"--work-tree={ROOT}"]
            output = subprocess.check_output([*git, *listing], cwd=ROOT)
    paths = {Path(os.fsdecode(name)) for name in output.split(b"\0") if name}
    return sorted(p for p in paths if (ROOT / p).is_file() and not (ROOT / p).is_symlink())


def language_of(path: Path) -> Language | None:
    """Returns the language by extension or else by shebang line, or None for other files."""
    for language, extensions in EXTENSIONS.items():
        if path.suffix in extensions:
            return language
    with (ROOT / path).open("rb") as file:
        first_line = file.readline(256)
    for language, interpreter in INTERPRETERS.items():
        if re.match(rb"#!\s*/(.*[/ ])?" + interpreter + rb"(\s|$)", first_line):
            return language
    return None


def is_test(path: Path) -> bool:
    """Applies the rule that `run --help` states."""
    if (ROOT / path).is_relative_to(HERE) or any(map(path.is_relative_to, PROGRAMS)):
        return False
    in_test_directory = path.parts[0] == "integration-tests" or "tests" in path.parent.parts
    return in_test_directory or any(fnmatch.fnmatchcase(path.name, name) for name in TEST_NAMES)


def exempt_files() -> set[Path]:
    """Returns the entries of the exemption list."""
    lines = (line.strip() for line in EXEMPT_LIST.read_text().splitlines())
    return {Path(line) for line in lines if line and not line.startswith("#")}
