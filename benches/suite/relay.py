"""A link between two ports of this host that has a delay, a rate, a buffer and losses, can be cut, and counts its bytes."""

import asyncio
import contextlib
import dataclasses
import random
import socket
import struct
import threading
import time
from collections.abc import Callable

HOST = "127.0.0.1"
MTU = 1500
UDP_HEADERS, TCP_HEADERS = 28, 52
# In Linux's struct tcp_info: bytes acknowledged and received, segments sent and received.
TCP_COUNTS = struct.Struct("120xQQII")


@dataclasses.dataclass(frozen=True)
class Shape:
    """Each direction of a link. The loss does not apply to TCP, which the relay ends on both sides."""

    delay_secs: float = 0.025
    bytes_per_sec: float = 12.5e6
    buffer_secs: float = 1
    loss: float = 0


class Direction:
    def __init__(self, shape: Shape) -> None:
        self.shape, self.busy_until = shape, 0.0

    def is_full(self) -> bool:
        return self.busy_until - time.monotonic() > self.shape.buffer_secs

    def arrival(self, size: int) -> float:
        """Queues a packet, and returns when it arrives."""
        self.busy_until = max(self.busy_until, time.monotonic()) + size / self.shape.bytes_per_sec
        return self.busy_until + self.shape.delay_secs


class Relay:
    """All routes of a relay share its link."""

    def __init__(self, stack: contextlib.ExitStack, shape: Shape) -> None:
        self.shape, self.is_cut = shape, False
        self.up, self.down = Direction(shape), Direction(shape)
        self.dice, self.udp_bytes = random.Random(0), 0
        self.sockets: list[socket.socket] = []
        self.connections: list[tuple[socket.socket, socket.socket]] = []
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self.thread.start()
        stack.callback(self.close)

    def route(self, url: str) -> str:
        """Returns a URL that leads to this one over the link."""
        is_udp, server = url.startswith("quic"), (HOST, int(url.rpartition(":")[2]))
        near = self.open(socket.SOCK_DGRAM if is_udp else socket.SOCK_STREAM)
        near.bind((HOST, 0))
        if is_udp:
            self.loop.call_soon_threadsafe(self.loop.add_reader, near, self.from_client, near, server, {})
        else:
            near.listen()
            asyncio.run_coroutine_threadsafe(self.accept(near, server), self.loop)
        return f"{url.rpartition(':')[0]}:{near.getsockname()[1]}"

    def ip_bytes(self) -> int:
        """Both directions, with headers. Of TCP the busier side counts, with its bare acknowledgements and keep-alives."""
        return self.udp_bytes + sum(max(map(tcp_bytes, pair)) for pair in self.connections)

    def open(self, kind: int) -> socket.socket:
        made = socket.socket(type=kind)
        made.setblocking(False)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20 if kind == socket.SOCK_DGRAM else 1 << 14)
        self.sockets.append(made)
        return made

    def from_client(self, near: socket.socket, server: tuple[str, int], clients: dict[object, socket.socket]) -> None:
        data, client = near.recvfrom(1 << 16)
        if client not in clients:
            far = clients[client] = self.open(socket.SOCK_DGRAM)
            self.loop.add_reader(far, lambda: self.packet(self.down, far.recv(1 << 16), lambda back: near.sendto(back, client)))
        self.packet(self.up, data, lambda forth: clients[client].sendto(forth, server))

    def packet(self, direction: Direction, data: bytes, send: Callable[[bytes], int]) -> None:
        size = len(data) + UDP_HEADERS
        self.udp_bytes += size
        if not (self.is_cut or size > MTU or direction.is_full() or self.dice.random() < self.shape.loss):
            self.loop.call_at(direction.arrival(size), send, data)

    async def accept(self, listener: socket.socket, server: tuple[str, int]) -> None:
        async with asyncio.TaskGroup() as group:
            while True:
                near, _ = await self.loop.sock_accept(listener)
                self.sockets.append(near)
                group.create_task(self.connect(near, server))

    async def connect(self, near: socket.socket, server: tuple[str, int]) -> None:
        far = self.open(socket.SOCK_STREAM)
        # The client's first bytes arrive with the third packet of TCP's own handshake.
        await asyncio.sleep(3 * self.shape.delay_secs)
        try:
            first = await self.loop.sock_recv(near, MTU - TCP_HEADERS)
            while self.is_cut:
                await asyncio.sleep(0.05)
            await self.loop.sock_connect(far, server)
            await self.loop.sock_sendall(far, first)
        except OSError:
            near.close()
            return
        for end in near, far:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.connections.append((near, far))
        await asyncio.gather(self.carry(self.up, near, far), self.carry(self.down, far, near))

    async def carry(self, direction: Direction, source: socket.socket, sink: socket.socket) -> None:
        under_way: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

        async def read() -> None:
            with contextlib.suppress(OSError):
                while data := await self.loop.sock_recv(source, MTU - TCP_HEADERS):
                    while self.is_cut or direction.is_full():
                        await asyncio.sleep(0.05)
                    under_way.put_nowait((direction.arrival(len(data) + TCP_HEADERS), data))
            while self.is_cut:
                await asyncio.sleep(0.05)
            under_way.put_nowait((0, b""))

        async def write() -> None:
            with contextlib.suppress(OSError):
                while (item := await under_way.get())[1]:
                    await asyncio.sleep(item[0] - time.monotonic())
                    await self.loop.sock_sendall(sink, item[1])
                sink.shutdown(socket.SHUT_WR)

        await asyncio.gather(read(), write())

    def close(self) -> None:
        async def cancel() -> None:
            tasks = asyncio.all_tasks() - {asyncio.current_task()}
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

        asyncio.run_coroutine_threadsafe(cancel(), self.loop).result()
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join()
        self.loop.close()
        for one in self.sockets:
            one.close()


def tcp_bytes(end: socket.socket) -> int:
    sent, received, segments_out, segments_in = TCP_COUNTS.unpack(end.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_COUNTS.size))
    return sent + received + TCP_HEADERS * (segments_out + segments_in)
