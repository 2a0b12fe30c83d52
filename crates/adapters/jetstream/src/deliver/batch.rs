//! Sends the messages of one take to the subscriptions that have started their delivery, and copies to all others.

use std::collections::HashMap;
use std::sync::Arc;

use sinew_topic::Topic;

use super::copies::{Copies, Others};
use crate::format::parcel::{Copied, Parcel};
use crate::port::{Address, Outgoing, Port};

/// What copies say of their consumer.
#[derive(Debug)]
pub(crate) struct Origin {
    /// Sinew's own name for it.
    pub(super) stream: String,
    pub(super) consumer: String,
    pub(super) topics: Vec<String>,
    /// The queue group whose members take its messages themselves.
    pub(super) workers: Option<String>,
}

pub(super) struct Batch<'a> {
    port: &'a Port,
    copies: &'a Copies,
    origin: &'a Origin,
    /// By address. Most have no other subscriber.
    others: HashMap<Topic, Option<(Others, Vec<Copied>)>>,
}

impl<'a> Batch<'a> {
    pub(super) fn new(port: &'a Port, copies: &'a Copies, origin: &'a Origin) -> Self {
        Self { port, copies, origin, others: HashMap::new() }
    }

    /// Copies go to the subscribers of `shared`, if they may read the `topics`.
    pub(super) fn send(
        &mut self,
        to: &Address,
        shared: Option<&Topic>,
        message: Outgoing,
        topics: impl FnOnce() -> Vec<String>,
    ) {
        let find = |address: &Topic| {
            let others = self.copies.others(address, self.port, &to.subscriptions, self.origin.workers.as_deref())?;
            Some((others, Vec::new()))
        };
        if let Some(address) = shared
            && let Some((_, copies)) = self.others.entry(address.clone()).or_insert_with_key(find)
        {
            let Outgoing { subject, reply, headers, payload, .. } = message.clone();
            copies.push(Copied { topics: topics(), subject, reply, headers, payload });
        }

        self.port.send(Outgoing { subscriptions: Arc::clone(&to.subscriptions), ..message });
    }

    /// Sends the copies.
    pub(super) fn finish(self) {
        for (address, others) in self.others {
            let Some((others, copies)) = others else { continue };
            let parcel = Parcel {
                address: address.to_string(),
                stream: self.origin.stream.clone(),
                consumer: self.origin.consumer.clone(),
                groups: Vec::new(),
                copies,
            };
            self.copies.send(parcel, others);
        }
    }
}
