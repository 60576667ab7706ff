"""A TCP proxy on loopback that delays both directions.

It uses threads, because the timers of asyncio round up to milliseconds.
"""

import contextlib
import queue
import socket
import threading
import time
from collections.abc import Callable, Iterator

READ_BYTES = 1 << 20

OnRead = Callable[[int], None]


def in_background(work: Callable[[], None]) -> None:
    def run() -> None:
        # The nodes are killed at the end of a round.
        with contextlib.suppress(OSError):
            work()

    threading.Thread(target=run, daemon=True).start()


def forward(source: socket.socket, target: socket.socket, seconds: float, on_read: OnRead) -> None:
    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    in_transit: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

    def read() -> None:
        try:
            while data := source.recv(READ_BYTES):
                on_read(len(data))
                in_transit.put((time.monotonic() + seconds, data))
        finally:
            in_transit.put((0, b""))

    def write() -> None:
        while True:
            due, data = in_transit.get()
            if not data:
                return target.shutdown(socket.SHUT_RDWR)
            time.sleep(max(0, due - time.monotonic()))
            target.sendall(data)

    in_background(read)
    in_background(write)


@contextlib.contextmanager
def delaying(port: int, seconds: float, on_read: OnRead = lambda _: None) -> Iterator[int]:
    """Return a port that leads to `port`, with this delay in each direction.

    `on_read` is called with the size of everything that passes.
    """
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def accept() -> None:
            while True:
                near, _ = listener.accept()
                try:
                    far = socket.create_connection(("127.0.0.1", port))
                except ConnectionRefusedError:
                    near.close()
                    continue
                forward(near, far, seconds, on_read)
                forward(far, near, seconds, on_read)

        in_background(accept)
        yield listener.getsockname()[1]
        listener.shutdown(socket.SHUT_RDWR)
