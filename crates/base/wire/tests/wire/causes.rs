//! Each cause is written as release 0.2.0 has written it, and is read back.

use sinew_wire::cause::{NODE_EXPELLED, UNKNOWN_KEY, WRONG_LOGIN, is_due_to_full_disks};
use sinew_wire::stream::{BadSchedule, Breach, Rejection};
use sinew_wire::{Cause, OverQuota, Quota, Refusal};

#[test]
fn causes_of_refusals() {
    let unavailable = |text: &str| Refusal::Unavailable(text.to_owned());
    let denied = |text: &str| Refusal::Denied(text.to_owned());
    for (cause, written, released) in [
        (
            Cause::NodeExpelled,
            Refusal::not_admitted(NODE_EXPELLED),
            unavailable("access: this node was expelled from the realm; connect to another one"),
        ),
        (
            Cause::UnknownKey,
            Refusal::not_admitted(format_args!("{UNKNOWN_KEY}; advice")),
            unavailable("access: the realm does not know this key; advice"),
        ),
        (Cause::WrongLogin, Refusal::not_admitted(WRONG_LOGIN), unavailable("access: the login is missing or wrong")),
        (Cause::NotAdmitted, Refusal::not_admitted("no list"), unavailable("access: no list")),
        (Cause::NotMember, Refusal::not_member(), denied("not a member of the realm")),
        (Cause::NoMesh, Refusal::no_mesh(), denied("this node has no mesh")),
    ] {
        assert_eq!((&written, released.cause()), (&released, Some(cause)));
        assert_eq!(released.is_not_admitted(), matches!(released, Refusal::Unavailable(_)));
    }

    assert_eq!(Refusal::not_admitted("no list").to_string(), "access: no list");
    assert_eq!(unavailable("no store").to_string(), "not available: no store");
}

#[test]
fn causes_of_rejections() {
    let unavailable = |text: &str| Rejection::Unavailable(text.to_owned());
    for (cause, written, released) in [
        (
            Cause::Overlap,
            Rejection::overlap("a.*", "a.b", "s"),
            Rejection::Conflict("a.* overlaps a.b of the stream s: a topic can be stored only once".to_owned()),
        ),
        (Cause::WrongNode, Rejection::wrong_node(), unavailable("the leader has changed")),
        (
            Cause::SlowLink,
            Rejection::slow_link(),
            unavailable("the link to the node is too slow, and a response is still arriving"),
        ),
    ] {
        assert_eq!((&written, released.cause()), (&released, Some(cause)));
    }
}

#[test]
fn quotas() {
    let released = [
        "quota connections of this login reached: at most 7",
        "quota sessions of this login reached: at most 7",
        "quota retained of this login reached: at most 7",
        "quota rate of this login reached: at most 7 bytes a second",
        "quota streams of this login reached: at most 7",
        "quota consumers of this login reached: at most 7",
        "quota stored of this login reached: at most 7 bytes, counted by keep-bytes (max_bytes), which each of its \
         streams needs",
    ];
    assert_eq!(Quota::ALL.len(), released.len());

    for (&quota, text) in Quota::ALL.iter().zip(released) {
        let over = OverQuota { quota, allowed: 7 };
        let (refusal, rejection) = (Refusal::Unavailable(text.to_owned()), Rejection::Denied(text.to_owned()));
        assert_eq!((refusal.quota(), rejection.quota()), (Some(over), Some(over)));
        assert_eq!((Refusal::from(over), Rejection::from(over)), (refusal, rejection));
    }
}

#[test]
fn breaches() {
    for (breach, text) in [
        (Breach::Sealed, "the stream is sealed"),
        (Breach::Importing, "the stream is being imported, and takes no other messages"),
        (Breach::MessageBytes, "the message is larger than the stream allows"),
        (Breach::LateCondition, "a condition is about a key, topic or stream that the transaction has written before"),
        (Breach::Delete, "the stream does not allow deleting messages"),
        (Breach::Purge, "the stream does not allow purging"),
        (Breach::Rollup, "the stream does not allow rollups"),
        (Breach::Ttl, "the stream does not allow a time to live per message"),
        (Breach::Consumers, "the stream has as many consumers as it allows"),
        (Breach::SharedTopics, "another consumer of the work queue has some of these topics"),
        (Breach::Format, "this needs a newer format of the log; upgrade all nodes, then run `sinew store upgrade`"),
    ] {
        let released = Rejection::Invalid(text.to_owned());
        assert_eq!(released.cause(), Some(Cause::Breach(breach)));
        assert_eq!(Rejection::from(breach), released);
    }
}

#[test]
fn bad_schedules() {
    for (problem, start) in [
        (BadSchedule::Disabled, "schedules are not allowed"),
        (BadSchedule::Timing, "invalid timing of a schedule"),
        (BadSchedule::Zone, "unknown time zone"),
        (BadSchedule::Target, "invalid target of a schedule"),
        (BadSchedule::Source, "invalid source of a schedule"),
        (BadSchedule::Ended, "cannot end the schedule"),
    ] {
        let released = Rejection::Invalid(format!("{start}: a: b"));
        assert_eq!(released.cause(), Some(Cause::BadSchedule(problem)));
        assert_eq!(problem.because("a: b"), released);
    }
}

#[test]
fn full_disks() {
    let text = Rejection::DiskFull.to_string();
    assert_eq!(text, "the disks of the replicas are full: remove streams, lower their retention or add space");
    assert!(is_due_to_full_disks(&format!("exit code 1: {text}")));
    assert!(is_due_to_full_disks("the disks of the replicas are full: ValueError"));
    assert!(!is_due_to_full_disks("the disk is full"));
}

#[test]
fn the_same_words_in_another_variant_are_no_cause() {
    assert_eq!(Refusal::Denied("access: the login is missing or wrong".to_owned()).cause(), None);
    assert_eq!(Rejection::Invalid("a overlaps b".to_owned()).cause(), None);
    assert_eq!(Rejection::Store("the leader has changed".to_owned()).cause(), None);
}
