"""Admits and revokes a visitor, and changes the role of all clients in a way that takes nothing from their work."""

import random

from ..rig.cluster import Cluster

NEEDS_LOGINS = True


def happen(cluster: Cluster, chance: random.Random) -> None:
    assert cluster.realm
    visitor = f"visitor-{len(cluster.history.events)}"
    edits = [
        ["grant", visitor, "--subscribe=news"],
        ["role", "all", "--everything", f"--deny=publish={visitor}.>", f"--deny=subscribe={visitor}.>"],
        ["revoke", visitor],
    ]
    for edit in edits:
        cluster.realm.sinew(*edit, "--yes", "--server", chance.choice(cluster.everyone).server)
