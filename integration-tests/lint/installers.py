"""Installs the pinned linters below integration-tests/.tools/lint. Nothing here needs root."""

import contextlib
import fcntl
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
TOOLS = HERE.parent / ".tools" / "lint"
NODE_MODULES = TOOLS / "node" / "node_modules"
# Debian 12 and conda-forge both have this version, so either source gives the same findings.
SHELLCHECK_VERSION = "0.9.0"


class Unavailable(Exception):
    """This machine has no way to get a tool. Its check is skipped."""


@contextlib.contextmanager
def _locked() -> Iterator[None]:
    """Keeps concurrent runs from installing into the same directory."""
    TOOLS.mkdir(parents=True, exist_ok=True)
    with (TOOLS / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _install(manifest: Path, directory: Path, commands: list[list[str]]) -> None:
    """Runs the commands in a fresh directory, unless that has been done for this manifest."""
    stamp = directory / "installed"
    with _locked():
        if stamp.exists() and stamp.read_bytes() == manifest.read_bytes():
            return
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        shutil.copy(manifest, directory)
        for command in commands:
            subprocess.run(command, cwd=directory, check=True)
        shutil.copy(manifest, stamp)


def python_tool(name: str) -> Path:
    """Returns the path of a program from requirements.txt."""
    venv = TOOLS / "python"
    pip = [str(venv / "bin" / "pip"), "install", "--quiet", "--disable-pip-version-check"]
    commands = [[sys.executable, "-m", "venv", "."], [*pip, "-r", "requirements.txt"]]
    _install(HERE / "requirements.txt", venv, commands)
    return venv / "bin" / name


def node_tool(name: str) -> Path:
    """Returns the path of a program from package.json."""
    if not (shutil.which("node") and shutil.which("npm")):
        raise Unavailable("node and npm are not installed")
    npm = "npm install --loglevel=error --no-audit --no-fund --no-package-lock --ignore-scripts"
    _install(HERE / "package.json", NODE_MODULES.parent, [npm.split()])
    return NODE_MODULES / ".bin" / name


def _succeeds(*command: str | Path, cwd: str | None = None) -> bool:
    try:
        return subprocess.run(command, cwd=cwd, capture_output=True).returncode == 0
    except OSError:
        return False


def _shellcheck_from_debian(prefix: Path) -> None:
    with tempfile.TemporaryDirectory() as scratch:
        download = _succeeds(
            "apt-get", "download", f"shellcheck={SHELLCHECK_VERSION}-*", cwd=scratch
        )
        if download and _succeeds("dpkg-deb", "-x", *Path(scratch).glob("*.deb"), scratch):
            shutil.move(Path(scratch) / "usr", prefix)


def _shellcheck_from_conda_forge(prefix: Path) -> None:
    options = ["--yes", "--override-channels", "--channel=conda-forge", f"--prefix={prefix}"]
    cache = f"--root-prefix={TOOLS / 'micromamba'}"
    _succeeds("micromamba", "create", *options, cache, f"shellcheck={SHELLCHECK_VERSION}")


def shellcheck() -> Path:
    """Returns the pinned shellcheck or, if that cannot be installed, the one on PATH."""
    prefix = TOOLS / f"shellcheck-{SHELLCHECK_VERSION}"
    program = prefix / "bin" / "shellcheck"
    with _locked():
        if _succeeds(program, "--version"):
            return program
        for install in (_shellcheck_from_debian, _shellcheck_from_conda_forge):
            shutil.rmtree(prefix, ignore_errors=True)
            install(prefix)
            if _succeeds(program, "--version"):
                return program
    if found := shutil.which("shellcheck"):
        return Path(found)
    raise Unavailable(f"not on PATH, and neither apt-get nor micromamba has {SHELLCHECK_VERSION}")
