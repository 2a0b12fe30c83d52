//! What a client does on one connection takes effect in its order.

use super::{Rule, broken};

/// What a subscription has got after its client has caused a message for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    Message,
    GapNotice,
    Nothing,
}

/// A client has numbered its messages from 0, and has sent each after the one before had returned.
pub(crate) fn check_sequence(receiver: &str, numbers: &[u64], sent: u64) {
    if let Some(pair) = numbers.windows(2).find(|pair| pair[0] >= pair[1]) {
        broken(Rule::ClientOrder, || format!("{receiver} has message {} after message {}", pair[1], pair[0]));
    } else if numbers.len() as u64 != sent {
        broken(Rule::ClientOrder, || format!("{receiver} has {} of {sent} messages", numbers.len()));
    }
}

/// A gap notice is right only if the node that answers could not be reached.
pub(crate) fn check_answer(cause: &str, answer: Answer, is_reachable: bool) {
    if answer == Answer::Nothing || (answer == Answer::GapNotice && is_reachable) {
        broken(Rule::OwnSubscriptions, || format!("a subscription got {answer:?} for its client's later {cause}"));
    }
}
