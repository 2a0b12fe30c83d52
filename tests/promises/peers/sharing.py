"""The part of a long-lived program that announces itself, keeps a setting, and holds live views of those of the others."""

import asyncio
import itertools
import pathlib
import random
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

import sinew

PRESENT = "present."
SETTINGS = "settings."
POLL_SECS = 0.5
# The share of the edits that withdraw the announcement or delete the setting.
REMOVALS = 0.3


class Recorder(Protocol):
    def now(self) -> float: ...

    def tell(self, record: str, **fields: object) -> None: ...

    async def attempt(self, record: str, operation: Awaitable[dict[str, Any]], **fields: object) -> None: ...


class Sharing:
    def __init__(self, recorder: Recorder, client: sinew.Client, name: str, chance: random.Random) -> None:
        self.recorder = recorder
        self.client = client
        self.chance = chance
        # A program that restarts takes over the name and the topic of its last run.
        self.host = name.rpartition(".")[0]
        self.states = (f"{name} {number}" for number in itertools.count())
        self.announcement: sinew.Announcement | None = None
        self.shown: dict[str, tuple[dict[str, str], bool]] = {}

    async def set_presence(self, state: str | None) -> dict[str, Any]:
        if state is None:
            announcement = self.announcement
            self.announcement = None
            if announcement:
                await announcement.close()
        elif self.announcement:
            await self.announcement.update({"state": state})
        else:
            self.announcement = await self.client.announce(PRESENT + self.host, metadata={"state": state})

        return {}

    async def set_value(self, state: str | None) -> dict[str, Any]:
        await self.client.publish(SETTINGS + self.host, state or b"", retain=True)
        await self.client.flush()
        return {}

    async def edit(self, removals: float) -> None:
        for kind, change in [("presence", self.set_presence), ("retained", self.set_value)]:
            state = None if self.chance.random() < removals else next(self.states)
            await self.recorder.attempt("edit", change(state), kind=kind, state=state)

    async def keep_editing(self, most_pause_secs: float, working: pathlib.Path, audit_file: pathlib.Path) -> None:
        """While the checker audits the views, the file has the audit's number. The program confirms that number, and edits nothing."""
        await self.edit(removals=0)
        confirmed = None

        while True:
            due = self.recorder.now() + self.chance.uniform(0, most_pause_secs)
            while (audit := audit_file.read_text()) or self.recorder.now() < due or not working.exists():
                if audit and audit != confirmed:
                    self.recorder.tell("paused", audit=int(audit))
                    confirmed = audit

                await asyncio.sleep(POLL_SECS)

            await self.edit(REMOVALS)

    def show(self, kind: str, states: dict[str, str], is_complete: bool) -> None:
        if self.shown.get(kind) != (states, is_complete):
            self.shown[kind] = states, is_complete
            self.recorder.tell("look", kind=kind, at=self.recorder.now(), states=states, is_complete=is_complete)

    async def follow(self, kind: str, open_view: Callable[[], Any], states: Callable[[Any], dict[str, str]]) -> None:
        """Looks at the view only when it reports a change, so that a change without a report counts as missed."""
        self.show(kind, {}, is_complete=False)

        async with open_view() as view:
            self.show(kind, states(view), view.complete)
            async for _ in view:
                self.show(kind, states(view), view.complete)

    async def follow_presence(self) -> None:
        await self.follow("presence", lambda: self.client.presence(PRESENT), states_of_instances)

    async def follow_settings(self) -> None:
        await self.follow("retained", lambda: self.client.retained(f"{SETTINGS}>"), states_of_values)


def states_of_instances(view: sinew.PresenceView) -> dict[str, str]:
    """Two instances of one name get a joint state, which nobody has announced."""
    states: dict[str, list[str]] = {}
    for instance in view.instances:
        states.setdefault(instance.name.removeprefix(PRESENT), []).append(instance.metadata["state"])

    return {host: " and ".join(found) for host, found in states.items()}


def states_of_values(view: sinew.RetainedView) -> dict[str, str]:
    return {topic.removeprefix(SETTINGS): message.text for topic, message in view.items()}
