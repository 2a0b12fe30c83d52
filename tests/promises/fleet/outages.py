"""What happens to one node of the hub. The copies must go on while it lasts."""

import contextlib
import shutil
from collections.abc import Iterator

from .hub import Hub
from .site import Machine


def killed(_: Hub, node: Machine) -> Iterator[None]:
    node.kill()
    yield
    node.start()


def drained(_: Hub, node: Machine) -> Iterator[None]:
    node.drain()
    yield
    node.start()


def frozen(_: Hub, node: Machine) -> Iterator[None]:
    node.process.signal("SIGSTOP")
    yield
    node.process.signal("SIGCONT")


def cut_off(hub: Hub, node: Machine) -> Iterator[None]:
    """The leaf still reaches it."""
    others = [other.network for other in hub.nodes if other is not node]
    node.network.drop_packets_from(other.ip for other in others)
    for other in others:
        other.drop_packets_from([node.network.ip])

    yield
    for network in (node.network, *others):
        network.heal()


def loses_store(_: Hub, node: Machine) -> Iterator[None]:
    node.kill()
    shutil.rmtree(node.directory / "store")
    yield
    node.start()


OUTAGES = {f"hub-node-{outage.__name__.replace('_', '-')}": contextlib.contextmanager(outage) for outage in (killed, drained, frozen, cut_off, loses_store)}
