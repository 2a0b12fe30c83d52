"""Sends the same random operations to two JetStream servers, and compares each answer and the state after it.

No operation depends on time. Each is followed by a wait until both servers have delivered all that they can.
"""

import json
import random
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from nodes import PATIENCE

from .common import overlap
from .jetstream_client import Client, Message
from .jetstream_views import allowed, answer_of, consumer_of, differences, message_of, stream_of

HOUR = 3600 * 10**9
TOPICS = ["a.x", "a.y", "b.x", "c"]
FILTERS = [*TOPICS, "a.*", "*.x", ">"]

# What one subscription has got from each server.
Inboxes = list[list[Message]]


@dataclass
class Consumer:
    name: str
    config: dict[str, Any]
    # A wildcard subscription of another connection, which gets a copy of each delivery.
    watcher: Inboxes
    # The last message that its `deliver_policy` may leave out.
    may_skip: int
    # The open subscription, and the pull request that it waits for.
    inboxes: Inboxes = field(default_factory=list)
    pull: dict[str, Any] = field(default_factory=dict)
    pulled_at: float = 0
    was_used: bool = False
    # For each message that was answered, the number of that delivery, and the answer.
    answers: dict[int, tuple[int, str]] = field(default_factory=dict)

    def deliveries(self, side: int) -> list[Message]:
        return [message for message in self.watcher[side] if not message.status]

    def latest(self, side: int) -> dict[int, Message]:
        return {message.number("seq"): message for message in self.deliveries(side)}

    def is_waiting(self, side: int) -> bool:
        if not self.inboxes or not self.pull:
            return bool(self.inboxes)
        got = self.inboxes[side]
        return len(got) < self.pull["batch"] and not any(message.status for message in got)

    def is_last(self, message: Message) -> bool:
        return message.number("deliveries") == self.config.get("max_deliver")

    def due(self, side: int, stored: list[int]) -> list[int]:
        """The messages that it has to deliver again."""
        again = {seq: message for seq, message in self.latest(side).items() if seq in stored and not self.is_last(message)}
        return [seq for seq, message in again.items() if self.answers.get(seq) == (message.number("delivery"), "-NAK")]

    def given_up(self, side: int) -> list[int]:
        last = {seq: message for seq, message in self.latest(side).items() if self.is_last(message)}
        return [seq for seq, message in last.items() if self.answers.get(seq) == (message.number("delivery"), "-NAK")]

    def unfinished(self, side: int, stored: dict[int, str]) -> list[int]:
        """The messages that it has yet to deliver, or waits for. `stored` has their subjects."""
        filters = self.config.get("filter_subjects", [self.config.get("filter_subject", ">")])
        latest = self.latest(side)
        wanted = [seq for seq, subject in stored.items() if any(overlap(subject, pattern) for pattern in filters)]

        finished = [seq for seq, (_, word) in self.answers.items() if word != "-NAK"] + self.given_up(side)
        finished += latest if self.config["ack_policy"] == "none" else []
        return [seq for seq in wanted if seq not in finished and (seq in latest or seq > self.may_skip)]

    def room(self, info: Any) -> int:
        return max(0, self.config.get("max_ack_pending", 1000) - info["num_ack_pending"])


