"""What happened in a run, as plain data. Times are seconds since its start, by the monotonic clock."""

import collections
import math
import time
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from .peers.records import Peers

START = time.monotonic()
# The interval of the one schedule.
TICK_SECS = 1

# "taken": the node has read a message that the protocol does not acknowledge. "refused": the client was told that it is not stored.
Outcome = Literal["acknowledged", "taken", "refused", "unknown"]
Operation = Literal["write", "read", "call", "job", "lock"]


def now() -> float:
    return time.monotonic() - START


class Violation(NamedTuple):
    who: str
    what: str
    at: float
    example: str = ""


class Stored(NamedTuple):
    seq: int
    publisher: str
    number: int

    @staticmethod
    def of(seq: int, payload: str) -> "Stored":
        publisher, number = payload.split()
        return Stored(seq, publisher, int(number))


@dataclass
class Write:
    publisher: str
    number: int
    sent: float
    # None if the client moves between nodes.
    node: str | None = None
    answered: float = math.inf
    outcome: Outcome = "unknown"
    # Its place in the stream, if the acknowledgement names one.
    seq: int | None = None
    # How often it was sent in a way that lets the node take it for a new message.
    sends: int = 1
    # Whether it must keep its place even if its outcome is unknown.
    always_in_order: bool = False
    # Which of its publisher's topics it is on.
    topic: int = 0
    # Whether its publisher sends it at QoS 1 in a persistent MQTT session.
    is_in_session: bool = False
    # Whether the client's own log shows that it may have sent later messages first.
    is_sent_late: bool = False

    @property
    def key(self) -> tuple[str, int]:
        return self.publisher, self.number

    @property
    def payload(self) -> str:
        return f"{self.publisher} {self.number}"

    def violation(self, what: str) -> Violation:
        return Violation(self.publisher, what, self.sent, f"message {self.number}")


class Notice(NamedTuple):
    """What a live subscriber got: a message's number, a count of missed ones, or a gap of unknown size."""

    kind: Literal["message", "missed", "gap"]
    value: int
    at: float


@dataclass
class Subscription:
    publisher: str
    notices: list[Notice] = field(default_factory=list)


@dataclass
class Reading:
    """What a reader, or the workers of one consumer, got of the stored messages of some publishers."""

    publishers: list[str]
    once_in_order: bool
    messages: list[Stored] = field(default_factory=list)
    # By sequence number: when it first came.
    arrivals: dict[int, float] = field(default_factory=dict)
    # When it was told of a gap.
    gaps: list[float] = field(default_factory=list)


@dataclass
class Trimmed:
    """The sequence numbers that were acknowledged on a topic that keeps few messages, and those that its reader got."""

    stored: list[int] = field(default_factory=list)
    notices: list[Notice] = field(default_factory=list)


class Delivery(NamedTuple):
    publisher: str
    number: int
    at: float
    via: str = ""
    # MQTT's flag for a message whose PUBACK the node has not seen.
    is_dup: bool = False

    @property
    def key(self) -> tuple[str, int]:
        return self.publisher, self.number


@dataclass
class Session:
    """A persistent MQTT session, with a subscription at QoS 1 or 2 to the topics of some publishers."""

    publishers: list[str]
    # When it sent its first SUBSCRIBE.
    asked: float = math.inf
    # Each SUBACK. It subscribes again only if a node has no session for it.
    subscribed: list[float] = field(default_factory=list)
    deliveries: list[Delivery] = field(default_factory=list)


class Status(NamedTuple):
    """The message "online" or the will "offline" of one of a device's connections, which count from 1."""

    device: str
    state: str
    connection: int
    at: float

    @staticmethod
    def of(topic: str, payload: str, at: float) -> "Status":
        state, connection = payload.split()
        return Status(topic.partition(".")[2], state, int(connection), at)


class Value(NamedTuple):
    """The last value of a client's topic, on one node or in the stream."""

    client: str
    place: str
    at: float
    expected: str
    found: str

    @property
    def is_right(self) -> bool:
        return self.found == self.expected


@dataclass
class KeyOperation:
    """`revision` is the one in the answer. A key without a value has the revision and the value 0."""

    key: str
    began: float
    ended: float
    result: Literal["read", "conflict", "acknowledged", "refused", "unknown"]
    value: int = 0
    revision: int = 0
    condition: int | None = None


