"""The faults. Each function returns when its fault is over."""

import random
from collections.abc import Callable

from ..history import now
from .internet import heal, split_off
from .records import Suspend
from .roles import HUB, LAPTOP, RESIDENTS, VISITORS
from .world import World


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


def rest(world: World, chance: random.Random) -> None:
    """Nothing fails."""


EVENTS: dict[str, Callable[[World, random.Random], None]] = {
    "kill": kill,
    "partition": partition,
    "restart-hub": restart_hub,
    "suspend": suspend,
    "rest": rest,
}
