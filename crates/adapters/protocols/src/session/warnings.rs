//! Logs what a client loses. NATS and MQTT 3.1.1 cannot always report that, and many applications ignore the report.

use std::fmt::Display;

use tracing::warn;

const MAX_NAME: usize = 128;

/// A session logs the first loss of each kind.
#[derive(Debug, Clone, Copy)]
pub(super) enum Loss {
    Publish,
    Subscription,
    /// A message that is refused only when it is routed.
    Accepted,
    Delivery,
}

#[derive(Debug)]
pub(super) struct Warnings {
    /// The name that the client gives itself.
    name: String,
    /// For each kind of [`Loss`], whether it was logged.
    warned: [bool; 4],
}

impl Warnings {
    pub(super) fn new(name: &str) -> Self {
        Self { name: name.chars().take(MAX_NAME).collect(), warned: [false; 4] }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    #[cold]
    pub(super) fn log(&mut self, session: Option<u64>, loss: Loss, topic: Option<&str>, reason: impl Display) {
        if std::mem::replace(&mut self.warned[loss as usize], true) {
            return;
        }
        let what = match loss {
            Loss::Publish | Loss::Accepted => "message refused; further ones are only counted",
            Loss::Subscription => "subscription refused; further ones are not logged",
            Loss::Delivery => "messages for a client were dropped; further ones are only counted",
        };
        warn!(session, client = self.name.as_str(), topic, %reason, "{what}");
    }
}
