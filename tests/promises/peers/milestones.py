"""What happens for good: the first host goes, new devices come, and one device is revoked."""

import subprocess

from ..history import now
from .records import Revocation
from .roles import BOOTSTRAP, CLONE, FIRST, NEW_DEVICES, SERVER, TABLET
from .world import World


def switch_off(world: World) -> None:
    """The first host loses its power, so it says no goodbye, and its address answers nothing. The operator then forgets it."""
    first = world.machines[FIRST]
    first.tell("is switched off")
    first.site.unplug()
    first.daemon.kill()

    program = world.history.peers.programs[FIRST.name]
    program.ended = now()
    world.wait_for("the nodes to miss the first host", lambda: world.who_sees({program.node}))

    # Clients with any name may have come to a lost daemon, so the views of presence would stay incomplete for 15 minutes.
    server = world.machines[SERVER]
    server.tell("forgets the first host")
    command = [*map(str, server.prefix), str(world.options.sinew), "forget", program.node]

    def unconfirmed() -> list[str]:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        return [done.stderr.strip()] * (done.returncode != 0)

    world.wait_for("all nodes to forget the first host", unconfirmed)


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
