#!/usr/bin/env python3
"""The latency that this machine gives `latency-5k` without any broker: one process sends 1 KiB 5,000 times a second,
another writes what has come, syncs it and sends it back. Prints percentiles and asserts nothing.

    integration-tests/floor.py [FOLDER]      on the disk of this folder
"""

import mmap
import os
import select
import socket
import sys
import tempfile
import time

RATE, SECONDS, MESSAGE_BYTES, BLOCK_BYTES = 5000, 3, 1024, 4096
MESSAGES = RATE * SECONDS


def store(link, path):
    """As the journal does: whole blocks, past the cache, over what the file has already."""
    file = os.open(path, os.O_WRONLY | os.O_DIRECT)
    memory, offset = memoryview(mmap.mmap(-1, 1 << 20)), 0
    while count := link.recv_into(memory):
        os.pwrite(file, memory[: count + -count % BLOCK_BYTES], offset - offset % BLOCK_BYTES)
        os.fdatasync(file)
        link.sendall(memory[:count])
        offset += count


def latencies(link):
    """Each counts from when its message was due."""
    began, sent, back_bytes, times = time.monotonic(), 0, 0, []
    while len(times) < MESSAGES:
        wait = max(began + sent / RATE - time.monotonic(), 0) if sent < MESSAGES else None
        if select.select([link], [], [], wait)[0]:
            back_bytes += len(link.recv(1 << 16))
            now = time.monotonic() - began
            times += [now - number / RATE for number in range(len(times), back_bytes // MESSAGE_BYTES)]
        else:
            link.sendall(bytes(MESSAGE_BYTES))
            sent += 1
    return sorted(times)


def main():
    listener = socket.create_server(("127.0.0.1", 0))
    near = socket.create_connection(listener.getsockname())
    far, _ = listener.accept()
    for link in near, far:
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with tempfile.NamedTemporaryFile(dir=(sys.argv + ["."])[1], buffering=0) as file:
        file.write(bytes(MESSAGES * MESSAGE_BYTES))
        os.fsync(file.fileno())
        if os.fork() == 0:
            near.close()
            store(far, file.name)
            os._exit(0)
        times = latencies(near)
    print(", ".join(f"p{part} {times[int(MESSAGES * part / 100)] * 1000:.2f} ms" for part in (50, 99, 99.9)))


if __name__ == "__main__":
    main()
