"""What happens for good: the first host goes, new devices come, and one device is revoked."""

from ..history import now
from .records import Revocation
from .roles import BOOTSTRAP, CLONE, FIRST, NEW_DEVICES, TABLET
from .world import World


def switch_off(world: World) -> None:
    """The first host loses its power, so it says no goodbye, and its address answers nothing."""
    first = world.machines[FIRST]
    first.tell("is switched off")
    first.site.unplug()
    first.daemon.kill()

    program = world.history.peers.programs[FIRST.name]
    program.ended = now()
    world.wait_for("the nodes to miss the first host", lambda: world.who_sees({program.node}))


def add_device(world: World) -> None:
    """A new device is no fault, so it excuses nothing."""
    machine = next((world.machines[role] for role in NEW_DEVICES if world.machines[role] not in world.residents), None)
    if machine is None:
        return

    if machine.role.device:
        world.operator.invite(machine.role.device, "--server", f"quic://{world.machines[BOOTSTRAP].site.ip}")

    machine.tell(f"joins by {machine.role.way}")
    world.hand_invite(machine)
    world.residents.append(machine)
    world.start(machine)
    world.wait_until_met()


def revoke(world: World) -> None:
    """The tablet's programs keep running, and a clone of the tablet tries to join for the rest of the run."""
    tablet = [world.machines[role] for role in TABLET]
    revocation = Revocation(CLONE.device, now())
    world.history.peers.revocations.append(revocation)

    for machine in tablet:
        world.residents.remove(machine)
        machine.resident.program.ended = revocation.began

    # The key file names only the first host, so the command has to find a member by mDNS.
    world.operator.change("revoke", revocation.device, "--yes")
    revocation.ended = now()

    clone = world.machines[CLONE]
    clone.tell("starts with the revoked invite")
    world.start(clone)
    clone.resident.program.ended = now()

    world.wait_for("the nodes to drop the tablet", lambda: world.who_sees({machine.resident.program.node for machine in tablet}))
    world.wait_for("the clone to try", lambda: [CLONE.name] * (not clone.resident.has_tried))