@dataclass
class Grant:
    """Of the one lock. Its holder may rely on it from `granted` until it `expires` or is `released`."""

    holder: str
    revision: int
    asked: float
    granted: float
    expires: float
    released: float = math.inf


@dataclass
class Tick:
    """A job of the one schedule. It stands for `count` ticks, of which the first was `due` at this date."""

    seq: int
    due: str
    seen: float
    count: int = 1


@dataclass
class Job:
    """One whose push was acknowledged. `buried` is when it was first seen as a dead letter."""

    queue: str
    seq: int
    key: str | None
    sent: float
    buried: float = math.inf


@dataclass
class Execution:
    """One run of a job. It never ends if its worker is killed."""

    queue: str
    seq: int
    began: float
    ended: float = math.inf


@dataclass
class Jobs:
    # Of each worker, for each queue.
    handlers: int = 2
    pushed: list[Job] = field(default_factory=list)
    executions: list[Execution] = field(default_factory=list)
    kills: list[float] = field(default_factory=list)
    # When a worker lost its connection, or the store did not answer.
    outages: list[float] = field(default_factory=list)


@dataclass
class Bank:
    # By number: when each acknowledged job was sent.
    ordered: dict[int, float] = field(default_factory=dict)
    # The rest is read at the end. A booking is a job's number, and its change of each account.
    is_audited: bool = False
    open: list[int] = field(default_factory=list)
    bookings: list[tuple[int, dict[str, int]]] = field(default_factory=list)
    balances: dict[str, int] = field(default_factory=dict)


class Call(NamedTuple):
    """A call to all, with the ids of the nodes that have a `failed` answer. The caller and those who `answered` are named after their first nodes."""

    caller: str
    began: float
    ended: float
    answered: list[str]
    failed: list[str]


@dataclass
class Attachment:
    """One connection of a client that calls all providers and is one of them, as that client has seen it."""

    # The id of the node.
    node: str
    began: float
    ended: float = math.inf
    # Whether a drain has ended it, so that the other nodes wait for the client.
    was_drained: bool = False


class Answer(NamedTuple):
    """Of a call to one provider. The call's id has the form CLIENT/RANDOM, and the call has waited until it `started`."""

    call: str
    sent: float
    started: float
    is_large: bool
    is_intact: bool


def caller_of(call: str) -> str:
    return call.partition("/")[0]


class Comparison(NamedTuple):
    """What one end of an uplink is `owed`, and what was `found` there. If it `is_exact`, it may have nothing else."""

    copy: str
    at: float
    owed: list[str]
    found: list[str]
    missed: int = 0
    is_exact: bool = False


class Health(NamedTuple):
    """One `sinew check`."""

    node: str
    began: float
    ended: float
    ok: bool
    text: str = ""


class Error(NamedTuple):
    client: str
    text: str
    at: float
    # What has failed for the program. None for a reconnect, or a pull that found nothing.
    operation: Operation | None = None


@dataclass
class Life:
    """One process of a node."""

    node: str
    began: float
    ended: float = math.inf
    crashed: bool = False
    # With its identity, so that its next life has another id.
    destroyed: bool = False
    id: str = ""


@dataclass
class Event:
    """The fault has `ended` first, and later all replicas and clients have `recovered`."""

    name: str
    began: float
    ended: float = math.inf
    recovered: float = math.inf


