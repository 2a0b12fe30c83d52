"""Some rooms of benches/services/presence. Each user is a client that announces itself, and holds a view of its room.

It reads its plan and then its orders as lines of JSON, and answers each order with a line. All times are those of the monotonic clock,
which the processes of a host share.
"""

# mypy: disable-error-code="import-not-found"
import asyncio
import contextlib
import itertools
import json
import logging
import os
import random
import socket
import sys
import time
from collections.abc import Callable
from typing import Any

import sinew

JOINS_AT_ONCE = 16
# After this time a step gives up, and reports the views that are not right.
PATIENCE_SECS = 30
# For the last changes to arrive.
LATE_SECS = 5
# Longer than the time for which a view keeps a user who may return, so that each leave is counted.
LEAVES_SECS = 7
POLL_SECS = 0.05

now = time.monotonic


class User:
    announcement: Any

    def __init__(self, rooms: "Rooms", room: int, seat: int) -> None:
        self.rooms = rooms
        self.prefix = f"rooms.r{room}."
        self.name = f"{self.prefix}u{seat}"
        self.first_server = room + seat
        # The names whose state in this user's view is of the current phase.
        self.current: set[str] = set()
        self.right_since: float | None = None

    async def join(self, servers: list[str]) -> None:
        first = self.first_server % len(servers)
        self.client = await sinew.connect(servers[first:] + servers[:first], wait=True)
        self.announcement = await self.client.announce(self.name, metadata={"phase": self.rooms.phase})
        self.view = await self.client.presence(self.prefix)

    async def watch(self) -> None:
        self.current = {instance.name for instance in self.view.instances}
        self.judge(self.view.complete)

        async for change in self.view:
            entry = change.entry
            if change.kind == "removed":
                self.rooms.leaves += 1
                self.current.discard(entry.name)
            elif entry and entry.metadata["phase"] == self.rooms.phase:
                self.current.add(entry.name)
                if "sent" in entry.metadata:
                    self.rooms.delays.append(now() - float(entry.metadata["sent"]))

            self.judge(self.view.complete)

    def judge(self, is_complete: bool) -> None:
        if not is_complete or len(self.current) != self.rooms.size:
            self.right_since = None
        elif self.right_since is None:
            self.right_since = now()

    async def update(self, **metadata: str) -> None:
        """An update fails if its connection breaks before the node has answered."""
        while True:
            with contextlib.suppress(sinew.ConnectError, sinew.TimedOut):
                await self.announcement.update({"phase": self.rooms.phase, **metadata})
                return

            await asyncio.sleep(POLL_SECS)


class Rooms:
    def __init__(self, tasks: asyncio.TaskGroup, servers: list[str], rooms: list[int], size: int) -> None:
        self.tasks = tasks
        self.servers = servers
        self.size = size
        self.users = [User(self, room, seat) for room in rooms for seat in range(size)]
        self.phase = "before"
        self.delays: list[float] = []
        self.leaves = 0

    async def wait_until(self, is_done: Callable[[], bool], end: float) -> None:
        while not is_done() and now() < end:
            await asyncio.sleep(POLL_SECS)

    def are_right(self) -> bool:
        return all(user.right_since for user in self.users)

    def outcome(self) -> dict[str, Any]:
        times = [user.right_since for user in self.users if user.right_since]
        return {"wrong": len(self.users) - len(times), "right_at": max(times, default=0), "leaves": self.leaves}

    async def join(self) -> dict[str, Any]:
        waiting = iter(self.users)

        async def admit() -> None:
            for user in waiting:
                await user.join(self.servers)
                self.tasks.create_task(user.watch())

        async with asyncio.timeout(2 * PATIENCE_SECS):
            await asyncio.gather(*(admit() for _ in range(JOINS_AT_ONCE)))

        await self.wait_until(self.are_right, now() + PATIENCE_SECS)
        return self.outcome()

    async def change(self, first: float, interval: float, count: int) -> dict[str, Any]:
        """The users take turns, so that two changes of one user are too far apart to be merged. No change waits for an earlier one."""
        turns = itertools.cycle(random.sample(self.users, len(self.users)))

        for number in range(count):
            due = first + number * interval
            await asyncio.sleep(due - now())
            # The delay counts from the planned time, so that a busy driver cannot hide one.
            self.tasks.create_task(next(turns).update(sent=repr(due)))

        await self.wait_until(lambda: len(self.delays) >= count * self.size, now() + LATE_SECS)
        return {"delays": self.delays, "unseen": count * self.size - len(self.delays)}

    async def reconnect(self, at: float) -> dict[str, Any]:
        """Each user also changes its state. Otherwise a view would look right while it only keeps those who may return."""
        await asyncio.sleep(at - now())
        broken = break_connections()
        self.phase = "after"

        for user in self.users:
            user.current.clear()
            user.right_since = None
            self.tasks.create_task(user.update())

        await self.wait_until(self.are_right, at + PATIENCE_SECS)
        return {**self.outcome(), "broken": broken}

    async def linger(self) -> dict[str, Any]:
        await asyncio.sleep(LEAVES_SECS)
        return self.outcome()


def break_connections() -> int:
    """Ends each TCP connection of this process without a goodbye, as the restart of a load balancer does. Returns their number."""
    broken = 0
    for descriptor in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):
            if not os.readlink(f"/proc/self/fd/{descriptor}").startswith("socket:"):
                continue

            with socket.socket(fileno=os.dup(int(descriptor))) as copy:
                if copy.family == socket.AF_INET and copy.type == socket.SOCK_STREAM:
                    copy.shutdown(socket.SHUT_RDWR)
                    broken += 1

    return broken


async def main() -> None:
    async with asyncio.TaskGroup() as tasks:
        rooms = Rooms(tasks, **json.loads(sys.stdin.readline()))

        while line := await asyncio.to_thread(sys.stdin.readline):
            order, *arguments = json.loads(line)
            print(json.dumps(await getattr(rooms, order)(*arguments)), flush=True)


if __name__ == "__main__":
    # Each user would warn of its lost connection.
    logging.getLogger("sinew").setLevel(logging.ERROR)
    # `asyncio.run` would wait for the thread that reads the orders, and so hide a failure.
    asyncio.new_event_loop().run_until_complete(main())
