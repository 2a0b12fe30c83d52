"""Reads the flags and configuration files that the JetStream suites pass to nats-server."""

import argparse
import re
from pathlib import Path

# Configuration that tests rely on, and that has no counterpart on a node.
UNMATCHED = ("accounts", "authorization", "operator", "jetstream.domain", "leafnodes.remotes", "mappings", "tls")


def read_config(text: str) -> dict[str, list[str]]:
    """Returns the values by their dotted path. The suites write one value or bracket per line."""
    values: dict[str, list[str]] = {}
    path: list[str] = []
    for line in filter(None, (line.strip(" \t,") for line in text.splitlines())):
        if line in "}]":
            path.pop()
        elif line[-1] in "{[":
            path.append(line[:-1].strip(": "))
            values.setdefault(".".join(path), [])
        elif pair := re.fullmatch(r"(\w+): (.*)", line):
            values[".".join([*path, pair[1]])] = [pair[2].strip('"')]
        else:
            values.setdefault(".".join(path), []).append(line.strip('"'))
    return values


def port_of(address: str) -> int:
    """Returns 0 for nats-server's -1, which asks for any free port."""
    return max(0, int(address.rpartition(":")[2]))


class Settings:
    def __init__(self, arguments: list[str]) -> None:
        parser = argparse.ArgumentParser(allow_abbrev=False)
        for names in ("-p --port", "-m --http_port", "-a --addr", "-c --config", "-sd --store_dir"):
            parser.add_argument(*names.split())
        parser.add_argument("-js", "--jetstream", action="store_true")
        flags = parser.parse_args(arguments)
        config = read_config(Path(flags.config).read_text()) if flags.config else {}

        def value(key: str) -> str:
            return "".join(config.get(key, []))

        self.port = port_of(flags.port or value("port") or "4222")
        self.monitor_port = port_of(flags.http_port or value("http") or "0")
        self.cluster_port = port_of(value("cluster.listen")) if "cluster" in config else None
        self.routes = [port_of(route) for route in config.get("cluster.routes", [])]
        # The default name sorts after those of nats.js, so /jsz never gives a server without JetStream as the leader.
        self.name = "node" if value("jetstream") == "disabled" else value("server_name") or "node"
        self.store_dir = flags.store_dir or value("jetstream.store_dir")
        self.ports_file_dir = value("ports_file_dir")
        self.max_payload = value("max_payload")
        self.unmatched = [key for key in UNMATCHED if key in config]
        # The servers of a cluster start once without JetStream, only to choose their ports.
        if not flags.jetstream and "jetstream.store_dir" not in config and "cluster" not in config:
            self.unmatched.append("a server without JetStream")
