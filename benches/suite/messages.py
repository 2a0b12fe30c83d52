"""Measures a system with one publisher and some subscribers."""

import dataclasses

from .process import Run, stolen_secs

HARM = ("lost", "duplicated", "reordered")


@dataclasses.dataclass(frozen=True)
class Load:
    """`rate` is in messages/s; 0 means as fast as the system takes them."""

    count: int
    size: int = 128
    subscribers: int = 1
    rate: int = 0

    def timeout(self):
        """Generous: a tenth of the slowest peer's pace."""
        return 60 + (2 * self.count / self.rate if self.rate else self.count * self.subscribers / 50_000)


def measure(system, load):
    """Returns the subscriber's result and the servers' resource use. Publisher, subscribers and servers are separate processes."""
    with Run() as run:
        servers = system.start(run)
        common = [system.topic, "--count", load.count]
        subscriber = run.start([*system.program, "sub", *common, "--server", servers.servers[-1], "--subscribers", load.subscribers])
        subscriber.wait_for("^ready", 60)
        servers.settled(system.topic)
        pace = ["--rate", load.rate] if load.rate else []
        cpu, stolen = servers.cpu_secs(), stolen_secs()
        publisher = run.start([*system.program, "pub", *common, "--server", servers.servers[0], "--size", load.size, *pace])
        result = subscriber.result(load.timeout())
        publisher.result(30)
        servers.check()
        result["stolen_ms"] = 1e3 * (stolen_secs() - stolen)
        result["node_mb"] = servers.peak_mb()
        result["node_cpu_us"] = (servers.cpu_secs() - cpu) * 1e6 / max(result["received"], 1)
        return result


def harm(result):
    wrong = [f"{result[key]:,} {key}" for key in HARM if result[key]]
    return ", ".join(wrong) or "nothing lost, duplicated or reordered"


def told(load, result):
    """A run in a few words."""
    figure = (f"p50 {result['p50_us']:,.0f} us, p99 {result['p99_us']:,.0f} us" if load.rate else f"{result['msgs_per_s']:,.0f} msg/s")
    paused = f", the host took {result['stolen_ms']:.0f} ms" if result["stolen_ms"] else ""
    return f"{figure}, node {result['node_mb']:.0f} MB, {harm(result)}{paused}"