@dataclass
class History:
    # Only for finding a moment in the nodes' logs.
    unix_start: float = field(default_factory=lambda: time.time() - now())
    is_ordinary: bool = False
    # The id of a call, each time that a provider has run it.
    call_runs: list[str] = field(default_factory=list)
    # By id: when each call was sent whose error says that it was not executed.
    refused_calls: dict[str, float] = field(default_factory=dict)
    answers: list[Answer] = field(default_factory=list)
    # When a worker of the pool got SIGTERM.
    pool_stops: list[float] = field(default_factory=list)
    lives: list[Life] = field(default_factory=list)
    events: list[Event] = field(default_factory=list)
    writes: list[Write] = field(default_factory=list)
    # On topics that no stream keeps.
    live_writes: list[Write] = field(default_factory=list)
    subscriptions: dict[str, Subscription] = field(default_factory=dict)
    readings: dict[str, Reading] = field(default_factory=dict)
    trimmed: Trimmed = field(default_factory=Trimmed)
    sessions: dict[str, Session] = field(default_factory=dict)
    # In their order in the stream, or as the retained values of one node.
    statuses: dict[str, list[Status]] = field(default_factory=dict)
    # Only for tracing a will: the device, the number of its connection, the node's address and the time.
    connections: list[tuple[str, int, str, float]] = field(default_factory=list)
    values: list[Value] = field(default_factory=list)
    key_operations: list[KeyOperation] = field(default_factory=list)
    bank: Bank = field(default_factory=Bank)
    grants: list[Grant] = field(default_factory=list)
    jobs: Jobs = field(default_factory=Jobs)
    calls: list[Call] = field(default_factory=list)
    attachments: dict[str, list[Attachment]] = field(default_factory=dict)
    ticks: list[Tick] = field(default_factory=list)
    # The last ones of a run with --fleet.
    comparisons: list[Comparison] = field(default_factory=list)
    peers: Peers = field(default_factory=Peers)
    health: list[Health] = field(default_factory=list)
    errors: list[Error] = field(default_factory=list)
    # By client: how often it got what it asked for.
    successes: dict[str, int] = field(default_factory=dict)
    # What was found on the way, such as a panic or a client that is stuck.
    failures: list[Violation] = field(default_factory=list)
    # Read at the end: the stream through each node, and each key's revisions with their values.
    streams: dict[str, list[Stored]] = field(default_factory=dict)
    keys: dict[str, list[tuple[int, int]]] = field(default_factory=dict)

    @property
    def stream(self) -> list[Stored]:
        return next(iter(self.streams.values()), [])

    def copies(self) -> collections.Counter[tuple[str, int]]:
        return collections.Counter((message.publisher, message.number) for message in self.stream)

    def missing(self, outcome: Outcome) -> list[Write]:
        copies = self.copies()
        return [write for write in self.writes if write.outcome == outcome and not copies[write.key]]

    def undelivered(self, session: Session) -> list[Write]:
        """Other nodes learn of a subscription after its SUBACK. So each publisher counts from its first delivery, which the events wait for."""
        first = {delivery.publisher: delivery.number for delivery in reversed(session.deliveries)}
        lacking = self.copies().keys() - {delivery.key for delivery in session.deliveries}
        writes = (write for write in self.writes if write.publisher in session.publishers and write.key in lacking)
        return [write for write in writes if write.number >= first.get(write.publisher, 0)]

    def outdated(self, keys: list[tuple[str, int]]) -> list[Write]:
        """The messages that are the last of their topic among `keys`, although a newer one that is stored comes before them."""
        writes = {write.key: write for write in self.writes}
        copies = self.copies()

        last: dict[tuple[str, int], Write] = {}
        newest: dict[tuple[str, int], int] = collections.defaultdict(int)
        for write in (writes[key] for key in keys if key in writes):
            topic = write.publisher, write.topic
            last[topic] = write
            if copies[write.key]:
                newest[topic] = max(newest[topic], write.number)

        return [write for topic, write in last.items() if write.number < newest[topic] and not write.is_sent_late]

    def large_calls_at_stops(self) -> list[Answer]:
        """The large calls to the pool that were waiting when one of its workers got SIGTERM."""
        large = [answer for answer in self.answers if answer.is_large and answer.call.startswith("python-pool")]
        return [answer for answer in large if any(answer.sent < stop < answer.started for stop in self.pool_stops)]

    def current_event(self) -> Event | None:
        """The fault or change that has not ended yet."""
        return next((event for event in self.events[-1:] if event.ended == math.inf and event.name != "rest"), None)

    def event_at(self, at: float) -> Event | None:
        """An event also hits the messages that are on their way when it begins."""
        return next((event for event in self.events if event.began - 1 <= at <= event.recovered), None)

    def life_at(self, node: str | None, at: float) -> Life:
        """The node's last process that had begun by then."""
        return next(life for life in reversed(self.lives) if life.node == node and life.began <= at)