class Scenario:
    """One stream with up to three consumers. In each pair, nats-server comes first."""

    def __init__(self, seed: int, clients: list[Client], watchers: list[Client]) -> None:
        self.random = random.Random(seed)
        self.name = f"s{seed}"
        self.clients = clients
        self.watchers = watchers
        self.config: dict[str, Any] = {}
        self.consumers: dict[str, Consumer] = {}
        self.history: list[str] = []
        self.subjects: dict[int, str] = {}
        # Only some streams have consumers that nats-server serves differently after a removal. These have no removals.
        self.is_fragile = self.random.random() < 0.3
        self.may_remove = not (self.is_fragile and allowed("`ack_policy: all`") and allowed("`last_per_subject`"))
        self.has_history = self.may_remove and self.random.random() < 0.5
        self.has_removals = False
        self.has_switched = False
        # As both servers have last reported them.
        self.stream: Any = {}
        self.infos: list[Any] = [{}, {}]

    def run(self, operations: int) -> None:
        weights: dict[Callable[[], None], int] = {
            self.publish: 28, self.get: 4, self.delete: 2, self.purge: 2, self.update_stream: 2,
            self.add_consumer: 12, self.update_consumer: 3, self.delete_consumer: 3,
            self.receive: 20, self.leave: 4, self.answer: 30,
        }  # fmt: skip

        self.create_stream()
        self.settle()
        while (done := len(self.history)) < operations:
            self.random.choices(list(weights), list(weights.values()))[0]()
            if len(self.history) > done:
                self.settle()

        for seq in self.stream["stored"]:
            self.api("STREAM.MSG.GET", seq=seq)
        self.api("STREAM.DELETE")

    def some(self, chance: float, **choices: list[Any]) -> dict[str, Any]:
        return {key: self.random.choice(values) for key, values in choices.items() if self.random.random() < chance}

    def subject(self, choices: list[str]) -> str:
        return f"{self.name}.{self.random.choice(choices)}"

    def seq(self) -> int:
        return self.random.randint(max(1, self.stream["first_seq"] - 1), self.stream["last_seq"] + 1)

    def consumer(self) -> Consumer | None:
        return self.random.choice(list(self.consumers.values()) or [None])

    def ask(self, subject: str, data: bytes, headers: dict[str, str] | None = None) -> bool:
        """Returns whether the request has succeeded."""
        self.history.append(f"{subject} {data[:400].decode()} {headers or ''}")
        answers = [answer_of(client.request(subject, data, headers)) for client in self.clients]
        assert answers[0] == answers[1], differences(*answers)
        return "error" not in answers[0]

    def api(self, path: str, consumer: str = "", **body: Any) -> bool:
        return self.ask(f"$JS.API.{path}.{self.name}.{consumer}".rstrip("."), json.dumps(body).encode() if body else b"")

    def settle(self) -> None:
        deadline = time.monotonic() + PATIENCE
        pause = 0.002
        while True:
            self.repeat_pulls()
            states = [self.state(side) for side in (0, 1)]
            if states[0] == states[1] and not states[0]["busy"]:
                return
            assert time.monotonic() < deadline, differences(*states) or f"both are busy: {states[0]}"
            time.sleep(pause)
            pause *= 1.5

    def repeat_pulls(self) -> None:
        """On a busy machine, Sinew's log can take too long for a pull that does not wait."""
        for consumer in self.consumers.values():
            got = consumer.inboxes[1] if consumer.inboxes else []
            is_late = got and got[-1].status.startswith("408") and time.monotonic() - consumer.pulled_at > 1
            if is_late and allowed("a pull with `no_wait`"):
                end = got.pop()
                rest = {"batch": int(end.headers["Nats-Pending-Messages"]), "max_bytes": int(end.headers["Nats-Pending-Bytes"])}
                self.pull(self.clients[1], consumer, consumer.pull | rest, end.subject)

    def pull(self, client: Client, consumer: Consumer, request: dict[str, Any], reply: str) -> None:
        consumer.pulled_at = time.monotonic()
        client.publish(f"$JS.API.CONSUMER.MSG.NEXT.{self.name}.{consumer.name}", json.dumps(request).encode(), reply)

    def state(self, side: int) -> Any:
        client = self.clients[side]
        self.infos[side] = {info["name"]: info for info in client.api(f"CONSUMER.LIST.{self.name}")["consumers"]}
        self.stream = stream_of(client.api(f"STREAM.INFO.{self.name}", deleted_details=True)["state"])
        self.watchers[side].flush()

        state = {"stream": self.stream, "busy": []}
        stored = {seq: self.subjects[seq] for seq in self.stream["stored"]}
        for name, info in self.infos[side].items():
            consumer = self.consumers[name]
            unfinished = consumer.unfinished(side, stored)
            if self.is_busy(consumer, side, info):
                state["busy"].append(name)

            # Where the count of nats-server may be off, that of Sinew must agree with the test's own.
            is_counted = not (self.has_removals and allowed("`num_pending`"))
            if not is_counted and (side == 0 or consumer.may_skip):
                info = info | {"num_pending": len(unfinished - consumer.latest(side).keys())}

            state[name] = consumer_of(info, unfinished, bool(consumer.given_up(side))) | {
                "copies": [message_of(message, is_counted) for message in consumer.deliveries(side)],
                "got": consumer.inboxes and [message_of(message, is_counted) for message in consumer.inboxes[side]],
            }
        return state

    def is_busy(self, consumer: Consumer, side: int, info: Any) -> bool:
        if len(consumer.deliveries(side)) != info["delivered"]["consumer_seq"]:
            return True
        if not consumer.is_waiting(side):
            return side == 1 and info["num_waiting"] > 0

        has_new = side == 1 and info["num_pending"] and consumer.room(info)
        is_under_way = consumer.pull and ("no_wait" in consumer.pull or not info["num_waiting"])
        return bool(has_new or is_under_way or consumer.due(side, self.stream["stored"]))

    def limits(self) -> dict[str, Any]:
        limits = self.some(0.3 * self.may_remove, max_msgs=[-1, 3, 8], discard=["old", "new"])
        limits |= self.some(0.6 * self.has_history, max_msgs_per_subject=[-1, 1, 2])
        self.has_removals |= bool(limits.keys() - {"discard"})
        return limits

    def create_stream(self) -> None:
        retention = self.random.choice(["limits", "interest", "interest", "workqueue"])
        self.config = {"name": self.name, "subjects": [f"{self.name}.>"], "retention": retention, "allow_direct": True}
        self.config |= self.limits() | self.some(0.5, allow_rollup_hdrs=[True]) | self.some(0.1, deny_delete=[True])
        assert self.api("STREAM.CREATE", **self.config)

    def update_stream(self) -> None:
        config = self.config | (self.limits() or self.some(1, retention=["limits", "interest", "workqueue"]))
        switches = config["retention"] != self.config["retention"]
        # Such a consumer of nats-server does not notice the switch.
        if switches and any(consumer.config["ack_policy"] == "none" for consumer in self.consumers.values()):
            return
        if switches and not self.consumers and allowed("a switch to interest retention"):
            return
        if switches and any(self.skips_some(consumer.config) for consumer in self.consumers.values()):
            return
        if all(config.get(key) != self.config.get(key) for key in ("max_msgs", "max_msgs_per_subject")) and allowed("lowering"):
            return

        if not self.is_held_up() and self.api("STREAM.UPDATE", **config):
            self.has_switched |= switches
            self.config = config

    def skips_some(self, config: dict[str, Any]) -> bool:
        """Whether a consumer of nats-server could have an interest in messages that it never delivers."""
        return config.get("deliver_policy") == "last_per_subject" and len(self.stream["stored"]) > 1 and allowed("`last_per_subject`")

    def is_held_up(self) -> bool:
        """Whether removals can make room for a delivery, which then races with them on nats-server."""
        return any(it.is_waiting(0) and not it.room(self.infos[0][name]) for name, it in self.consumers.items())

    def start_purge(self, is_filtered: bool) -> bool:
        """Returns whether nats-server would leave the other messages alone."""
        has_failed = any(consumer.due(0, self.stream["stored"]) or consumer.given_up(0) for consumer in self.consumers.values())
        has_open = is_filtered and any(info["num_ack_pending"] for info in self.infos[0].values())
        is_safe = self.may_remove and not self.is_held_up() and not ((has_failed or has_open) and allowed("removing messages"))
        self.has_removals |= is_safe
        return is_safe

    def publish(self) -> None:
        choices = {
            "Nats-Msg-Id": self.random.choice("ij"),
            "Nats-Expected-Last-Sequence": str(self.random.choice([self.seq(), self.stream["last_seq"]])),
            "Nats-Expected-Last-Subject-Sequence": str(self.random.choice([0, self.seq()])),
            "Nats-Expected-Stream": self.random.choice([self.name, "other"]),
            "Nats-Rollup": self.random.choice(["sub", "sub", "all"]),
            "Colour": "red",
        }
        headers = dict(self.random.sample(list(choices.items()), int(self.random.random() < 0.3)))
        if "Nats-Rollup" not in headers or self.start_purge(headers["Nats-Rollup"] == "sub"):
            subject = self.subjects[self.stream["last_seq"] + 1] = self.subject(TOPICS)
            # All are so large that the same number of them fits into a pull's `max_bytes`.
            self.ask(subject, str(len(self.history)).encode().ljust(1000), headers)

    def get(self) -> None:
        subject = self.subject(FILTERS)
        choices: list[Any] = [{"seq": self.seq()}, {"last_by_subj": subject}, {"seq": self.seq(), "next_by_subj": subject}]
        self.api(self.random.choice(["STREAM.MSG.GET", "DIRECT.GET"]), **self.random.choice(choices))

    def delete(self) -> None:
        if self.may_remove:
            self.api("STREAM.MSG.DELETE", seq=self.seq(), no_erase=True)

    def purge(self) -> None:
        request = self.some(0.4, filter=[self.subject(FILTERS)], seq=[self.seq()], keep=[1, 3])
        if self.start_purge("filter" in request):
            self.api("STREAM.PURGE", **request)

    def filter(self) -> dict[str, Any]:
        several = [self.subject(["a.x", "a.*"]), self.subject(["b.x", "c"])]
        return self.random.choice([{}, {}, {"filter_subject": self.subject(FILTERS)}, {"filter_subjects": several}])

    def add_consumer(self) -> None:
        if len(self.consumers) == 3:
            return

        name = f"c{len(self.history)}"
        config = {self.random.choice(["durable_name", "durable_name", "name"]): name, "inactive_threshold": HOUR} | self.filter()
        config["ack_policy"] = self.random.choice(["explicit"] * 4 + ["all"] * 4 * self.is_fragile + ["none"])
        config |= self.some(0.3, deliver_policy=["last", "new", "by_start_sequence"] + ["last_per_subject"] * 4 * self.is_fragile)
        config |= self.some(0.3, deliver_subject=[f"to.{self.name}.{name}.push.all"]) | self.some(0.1, headers_only=[True])
        if config["ack_policy"] != "none":
            config |= {"ack_wait": HOUR} | self.some(0.5, max_deliver=[1, 1, 2]) | self.some(0.3, max_ack_pending=[1, 3])
        if config.get("deliver_policy") == "by_start_sequence":
            config["opt_start_seq"] = self.seq()
        if config.get("deliver_policy") == "last_per_subject" and "filter_subjects" not in config:
            config.setdefault("filter_subject", f"{self.name}.>")
        if "deliver_subject" in config:
            config |= self.some(0.3, deliver_group=["workers"])

        if config["ack_policy"] == "none" and self.has_history and allowed("a consumer with `ack_policy: none`"):
            config["durable_name"] = name
        if config.get("deliver_policy") == "last" and self.stream["last_seq"] not in self.stream["stored"] and allowed("removing messages"):
            return
        if self.config["retention"] == "interest" and self.skips_some(config):
            return

        if self.api("CONSUMER.CREATE", name, stream_name=self.name, config=config):
            watcher = [client.subscribe(f"to.{self.name}.{name}.push.*") for client in self.watchers]
            self.consumers[name] = Consumer(name, config, watcher, self.stream["last_seq"] if "deliver_policy" in config else 0)

    def update_consumer(self) -> None:
        if not (consumer := self.consumer()):
            return

        config = consumer.config | self.some(0.2, description=["new"], ack_policy=["explicit"])
        if consumer.config["ack_policy"] != "none":
            config |= self.some(0.4, max_ack_pending=[2, 5])
        positions = {infos[consumer.name]["delivered"]["stream_seq"] for infos in self.infos}
        if (positions == {0} and not consumer.was_used and not consumer.may_skip) or not allowed("a new filter"):
            # After the removal of its filter, a consumer of nats-server misses new messages.
            wanted = self.filter() or {"filter_subject": f"{self.name}.>"}
            config = {key: value for key, value in config.items() if not key.startswith("filter")} | wanted

        action = self.some(0.3, action=["create", "update"])
        if self.api("CONSUMER.CREATE", consumer.name, stream_name=self.name, config=config, **action):
            consumer.config = config

    def delete_consumer(self) -> None:
        if not (consumer := self.consumer()):
            return

        leaves_some = self.config["retention"] == "interest" and (self.has_switched or consumer.given_up(0))
        if not (leaves_some and len(self.consumers) > 1 and allowed("removing a consumer")):
            assert self.api("CONSUMER.DELETE", consumer.name)
            del self.consumers[consumer.name]

    def receive(self) -> None:
        """Subscribes to a push consumer, or pulls."""
        consumer = self.consumer()
        if not consumer or consumer.is_waiting(0):
            return

        subject = consumer.config.get("deliver_subject", f"to.{self.name}.{consumer.name}.{len(self.history)}.all")
        consumer.was_used = True
        consumer.inboxes = [client.subscribe(subject, consumer.config.get("deliver_group", "")) for client in self.clients]
        if "deliver_subject" not in consumer.config:
            consumer.pull = {"batch": self.random.choice([1, 2, 5])}
            if consumer.config.get("deliver_policy") != "last_per_subject" or not allowed("`last_per_subject`"):
                consumer.pull |= self.some(0.25, max_bytes=[20, 1500, 2900])
            info = self.infos[0][consumer.name]
            if consumer.room(info) >= consumer.pull["batch"] or not allowed("a pull with `no_wait`"):
                consumer.pull |= self.some(0.6, no_wait=[True])
            for client, copies in zip(self.watchers, consumer.watcher, strict=True):
                client.subscribe(subject.replace(".all", ".*"), into=copies)
            for client in self.clients:
                self.pull(client, consumer, consumer.pull, subject)
        self.history.append(f"receive {consumer.name} {consumer.pull}")

    def leave(self) -> None:
        consumer = self.consumer()
        if consumer and consumer.is_waiting(0):
            self.history.append(f"leave {consumer.name}")
            for client, inbox in zip(self.clients, consumer.inboxes, strict=True):
                client.unsubscribe(inbox)
            consumer.inboxes = []

            if consumer.pull and allowed("a pull whose client has unsubscribed"):
                for client, copies in zip(self.watchers, consumer.watcher, strict=True):
                    client.unsubscribe(copies)

    def answer(self) -> None:
        consumer = self.consumer()
        if not consumer or consumer.config["ack_policy"] == "none":
            return
        latest = consumer.latest(0)
        unfinished = [seq for seq in latest if consumer.answers.get(seq, (0, "-NAK"))[1] == "-NAK"]
        if consumer.config["ack_policy"] == "all" and allowed("`ack_policy: all`"):
            unfinished = [seq for seq in unfinished if seq not in consumer.given_up(0)]
            if self.config["retention"] == "interest":
                unfinished = [seq for seq in unfinished if all(seq < failed for failed in consumer.given_up(0))]
        if not unfinished:
            return

        seq = self.random.choice(unfinished)
        word = self.random.choice(["+ACK"] * 3 + ["-NAK"] * 4 + ["+TERM", "+WPI"])
        if word == "+TERM" and consumer.config["ack_policy"] == "all" and allowed("`ack_policy: all`"):
            seq = min(unfinished)
        if word == "-NAK" and allowed("redeliveries"):
            seq = max([seq, *consumer.due(0, self.stream["stored"])])

        newest = max((delivery for delivery, earlier in consumer.answers.values() if earlier != "-NAK"), default=0)
        if consumer.config["ack_policy"] == "all" and latest[seq].number("delivery") < newest and allowed("`ack_policy: all`"):
            return

        # nats-server gives a message up only for a waiting client, or after a delay if that was its only delivery.
        gives_up = word == "-NAK" and consumer.is_last(latest[seq]) and allowed("a message after `max_deliver`")
        if gives_up and consumer.config["max_deliver"] > 1 and not consumer.is_waiting(0):
            return
        delay = " 1ns" if gives_up and not consumer.is_waiting(0) else ""

        self.history.append(f"{word} {consumer.name} {seq}")
        replies = [client.request(consumer.latest(side)[seq].reply, (word + delay).encode()) for side, client in enumerate(self.clients)]
        assert replies[0].status == replies[1].status, replies

        includes_earlier = consumer.config["ack_policy"] == "all" and word != "-NAK"
        for other in unfinished:
            if word != "+WPI" and (other == seq or (includes_earlier and other < seq)):
                consumer.answers[other] = (latest[other].number("delivery"), word)
