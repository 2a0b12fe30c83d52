"""The MQTT brokers that are compared."""

import abc
import pathlib
import shutil
import socket
from typing import Any

from .launcher import READY
from .peers import NATS
from .process import Process, Run, Servers, free_port, wait_until


class Broker(abc.ABC):
    name: str
    ready: str
    topic = "bench/t"

    def __init__(self, binary: object, driver: list[object] | None) -> None:
        self.binary = binary
        self.program = driver

    @abc.abstractmethod
    def arguments(self, directory: pathlib.Path, port: int) -> list[object]:
        """Writes its configuration into the directory."""

    def start(self, run: Run) -> Servers:
        servers: Any = Servers()
        port = free_port()
        process = run.start([self.binary, *self.arguments(run.scratch, port)])
        self.wait_until_ready(process, port)
        servers.processes, servers.servers = [process], [f"127.0.0.1:{port}"]
        return servers

    def wait_until_ready(self, process: Process, port: int) -> None:
        process.wait_for(self.ready)


class Mosquitto(Broker):
    name, ready = "mosquitto", r"mosquitto version \S+ running"

    def arguments(self, directory: pathlib.Path, port: int) -> list[object]:
        # Sinew's window and socket option, and a queue that drops nothing.
        settings = ["allow_anonymous true", "max_inflight_messages 64", "set_tcp_nodelay true", "max_queued_messages 0"]
        config = directory / "mosquitto.conf"
        config.write_text("\n".join([f"listener {port} 127.0.0.1", *settings, ""]))
        return ["-c", config]


class NatsServer(Broker):
    name, ready = NATS, "Server is ready"

    def arguments(self, directory: pathlib.Path, port: int) -> list[object]:
        config = directory / "nats.conf"
        config.write_text(f"""server_name: bench
listen: "127.0.0.1:-1"
max_pending: 8GB
jetstream {{ store_dir: "{directory}" }}
mqtt {{ listen: "127.0.0.1:{port}" }}
""")
        return ["-c", config]


class Rumqttd(Broker):
    name = "rumqttd"

    def arguments(self, directory: pathlib.Path, port: int) -> list[object]:
        # The limits of its example configuration.
        config = directory / "rumqttd.toml"
        config.write_text(f"""id = 0
router = {{ max_connections = 10010, max_outgoing_packet_count = 200, max_segment_size = 104857600, max_segment_count = 10 }}
[v4.1]
name = "bench"
listen = "127.0.0.1:{port}"
next_connection_delay_ms = 1
connections = {{ connection_timeout_ms = 60000, max_payload_size = 20480, max_inflight_count = 100, dynamic_filters = true }}
""")
        return ["--quiet", "--config", config]

    def wait_until_ready(self, process: Process, port: int) -> None:
        # The log level that announces the listener also logs every packet.
        def listens() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        wait_until("rumqttd to listen", listens)


class Sinew(Broker):
    name, ready = "Sinew", READY

    def arguments(self, directory: pathlib.Path, port: int) -> list[object]:
        listeners = ["--listen", "tls://127.0.0.1:0", "--listen", f"mqtt://127.0.0.1:{port}"]
        return ["up", "--json", "--data-dir", directory / "node", "--admin", "off", "--mesh", "off", "--set", "limits.max_clients=20000", *listeners]


def installed_brokers() -> list[tuple[type[Broker], str]]:
    """All but Sinew, each with its binary."""
    kinds: list[type[Broker]] = [Mosquitto, NatsServer, Rumqttd]
    return [(kind, binary) for kind in kinds if (binary := shutil.which(kind.name) or shutil.which(f"/usr/sbin/{kind.name}"))]
