"""Each check finds the fault that it is for, in a history that is otherwise sound."""

import unittest
from typing import get_args

from .checks import judge, ordinary
from .history import (
    Answer,
    Attachment,
    Bank,
    Call,
    Comparison,
    Delivery,
    Error,
    Event,
    Execution,
    Grant,
    Health,
    History,
    Job,
    KeyOperation,
    Life,
    Notice,
    Reading,
    Session,
    Status,
    Stored,
    Subscription,
    Tick,
    Trimmed,
    Value,
    Write,
)
from .peers.records import (
    Burst,
    Change,
    Edit,
    Feed,
    Holding,
    Inbox,
    Look,
    Message,
    Peers,
    Program,
    Question,
    Revocation,
    Sighting,
    Suspend,
    ViewAudit,
    ViewKind,
)
from .setups import Setup


def history_with(*stored: int) -> History:
    """The messages 0 to 2 were acknowledged at 10, 11 and 12 s, and these are in the stream."""
    return History(
        lives=[Life("n1", 0)],
        writes=[Write("p", number, 10 + number, "n1", 10.1 + number, "acknowledged") for number in range(3)],
        streams={"n1": [Stored(seq, "p", number) for seq, number in enumerate(stored, 1)]},
    )


def session_with(*delivered: int, since: float = 1) -> History:
    """All three messages are stored. A session got these at 20 s, after a kill."""
    history = history_with(0, 1, 2)
    history.events = [Event("kill", 15, 16, 17)]
    history.sessions["s"] = Session(["p"], since, [since], [Delivery("p", number, 20) for number in delivered])
    return history


def ticks_at(*seconds: int) -> History:
    return History(ticks=[Tick(seq, f"2027-01-01T00:00:{second:02}.250Z", second) for seq, second in enumerate(seconds, 1)])


def peers_with(*events: str) -> History:
    """A script has published "m" at 11 s, which the robot has not got. The robot and the laptop serve. An event lasts from 10 to 20 s."""
    programs = [
        Program("robot", "robot", 0, node="R", settled=1),
        Program("laptop", "laptop", 0, node="L", settled=1),
        Program("script", "script", 10, is_script=True, node="S", ended=13),
    ]
    peers = Peers({program.name: program for program in programs}, [Message("script", "t", "m", 11, 12)], [Inbox("robot", "t")])
    return History(peers=peers, events=[Event(name, 10, 18, 20) for name in events])


def asking(question: Question, *events: str) -> History:
    history = peers_with(*events)
    history.peers.messages = []
    history.peers.questions = [question]
    return history


def revoking(*questions: Question) -> History:
    """The command that revokes the tablet runs from 10 to 15 s, and its event lasts until 20 s. A clone of the tablet starts at 16 s."""
    programs = [
        Program("robot", "robot", 0, node="R", settled=1),
        Program("laptop", "laptop", 0, node="L", settled=1, device="laptop"),
        Program("tablet", "tablet", 0, node="T", settled=1, ended=10, device="tablet"),
        Program("clone", "clone", 16, node="C", ended=16, device="tablet"),
    ]
    peers = Peers({program.name: program for program in programs}, questions=list(questions), revocations=[Revocation("tablet", 10, 15)])
    return History(peers=peers, events=[Event("revoke", 10, 18, 20)])


def sending(publisher: str, at: float, inbox: Inbox) -> History:
    history = revoking()
    history.peers.messages = [Message(publisher, "t", "m", at, at)]
    history.peers.inboxes = [inbox]
    return history


def calling_all(attachments: list[Attachment], answered: list[str], *failed: str) -> History:
    """The client of n1 stays on its node. It calls all from 3 to 4 s, and the provider of n2 answers its calls before and after that one."""
    calls = [Call("n1", 1, 2, ["n1", "n2"], []), Call("n1", 3, 4, answered, list(failed)), Call("n1", 7, 8, ["n1", "n2"], [])]
    lives = [Life("n1", 0, id="one"), Life("n2", 0, id="two"), Life("n3", 0, id="three")]
    return History(lives=lives, calls=calls, attachments={"n1": [Attachment("one", 0)], "n2": attachments})


def looking(kind: ViewKind, states: dict[str, str], *edits: Edit, at: float = 25, is_complete: bool = True) -> History:
    """The laptop has set the states "old" and "new". After the tablet's revocation, the robot's view is audited from 18 to 60 s."""
    history = revoking()
    history.peers.edits = [Edit("laptop", kind, "old", 2, 2), Edit("laptop", kind, "new", 4, 4), *edits]
    history.peers.view_audits = [ViewAudit(18, 60, [Look("robot", kind, at, states, is_complete)])]
    return history


