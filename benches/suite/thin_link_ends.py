"""The robot and the station of `benches/messages/thin-link`. The arguments are SYSTEM ADDRESS FRAME_BYTES FRAME_HZ SECS END."""

import importlib
import json
import os
import struct
import sys
import threading
import time
from collections.abc import Callable, Iterable

SYSTEM, ADDRESS = sys.argv[1:3]
FRAME_BYTES, FRAME_HZ, SECS = map(int, sys.argv[3:6])
IS_ROBOT = sys.argv[6] == "robot"

CONTROL_BYTES = 64
CONTROL_HZ = 20
# Ages count only after this time, when the queues have filled.
WARM_UP_SECS = 5
# How long the station waits for late control messages.
GRACE_SECS = 20
# The time of publishing, and the seconds since the start. Both ends share the machine's monotonic clock.
STAMP = struct.Struct("dd")


def produce(publish: Callable[[bytes], object], size: int, hz: int, start: float, skips: bool) -> None:
    """A camera skips the frames that come due while it is blocked. So a frame is new when it is published."""
    filling = os.urandom(size - STAMP.size)
    for number in range(SECS * hz):
        early = start + number / hz - time.monotonic()
        if skips and early < -1 / hz:
            continue

        time.sleep(max(0, early))
        publish(STAMP.pack(time.monotonic(), number / hz) + filling)


def robot(control: Callable[[bytes], object], camera: Callable[[bytes], object]) -> None:
    start = time.monotonic()
    threading.Thread(target=produce, args=(camera, FRAME_BYTES, FRAME_HZ, start, True), daemon=True).start()
    produce(control, CONTROL_BYTES, CONTROL_HZ, start, False)
    time.sleep(GRACE_SECS)


def station(control: Iterable[bytes], camera: Iterable[bytes]) -> None:
    def consume(payloads: Iterable[bytes], arrived: list[tuple[float, float]]) -> None:
        for payload in payloads:
            published, due = STAMP.unpack_from(payload)
            arrived.append((due, time.monotonic() - published))

    arrived: dict[str, list[tuple[float, float]]] = {"control": [], "frames": []}
    for payloads, into in zip((control, camera), arrived.values(), strict=True):
        threading.Thread(target=consume, args=(payloads, into), daemon=True).start()
    print("ready", flush=True)

    deadline = time.monotonic() + SECS + GRACE_SECS
    while len(arrived["control"]) < SECS * CONTROL_HZ and time.monotonic() < deadline:
        time.sleep(0.1)

    ages = {name: [age for due, age in found if due >= WARM_UP_SECS] for name, found in arrived.items()}
    lasted = max((due + age for found in arrived.values() for due, age in found), default=SECS)
    mbits = len(arrived["frames"]) * FRAME_BYTES * 8 / lasted / 1e6
    print(json.dumps({**ages, "lost": SECS * CONTROL_HZ - len(arrived["control"]), "mbits": mbits}), flush=True)


def with_sinew() -> None:
    sinew = importlib.import_module("sinew")
    client = sinew.blocking.connect(ADDRESS)
    if IS_ROBOT:
        robot(lambda data: client.publish("control", data, priority=255), lambda data: client.publish("camera", data, priority=0))
        return

    feeds = [client.subscribe("control"), client.subscribe("camera", policy="latest")]
    while client.settle(20) != sinew.Settled(1, 0):
        time.sleep(0.2)
    station(*((message.payload for message in feed) for feed in feeds))


def with_zenoh() -> None:
    zenoh = importlib.import_module("zenoh")
    config = zenoh.Config()
    config.insert_json5("scouting/multicast/enabled", "false")
    config.insert_json5("listen/endpoints", json.dumps([] if IS_ROBOT else [ADDRESS]))
    config.insert_json5("connect/endpoints", json.dumps([ADDRESS] if IS_ROBOT else []))
    session = zenoh.open(config)

    if not IS_ROBOT:
        feeds = [session.declare_subscriber(topic) for topic in ("control", "camera")]
        station(*((sample.payload.to_bytes() for sample in feed) for feed in feeds))
        return

    block = zenoh.CongestionControl.BLOCK
    control = session.declare_publisher("control", congestion_control=block, priority=zenoh.Priority.REAL_TIME, express=True)
    camera = session.declare_publisher("camera", congestion_control=block, priority=zenoh.Priority.DATA_LOW)
    while not (control.matching_status.matching and camera.matching_status.matching):
        time.sleep(0.02)
    robot(control.put, camera.put)


if __name__ == "__main__":
    {"sinew": with_sinew, "zenoh": with_zenoh}[SYSTEM]()
    # An orderly end would wait for the backlog.
    os._exit(0)
