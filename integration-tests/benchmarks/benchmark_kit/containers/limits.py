"""Control groups of version 1 or 2 below that of this process, and volumes of a fixed size."""

import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import Path

from .. import BenchmarkError
from ..volume import run
from . import MIB, Unavailable

NAME = f"sluicemq-benchmark-{os.getpid()}"
INODES = 4096
V1_MEMORY_ROOT = "/sys/fs/cgroup/memory"


def own_group(controller: str) -> Path:
    """Return the directory of this process's group in the hierarchy that has the controller."""
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    paths = {name: path for _, names, path in rows for name in names.split(",")}
    is_v1 = controller in paths
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        _, _, _, root, mount, *_, kind, _, options = line.split()
        if (kind == "cgroup" and controller in options.split(",")) if is_v1 else kind == "cgroup2":
            own = Path(paths[controller if is_v1 else ""])
            if own.is_relative_to(root):
                return mount / own.relative_to(root)
    raise Unavailable(f"no control group with the controller {controller} is mounted")


def enable(controller: str, parent: Path, stack: contextlib.ExitStack) -> None:
    """Pass a controller of version 2 on to children, which only a group without processes can."""
    control, processes = parent / "cgroup.subtree_control", parent / "cgroup.procs"
    if not control.exists() or controller in control.read_text().split():
        return
    if not (leaf := parent / NAME).exists():
        if processes.read_text().split() != [str(os.getpid())]:
            raise Unavailable(
                f"{parent} has other processes; "
                "start the benchmark with `systemd-run --scope -p Delegate=yes`"
            )
        leaf.mkdir()
        stack.callback(leaf.rmdir)
        (leaf / "cgroup.procs").write_text("0")
        stack.callback(processes.write_text, "0")
    control.write_text(f"+{controller}")
    stack.callback(control.write_text, f"-{controller}")


class Group:
    """The limits of one node. They are removed when the stack closes."""

    def __init__(
        self,
        stack: contextlib.ExitStack,
        number: int,
        parents: dict[str, Path],
        mib: int,
        is_nested: bool,
    ) -> None:
        self.paths = {name: parent / f"{NAME}-{number}" for name, parent in parents.items()}
        for path in set(self.paths.values()):
            path.mkdir()
            stack.callback(path.rmdir)
        self.memory = self.limited = self.paths["memory"]
        self.is_v2 = (self.memory / "memory.max").exists()
        self.limit_memory(mib)
        self.hiding: list[str] = []
        if is_nested:
            self.nest(stack)
        if not self.is_v2:
            (self.memory / "memory.swappiness").write_text("0")
            # Version 1 counts TCP buffers only if they have a limit. This one is never reached.
            (self.memory / "memory.kmem.tcp.limit_in_bytes").write_text(str(1 << 50))
        elif (swap := self.memory / "memory.swap.max").exists():
            swap.write_text("0")

    def nest(self, stack: contextlib.ExitStack) -> None:
        """Run the node in a child without a limit, which is all that it sees of version 1."""
        self.memory = self.limited / "node"
        for name, path in self.paths.items():
            if path == self.limited:
                self.paths[name] = self.memory
        if self.is_v2:
            # Version 2 has no figure for the limit of a hidden parent, so that stays visible.
            (self.limited / "cgroup.subtree_control").write_text("+memory")
        self.memory.mkdir()
        stack.callback(self.memory.rmdir)
        if not self.is_v2:
            script = f'mount --bind "$1" {V1_MEMORY_ROOT} && shift && exec "$@"'
            self.hiding = ["unshare", "--mount", "sh", "-c", script, "sh", str(self.memory)]
            try:
                run(*self.hiding, "true")
            except (BenchmarkError, OSError) as error:
                raise Unavailable(f"cannot hide the parent group: {error}") from error

    def limit_memory(self, mib: int) -> None:
        file = "memory.max" if self.is_v2 else "memory.limit_in_bytes"
        (self.limited / file).write_text(str(mib * MIB))
        self.limit = mib * MIB

    def prefix(self) -> list[str]:
        """Return the words that make a command run in this group."""
        script = 'echo $$ >"$1" && shift && exec "$@"'
        files = (str(path / "cgroup.procs") for path in set(self.paths.values()))
        joining = [word for file in files for word in ("sh", "-c", script, "sh", file)]
        return joining + self.hiding

    def counters(self, file: str) -> dict[str, int]:
        rows = re.findall(r"(\w+) (\d+)", (self.memory / file).read_text())
        return {name: int(value) for name, value in rows}

    def unreclaimable_bytes(self) -> int:
        stat = self.counters("memory.stat")
        if self.is_v2:
            return stat["anon"] + stat["shmem"] + stat["sock"]
        sockets = int((self.memory / "memory.kmem.tcp.usage_in_bytes").read_text())
        return stat["rss"] + stat["shmem"] + sockets

    def kills(self) -> int:
        return self.counters("memory.events" if self.is_v2 else "memory.oom_control")["oom_kill"]


@contextlib.contextmanager
def groups(count: int, mib: int, pids: int | None, is_nested: bool) -> Iterator[list[Group]]:
    with contextlib.ExitStack() as stack:
        try:
            parents = {name: own_group(name) for name in ["memory", *(["pids"] if pids else [])]}
            for controller, parent in parents.items():
                enable(controller, parent, stack)
            made = [Group(stack, number, parents, mib, is_nested) for number in range(1, count + 1)]
            if pids:
                for group in made:
                    (group.paths["pids"] / "pids.max").write_text(str(pids))
        except OSError as error:
            raise Unavailable(f"cannot create a control group: {error}") from error
        yield made


@contextlib.contextmanager
def volume(directory: Path, mib: int) -> Iterator[None]:
    """Mount an empty ext4 file system that reserves nothing for root."""
    image = directory.with_suffix(".image")
    with contextlib.ExitStack() as stack:
        stack.callback(image.unlink, missing_ok=True)
        try:
            run("truncate", f"--size={mib}M", image)
            run("mkfs.ext4", "-q", "-m0", "-b4096", f"-N{INODES}", image)
            run("mount", "-o", "loop", image, directory)
        except (BenchmarkError, OSError) as error:
            raise Unavailable(f"cannot mount a volume: {error}") from error
        stack.callback(run, "umount", directory)
        yield


@contextlib.contextmanager
def tmpfs(directory: Path, mib: int) -> Iterator[None]:
    """Mount an empty tmpfs. Its pages are charged to the group of the process that writes them."""
    try:
        run("mount", "-t", "tmpfs", "-o", f"size={mib}M", "tmpfs", directory)
    except (BenchmarkError, OSError) as error:
        raise Unavailable(f"cannot mount a tmpfs: {error}") from error
    try:
        yield
    finally:
        run("umount", directory)
