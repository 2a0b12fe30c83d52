"""One end of a run of benches/python: SYSTEM ADDRESS COUNT IN_FLIGHT send|receive. Each library is used as its manual shows."""

# mypy: disable-error-code="import-not-found"
import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

SYSTEM, ADDRESS, COUNT, IN_FLIGHT, SENDS = *sys.argv[1:3], int(sys.argv[3]), int(sys.argv[4]), sys.argv[5] == "send"
PAYLOAD = bytes(128)


class Clock:
    def start(self) -> None:
        self.begun = time.perf_counter(), time.process_time()

    def stop(self) -> None:
        print(json.dumps({"secs": time.perf_counter() - self.begun[0], "cpu_secs": time.process_time() - self.begun[1]}), flush=True)


clock = Clock()


def ready() -> None:
    print("ready", file=sys.stderr, flush=True)


def receive(payloads: Iterable[bytes]) -> None:
    """Starts the clock at the first message."""
    ready()
    messages = iter(payloads)
    next(messages)
    clock.start()
    for _ in zip(range(COUNT), messages, strict=False):
        pass
    clock.stop()


async def make_calls(call: Callable[[str, bytes], Awaitable[object]]) -> None:
    async def caller() -> None:
        for _ in range(COUNT // IN_FLIGHT):
            await call("echo", PAYLOAD)

    await call("start", b"")
    clock.start()
    await asyncio.gather(*(caller() for _ in range(IN_FLIGHT)))
    clock.stop()
    await call("stop", b"")


async def publish_all(client: Any) -> None:
    clock.start()
    for _ in range(COUNT + 1):
        await client.publish("t", PAYLOAD)
    await client.flush()
    clock.stop()


async def with_sinew() -> None:
    import sinew

    async with sinew.connect(ADDRESS) as client:
        if SENDS:
            return await (make_calls(client.call) if IN_FLIGHT else publish_all(client))
        if IN_FLIGHT:
            done = asyncio.Event()

            async def echo(body: bytes) -> bytes:
                return body

            async def start() -> None:
                clock.start()

            async def stop() -> None:
                done.set()

            for handler in (echo, start, stop):
                await client.serve(handler.__name__, handler)
            ready()
            await done.wait()
        else:
            messages, left = await client.subscribe("t", policy="block"), COUNT
            ready()
            await messages.next()
            clock.start()
            async for message in messages:
                left -= len(message.payload) == 128
                if not left:
                    break
        clock.stop()


async def with_nats() -> None:
    import nats

    client, done, left = await nats.connect(ADDRESS), asyncio.Event(), COUNT + 1

    async def count(message: Any) -> None:
        nonlocal left
        left -= len(message.data) == 128
        if left == COUNT:
            clock.start()
        elif not left:
            done.set()

    async def echo(message: Any) -> None:
        await message.respond(message.data)

    async def mark(message: Any) -> None:
        await message.respond(b"")
        (clock.start if message.subject == "start" else done.set)()

    if SENDS:
        await (make_calls(lambda name, body: client.request(name, body, timeout=10)) if IN_FLIGHT else publish_all(client))
    else:
        for subject, handler in {"t": count, "echo": echo, "start": mark, "stop": mark}.items():
            await client.subscribe(subject, cb=handler)
        await client.flush()
        ready()
        await done.wait()
        clock.stop()
    await client.close()


def with_embedded() -> None:
    import sinew

    with sinew.blocking.embedded(mesh=ADDRESS) as client:
        if not SENDS:
            return receive(message.payload for message in client.subscribe("t", policy="block"))
        while not client.publish_reported("t", PAYLOAD).matched:
            time.sleep(0.02)
        clock.start()
        for _ in range(COUNT):
            client.publish("t", PAYLOAD)
        client.flush()
        while client.node.peers:
            time.sleep(0.02)
        clock.stop()


def with_zenoh() -> None:
    import zenoh

    config = zenoh.Config()
    config.insert_json5("scouting/multicast/enabled", "false")
    config.insert_json5("listen/endpoints", json.dumps([] if SENDS else [f"tcp/{ADDRESS}"]))
    config.insert_json5("connect/endpoints", json.dumps([f"tcp/{ADDRESS}"] if SENDS else []))
    with zenoh.open(config) as session:
        if not SENDS:
            subscriber = session.declare_subscriber("t")
            return receive(sample.payload.to_bytes() for sample in subscriber)
        publisher = session.declare_publisher("t", congestion_control=zenoh.CongestionControl.BLOCK)
        while not publisher.matching_status.matching:
            time.sleep(0.02)
        clock.start()
        for _ in range(COUNT + 1):
            publisher.put(PAYLOAD)
        while publisher.matching_status.matching:
            time.sleep(0.02)
        clock.stop()


def with_zmq() -> None:
    """PUSH and PULL, because a PUB socket drops messages under load."""
    import zmq

    with zmq.Context() as context, context.socket(zmq.PUSH if SENDS else zmq.PULL) as socket:
        if not SENDS:
            socket.bind(f"tcp://{ADDRESS}")
            return receive(iter(socket.recv, None))
        socket.connect(f"tcp://{ADDRESS}")
        clock.start()
        for _ in range(COUNT + 1):
            socket.send(PAYLOAD)
        clock.stop()


if SYSTEM in ("sinew", "nats"):
    asyncio.run(with_sinew() if SYSTEM == "sinew" else with_nats())
else:
    {"embedded": with_embedded, "zenoh": with_zenoh, "zmq": with_zmq}[SYSTEM]()
