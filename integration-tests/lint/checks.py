"""One function per linter. Each takes paths relative to the root and returns whether they pass."""

import json
import re
import subprocess
import tempfile
from pathlib import Path

import installers
from discovery import EXTENSIONS, HERE, ROOT, Language, exempt_files

BROWSER_DIRECTORY = Path("crates/management/ui")
ESLINT_CONFIG = HERE / "eslint.config.mjs"


def _passes(*command: str | Path) -> bool:
    return subprocess.run(command, cwd=ROOT).returncode == 0


def _ruff(*arguments: str | Path) -> bool:
    ruff = installers.python_tool("ruff")
    return _passes(ruff, "--config", HERE / "ruff.toml", *arguments, "--quiet", "--no-cache")


def ruff_check(files: list[Path]) -> bool:
    return _ruff("check", *files)


def ruff_format(files: list[Path]) -> bool:
    return _ruff("format", "--diff", *files)


def ruff_fix(files: list[Path]) -> None:
    """Applies ruff's safe fixes and its formatting. The checks report what remains."""
    _ruff("check", "--fix-only", *files)
    _ruff("format", *files)


def mypy(files: list[Path]) -> bool:
    """Checks one directory at a time, because scripts in different ones may share a name."""
    command: list[str | Path] = [installers.python_tool("mypy"), "--no-error-summary"]
    command += ["--config-file", HERE / "mypy.ini", "--cache-dir", installers.TOOLS / "mypy-cache"]
    results = [
        _passes(*command, *(file for file in files if file.parent == directory))
        for directory in sorted({file.parent for file in files})
    ]
    return all(results)


def shellcheck(files: list[Path]) -> bool:
    options = ["--norc", "--external-sources", "--source-path=SCRIPTDIR"]
    return _passes(installers.shellcheck(), *options, *files)


def eslint(files: list[Path]) -> bool:
    options = [f"--config={ESLINT_CONFIG}", "--max-warnings=0"]
    return _passes(installers.node_tool("eslint"), *options, *files)


def tsc(files: list[Path]) -> bool:
    """Checks browser and Node.js files as separate projects, each with its own globals."""
    unnamed = [file for file in files if file.suffix not in EXTENSIONS[Language.JAVASCRIPT]]
    for file in unnamed:
        print(f"{file}: tsc cannot check a file without an extension; add .mjs or .cjs to its name")
    browser = [f for f in files if f not in unnamed and f.is_relative_to(BROWSER_DIRECTORY)]
    node = [f for f in files if f not in unnamed and f not in browser]
    return all([not unnamed, _tsc_project("browser", browser), _tsc_project("node", node)])


def _tsc_project(environment: str, files: list[Path]) -> bool:
    if not files:
        return True
    project = {
        "extends": str(HERE / f"tsconfig.{environment}.json"),
        "compilerOptions": {"typeRoots": [str(installers.NODE_MODULES / "@types")]},
        "files": [str(ROOT / file) for file in files],
    }
    with tempfile.TemporaryDirectory() as scratch:
        (Path(scratch) / "tsconfig.json").write_text(json.dumps(project))
        command = [str(installers.node_tool("tsc")), "--project", scratch, "--pretty", "false"]
        result = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True)
    # tsc also reports on imported files, which may be exempt. A diagnostic begins with
    # "path(line,column)" and continues on indented lines.
    diagnostics = re.findall(r"^\S.*(?:\n .*)*", result.stdout, re.MULTILINE)
    exempt = tuple(f"{path}(" for path in exempt_files())
    errors = [diagnostic for diagnostic in diagnostics if not diagnostic.startswith(exempt)]
    for error in errors:
        print(error)
    return result.returncode == 0 or (bool(diagnostics) and not errors)
