"""The faults, and the events in which nothing fails. Each function returns when its event is over."""

import random
from collections.abc import Callable

from ..checks import peer_camera
from ..history import now
from .audit import audit_values
from .internet import heal, split_off
from .records import Burst, Feed, Suspend
from .roles import CAMERA, HUB, LAPTOP, RESIDENTS, SERVER, VIEWER, VISITORS
from .world import World

DROPOUT_SECS = 2
FILM_SECS = 40
# For the backlog of the thin link, and the reports of what was dropped from it.
BACKLOG_SECS = 60


def outage_secs(chance: random.Random) -> float:
    """Either too short or long enough for the others to declare a node down."""
    return chance.choice([chance.uniform(1, 4), chance.uniform(12, 25)])


def kill(world: World, chance: random.Random) -> None:
    """A long-lived peer crashes and starts again, and the scripts that are running on one host crash too."""
    victim = chance.choice([machine for machine in world.residents if machine.role.duties and machine.role in RESIDENTS])
    victim.kill()

    host = world.machines[chance.choice(VISITORS)]
    for script in host.running:
        host.tell(f"loses its script {script.program.name}")
        script.kill()

    world.wait(outage_secs(chance))
    victim.tell("starts")
    world.start(victim)


def partition(world: World, chance: random.Random) -> None:
    """A few hosts reach only each other. At least one of them subscribes."""
    subscriber = chance.choice([machine for machine in world.residents if "subscribe" in machine.role.duties])
    others = [machine for machine in world.residents if machine is not subscriber]
    script_hosts = [world.machines[role] for role in VISITORS]
    side = [subscriber, *chance.sample(others, chance.randint(0, 3)), *chance.sample(script_hosts, chance.randint(0, 1))]

    for machine in side:
        machine.tell("is split off")
    split_off(machine.site for machine in side)

    world.wait(outage_secs(chance))
    heal()


def restart_hub(world: World, chance: random.Random) -> None:
    """The relay drains. Until it is back, the scripts that know only its address cannot join."""
    hub = world.machines[HUB]
    hub.tell("drains")
    hub.resident.terminate()
    world.wait_for("the hub's program to exit", lambda: [running.program.name for running in hub.running])
    hub.daemon.drain()

    world.wait(chance.uniform(2, 10))
    hub.tell("starts")
    world.start(hub)


def suspend(world: World, chance: random.Random) -> None:
    """The laptop sleeps for longer than the others take to declare it down, and wakes with another address."""
    laptop = world.machines[LAPTOP]
    laptop.tell("is suspended")
    began = now()

    with world.lid.closed(laptop.resident.process):
        laptop.site.unplug()
        world.wait(chance.uniform(15, 20))

        laptop.site.plug_in()
        laptop.tell(f"wakes at {laptop.site.ip}")
        world.history.peers.suspends.append(Suspend(laptop.resident.program.name, began, now()))


def dropouts(world: World, chance: random.Random) -> None:
    """The camera sends more than its link carries, and the link keeps dropping out. As the only event, it lasts for the whole run."""
    camera = world.machines[CAMERA]
    feeds = world.history.peers.feeds
    if not feeds:
        world.order([world.machines[VIEWER]], "view")

    secs = max(FILM_SECS, world.options.seconds if world.options.events == ["dropouts"] else 0)
    end = now() + secs
    camera.resident.order("film", secs)
    while now() < end:
        world.wait(chance.uniform(5, 12))
        camera.tell("drops out")
        split_off([camera.site])
        world.wait(DROPOUT_SECS)
        heal()

    for topic, sent in world.answers([camera])[0].items():
        feed = feeds.setdefault(topic, Feed())
        feed.sent = sent
        feed.ended = now()

    world.wait_while(lambda: any(peer_camera.check(world.history)), BACKLOG_SECS, every=1)


def pool(world: World, chance: random.Random) -> None:
    """The server keeps more calls open than there are workers. Each long-lived program is a worker with one slot."""
    caller = world.machines[SERVER]
    workers = [machine.resident.program.name for machine in world.residents]
    began = now()

    [answer] = world.order([caller], "call-pool", workers)
    world.history.peers.bursts.append(Burst(caller.resident.program.name, began, workers, **answer))
    caller.tell(f"has had answers from {len(answer['answers'])} of {len(workers)} workers")


def quiet_minute(world: World, chance: random.Random) -> None:
    """No program does anything, so that idle connections close and NATs forget them. Then all work resumes at once."""
    world.stop_work()
    audit_values(world)
    world.wait(60)

    resumed = now()
    world.working.touch()
    pool(world, chance)
    world.wait_for("messages to flow", lambda: world.silent_paths(resumed))


def rest(world: World, chance: random.Random) -> None:
    """Nothing fails."""


EVENTS: dict[str, Callable[[World, random.Random], None]] = {
    "kill": kill,
    "partition": partition,
    "restart-hub": restart_hub,
    "suspend": suspend,
    "dropouts": dropouts,
    "pool": pool,
    "quiet-minute": quiet_minute,
    "rest": rest,
}
