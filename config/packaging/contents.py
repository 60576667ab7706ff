"""The files that the tarball and the Debian package have in common."""

import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from architectures import Architecture, architecture_of

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
PROGRAMS = ("sluicemq", "sluicectl")
COMPLETIONS = {
    "bash": "share/bash-completion/completions/{}",
    "zsh": "share/zsh/site-functions/_{}",
    "fish": "share/fish/vendor_completions.d/{}.fish",
}
UNIT = "lib/systemd/system/sluicemq.service"


class PackagingError(Exception):
    """The inputs cannot be packaged. The message is for the user."""


@dataclass(frozen=True)
class Contents:
    """A directory with bin/, lib/ and share/, and the release that it holds."""

    prefix: Path
    version: str
    architecture: Architecture
    timestamp: int


def write(path: Path, data: bytes, mode: int = 0o644) -> None:
    """Writes a file and its parent directories. The mode does not depend on the checkout's."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
    path.chmod(mode)


def write_configuration(root: Path) -> None:
    """Writes etc/sluicemq below the root.

    config/broker.yaml is only shipped as an example. As the live configuration it would pin every
    default at its current value and put the data in the working directory.
    """
    write(root / "etc/sluicemq/broker.yaml", (HERE / "broker.yaml").read_bytes())
    (root / "etc/sluicemq/conf.d").mkdir()


def stage(binaries: dict[str, Path], prefix: Path, timestamp: int) -> Contents:
    """Fills the prefix. Completions, man pages and the version come from running the binaries."""
    architecture = architecture_of(binaries["sluicemq"])
    strip, emulator = architecture.tool("strip"), architecture.emulator()
    if not shutil.which(strip):
        raise PackagingError(f"{strip} is not installed; install binutils for {architecture.name}")
    if emulator and not shutil.which(emulator[0]):
        raise PackagingError(f"{emulator[0]} is not installed; install qemu-user")
    manual = prefix / "share/man/man1"
    manual.mkdir(parents=True)
    versions = {}
    for name in PROGRAMS:
        program = prefix / "bin" / name
        write(program, binaries[name].read_bytes(), 0o755)
        subprocess.run([strip, program], check=True)
        run = [*emulator, str(program)]
        # The line is `NAME VERSION` or `NAME VERSION (COMMIT)`.
        versions[name] = subprocess.check_output([*run, "--version"], text=True).split()[1]
        for shell, path in COMPLETIONS.items():
            script = subprocess.check_output([*run, "completions", shell])
            write(prefix / path.format(name), script)
        subprocess.run([*run, "man-pages", manual], check=True, stdout=subprocess.DEVNULL)
    if len(set(versions.values())) != 1:
        raise PackagingError(f"the binaries differ in version: {versions}; build them together")

    write(prefix / UNIT, (ROOT / "config/systemd/sluicemq.service").read_bytes())
    for example in ("broker.yaml", "policies.yaml"):
        data = (ROOT / "config" / example).read_bytes()
        write(prefix / "share/doc/sluicemq/examples" / example, data)
    for schema in sorted((ROOT / "config/schemas").glob("*.json")):
        write(prefix / "share/sluicemq/schemas" / schema.name, schema.read_bytes())
    licence = (ROOT / "crates/management/ui/vendor/uplot/LICENSE").read_bytes()
    write(prefix / "share/doc/sluicemq/LICENSE.uplot", licence)
    target = [architecture.rust_target] if architecture.is_foreign else []
    notices = subprocess.check_output([HERE / "notices", *target])
    write(prefix / "share/doc/sluicemq/THIRD-PARTY-NOTICES", notices)
    return Contents(prefix, versions["sluicemq"], architecture, timestamp)
