"""The events of ordinary days, in the form of those in `events`. They wait only for what an operator's tools wait for."""

from ..rig.cluster import Cluster
from ..rig.host import Host


def bring_up(cluster: Cluster, new: Host) -> None:
    if not cluster.realm:
        new.bootstrap_from(cluster.hosts)

    new.start()
    new.wait_for_readyz()


def give_place_to_spare(cluster: Cluster, old: Host) -> None:
    """The next new machine gets the address of the old one, which has stopped."""
    old.erase()
    cluster.hosts[cluster.hosts.index(old)] = cluster.spare
    cluster.spare = old
