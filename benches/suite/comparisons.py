"""The comparisons of the manual and the README. Each is two cells of a table in benches/RESULTS.md."""

import dataclasses
import re
from collections.abc import Iterator, Sequence

from .process import Failed

NUMBER = re.compile(r"\d[\d,]*(?:\.\d+)?")
BUILD = re.compile(r"; Sinew (.+?)(?:, |\.\s)")


@dataclasses.dataclass(frozen=True)
class Cell:
    """By the first cell of its row and the heading of its column. Its first number counts."""

    row: str
    column: str


@dataclasses.dataclass(frozen=True)
class Comparison:
    title: str
    # The name in the markers around the table.
    table: str
    unit: str
    ours: Cell
    peer: str
    theirs: Cell
    in_readme: bool = False

    @property
    def is_rate(self) -> bool:
        return self.unit.endswith("/s")


@dataclasses.dataclass(frozen=True)
class Found:
    """The two figures as their table writes them, and the anchor of its heading."""

    comparison: Comparison
    anchor: str
    ours: str
    theirs: str

    @property
    def lead(self) -> float:
        """Above 1, Sinew is better."""
        ours, theirs = (float(figure.replace(",", "")) for figure in (self.ours, self.theirs))
        return ours / theirs if self.comparison.is_rate else theirs / ours


def in_row(title: str, table: str, unit: str, row: str, ours: str, peer: str, theirs: str, in_readme: bool = False) -> Comparison:
    """From a table with a column for each system."""
    return Comparison(title, table, unit, Cell(row, ours), peer, Cell(row, theirs), in_readme)


def in_column(title: str, table: str, unit: str, column: str, ours: str, peer: str, theirs: str, in_readme: bool = False) -> Comparison:
    """From a table with a row for each system."""
    return Comparison(title, table, unit, Cell(ours, column), peer, Cell(theirs, column), in_readme)


def python_peers(title: str, unit: str, row: str, in_readme: bool = False) -> Comparison:
    return in_row(title, "embedded", unit, row, "Sinew, blocking", "Zenoh", "Zenoh, plain TCP", in_readme)


def crowds(title: str, unit: str, row: str, in_readme: bool = False) -> Comparison:
    return in_row(title, "crowds", unit, row, "Sinew, per s", "nats-server", "nats-server, per s", in_readme)


def stored(title: str, table: str, unit: str, row: str, in_readme: bool = False) -> Comparison:
    return in_row(title, table, unit, row, "Sinew", "JetStream", "JetStream, default", in_readme)


def camera(title: str, unit: str, column: str) -> Comparison:
    return in_column(title, "thin-link", unit, column, "200 KB at 5 Hz: Sinew", "Zenoh with BBR", "200 KB at 5 Hz: Zenoh, TCP with BBR")


