"""HAProxy on the bridge, for the clients that take only one address. It repeats no request that a node may have got."""

import socket

from suite.process import Run, wait_until

from .host import PATIENCE_SECS, PORTS, Host
from .network import BRIDGE_IP

DEFAULTS = """
global
    maxconn 500
    nbthread 1
defaults
    timeout connect 5s
    timeout check 5s
    timeout client 1h
    timeout server 1h
    balance roundrobin
    retries 5
    option redispatch 1
backend ready
    option httpchk GET /readyz?store
    default-server check inter 1s rise 1 fall 2
"""


def is_listening() -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((BRIDGE_IP, PORTS["http"])) == 0


def start_balancer(run: Run, hosts: list[Host]) -> None:
    lines = [DEFAULTS, *(f"    server {host.name} {host.ip}:4600" for host in hosts)]
    for scheme in ("tls", "nats", "mqtt", "http"):
        lines += [f"listen {scheme}", f"    bind {BRIDGE_IP}:{PORTS[scheme]}", f"    mode {'http' if scheme == 'http' else 'tcp'}"]
        lines += [f"    server {host.name} {host.address(scheme)} track ready/{host.name}" for host in hosts]

    config = run.scratch / "haproxy.cfg"
    config.write_text("\n".join([*lines, ""]))
    run.start(["haproxy", "-db", "-f", config])
    wait_until("the balancer", is_listening, PATIENCE_SECS)
