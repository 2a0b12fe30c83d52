"""What happens to either end as a whole. Its nodes run before and after each event."""

import datetime
import random
import shutil
import time

from suite.process import wait_until

from ..rig.clock import YEAR_SECS
from ..rig.host import PATIENCE_SECS
from .site import Site


def set_back(site: Site, chance: random.Random) -> None:
    site.drain()
    site.load(chance.choice(site.images))
    site.start()


def cloned(site: Site, chance: random.Random) -> None:
    """A device with one of its images takes its place. The original may return."""
    site.drain()
    site.copy_disk(site.spares)
    site.load(chance.choice([*site.images, site.spares[-1]]))
    site.start()


def replaced(site: Site, _: random.Random) -> None:
    """An empty device takes its place. The original may return."""
    site.drain()
    site.copy_disk(site.spares)
    site.wipe()

    # Each node remembers that the others had the streams.
    lost = ["--without", ",".join(node.name for node in site.nodes)] if len(site.nodes) > 1 else []
    site.start().create_streams(*lost)


def returns(site: Site, chance: random.Random) -> None:
    """It changes places with a device that was put aside."""
    spare = site.spares.pop(chance.randrange(len(site.spares)))
    site.drain()
    site.copy_disk(site.spares)
    site.load(spare)
    shutil.rmtree(spare.path)
    site.start()


def restored(site: Site, chance: random.Random) -> None:
    site.drain()
    site.restore(chance.choice(site.backups))

    site.tell("is recovered")
    site.node.start()
    site.must("store", "recover", "--force")
    site.start().settle()


def created_again(site: Site, chance: random.Random) -> None:
    for name in chance.sample(["log", "jobs", "orders", "config"], 2):
        site.tell(f"creates {name} again")
        site.must("stream", "rm", name)
        site.must(*site.streams[name].split())

        site.contents.messages.get(name, site.contents.keys).clear()
        site.contents.was_created_again |= name == "log"


def killed(site: Site, _: random.Random) -> None:
    site.kill()
    site.start()


def another_clock(site: Site, chance: random.Random) -> int:
    if site.offset and chance.random() < 0.5:
        return 0
    return chance.choice([3600 - int(time.time()), *(years * YEAR_SECS for years in site.wrong_clocks)])


def dates_by_its_clock(site: Site) -> bool:
    before = time.time()
    site.must("pub", "probe.a", "x", "--level=durable")
    dates = [datetime.datetime.fromisoformat(row["time"]).timestamp() for row in site.rows("probe.a")]
    return any(before - 5 < date - site.offset < time.time() + 5 for date in dates)


def clock_steps(site: Site, chance: random.Random) -> None:
    site.set_clock(another_clock(site, chance))
    wait_until(f"the {site.name} to date messages by its clock", lambda: dates_by_its_clock(site), PATIENCE_SECS, 0.3)


def clock_at_boot(site: Site, chance: random.Random) -> None:
    site.drain()
    site.set_clock(another_clock(site, chance))
    site.start()


EVENTS = {
    f"{side}-{event.__name__.replace('_', '-')}": event
    for side in ("leaf", "hub")
    for event in (set_back, cloned, replaced, returns, restored, created_again, killed, clock_steps, clock_at_boot)
}