class Checks(unittest.TestCase):
    def expect(self, history: History, *found: str) -> None:
        self.assertEqual([violation.what for violation in judge(history)], list(found))

    def test_a_sound_history(self) -> None:
        self.expect(history_with(0, 1, 2))

    def test_a_tick_has_one_job(self) -> None:
        self.expect(ticks_at(0, 1))
        self.expect(ticks_at(0, 0, 1), "a tick has fired twice")

    def test_a_tick_without_a_job_is_counted_in_the_job_before_it(self) -> None:
        history = ticks_at(0, 1, 4, 5)
        self.expect(history, "a tick is missing")

        history.ticks[1].count = 3
        self.expect(history)

        history.ticks[1].count = 4
        self.expect(history, "a job counts more ticks than have passed")

    def test_only_a_jump_of_the_clocks_excuses_missing_ticks(self) -> None:
        history = ticks_at(0, 4, 5, 20, 21, 30)
        history.events = [Event("partition", 1, 3, 4), Event("clocks", 6, 18, 19)]
        self.assertEqual([(found.what, found.at) for found in judge(history)], [("a tick is missing", 4), ("a tick is missing", 30)])

    def test_a_copy_has_each_message_once_or_counts_it(self) -> None:
        sound = Comparison("log", 1, ["a", "b"], ["b", "c"], missed=1)
        self.expect(History(comparisons=[sound]))
        self.expect(History(comparisons=[sound._replace(missed=0)]), "neither there nor counted as missed")
        self.expect(History(comparisons=[sound._replace(found=["a", "b", "a"])]), "copied twice")
        self.expect(History(comparisons=[sound._replace(is_exact=True)]), "not in the source")

    def test_a_transfer_is_booked_once_and_in_full(self) -> None:
        def history(booked: list[int], still_open: list[int], a: int, b: int) -> History:
            return History(bank=Bank({1: 0, 2: 0}, True, still_open, [(seq, {"a": -5, "b": 5}) for seq in booked], {"a": a, "b": b}))

        self.expect(history([1], [2], -5, 5))
        self.expect(history([1], [], -5, 5), "finished without a booking")
        self.expect(history([1, 1], [2], -10, 10), "booked twice, or booked and still open")
        self.expect(history([1, 2], [], -10, 5), "the sum has changed", "the balances differ from the bookings")

    def test_a_job_runs_once_unless_something_fails(self) -> None:
        history = history_with(0, 1, 2)
        history.jobs.pushed = [Job("q", 1, None, 1)]
        history.jobs.executions = [Execution("q", 1, 2)]
        self.expect(history, "neither finished nor a dead letter")

        history.jobs.executions.append(Execution("q", 1, 4, 5))
        self.expect(history, "ran twice without a fault")

        history.jobs.kills = [3]
        self.expect(history)

    def test_a_kill_buries_one_unstarted_job_per_handler(self) -> None:
        history = history_with(0, 1, 2)
        history.jobs.pushed = [Job("q", seq, None, 1, buried=5) for seq in range(3)]
        self.expect(history, *["a dead letter without a fault"] * 3)

        history.jobs.kills = [3]
        self.expect(history, "kills buried more than one unstarted job per handler")

        history.jobs.executions = [Execution("q", 0, 2)]
        self.expect(history)

    def test_the_jobs_of_a_key_overlap_only_as_repeats_after_an_outage(self) -> None:
        history = history_with(0, 1, 2)
        history.jobs.pushed = [Job("q", 1, "k", 1), Job("q", 2, "k", 1)]
        history.jobs.executions = [Execution("q", 1, 2, 9), Execution("q", 2, 6, 7)]
        history.jobs.outages = [3]
        self.expect(history, "began before an earlier job of its key had finished")

        history.jobs.executions.append(Execution("q", 1, 4, 5))
        self.expect(history)

    def test_loss(self) -> None:
        history = history_with(0, 2)
        self.expect(history, "acknowledged, but not stored")

        history.writes[1].outcome = "unknown"
        self.expect(history)

    def test_sixteen_seeds_have_all_setups(self) -> None:
        self.assertEqual(len({Setup.pick(seed, []) for seed in range(100, 116)}), 16)
        self.assertEqual(str(Setup.pick(3, ["open", "no-ids"])), "made-by-nats,open,no-gateway,no-ids")

    def test_ordinary_days_forbid_what_faults_allow(self) -> None:
        history = history_with(0, 1, 2)
        history.events = [Event("restart", 1, 40, 41)]
        history.errors = [Error("p", "reconnecting", 5), Error("p", "timed out", 6, "write")]
        history.readings["r"] = Reading(["p"], True, history.stream, {1: 11, 2: 12, 3: 30})
        history.writes.append(Write("q", 0, 20, "n1", 21, "taken"))
        self.expect(history)

        history.is_ordinary = True
        self.expect(history, "a write has failed", "a message came over 15 s late", "taken by a node that did not crash, but not stored")

    def test_ordinary_days_count_repeated_calls(self) -> None:
        history = History(call_runs=["a", "b", "a"])
        self.assertEqual([found.what for _, found in ordinary.failures(history)], ["a call ran again"])

    def test_an_answered_call_has_run_with_its_argument(self) -> None:
        answer = Answer("python-service.n1/a", 1, 2, is_large=True, is_intact=True)
        self.expect(History(answers=[answer], call_runs=[answer.call]))
        self.expect(History(answers=[answer]), "a call was answered, but has not run")
        self.expect(History(answers=[answer._replace(is_intact=False)], call_runs=[answer.call]), "a call ran with another argument")

    def test_only_a_large_call_that_waits_at_a_stop_shows_that_the_pool_shrinks(self) -> None:
        waiting = Answer("python-pool.n1/a", 4, 6, is_large=True, is_intact=True)
        others = [waiting._replace(is_large=False), waiting._replace(started=4.5), waiting._replace(call="python-service.n1/a")]
        self.assertEqual(History(answers=[waiting, *others], pool_stops=[5]).large_calls_at_stops(), [waiting])

    def test_a_call_of_the_pool_neither_fails_nor_runs_twice(self) -> None:
        call = "python-pool.n1/a"
        history = History(is_ordinary=True, call_runs=[call, call], errors=[Error("python-pool.n2", "draining", 3, "call")])

        found = [(violation.who, violation.what) for violation in judge(history)]
        self.assertEqual(found, [("python-pool.n2", "a call has failed"), ("python-pool.n1", "a call ran again")])

    def test_a_call_runs_at_most_once_and_not_if_its_error_says_so(self) -> None:
        self.expect(History(call_runs=["a"], refused_calls={"b": 1}))
        self.expect(History(call_runs=["a"], refused_calls={"a": 1}), "a call has run, but was reported as not executed")
        self.expect(History(call_runs=["a", "a"]), "a call ran again")

    def test_ordinary_days_count_repeated_and_buried_jobs(self) -> None:
        history = History()
        history.jobs.pushed = [Job("q", 1, None, 1), Job("q", 2, None, 1, buried=9)]
        history.jobs.executions = [Execution("q", 1, 2, 3), Execution("q", 1, 4, 5)]
        self.assertEqual([found.what for _, found in ordinary.failures(history)], ["a job ran again", "a job became a dead letter"])

    def test_each_topic_waits_for_room_by_itself(self) -> None:
        history = history_with(0, 2, 1)
        history.events = [Event("full-stream", 0, 50, 60)]
        self.expect(history, "stored after a later message")

        history.writes[2].topic = 1
        self.expect(history)

        history.events[0].name = "partition"
        self.expect(history, "stored after a later message")

    def test_disorder(self) -> None:
        self.expect(history_with(0, 2, 1), "stored after a later message")

    def test_duplicates(self) -> None:
        history = history_with(0, 1, 2, 1)
        self.expect(history, "stored twice")

        history.writes[1].sends = 2
        self.expect(history)

    def test_false_answers(self) -> None:
        history = history_with(0, 1, 2)
        history.writes[0].outcome = "refused"
        history.writes[1].seq = 3
        self.expect(history, "refused, but stored", "stored under another number than was acknowledged")

    def test_readers(self) -> None:
        history = history_with(0, 1, 2)
        history.streams["n2"] = history.stream[:2]
        history.readings["r"] = Reading(["p"], True, [history.stream[1], history.stream[0]])
        self.expect(history, "has another stream than the first node", "stored, but never delivered", "read twice or out of order")

    def test_a_reader_of_a_whole_stream_is_told_of_no_gap(self) -> None:
        history = history_with(0, 1, 2)
        history.readings["r"] = Reading(["p"], True, history.stream, gaps=[11])
        self.expect(history, "told of a gap, but nothing was removed")

    def test_a_reader_is_told_of_each_gap(self) -> None:
        def read(*seqs: int | None) -> History:
            return History(trimmed=Trimmed([1, 2, 4, 5, 6], [Notice("message" if seq else "gap", seq or 0, 1) for seq in seqs]))

        self.expect(read(2, 4, None, 6))
        self.expect(read(1, 4), "resumed after removed messages without a notice")
        self.expect(read(1, None, 4, 6), "resumed after removed messages without a notice")
        self.expect(read(1, None, 1), "read twice or out of order")

    def test_a_session_gets_what_was_stored_since_it_subscribed(self) -> None:
        self.expect(session_with(0, 1, 2))
        self.expect(session_with(0, 2), "stored, but never delivered")
        self.expect(session_with(), *["stored, but never delivered"] * 3)
        self.expect(session_with(1, 2, since=10.5))
        self.expect(session_with(1, 0, 2, since=10.5), "delivered, but stored before the subscription")

    def test_a_lost_session_excuses_no_loss(self) -> None:
        history = session_with(0, 2)
        history.sessions["s"].subscribed.append(11.5)
        self.expect(history, "stored, but never delivered")

    def test_a_session_keeps_the_order_without_faults(self) -> None:
        history = session_with(0, 2, 1, 2)
        self.expect(history)

        history.is_ordinary = True
        self.expect(history, "delivered after a later message without a fault")

        history = session_with(0, 2, 1)
        history.writes[2].topic = 1
        history.events = [Event("rest", 15, 16, 17), Event("kill", 25, 26, 27)]
        self.expect(history, "delivered after a later message without a fault")

    def test_a_session_ends_on_the_newest_message_of_each_topic(self) -> None:
        self.expect(session_with(0, 2, 1), "a topic ends on an old message")
        self.expect(session_with(0, 1, 2, 0), "a topic ends on an old message")

        history = session_with(0, 1, 0, 2)
        self.expect(history)

        history.writes[2].topic = 1
        self.expect(history, "a topic ends on an old message")

    def test_a_second_copy_of_a_session_excuses_no_old_end(self) -> None:
        history = session_with(0, 2, 1)
        history.sessions["s"].subscribed.append(11.5)
        self.expect(history, "a topic ends on an old message")

    def test_a_message_that_is_not_stored_is_not_the_newest(self) -> None:
        history = session_with(0, 2, 1)
        history.stream.pop()
        history.writes[2].outcome = "unknown"
        self.expect(history)

    def test_a_bridge_never_gets_its_own_message(self) -> None:
        history = session_with(0, 1, 2)
        history.sessions["s"].deliveries.append(Delivery("s", 0, 21))
        self.expect(history, "got its own message back")

    def test_the_stream_ends_on_the_newest_message_of_a_persistent_session(self) -> None:
        def stored(*numbers: int) -> History:
            history = history_with(*numbers)
            for write in history.writes:
                write.sends = 2
                write.is_in_session = True
                write.answered = 13
            return history

        self.expect(stored(0, 1, 2, 1, 2))
        self.expect(stored(0, 1, 2, 1), "the stream's topic ends on an old message")

        history = stored(0, 2, 1)
        self.expect(history, "the stream's topic ends on an old message", "stored after a later message")
        history.writes[1].is_sent_late = True
        self.expect(history)

        history = stored(0, 1, 0, 2)
        history.writes[2].topic = 1
        self.expect(history, "the stream's topic ends on an old message")

        history = stored(0, 1, 0, 1, 2)
        self.expect(history)

        history.writes[0].answered = 10.5
        self.expect(history, "stored behind a message that was sent after its acknowledgement")

    def test_a_plain_publish_outlasts_a_partition(self) -> None:
        history = history_with(0, 2)
        history.writes[1].outcome = "taken"
        history.events = [Event("partition", 10, 30, 32)]
        self.expect(history, "taken by a node that did not crash, but not stored")

    def test_only_a_fault_repeats_a_message_of_a_session(self) -> None:
        history = session_with(0, 1, 0, 2)
        self.expect(history)

        history.events[0].name = "rest"
        self.expect(history, "delivered twice without a fault")

        history.sessions["s"].deliveries[2] = Delivery("p", 0, 20, is_dup=True)
        self.expect(history)

    def test_a_will_does_not_follow_a_later_connection(self) -> None:
        def stored(*payloads: str) -> History:
            other = Status.of("status.other", "online 9", 0)
            return History(statuses={"stored": [other, *(Status.of("status.d", payload, 1) for payload in payloads)]})

        self.expect(stored("online 1", "offline 1", "online 2", "offline 2"))
        self.expect(stored("online 2", "online 1", "offline 1", "online 3"), "a will came after a later connection's message")

    def test_a_connected_device_is_online(self) -> None:
        self.expect(History(values=[Value("d", "stored", 1, "online", "online")]))
        self.expect(History(values=[Value("d", "stored", 1, "online", "offline")]), "its last value is wrong")
        self.expect(History(values=[Value("d", "retained on n1", 1, "online", "")]), "its last value is wrong")

    def test_a_subscriber_is_told_what_it_has_missed(self) -> None:
        def told(*notices: Notice) -> History:
            history = history_with(0, 1, 2)
            history.subscriptions["s"] = Subscription("p", [Notice("message", 0, 10), *notices, Notice("message", 2, 12)])
            return history

        self.expect(told(), "neither received nor reported as missed")
        self.expect(told(Notice("missed", 2, 12)), "received + missed is more than was sent")
        self.expect(told(Notice("missed", 1, 12)))
        self.expect(told(Notice("gap", 0, 12)))

    def test_a_crash_does_not_excuse_what_is_published_after_it(self) -> None:
        history = History(lives=[Life("n1", 0, 10.5, crashed=True), Life("n1", 10.6)], live_writes=history_with().writes)
        history.subscriptions["s"] = Subscription("p", [Notice("message", 0, 10), Notice("message", 2, 12)])
        self.expect(history, "neither received nor reported as missed")

    def test_locks(self) -> None:
        second = Grant("b", 3, 2, 5, 10)
        self.expect(History(grants=[Grant("a", 1, 0, 1, 8), second]), "granted a lock that was held")
        self.expect(History(grants=[Grant("a", 1, 0, 1, 8, released=4), second]))
        self.expect(History(grants=[Grant("a", 1, 0, 1, 4), second]))
        self.expect(History(grants=[Grant("a", 1, 0, 6, 4), second]))
        self.expect(History(grants=[Grant("a", 3, 0, 1, 4), second]), "a later grant has no higher revision")

    def test_a_call_to_all(self) -> None:
        staying = [Attachment("two", 0)]
        self.expect(calling_all(staying, ["n1"]), "a call to all has left out a provider silently")
        self.expect(calling_all(staying, ["n1"], "three"), "a call to all has left out a provider silently")
        self.expect(calling_all(staying, ["n1"], "two"))
        self.expect(calling_all(staying, ["n1"], "one"))

    def test_a_call_to_all_names_the_node_that_a_provider_has_moved_to(self) -> None:
        moved = [Attachment("two", -9, -8), Attachment("three", -7)]
        self.expect(calling_all(moved, ["n1"], "three"))
        self.expect(calling_all(moved, ["n1"], "two"), "a call to all has left out a provider silently")

    def test_a_call_to_all_waits_for_a_provider_after_a_drain(self) -> None:
        def moving(back: float, was_drained: bool = True) -> list[Attachment]:
            return [Attachment("two", 0, 2.5, was_drained), Attachment("three", back)]

        self.expect(calling_all(moving(4.4), ["n1"]), "a call to all has left out a provider silently")
        self.expect(calling_all(moving(4.4), ["n1"], "two"))
        self.expect(calling_all(moving(3.5), ["n1", "n2"]))
        self.expect(calling_all(moving(3.5), ["n1", "n2", "n2"]), "a call to all has called a provider twice")

        self.expect(calling_all(moving(4.6), ["n1"]))
        self.expect(calling_all(moving(4.4, was_drained=False), ["n1"]))

    def test_a_caller_that_has_moved_is_owed_only_what_its_new_node_has_reached(self) -> None:
        history = calling_all([Attachment("two", 0)], ["n1"])
        history.attachments["n1"] = [Attachment("one", 0, 2.2), Attachment("three", 2.5)]
        self.expect(history)

        history.calls.insert(1, Call("n1", 2.6, 2.8, ["n1", "n2"], []))
        self.expect(history, "a call to all has left out a provider silently")

    def test_a_stale_read_of_a_key(self) -> None:
        history = History(keys={"a": [(1, 7)]})
        history.key_operations = [KeyOperation("a", 1, 3, "acknowledged", 7, 1), KeyOperation("a", 2, 5, "read")]
        self.expect(history)

        history.key_operations[1].began = 4
        self.expect(history, "an operation that began later saw an earlier state")

        history.keys = {}
        self.expect(history, "an acknowledged put is lost")

    def test_health_while_writes_fail(self) -> None:
        history = history_with(0, 1, 2)
        history.writes.append(Write("p", 3, 20, "n1"))
        history.health = [Health("n1", 30, 31, True), Health("n1", 40, 41, True)]
        self.expect(history, "`sinew check` is OK while writes fail")

    def test_drops(self) -> None:
        history = history_with(0, 2)
        history.writes[1].outcome = "taken"
        history.events = [Event("full-disk", 10, 30, 32)]
        history.health = [Health("n1", 15, 16, True), Health("n1", 80, 81, True)]
        self.expect(history)

        history.health[1] = Health("n1", 50, 51, True)
        history.events[0].name = "kill"
        self.expect(history, "dropped, but `sinew check` was OK within 60 s", "taken by a node that did not crash, but not stored")

    def test_health_returns(self) -> None:
        history = History(events=[Event("kill", 10, 20, 22)], health=[Health("n1", 100, 101, False), Health("n1", 111, 112, False)])
        self.expect(history, "`sinew check` is not OK 90 s after the fault")

    def test_a_drain_that_shows(self) -> None:
        history = History(events=[Event("drain", 10, 20, 22)], errors=[Error("jetstream.n1", "NoStreamResponseError", 11)])
        self.expect(history, "NoStreamResponseError")

    def test_no_progress(self) -> None:
        self.expect(History(successes={"p": 0}), "made no progress")

    def test_a_peer_loses_nothing_without_a_fault(self) -> None:
        history = peers_with("rest")
        history.peers.inboxes[0].gaps = [14]
        self.expect(history, "a plain message is lost without a fault")

        history.peers.inboxes[0].payloads = ["m"]
        self.expect(history)

    def test_no_fault_reaches_the_desk(self) -> None:
        history = peers_with("partition")
        history.peers.programs["script"].realm = "desk"
        self.expect(history, "a plain message is lost without a fault")

    def test_a_message_is_owed_only_to_a_settled_subscriber_that_stays(self) -> None:
        history = peers_with()
        history.peers.programs["robot"].settled = 12
        self.expect(history)

        history.peers.programs["robot"].settled = 1
        history.peers.programs["robot"].ended = 12
        self.expect(history)

    def test_a_gap_notice_must_follow_the_loss(self) -> None:
        history = peers_with("partition")
        history.peers.inboxes[0].gaps = [10.5, 60]
        self.expect(history, "a plain message is lost, and nobody was told")

        history.peers.inboxes[0].gaps = [19]
        self.expect(history)

    def test_a_count_stands_for_so_many_messages(self) -> None:
        history = peers_with("partition")
        history.peers.messages.append(Message("script", "t", "n", 12, 12.5))
        history.peers.inboxes[0].counts = [(19, 1)]
        self.expect(history, "a plain message is lost, and nobody was told")

        history.peers.programs["script"].discarded = 1
        self.expect(history)

        history.peers.inboxes[0].counts = []
        self.expect(history, "a plain message is lost, and nobody was told")

    def test_a_killed_publisher_is_excused_unless_its_report_was_complete(self) -> None:
        history = peers_with("kill")
        history.peers.programs["script"].was_killed = True
        self.expect(history)

        history.peers.messages[0].is_acked = True
        self.expect(history, "an acknowledged message is lost, and nobody was told")

        history.peers.messages[0].is_complete = False
        self.expect(history)

    def test_reports_of_peers(self) -> None:
        history = peers_with()
        history.peers.inboxes[0].payloads = ["m"]
        history.peers.messages = [Message("script", "t", "m", 11, 12, is_acked=True, is_complete=False, delivered=2)]
        history.peers.programs["script"].discarded = 1
        self.expect(
            history,
            "a report is not complete without a fault",
            "a report counts a subscriber that has not read the message",
            "closing gives up messages without a fault",
        )

    def test_a_peer_gets_a_plain_message_once(self) -> None:
        history = peers_with("partition")
        history.peers.inboxes[0].payloads = ["m", "m"]
        self.expect(history, "received twice or out of order")

    def test_a_lookup_without_a_fault(self) -> None:
        self.expect(asking(Question("script", "lookup", 11, 12, ["R", "L"])))
        self.expect(asking(Question("script", "lookup", 11, 12, ["R"])), "a lookup leaves out a live provider silently without a fault")
        self.expect(asking(Question("script", "gather", 11, 12, ["R"], ["L"], False)), "a gather is not complete without a fault")
        self.expect(asking(Question("script", "call", 11, 12, error="NoProvider: no peers")), "a call fails without a fault")

    def test_a_lookup_with_a_fault(self) -> None:
        self.expect(asking(Question("script", "lookup", 11, 12, ["R"], ["L"], False), "partition"))
        self.expect(asking(Question("script", "lookup", 11, 12, ["R"], [], False), "partition"), "a lookup leaves out a live provider silently")
        self.expect(asking(Question("script", "lookup", 11, 12, ["R"], ["L"]), "partition"), "a lookup is complete, but names missing nodes")

    def test_a_lookup_on_a_node_that_has_not_met_its_realm(self) -> None:
        self.expect(asking(Question("script", "lookup", 11, 12, [], [], False), "partition"))
        self.expect(asking(Question("script", "gather", 11, 12, [], ["S"], False), "partition"))
        self.expect(asking(Question("script", "lookup", 11, 12, error="NotFound: no peers"), "partition"))
        self.expect(asking(Question("script", "gather", 11, 12, error="NoProvider: not sent: timed out"), "partition"))
        self.expect(asking(Question("script", "lookup", 11, 12, error="NotFound: none"), "partition"), "a lookup is told that there is no provider")

    def test_only_a_script_that_vanished_in_a_fault_may_be_missing_later(self) -> None:
        later = Question("robot", "gather", 30, 31, ["R", "L"], ["S"], False)
        self.expect(asking(later, "kill"))
        self.expect(asking(later), "a gather is not complete without a fault")

    def test_a_suspend(self) -> None:
        history = peers_with("suspend")
        history.peers.suspends = [Suspend("laptop", 10, 18)]
        history.peers.inboxes = [Inbox("laptop", "quiet", gaps=[5, 45])]
        self.expect(history, "no gap notice after a suspend")

        history.peers.inboxes[0].gaps = [18.5]
        self.expect(history)

    def test_no_message_passes_between_a_revoked_device_and_the_realm(self) -> None:
        self.expect(sending("robot", 16, Inbox("tablet", "t", ["m"])), "a revoked device gets a message")
        self.expect(sending("clone", 16, Inbox("robot", "t", ["m"])), "a message of a revoked device is delivered")
        self.expect(sending("robot", 14, Inbox("tablet", "t", ["m"])))
        self.expect(sending("clone", 16, Inbox("tablet", "t", ["m"])))

    def test_a_device_is_owed_delivery_only_until_its_revocation(self) -> None:
        for publisher, subscriber in [("tablet", "robot"), ("robot", "tablet")]:
            self.expect(sending(publisher, 5, Inbox(subscriber, "t")), "a plain message is lost without a fault")
            self.expect(sending(publisher, 30, Inbox(subscriber, "t")))

    def test_no_question_passes_between_a_revoked_device_and_the_realm(self) -> None:
        self.expect(revoking(Question("robot", "lookup", 16, 17, ["R", "L", "T"])), "a lookup finds a revoked device")
        self.expect(revoking(Question("tablet", "gather", 16, 17, ["R"])), "a gather of a revoked device finds a member")
        self.expect(revoking(Question("clone", "lookup", 16, 17, ["R"])), "a lookup of a revoked device finds a member")
        self.expect(revoking(Question("tablet", "lookup", 16, 17, ["R"]), Question("tablet", "gather", 30, 31, ["T"], ["R"], False)))

    def test_a_revoked_device_meets_no_member(self) -> None:
        history = revoking()
        history.peers.sightings = [Sighting("robot", "T", 1), Sighting("robot", "L", 30), Sighting("clone", "T", 30)]
        self.expect(history)

        for sighting in [Sighting("robot", "T", 30), Sighting("clone", "R", 16.5), Sighting("robot", "C", 16.5)]:
            history.peers.sightings = [sighting]
            self.expect(history, "a revoked device and a member have met")

    def test_the_others_go_on_during_a_revocation(self) -> None:
        self.expect(sending("robot", 12, Inbox("laptop", "t", gaps=[13])), "a revocation loses a message between members")
        self.expect(revoking(Question("robot", "gather", 12, 13, ["R"], ["L"], False)), "a revocation hides a member from a gather")

    def test_a_revoked_device_is_missing_only_during_its_revocation(self) -> None:
        self.expect(revoking(Question("robot", "gather", 12, 13, ["R", "L"], ["T"], False)))
        self.expect(revoking(Question("robot", "gather", 30, 31, ["R", "L"], ["T"], False)), "a gather is not complete without a fault")

    def test_scripts_join_in_each_way_after_a_revocation(self) -> None:
        history = revoking(Question("early", "lookup", 5, 6, ["R", "L", "T"]))
        history.peers.programs["early"] = Program("early", "till", 4, is_script=True, ended=7, way="mdns")
        history.peers.programs["late"] = Program("late", "till", 30, is_script=True, ended=33, way="mdns")
        self.expect(history, "no script has joined by mdns since the revocation")

        history.peers.questions.append(Question("late", "lookup", 31, 32, ["R", "L"]))
        self.expect(history)

    def test_a_change_may_lack_only_a_node_that_is_off_and_can_return(self) -> None:
        in_vain = "a command waits in vain for a node that is running or can never return"
        history = peers_with()
        history.peers.messages = []
        history.peers.changes = [Change("sinew revoke tablet", 30, 35, ["robot"])]
        self.expect(history, in_vain)

        history.peers.changes[0].unconfirmed = ["script"]
        self.expect(history)

        history.peers.programs["script"].has_saved_key = False
        self.expect(history, in_vain)

    def test_each_node_has_the_last_retained_value(self) -> None:
        for publisher, events, is_owed in [("laptop", ["partition"], True), ("script", ["quiet-minute"], True), ("script", ["partition"], False)]:
            history = peers_with(*events)
            history.peers.messages = []
            history.peers.values = [Message(publisher, "s", "old", 11, 11), Message(publisher, "s", "new", 12, 12)]
            history.peers.holdings = [Holding("robot", 30, {"s": "new"})]
            self.expect(history)

            history.peers.holdings = [Holding("robot", 30, {"s": "old"})]
            self.expect(history, *["lacks a retained value"] * is_owed)

    def test_the_versions_of_a_retained_value_only_rise(self) -> None:
        history = History(peers=Peers(values=[Message("laptop", "s", "old", 1, 1), Message("laptop", "s", "new", 2, 2)]))
        history.peers.versions["robot"] = ["old", "new"]
        self.expect(history)

        for versions in (["new", "old"], ["new", "new"]):
            history.peers.versions["robot"] = versions
            self.expect(history, "got a retained value twice or after a newer one")

    def test_a_view_has_the_last_state_of_each_host_and_nothing_else(self) -> None:
        for kind in get_args(ViewKind):
            self.expect(looking(kind, {"laptop": "new"}))
            for states in [{}, {"laptop": "old"}, {"laptop": "old and new"}, {"laptop": "new", "robot": "new"}]:
                self.expect(looking(kind, states), f"a {kind} view is wrong")

            self.expect(looking(kind, {"laptop": "old"}, is_complete=False), f"a {kind} view is wrong")
            self.expect(looking(kind, {"laptop": "new"}, Edit("laptop", kind, "after the audit", 61, 61)))

    def test_a_view_follows_a_removal(self) -> None:
        for kind in get_args(ViewKind):
            removal = Edit("laptop", kind, None, 6, 6)
            self.expect(looking(kind, {}, removal))
            self.expect(looking(kind, {"laptop": "new"}, removal), f"a {kind} view is wrong")

    def test_a_failed_edit_may_show_or_not(self) -> None:
        failed = Edit("laptop", "retained", "unknown", 6, 6, "TimedOut")
        self.expect(looking("retained", {"laptop": "new"}, failed))
        self.expect(looking("retained", {"laptop": "unknown"}, failed))
        self.expect(looking("retained", {"laptop": "old"}, failed), "a retained view is wrong")

    def test_a_view_has_30_seconds_from_the_last_edit_of_a_member(self) -> None:
        self.expect(looking("presence", {"laptop": "new"}, at=47))
        self.expect(looking("presence", {"laptop": "new"}, at=49), "a presence view is right too late")
        self.expect(looking("presence", {"laptop": "late"}, Edit("laptop", "presence", "late", 22, 22), at=49))
        self.expect(looking("presence", {"laptop": "new"}, Edit("tablet", "presence", "late", 22, 22), at=49), "a presence view is right too late")

    def test_a_revoked_device_leaves_the_views_and_sets_no_new_value(self) -> None:
        present = Edit("tablet", "presence", "before", 5, 5)
        self.expect(looking("presence", {"laptop": "new"}, present))
        self.expect(looking("presence", {"laptop": "new", "tablet": "before"}, present), "a presence view is wrong")
        self.expect(looking("presence", {"laptop": "new"}, present, is_complete=False), "a presence view stays incomplete")

        values = [Edit("tablet", "retained", "before", 5, 5), Edit("tablet", "retained", "after", 16, 16)]
        self.expect(looking("retained", {"laptop": "new", "tablet": "before"}, *values))
        self.expect(looking("retained", {"laptop": "new", "tablet": "after"}, *values), "a retained view is wrong")

    def test_only_a_crashed_announcer_that_is_still_gone_excuses_an_incomplete_view(self) -> None:
        def after_a_crash(kind: ViewKind, states: dict[str, str]) -> History:
            history = looking(kind, states, is_complete=False)
            history.peers.programs["laptop"].ended = 8
            history.peers.programs["laptop"].was_killed = True
            return history

        self.expect(after_a_crash("presence", {}))
        self.expect(after_a_crash("presence", {"laptop": "new"}), "a presence view is wrong")
        self.expect(after_a_crash("retained", {"laptop": "new"}), "a retained view stays incomplete")

        returned = after_a_crash("presence", {})
        returned.peers.programs["laptop.2"] = Program("laptop.2", "laptop", 17, node="L")
        self.expect(returned, "a presence view stays incomplete")

    def test_a_busy_pool_uses_all_its_workers(self) -> None:
        def calling(answered: str, *errors: str) -> History:
            return History(peers=Peers(bursts=[Burst("server", 1, ["a", "b"], dict.fromkeys(answered, 1), list(errors))]))

        self.expect(calling("ab"))
        self.expect(calling("a"), "a worker gets no call while calls wait")
        self.expect(calling("abc"), "a worker outside the realm gets a call")
        self.expect(calling("ab", "Overloaded"), "a call to the pool fails without a fault")

    def test_the_counts_of_the_camera_add_up(self) -> None:
        def viewing(numbers: list[int], missed: int) -> History:
            return History(peers=Peers(feeds={"frames": Feed(3, numbers, missed)}))

        self.expect(viewing([0, 2], 1))
        self.expect(viewing([0, 2], 0), "received plus reported differs from sent")
        self.expect(viewing([0, 2], 2), "received plus reported differs from sent")
        self.expect(viewing([2, 2], 1), "received twice or out of order")
        self.expect(viewing([], 3), "nothing crosses the thin link")
