"""The processor architectures of a release, and the tools for one that is not this machine's."""

import platform
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Architecture:
    """An architecture, by the names that Rust and the kernel, and Debian use for it."""

    name: str
    debian_name: str | None = None

    @property
    def is_foreign(self) -> bool:
        return self.name != platform.machine()

    @property
    def rust_target(self) -> str:
        return f"{self.name}-unknown-linux-gnu"

    @property
    def libraries(self) -> Path:
        """Where Debian's cross compiler keeps the C library."""
        return Path(f"/usr/{self.name}-linux-gnu")

    def tool(self, name: str) -> str:
        """Returns the name of a compiler or of one of the binutils."""
        return f"{self.name}-linux-gnu-{name}" if self.is_foreign else name

    def emulator(self) -> list[str]:
        """Returns the words to put before a program to run it on this machine."""
        return [f"qemu-{self.name}", "-L", str(self.libraries)] if self.is_foreign else []


# The keys are the field e_machine of the ELF header.
RELEASED = {62: Architecture("x86_64", "amd64"), 183: Architecture("aarch64", "arm64")}
BY_NAME = {architecture.name: architecture for architecture in RELEASED.values()}
NATIVE = BY_NAME.get(platform.machine(), Architecture(platform.machine()))


def architecture_of(program: Path) -> Architecture:
    """Returns what a program was compiled for. One that is unknown is taken to be native."""
    with program.open("rb") as file:
        header = file.read(20)
    machine = int.from_bytes(header[18:], "little") if header.startswith(b"\x7fELF") else 0
    return RELEASED.get(machine, NATIVE)
