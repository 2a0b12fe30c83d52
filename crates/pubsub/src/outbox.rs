use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use sinew_connection::Outgoing;
use sinew_wire::Features;

use crate::accounts::{Account, Accounts};
use crate::ack::Ack;
use crate::members::Members;

/// The outgoing queue of a connection, with what pub/sub knows of its peer.
#[derive(Debug)]
pub struct Outbox {
    features: Features,
    outgoing: Arc<Outgoing>,
    /// What was sent to the client and is to be confirmed by it.
    accounts: Mutex<Accounts>,
    /// The client does not answer.
    silent: AtomicBool,
    /// The client's members of queue groups.
    members: Mutex<Option<Members>>,
}

impl Outbox {
    /// For a session that can read what `features` says.
    pub fn new(features: Features) -> Arc<Self> {
        Arc::new(Self {
            features,
            outgoing: Arc::default(),
            accounts: Mutex::new(Accounts::after(0)),
            silent: AtomicBool::new(false),
            members: Mutex::default(),
        })
    }

    pub(crate) const fn features(&self) -> Features {
        self.features
    }

    /// Whether the client leaves unanswered what it was sent. While it does, queue groups pass its members over, here and on other
    /// nodes: what is queued for them goes to others, and so does what they were sent at level acked and have not confirmed. If
    /// there are no others, they keep it.
    ///
    /// To be called before [`crate::PubSub::end`] for a client that is dead. Saying the same twice does no harm.
    pub fn set_silent(&self, silent: bool) {
        if self.silent.swap(silent, Ordering::Relaxed) != silent {
            let members = self.members.lock().clone();
            if let Some(members) = members {
                members.set_silent(silent);
            }
        }
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed)
    }

    /// The client's members of queue groups, for changes.
    pub(crate) const fn members(&self) -> &Mutex<Option<Members>> {
        &self.members
    }

    /// Notes that `messages` deliveries are about to be sent, and gives the token by which the client confirms them.
    pub(crate) fn expect_ack(&self, ack: &Arc<Ack>, messages: u64, now: Instant) -> u64 {
        let account = Account { ack: Arc::clone(ack), expected: messages, share: None };
        self.accounts.lock().open(account, now)
    }

    /// The client confirms a token; unknown tokens are ignored, since the deadline may have passed.
    pub fn confirm(&self, token: u64) {
        let open = self.accounts.lock().close(token);
        if let Some(Account { ack, expected, .. }) = open {
            ack.delivered(expected);
        }
    }

    /// Of what is to be confirmed under this token, the last `left` messages go to another member: the client need not confirm them any
    /// more, and has taken those before them. `false` if it has confirmed them.
    pub(crate) fn recall(&self, token: u64, left: u64) -> bool {
        let open = self.accounts.lock().close(token);
        if let Some(Account { ack, expected, .. }) = &open {
            ack.delivered(expected.saturating_sub(left));
        }
        open.is_some()
    }

    /// The link is gone: nothing is known of what was sent and not confirmed.
    pub fn abandon(&self) {
        let open = self.accounts.lock().take();
        for Account { ack, expected, .. } in open {
            ack.unknown(expected);
        }
        // A suspended subscription may keep this for long.
        self.outgoing.clear();
    }
}

impl std::ops::Deref for Outbox {
    type Target = Arc<Outgoing>;

    fn deref(&self) -> &Arc<Outgoing> {
        &self.outgoing
    }
}
