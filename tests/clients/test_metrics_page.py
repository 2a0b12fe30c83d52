"""The manual's page of metrics, beside what a node exports."""

import re

from nodes import HERE, Nodes, sinew, wait_until

PAGE = HERE.parents[1] / "docs/reference/metrics.md"
SUFFIXES = {"counter": "_total", "info": "_info"}


def test_the_page_names_exactly_the_metrics_of_a_node(nodes: Nodes) -> None:
    # Some metrics exist only with an uplink, a copy, a consumer or traces. The hub's admin server refuses the traces.
    hub, identity = nodes.node(), nodes.home / "leaf.id"
    sinew(nodes.home, "key", "new", "--identity", identity)
    leaf = nodes.node("--uplink", identity, "--hub", hub.url("tls"), "--set", f"trace.otlp={hub.ready['admin']}")
    leaf.sinew("stream", "create", "log", "--to-hub")
    leaf.sinew("stream", "create", "orders")
    leaf.sinew("pub", "orders.new", "7", "--level", "durable", "--count", 2)
    leaf.sinew("sub", "orders.>", "--consumer", "billing", "--from", "first", "--count", 1)
    late = ("sinew_copy_stalled{", "sinew_consumer_lag{", "sinew_uplink_backlog{")
    wait_until(lambda: all(name in leaf.admin("/metrics") for name in late), f"the leaf exports {late}")
    wait_until(lambda: hub.metric("sinew_leaf_up"), "the hub exports its leaf")

    pages = leaf.admin("/metrics") + hub.admin("/metrics") + hub.admin("/metrics/realm")
    families = re.findall(r"^# TYPE (\w+) (\w+)", pages, re.MULTILINE)
    exported = {name + SUFFIXES.get(kind, "") for name, kind in families}
    documented = set(re.findall(r"\bsinew_\w+", PAGE.read_text()))
    assert documented == exported, f"{PAGE}: add {sorted(exported - documented)}, remove {sorted(documented - exported)}"
