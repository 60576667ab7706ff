"""A TCP proxy that delays what one client sends, as a lost packet or a partition does."""

import contextlib
import socket
import socketserver
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field


@dataclass
class Proxy:
    address: str = ""
    # The next client that sends these bytes is held from there on, also after it has disconnected.
    hold_at: bytes | None = None
    holding: threading.Event = field(default_factory=threading.Event)
    released: threading.Event = field(default_factory=threading.Event)

    def pass_requests(self, data: bytes) -> None:
        if self.hold_at and self.hold_at in data:
            self.hold_at = None
            self.holding.set()
            self.released.wait()


def pass_replies(server: socket.socket, client: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := server.recv(65_536):
            client.sendall(data)
        client.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def holding_proxy(host: str, port: int) -> Iterator[Proxy]:
    proxy = Proxy()

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection((host, port)) as server, contextlib.suppress(OSError):
                replies = (server, self.request)
                threading.Thread(target=pass_replies, args=replies, daemon=True).start()
                with contextlib.suppress(OSError):
                    while data := self.request.recv(65_536):
                        proxy.pass_requests(data)
                        server.sendall(data)
                server.shutdown(socket.SHUT_RDWR)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as listener:
        listener.daemon_threads = True
        proxy.address = f"127.0.0.1:{listener.server_address[1]}"
        threading.Thread(target=listener.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.released.set()
            listener.shutdown()
