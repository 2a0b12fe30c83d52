"""One end of a run of benches/sdks/embedded. Its only argument is the plan, as JSON.

The start and the memory of this program are measured, so it imports a library only when its system needs it.
"""

# mypy: disable-error-code="import-not-found"
from __future__ import annotations

import json
import os
import sys
import time

# Importing `typing` would add to the time and the memory of every system.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator
    from typing import Any

PLAN = json.loads(sys.argv[1])
SERVES = PLAN["serves"]
INCOMING = "up" if SERVES else "down"
OUTGOING = "down" if SERVES else "up"
SMALL = os.urandom(128)
# The clock is read once for this many bytes, so that it costs small messages nothing.
BATCH_BYTES = 64 << 10

now = time.monotonic


def expect(found: object, expected: object, what: str) -> None:
    if found != expected:
        sys.exit(f"{what}: expected {expected!r}, found {found!r}")


def median_micros(times: list[float]) -> float:
    return sorted(times)[len(times) // 2] * 1e6


def node_options() -> dict[str, Any]:
    server = f"{PLAN['server']}:{PLAN['port']}"
    if PLAN["host"] == "127.0.0.1":
        return {"mesh": server}

    return {"mesh": f"{PLAN['host']}:{PLAN['port']}", "bootstrap": None if SERVES else server, "open": True, "settings": {"mesh.mdns": False}}


class Blocking:
    """The serving end echoes until the first empty message. From then on it counts, and answers each empty message with the count."""

    incoming: Iterator[bytes]
    send: Callable[[bytes], object]
    call: Callable[[bytes], bytes]

    def serve(self) -> None:
        while body := next(self.incoming):
            self.send(body)

        count = 0
        for body in self.incoming:
            if body:
                count += 1
            else:
                self.send(b"%d" % count)
                count = 0

    def first_call(self) -> None:
        expect(self.call(SMALL), SMALL, "the answer")

    def rest(self, secs: float) -> None:
        time.sleep(secs)

    def round_trip(self, body: bytes) -> bytes:
        self.send(body)
        return next(self.incoming)

    def latency(self, row: str, secs: float) -> float:
        action = self.call if row == "call" else self.round_trip
        times = []
        end = now() + secs

        while (began := now()) < end:
            expect(action(SMALL), SMALL, "the answer")
            times.append(now() - began)

        return median_micros(times)

    def end_echo(self) -> None:
        self.send(b"")

    def rate(self, size: int, secs: float) -> float:
        body = os.urandom(size)
        batch = max(1, BATCH_BYTES // size)
        count = 0
        began = now()

        while now() - began < secs:
            for _ in range(batch):
                self.send(body)
            count += batch

        expect(int(self.round_trip(b"")), count, "the number of messages")
        return count / (now() - began)


class Sinew(Blocking):
    def __init__(self) -> None:
        import sinew

        client = sinew.blocking.embedded(**node_options())
        self.incoming = (message.payload for message in client.subscribe(INCOMING, policy="block"))
        self.send = lambda body: client.publish(OUTGOING, body)
        self.call = lambda body: client.call("echo", body, patient=True)

        if SERVES:
            client.serve("echo", lambda body: body)


class Zenoh(Blocking):
    def __init__(self, scheme: str) -> None:
        import zenoh

        settings: dict[str, object] = {"scouting/multicast/enabled": False, "listen/endpoints": []}
        settings["listen/endpoints" if SERVES else "connect/endpoints"] = [f"{scheme}/{PLAN['server']}:{PLAN['port']}"]
        if scheme == "quic":
            files = dict.fromkeys(["root_ca_certificate", "listen_certificate", "listen_private_key"], PLAN["pem"])
            # The certificate names only 127.0.0.1.
            settings["transport/link/tls"] = {**files, "verify_name_on_connect": False}

        config = zenoh.Config()
        for key, value in settings.items():
            config.insert_json5(key, json.dumps(value))

        self.session = zenoh.open(config)
        publisher = self.session.declare_publisher(OUTGOING, congestion_control=zenoh.CongestionControl.BLOCK)
        self.querier: Any = self.session.declare_querier("echo", consolidation=zenoh.ConsolidationMode.NONE)
        self.subscriber = self.session.declare_subscriber(INCOMING)
        self.incoming = (sample.payload.to_bytes() for sample in self.subscriber)
        self.send = lambda body: publisher.put(body)
        self.call = self.query

        if SERVES:
            self.queryable = self.session.declare_queryable("echo", self.answer)

    def answer(self, query: Any) -> None:
        query.reply("echo", query.payload.to_bytes())

    def query(self, body: bytes) -> bytes:
        """A query has no reply until the session has learned of the other end."""
        while True:
            for reply in self.querier.get(payload=body):
                return reply.ok.payload.to_bytes()

            time.sleep(0.001)


class ZeroMq(Blocking):
    def __init__(self) -> None:
        import threading

        import zmq

        context = zmq.Context.instance()
        pair = context.socket(zmq.PAIR)
        self.calls: Any = context.socket(zmq.REP if SERVES else zmq.REQ)
        for socket, port in (pair, PLAN["port"]), (self.calls, PLAN["second_port"]):
            (socket.bind if SERVES else socket.connect)(f"tcp://{PLAN['server']}:{port}")

        self.incoming = iter(pair.recv, None)
        self.send = pair.send
        self.call = self.request

        if SERVES:
            threading.Thread(target=self.answer, daemon=True).start()

    def answer(self) -> None:
        while True:
            self.calls.send(self.calls.recv())

    def request(self, body: bytes) -> bytes:
        self.calls.send(body)
        return self.calls.recv()


class SinewAsyncio:
    """The same steps as in `Blocking`. Each runs as one coroutine, so that no message pays for entering the event loop."""

    def __init__(self) -> None:
        import asyncio

        import sinew

        async def echo(body: bytes) -> bytes:
            return body

        async def start() -> None:
            self.client = await sinew.embedded(**node_options())
            self.incoming = await self.client.subscribe(INCOMING, policy="block")
            if SERVES:
                await self.client.serve("echo", echo)

        self.sleep = asyncio.sleep
        self.run = asyncio.Runner().run
        self.run(start())

    async def call(self, body: bytes) -> bytes:
        return await self.client.call("echo", body, patient=True)

    async def round_trip(self, body: bytes) -> bytes:
        await self.client.publish(OUTGOING, body)
        return (await self.incoming.next()).payload

    def serve(self) -> None:
        async def answer() -> None:
            while body := (await self.incoming.next()).payload:
                await self.client.publish(OUTGOING, body)

            count = 0
            async for message in self.incoming:
                if message.payload:
                    count += 1
                else:
                    await self.client.publish(OUTGOING, b"%d" % count)
                    count = 0

        self.run(answer())

    def first_call(self) -> None:
        expect(self.run(self.call(SMALL)), SMALL, "the answer")

    def rest(self, secs: float) -> None:
        self.run(self.sleep(secs))

    def latency(self, row: str, secs: float) -> float:
        async def repeat(action: Callable[[bytes], Awaitable[bytes]]) -> float:
            times = []
            end = now() + secs

            while (began := now()) < end:
                expect(await action(SMALL), SMALL, "the answer")
                times.append(now() - began)

            return median_micros(times)

        return self.run(repeat(self.call if row == "call" else self.round_trip))

    def end_echo(self) -> None:
        self.run(self.client.publish(OUTGOING, b""))

    def rate(self, size: int, secs: float) -> float:
        async def publish() -> float:
            body = os.urandom(size)
            batch = max(1, BATCH_BYTES // size)
            count = 0
            began = now()

            while now() - began < secs:
                for _ in range(batch):
                    await self.client.publish(OUTGOING, body)
                count += batch

            expect(int(await self.round_trip(b"")), count, "the number of messages")
            return count / (now() - began)

        return self.run(publish())


def private_mib() -> float:
    with open("/proc/self/status") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("RssAnon:")) / 1024


def measure(peer: Blocking | SinewAsyncio) -> dict[str, float]:
    peer.first_call()
    figures = {"start": (now() - PLAN["launched"]) * 1e3}
    if PLAN["rows"] == ["start"]:
        return figures

    # This also lets the other end learn of the subscription.
    secs = PLAN["secs"]
    peer.rest(1 + secs / 2)
    figures["memory"] = private_mib()

    for row in ("round-trip", "call"):
        if row in PLAN["rows"]:
            figures[row] = peer.latency(row, secs)

    peer.end_echo()
    for row, size in PLAN["sizes"].items():
        peer.rate(size, secs / 8)
        figures[row] = peer.rate(size, secs)

    return figures


def main() -> None:
    systems: dict[str, Callable[[], Blocking | SinewAsyncio]] = {
        "sinew": Sinew,
        "sinew-asyncio": SinewAsyncio,
        "zenoh-tcp": lambda: Zenoh("tcp"),
        "zenoh-quic": lambda: Zenoh("quic"),
        "pyzmq": ZeroMq,
    }
    peer = systems[PLAN["system"]]()

    if SERVES:
        print("ready", flush=True)
        peer.serve()
    else:
        print(json.dumps(measure(peer)), flush=True)
        # The benchmark asks the running nodes for the kind of their link, and then ends both programs.
        peer.rest(3600)


if __name__ == "__main__":
    main()
