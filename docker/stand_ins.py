"""Makes root file systems that stand in for the Dockerfile's RUST_IMAGE and BASE_IMAGE.

They come from Debian packages and the local Rust toolchain, so that the image can be built without
an image registry. Each has no more tools or libraries than the image that it replaces: a build that
needs more must fail here too. A container engine that can read the Dockerfile comes from there too.
"""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

# What Debian's slim images keep dpkg from installing.
SLIM_RULES = [
    "path-exclude=/usr/share/doc/*",
    "path-include=/usr/share/doc/*/copyright",
    "path-exclude=/usr/share/info/*",
    "path-exclude=/usr/share/lintian/*",
    "path-exclude=/usr/share/locale/*",
    "path-exclude=/usr/share/man/*",
]
# Debian's images keep no caches of apt.
APT_OPTIONS = [
    'Acquire::Languages "none"',
    'Dir::Cache::pkgcache ""',
    'Dir::Cache::srcpkgcache ""',
    'DPkg::Post-Invoke { "rm -f /var/cache/apt/archives/*.deb"; }',
]
# rust:slim is Debian's essential packages and the last three. Selecting usr-is-merged, where the
# release has it, keeps apt from choosing usrmerge, which brings all of Perl.
RUST_PACKAGES = [
    "?essential",
    "?exact-name(usr-is-merged)",
    "ca-certificates",
    "gcc",
    "libc6-dev",
]
# Build scripts often look for these, and rust:slim has none of them.
ABSENT_TOOLS = ["clang", "cmake", "g++", "git", "make", "pkg-config", "python3"]
MIRROR = "http://deb.debian.org/debian"
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
CARGO_HOME = "usr/local/cargo"
PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class UnavailableError(Exception):
    """This machine cannot provide the packages or tools for a stand-in."""


def make_base(archive: Path, suite: str) -> list[str]:
    """Writes a tar archive like debian:SUITE-slim. Returns the image's environment."""
    if not shutil.which("mmdebstrap"):
        raise UnavailableError("mmdebstrap is not installed")
    options = [f"--dpkgopt={rule}" for rule in [*SLIM_RULES, "force-unsafe-io"]]
    options += [f"--aptopt={option}" for option in APT_OPTIONS]
    try:
        _output(archive.parent, "mmdebstrap", "--variant=minbase", *options, suite, str(archive))
    except RuntimeError as error:
        if os.geteuid() == 0:
            raise
        raise UnavailableError("mmdebstrap needs root or user namespaces") from error
    return [PATH]


def make_rust(root: Path, workspace: Path) -> list[str]:
    """Fills a new directory like rust:slim, plus the crates that the workspace depends on.

    Cargo is configured to work offline there. Returns the image's environment.
    """
    if not shutil.which("cargo"):
        raise UnavailableError("cargo is not installed")
    with tempfile.TemporaryDirectory(dir=root.parent) as directory:
        archives = Path(directory)
        (archives / "partial").mkdir()
        # With an empty status file apt downloads every dependency, installed here or not.
        _apt_get(
            archives,
            "install",
            "--yes",
            "--download-only",
            "--no-install-recommends",
            "--option=Dir::State::status=/dev/null",
            f"--option=Dir::Cache::archives={archives}",
            "--option=Debug::NoLocking=true",
            *RUST_PACKAGES,
        )
        _unpack(archives, root)
    # The packages' installation scripts, which are not run, would create this link and this bundle.
    (root / "usr" / "bin" / "cc").symlink_to("gcc")
    authorities = sorted((root / "usr/share/ca-certificates/mozilla").glob("*.crt"))
    bundle = root / "etc/ssl/certs/ca-certificates.crt"
    bundle.parent.mkdir(parents=True, exist_ok=True)
    bundle.write_bytes(b"".join(file.read_bytes() for file in authorities))
    _copy_toolchain(root / "usr" / "local", workspace)
    _copy_crates(root / CARGO_HOME, workspace)
    extra = [tool for tool in ABSENT_TOOLS if os.path.lexists(root / "usr" / "bin" / tool)]
    if extra:
        raise RuntimeError(f"the stand-in has {extra}, which rust:slim lacks; check RUST_PACKAGES")
    return [PATH, f"CARGO_HOME=/{CARGO_HOME}"]


def make_engine(root: Path, suite: str) -> list[Path]:
    """Unpacks the container engine of a Debian release into a new directory, without installing it.

    Returns the directories of its programs. They use this machine's libraries and runc.
    """
    with tempfile.TemporaryDirectory(dir=root.parent) as name:
        directory = Path(name)
        (directory / "lists" / "partial").mkdir(parents=True)
        sources = directory / "sources.list"
        sources.write_text(f"deb [signed-by={KEYRING}] {MIRROR} {suite} main\n")
        options = [
            f"--option=Dir::Etc::sourcelist={sources}",
            "--option=Dir::Etc::sourceparts=-",
            f"--option=Dir::State::lists={directory / 'lists'}",
            "--option=Dir::State::status=/dev/null",
            f"--option=Dir::Cache={directory}",
            "--option=Acquire::Languages=none",
        ]
        _apt_get(directory, *options, "update")
        _apt_get(directory, *options, "download", "docker.io", "containerd")
        _unpack(directory, root)
    return [root / "usr" / "sbin", root / "usr" / "bin"]


def _copy_toolchain(prefix: Path, workspace: Path) -> None:
    sysroot = Path(_output(workspace, "rustc", "--print", "sysroot"))
    host = _output(workspace, "rustc", "--print", "host-tuple")
    shutil.copytree(sysroot / "lib" / "rustlib" / host, prefix / "lib" / "rustlib" / host)
    (prefix / "bin").mkdir(exist_ok=True)
    for pattern in ["bin/cargo", "bin/rustc", "lib/librustc_driver*", "lib/libLLVM*"]:
        for file in sysroot.glob(pattern):
            shutil.copy(file, prefix / file.relative_to(sysroot))


def _copy_crates(cargo_home: Path, workspace: Path) -> None:
    _output(workspace, "cargo", "fetch", "--locked")
    local_home = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))
    for name in ["cache", "index"]:
        shutil.copytree(local_home / "registry" / name, cargo_home / "registry" / name)
    (cargo_home / "config.toml").write_text("[net]\noffline = true\n")


def _apt_get(directory: Path, *arguments: str) -> None:
    if not shutil.which("apt-get"):
        raise UnavailableError("apt-get is not installed")
    try:
        _output(directory, "apt-get", "-qq", *arguments)
    except RuntimeError as error:
        raise UnavailableError(" ".join(str(error).split())) from error


def _unpack(archives: Path, root: Path) -> None:
    for archive in sorted(archives.glob("*.deb")):
        _output(archives, "dpkg-deb", "--extract", str(archive), str(root))


def _output(directory: Path, *command: str) -> str:
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise RuntimeError(f"`{' '.join(command)}` failed: {result.stderr.strip()}")
    return result.stdout.strip()