PLAIN_NATS = ("nats-server without TLS", "NATS, raw protocol")
COMPARISONS = [
    in_column("Messages between two embedded nodes on one host", "compare", "msg/s", "no server, 128 B: msg/s", "Sinew, a node in each program", "ZeroMQ", "ZeroMQ", True),
    python_peers("Messages between two Python peers on one host", "msg/s", "128 bytes, a second", True),
    python_peers("Messages of 1 MiB between two Python peers on one host", "msg/s", "1 MiB, a second"),
    python_peers("One call between two Python peers on one host", "us", "one call, us", True),
    python_peers("Round trip between two Python peers on one host", "us", "round trip of a message, us"),
    python_peers("From the start of a Python peer to its first answer", "ms", "from the start to the first answer, ms"),
    in_row("Messages of 16 KiB between Python peers in two network namespaces", "embedded-namespaces", "msg/s", "16 KiB, a second",
           "Sinew, blocking", "Zenoh over QUIC", "Zenoh, QUIC"),
    in_column("Messages through one node, over TLS", "compare", "msg/s", "1 to 1, 128 B: msg/s", "Sinew, TLS", *PLAIN_NATS, True),
    in_column("Messages of 16 KiB through one node, over TLS", "compare", "msg/s", "1 to 1, 16 KiB: msg/s", "Sinew, TLS", *PLAIN_NATS, True),
    in_column("Messages of 16 KiB, both over TLS", "compare", "msg/s", "1 to 1, 16 KiB: msg/s", "Sinew, TLS", "nats-server", "NATS, raw protocol, TLS"),
    in_column("Median latency over QUIC, at 50,000 msg/s", "compare", "us", "50,000 msg/s: p50 / p99, us", "Sinew, QUIC", *PLAIN_NATS),
    in_row("A NATS client on 100,000 topics", "topics", "msg/s", "NATS (raw): msg/s", "Sinew", "nats-server", "best peer", True),
    crowds("Bursts of 100 among 5 nodes", "deliveries/s", "5 nodes: deliveries, bursts of 100, all to all"),
    crowds("Single messages among 5 nodes", "deliveries/s", "5 nodes: deliveries, single messages, all to all", True),
    crowds("Single messages among 24 nodes", "deliveries/s", "24 nodes: deliveries, single messages, all to all", True),
    crowds("Requests of 100 callers on 5 nodes", "requests/s", "5 nodes: requests of 100 callers"),
    crowds("Short connections that subscribe, with 5 nodes", "connections/s", "5 nodes: short connections that subscribe"),
    in_column("MQTT at QoS 1, 64 in flight", "mqtt", "msg/s", "QoS 1: msg/s", "Sinew", "Mosquitto", "mosquitto"),
    in_column("Memory of an idle MQTT client", "mqtt", "KB", "KB each", "Sinew", "Mosquitto", "mosquitto"),
    in_column("RPC calls over TLS, 64 in flight", "calls", "calls/s", "64 calls in flight, 128 bytes: calls/s / p50 / p99, us",
              "Sinew, TLS", "nats-server without TLS", "NATS, Rust client", True),
    in_column("Slow calls to a pool of workers, 99th percentile", "pool", "ms", "p99, ms", "Sinew", "NATS queue group", "NATS, queue group"),
    camera("Control messages beside a camera on a lossy link, median age", "s", "control, median age"),
    camera("Camera frames on a lossy link", "Mbit/s", "frames, Mbit/s"),
    stored("Messages stored on three replicas, 4,096 in flight", "streams", "msg/s", "3 replicas, 4,096 in flight: msg/s", True),
    stored("Messages stored on three replicas, one at a time", "streams", "msg/s", "3 replicas, 1 in flight: msg/s", True),
    in_row("Messages stored one at a time, both syncing each", "streams", "msg/s", "3 replicas, 1 in flight: msg/s",
           "Sinew", "JetStream with `sync_interval: always`", "JetStream, sync always"),
    stored("Next acknowledgement after the leader is killed", "streams", "s", "Leader killed: next acknowledgement: s"),
    stored("Pulls of one message", "jetstream", "msg/s", "Pulls of 1, each acknowledged: msg/s"),
    stored("Storing objects", "jetstream", "MiB/s", "Objects of 8 MiB: put, MiB/s"),
    crowds("Getting 50 keys at a time", "gets/s", "1 node: key reads, one replica"),
]


def section(results: str, table: str) -> tuple[str, str]:
    """The anchor of the heading above the table's markers, and the text between them."""
    before, marker, rest = results.partition(f"<!-- {table}:begin -->")
    if not marker:
        raise Failed(f"there is no table `{table}`")

    heading = re.findall(r"^#+ (.*)", before, re.MULTILINE)[-1]
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-"), rest.partition(f"<!-- {table}:end -->")[0]


def cells(text: str) -> Iterator[tuple[Cell, str]]:
    for paragraph in text.split("\n\n"):
        rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in paragraph.splitlines() if line.startswith("|")]
        for row in rows[2:]:
            yield from ((Cell(row[0], column), content) for column, content in zip(rows[0], row, strict=True))


def find(results: str, comparison: Comparison) -> Found:
    anchor, text = section(results, comparison.table)
    contents = dict(cells(text))

    def figure(cell: Cell) -> str:
        if not (number := NUMBER.search(contents.get(cell, ""))):
            raise Failed(f"the table `{comparison.table}` has no figure in the row `{cell.row}` and the column `{cell.column}`")
        return number.group()

    return Found(comparison, anchor, figure(comparison.ours), figure(comparison.theirs))


def common_build(results: str, comparisons: Sequence[Comparison]) -> str:
    """Fails unless one build has measured all the tables."""
    builds = {one.table: BUILD.findall(section(results, one.table)[1])[0] for one in comparisons}
    if len(set(builds.values())) > 1:
        raise Failed(f"the tables are of several builds: {', '.join(f'{table} of {build}' for table, build in builds.items())}")

    return next(iter(builds.values()))


def table(found: Sequence[Found], link: str = "") -> str:
    """With a `link` to the results, each row links to its full table."""
    lines = ["| Load | Sinew | Peer | Ratio |", "|---|---:|---:|---:|"]
    for one in found:
        title = f"[{one.comparison.title}]({link}#{one.anchor})" if link else one.comparison.title
        lines.append(f"| {title} | {one.ours} {one.comparison.unit} | {one.comparison.peer}: {one.theirs} | {one.lead:.2f} |")

    return "\n".join(lines)


def texts(found: Sequence[Found], build: str) -> dict[str, str]:
    """What stands between the markers of the manual and the README, by the markers' name."""
    faster = [one for one in found if one.lead > 1]
    slower = [one for one in found if one.lead <= 1]
    link = "../../benches/RESULTS.md"
    return {
        "build": f"`benches/headline` measured both tables with one optimised build, Sinew {build}.",
        "faster": table(faster, link),
        "slower": table(slower, link),
        "headlines": table([one for one in faster + slower if one.comparison.in_readme]),
    }
