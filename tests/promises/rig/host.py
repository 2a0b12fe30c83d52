"""A node with a network and a disk of its own. It has the default settings, apart from its name, listeners and time to heal."""

import json
import shutil
import subprocess
import time
from typing import Any

from suite.launcher import Node
from suite.process import Failed, Run, say, wait_until

from ..history import Health, History, Life, now
from .disk import Disk
from .network import Network

# For what must happen. Long, because the machine may be busy.
PATIENCE_SECS = 90
PORTS = {"quic": 4400, "tls": 4400, "nats": 4222, "mqtt": 1883, "http": 4700}


class Host(Node):
    life: Life

    def __init__(self, run: Run, history: History, binary: object, number: int, transport: str, on_image: bool) -> None:
        name = f"n{number}"
        self.history = history
        self.network = Network(run, number)
        self.disk = Disk(run, name, on_image)
        self.ip = self.network.ip
        self.server = self.url(transport)
        self.mesh = f"/ip4/{self.ip}/udp/4500/quic-v1"
        # Of the commands that are its clients.
        self.login: list[str] = []

        flags = ["--name", name, "--mesh", self.mesh, *(f"--listen={self.url(scheme)}" for scheme in PORTS)]
        super().__init__(run, binary, self.disk.path / name, flags, self.network.inside)
        self.files = self.directory / "store/0"

    def url(self, scheme: str) -> str:
        return f"{scheme}://{self.ip}:{PORTS[scheme]}"

    def tell(self, text: str) -> None:
        say(f"{now():6.1f} s    {self.name} {text}")

    def launch(self) -> None:
        self.tell("starts")
        self.life = Life(self.name, now())
        self.history.lives.append(self.life)
        super().launch()

    def wait_until_ready(self, secs: float = PATIENCE_SECS) -> None:
        super().wait_until_ready(secs)
        self.life.id = self.ready["node"]

    def drain(self, secs: float = PATIENCE_SECS) -> None:
        self.tell("drains")
        super().drain(secs)
        self.life.ended = now()

    def retire(self) -> None:
        self.tell("retires")
        done = self.admin("drain", "--retire", "--admin-token=" + (self.directory / "admin-token").read_text().strip())
        # The checks judge whether the node was allowed to discard these messages.
        if done.returncode != 0 and "has discarded messages" not in done.stderr:
            raise Failed(f"sinew drain --retire on {self.name}: {done.stderr.strip()}")

        self.process.end(PATIENCE_SECS)
        self.life.ended = now()

    def forget(self, node: str) -> None:
        token = "--admin-token=" + (self.directory / "admin-token").read_text().strip()
        wait_until(f"{self.name} to forget {node}", lambda: self.admin("forget", node, token).returncode == 0, PATIENCE_SECS, 0.5)

    def wait_for_readyz(self) -> None:
        wait_until(f"{self.name} to be ready", lambda: self.admin("healthcheck").returncode == 0, PATIENCE_SECS, 0.5)

    def bootstrap_from(self, hosts: list["Host"]) -> None:
        self.flags = [flag for flag in self.flags if not str(flag).startswith("--bootstrap=")]
        self.flags += [f"--bootstrap={other.mesh}" for other in hosts if other is not self]

    def kill(self) -> None:
        self.tell("is killed")
        self.life.crashed = True
        super().kill()
        self.life.ended = now()

    def erase(self) -> None:
        self.tell("loses its identity and all its files")
        shutil.rmtree(self.directory)

    def destroy(self) -> None:
        self.kill()
        self.life.destroyed = True
        self.erase()

    def pause(self, secs: float) -> None:
        self.tell(f"is frozen for {secs:.1f} s")
        self.process.signal("SIGSTOP")
        time.sleep(secs)
        self.process.signal("SIGCONT")

    def drop_packets_from(self, others: list["Host"]) -> None:
        self.tell(f"hears nothing from {', '.join(other.name for other in others)}")
        self.network.drop_packets_from(other.ip for other in others)

    def execute(self, *words: object) -> subprocess.CompletedProcess[str]:
        command = list(map(str, words))
        try:
            return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE_SECS, check=False)
        except subprocess.TimeoutExpired as error:
            raise Failed(str(error)) from None

    def admin(self, *words: object) -> subprocess.CompletedProcess[str]:
        """Runs a command on the node's own host, where reading needs no token."""
        return self.execute(*self.network.inside, self.binary, *words, "--admin=127.0.0.1:4600")

    def check(self) -> Health:
        began = now()
        # On a busy machine this warning would never end, and would hide the lack of any other.
        flags = ["--cpu-wait-warning=1000000"]
        # So would this one: the others cannot know that a node is destroyed, and count drops for its subscribers.
        if any(life.destroyed for life in self.history.lives):
            flags.append("--away-warning=1000000")

        done = self.admin("check", *flags)
        return Health(self.name, began, now(), done.returncode == 0, done.stdout.partition("|")[0].strip())

    def sinew(self, *words: object) -> subprocess.CompletedProcess[str]:
        return self.execute(self.binary, *words, *self.login, "--server", self.server, "--json")

    def must(self, *words: object) -> list[Any]:
        done = self.sinew(*words, "--timeout=60s")
        if done.returncode != 0:
            raise Failed(f"sinew {' '.join(map(str, words))} on {self.name}: {done.stderr.strip()}")

        return [json.loads(line) for line in done.stdout.splitlines()]

    def status(self) -> dict[str, Any]:
        return dict(json.loads(self.sinew("store").stdout or "{}"))

    def probe(self) -> subprocess.CompletedProcess[str]:
        return self.sinew("pub", "probe.a", "x", "--level=durable", "--timeout=2s")

    def can_store(self) -> bool:
        return self.probe().returncode == 0

    def wait_until_it_stores(self) -> None:
        wait_until(f"a durable publish on {self.name}", self.can_store, PATIENCE_SECS, 0.5)
