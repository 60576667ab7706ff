#!/usr/bin/env python3
"""What this machine asks without any broker. Prints three lines and asserts nothing:

  latency-5k        one process sends 1 KiB 5,000 times a second, another writes what has come, syncs it and sends it back
  confirm-window-1  one write and sync after the other
  fanout-10         the processor time of nothing but sending deliveries of 1 KiB, in large writes

    integration-tests/floor.py [FOLDER]      on the disk of this folder
"""

import contextlib
import mmap
import os
import select
import socket
import statistics
import sys
import tempfile
import time

RATE, SECONDS, MESSAGE_BYTES, BLOCK_BYTES = 5000, 3, 1024, 4096
MESSAGES = RATE * SECONDS
# With its frames; and so many of them fill the 128 KiB that a broker writes at a time.
DELIVERY_BYTES, DELIVERIES_A_WRITE, WRITES = 1110, 118, 20000


class Journal:
    """Writes as the broker's does: whole blocks, past the cache, over what the file has already."""

    def __init__(self, path):
        self.file = os.open(path, os.O_WRONLY | os.O_DIRECT)
        self.memory, self.offset = memoryview(mmap.mmap(-1, 1 << 20)), 0

    def store(self, count):
        """Makes so many bytes of its memory durable; answers the seconds that it took."""
        began = time.monotonic()
        os.pwrite(self.file, self.memory[: count + -count % BLOCK_BYTES], self.offset - self.offset % BLOCK_BYTES)
        os.fdatasync(self.file)
        self.offset += count
        return time.monotonic() - began


def store_and_answer(link, journal):
    while count := link.recv_into(journal.memory):
        journal.store(count)
        link.sendall(journal.memory[:count])


def discard(link):
    memory = bytearray(1 << 18)
    while link.recv_into(memory):
        pass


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


def sending_seconds(link):
    """Of processor time, for one delivery."""
    deliveries, began = b"d" * DELIVERY_BYTES * DELIVERIES_A_WRITE, time.process_time()
    for _ in range(WRITES):
        link.sendall(deliveries)
    return (time.process_time() - began) / WRITES / DELIVERIES_A_WRITE


@contextlib.contextmanager
def linked_to(serve):
    """A connection whose other end is served by a process of its own."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        near = socket.create_connection(listener.getsockname())
        far, _ = listener.accept()
    for link in near, far:
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if os.fork() == 0:
        near.close()
        serve(far)
        os._exit(0)
    with near, far:
        yield near
    os.wait()


def main():
    with tempfile.NamedTemporaryFile(dir=(sys.argv + ["."])[1], buffering=0) as file:
        file.write(bytes(MESSAGES * MESSAGE_BYTES))
        os.fsync(file.fileno())
        with linked_to(lambda link: store_and_answer(link, Journal(file.name))) as link:
            times = latencies(link)
        parts = (f"p{part} {times[int(MESSAGES * part / 100)] * 1000:.2f} ms" for part in (50, 99, 99.9))
        print("latency-5k:", ", ".join(parts))
        journal = Journal(file.name)
        sync = statistics.median(journal.store(MESSAGE_BYTES) for _ in range(RATE))
        print(f"confirm-window-1: a write and its sync take {sync * 1e6:.0f} µs at the median")
    with linked_to(discard) as link:
        print(f"fanout-10: to send a delivery takes {sending_seconds(link) * 1e6:.2f} µs of CPU")


if __name__ == "__main__":
    main()
