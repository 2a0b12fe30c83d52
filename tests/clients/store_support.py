"""Reads the state of the store from a node."""

import json
from typing import Any

from nodes import Node, wait_until


def status(node: Node) -> Any:
    return json.loads(node.sinew("store", "--json", check=False).stdout or '{"replicas": []}')


def wait_for_voters(*voters: Node) -> None:
    """Waits until exactly these nodes have a replica, and all of them vote."""

    def rows() -> set[tuple[str, bool]]:
        return {(row["node"], row["up"] and row["role"] in ("leader", "follower")) for row in status(voters[0])["replicas"]}

    wait_until(lambda: rows() == {(node.ready["node"], True) for node in voters}, "the replicas vote")

    # The rows show the new votes while a majority of the old ones is still needed, and before the followers know of them.
    spare = (len(voters) - 1) // 2
    wait_until(lambda: all(node.metric('sinew_store_now{count="may_fail"}') >= spare for node in voters), "any replica may fail")


def wait_for_finding(node: Node, state: str, text: str) -> None:
    def is_found() -> bool:
        report = json.loads(node.sinew("check", "--json", "--admin", node.ready["admin"], "--window=100ms", check=False).stdout)
        return any(finding["state"] == state and text in finding["detail"] for finding in report["findings"])

    wait_until(is_found, f"sinew check finds: {text}")
