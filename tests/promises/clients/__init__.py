"""A client is a file whose `CLIENT` is a subclass of one of these. Each node gets one, in a thread of its own."""

import abc
import itertools
import random
import threading
import traceback
from collections.abc import Iterator
from typing import Literal

from ..history import Error, Notice, Operation, Outcome, Reading, Stored, Subscription, Value, Violation, Write, now
from ..rig.cluster import STREAM, Cluster
from ..rig.host import PORTS, Host
from ..rig.network import BRIDGE_IP

# Short, so that faults cause refusals and unknown outcomes.
DEADLINE_SECS = 2
RETRY_SECS = 0.3


class Client(abc.ABC):
    # The kind of publisher whose messages it reads.
    source = ""
    # Whether a stream keeps the messages that it publishes or subscribes to.
    is_stored = True
    # Whether it moves to another node when its own fails.
    roams = False
    # The runs in which it takes part. On ordinary days the SDK has the addresses of its start, and the others that of the balancer.
    under_faults = True
    on_ordinary_days = True
    # The default of its library, which it has on ordinary days.
    usual_deadline = 10
    # What fails for the program when `work` ends with a transient error.
    interrupted: Operation | None = None
    # The most clients of this kind.
    most: int | None = None
    # The errors after which `work` is called again. Any other fails the run.
    transient: tuple[type[Exception], ...] = ()

    def __init__(self, kind: str, cluster: Cluster, host: Host, rate: float) -> None:
        self.kind = kind
        self.name = f"{kind}.{host.name}"
        self.cluster = cluster
        self.history = cluster.history
        self.host = host
        self.stays = not (self.roams or self.history.is_ordinary)
        self.place = cluster.known.index(host)
        # For a client that takes only one address.
        self.ip = BRIDGE_IP if self.history.is_ordinary else host.ip
        self.route = itertools.cycle(self.hosts())
        self.deadline = self.usual_deadline if self.history.is_ordinary else DEADLINE_SECS
        self.rate = rate

        self.progressed = 0.0
        self.history.successes[self.name] = 0
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, name=self.name, daemon=True)
        self.prepare()

    def hosts(self, skip: int = 0) -> list[Host]:
        """The nodes for a connection or process that starts now. Its own node or that node's successor is first, or else a later one."""
        if self.stays:
            return [self.host]

        known = list(self.cluster.known)
        first = (self.place + skip) % len(known)
        return known[first:] + known[:first]

    def prepare(self) -> None:  # noqa: B027
        """Sets up what outlasts a connection."""

    @abc.abstractmethod
    def work(self) -> None:
        """Connects, and works until `stopping` is set or the connection ends."""

    def stop_writing(self) -> None:
        """A client that reads goes on."""
        if not self.source:
            self.stopping.set()

    def has_stopped_writing(self) -> bool:
        return bool(self.source) or not self.thread.is_alive()

    def has_caught_up(self) -> bool:
        """Asked when the publishers have stopped and the stream was read."""
        return True

    def last_values(self) -> list[Value]:
        """What the nodes have as its last value. Asked after each event and at the end, from another thread."""
        return []

    def conclude(self) -> None:  # noqa: B027
        """Records what is complete only when all clients have stopped."""

    def run(self) -> None:
        while not self.stopping.wait(RETRY_SECS):
            try:
                self.work()
            except self.transient as error:
                self.note(error, self.interrupted)
            except Exception:
                self.history.failures.append(Violation(self.name, "the client has failed", now(), traceback.format_exc()))
                return

    def move_on(self) -> None:
        """Takes the address of the next node, and at first that of its own. On ordinary days the balancer chooses."""
        if not self.history.is_ordinary:
            self.ip = next(self.route).ip

    def url(self, scheme: str) -> str:
        return f"{scheme}://{self.ip}:{PORTS[scheme]}"

    def topic_of(self, publisher: str) -> str:
        return f"{STREAM if self.is_stored else 'live'}.{publisher}"

    def pause(self) -> float:
        """Uneven, so that the clients together leave no moment untried."""
        return random.uniform(0, 2 / self.rate)

    def succeed(self, began: float) -> None:
        self.progressed = began
        self.history.successes[self.name] += 1

    def note(self, error: Exception | str, operation: Operation | None = None) -> None:
        text = error if isinstance(error, str) else f"{type(error).__name__}: {error}"
        self.history.errors.append(Error(self.name, text, now(), operation))


class Publisher(Client):
    """Publishes numbered messages on a topic of its own."""

    unanswered: Write | None = None

    def prepare(self) -> None:
        self.topic = self.topic_of(self.name)
        self.numbers = itertools.count()

    def begin(self) -> Write:
        write = Write(self.name, next(self.numbers), now(), self.host.name if self.stays else None)
        writes = self.history.writes if self.is_stored else self.history.live_writes
        writes.append(write)
        return write

    def begin_or_repeat(self) -> Write:
        """For a publisher that repeats each message until it is answered, with an id if the set-up has ids."""
        if self.unanswered:
            self.unanswered.sends += self.cluster.setup.no_ids
        else:
            self.unanswered = self.begin()
        return self.unanswered

    def writes(self) -> Iterator[Write]:
        """For a publisher with one message in flight. The first comes at once, to meet a node that has just started."""
        while not self.stopping.is_set():
            write = self.begin()
            try:
                yield write
            finally:
                write.answered = min(write.answered, now())

            self.stopping.wait(self.pause())

    def answer(self, write: Write, outcome: Outcome, seq: int | None = None) -> None:
        self.unanswered = None
        write.answered = now()
        write.outcome = outcome
        write.seq = seq
        if outcome in ("acknowledged", "taken"):
            self.succeed(write.sent)


class Subscriber(Client):
    """Listens to one publisher on the next node, so that each count of missed messages belongs to that one."""

    # It never sends a message twice.
    source = "http"
    on_ordinary_days = False

    def prepare(self) -> None:
        neighbour = [*self.cluster.others(self.host), self.host][0]
        self.subscription = Subscription(f"{self.source}.{neighbour.name}")
        self.history.subscriptions[self.name] = self.subscription
        self.topic = self.topic_of(self.subscription.publisher)
        self.last = -1

    def notice(self, kind: Literal["message", "missed", "gap"], value: int = 0) -> None:
        self.subscription.notices.append(Notice(kind, value, now()))

    def receive(self, payload: str) -> None:
        self.last = int(payload.split()[1])
        self.notice("message", self.last)
        self.succeed(now())

    def has_caught_up(self) -> bool:
        return all(message.number <= self.last for message in self.history.stream if message.publisher == self.subscription.publisher)


class Reader(Client):
    """Reads the stored messages of one kind of publisher. The clients of one kind share them."""

    roams = True
    most: int | None = 1
    once_in_order = False
    interrupted: Operation | None = "read"

    def prepare(self) -> None:
        self.topics = f"{STREAM}.{self.source}.*"
        publishers = [f"{self.source}.{host.name}" for host in self.cluster.everyone]
        self.reading = self.history.readings.setdefault(self.kind, Reading(publishers, self.once_in_order))

    def receive(self, seq: int, payload: bytes) -> None:
        self.reading.messages.append(Stored.of(seq, payload.decode()))
        self.reading.arrivals.setdefault(seq, now())
        self.succeed(now())

    def has_caught_up(self) -> bool:
        return set(self.reading.messages) >= {message for message in self.history.stream if message.publisher in self.reading.publishers}
