"""An ext4 file system on a model of a cloud volume. Needs root, /dev/fuse and loop devices.

The model is a FUSE file in memory behind a loop device, so the page cache, direct I/O and the file
system's own journal are real. It serves requests in order of arrival, and their latencies overlap.
It runs as a process of its own, which reads the seconds of each stall from its standard input.
"""

import contextlib
import ctypes
import errno
import mmap
import os
import select
import struct
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from . import BenchmarkError

VOLUME_BYTES = 4 << 30
OPERATION_BYTES = 256 << 10
QUEUE_DEPTH = 32
LATENCY_SECONDS = 0.001
# An idle volume saves up this much of its budget.
BURST_SECONDS = 0.02

# From linux/fuse.h, protocol 7.31.
GETATTR, SETATTR, OPEN, READ, WRITE, INIT = 3, 4, 14, 15, 16, 26
UNANSWERED = FORGET, INTERRUPT, BATCH_FORGET = 2, 36, 42
ASYNC_READ, BIG_WRITES, ASYNC_DIO, MAX_PAGES = 1, 1 << 5, 1 << 15, 1 << 22
OPEN_DIRECT_IO = 1
REQUEST, TRANSFER = struct.Struct("<4xIQ24x"), struct.Struct("<8xQI20x")
FLAGS = ASYNC_READ | BIG_WRITES | ASYNC_DIO | MAX_PAGES
LIMITS = (QUEUE_DEPTH, QUEUE_DEPTH, OPERATION_BYTES, OPERATION_BYTES // mmap.PAGESIZE)
FIXED_REPLIES = {
    INIT: struct.pack("<II4xIHHI4xH34x", 7, 31, FLAGS, *LIMITS),
    OPEN: struct.pack("<8xI4x", OPEN_DIRECT_IO),
}


class Speed(NamedTuple):
    bytes_per_second: float
    operations_per_second: float


CLOUD = Speed(125e6, 3000)


class Device:
    """Serves the requests for the FUSE file."""

    def __init__(self, fuse: int, size: int, speed: Speed) -> None:
        self.fuse, self.speed = fuse, speed
        attributes = struct.pack("<Q8xQQ44xII20x", 1 << 30, 1, size, 0o100600, 1)
        self.replies = {**FIXED_REPLIES, GETATTR: attributes, SETATTR: attributes}
        self.blocks = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE)
        self.buffer = memoryview(bytearray(2 * OPERATION_BYTES))
        self.bytes_clock = self.operations_clock = 0.0
        # The time, the request's id and the body of each reply that is not due yet.
        self.pending: deque[tuple[float, int, bytes]] = deque()

    def reply(self, request: int, body: bytes, error: int = 0) -> None:
        os.write(self.fuse, struct.pack("<IiQ", 16 + len(body), -error, request) + body)

    def schedule(self, size: int) -> float:
        now = time.monotonic()
        self.bytes_clock = max(self.bytes_clock, now - BURST_SECONDS)
        self.bytes_clock += size / self.speed.bytes_per_second
        self.operations_clock = max(self.operations_clock, now - BURST_SECONDS)
        self.operations_clock += 1 / self.speed.operations_per_second
        return max(now, self.bytes_clock, self.operations_clock) + LATENCY_SECONDS

    def take_request(self) -> None:
        os.readv(self.fuse, [self.buffer])
        opcode, request = REQUEST.unpack_from(self.buffer)
        offset, size = TRANSFER.unpack_from(self.buffer, REQUEST.size)
        if opcode == READ:
            self.pending.append((self.schedule(size), request, self.blocks[offset : offset + size]))
        elif opcode == WRITE:
            self.blocks[offset : offset + size] = self.buffer[REQUEST.size + TRANSFER.size :][:size]
            self.pending.append((self.schedule(size), request, struct.pack("<I4x", size)))
        elif opcode in self.replies:
            self.reply(request, self.replies[opcode])
        elif opcode not in UNANSWERED:
            self.reply(request, b"", errno.ENOSYS)

    def serve(self) -> None:
        """Return at the end of the standard input."""
        while True:
            while self.pending and self.pending[0][0] <= time.monotonic():
                self.reply(*self.pending.popleft()[1:])
            wait = max(0, self.pending[0][0] - time.monotonic()) if self.pending else None
            ready, _, _ = select.select([self.fuse, 0], [], [], wait)
            if 0 in ready:
                if not (seconds := sys.stdin.readline()):
                    return
                time.sleep(float(seconds))
            elif ready:
                self.take_request()


def run(*command: str | Path) -> str:
    result = subprocess.run(command, capture_output=True, text=True)
    if result.returncode:
        raise BenchmarkError(f"{command[0]} failed for a volume: {result.stderr.strip()}")
    return result.stdout.strip()


@contextlib.contextmanager
def mounted(
    directory: Path, speed: Speed, size: int = VOLUME_BYTES
) -> Iterator[Callable[[float], None]]:
    """Mount an empty volume, and return a function that begins a stall of so many seconds."""
    directory.mkdir(parents=True)
    image = directory.with_suffix(".volume")
    image.touch()
    with contextlib.ExitStack() as stack:
        with open("/dev/fuse", "r+b", buffering=0) as fuse:
            options = f"fd={fuse.fileno()},rootmode=100600,user_id=0,group_id=0,allow_other"
            if ctypes.CDLL(None).mount(b"volume", bytes(image), b"fuse", 0, options.encode()):
                raise BenchmarkError(f"failed to mount {image}; run the benchmark as root")
            stack.callback(run, "umount", "--lazy", image)
            # In a session of its own, it outlasts Ctrl-C and can serve the unmount.
            device = subprocess.Popen(
                [sys.executable, "-B", "-m", __name__, *map(str, (fuse.fileno(), size, *speed))],
                cwd=Path(__file__).parent.parent,
                stdin=subprocess.PIPE,
                text=True,
                pass_fds=[fuse.fileno()],
                start_new_session=True,
            )
        stack.enter_context(device)
        loop = run("losetup", "--find", "--show", "--direct-io=on", image)
        stack.callback(run, "losetup", "--detach", loop)
        run("mkfs.ext4", "-q", "-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1", loop)
        run("mount", "-o", "noinit_itable", loop, directory)
        stack.callback(run, "umount", directory)
        yield lambda seconds: print(seconds, file=device.stdin, flush=True)


if __name__ == "__main__":
    Device(int(sys.argv[1]), int(sys.argv[2]), Speed(*map(float, sys.argv[3:]))).serve()
