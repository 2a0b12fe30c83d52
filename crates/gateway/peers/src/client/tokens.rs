//! Ends a connection with its token.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_admission::tokens::Validity;

use crate::client::table::{Client, Dismissal};

/// By session. Bounded by the connected clients, and those that have left since the last sweep.
#[derive(Debug, Default)]
pub(crate) struct TokenHolders(Mutex<HashMap<u64, (Weak<Client>, Validity)>>);

impl TokenHolders {
    /// Lets [`Self::sweep`] disconnect a client that has logged in with a token. Replaces its earlier token.
    pub(crate) fn watch(&self, client: &Arc<Client>, validity: Option<Validity>) {
        if let Some(validity) = validity {
            self.0.lock().insert(client.session, (Arc::downgrade(client), validity));
        }
    }

    /// `None` for a client without a token that counts.
    pub(crate) fn time_left(&self, client: &Client) -> Option<Duration> {
        Some(self.0.lock().get(&client.session)?.1.time_left())
    }

    /// Dismisses the clients whose tokens have ended, and returns them.
    pub(crate) fn sweep(&self, now: Instant) -> Vec<Arc<Client>> {
        let is_over =
            |_: &u64, (client, token): &mut (Weak<Client>, Validity)| client.strong_count() == 0 || token.is_over(now);
        let ended: Vec<_> = self.0.lock().extract_if(is_over).filter_map(|(_, (client, _))| client.upgrade()).collect();
        ended.iter().for_each(|client| client.dismiss(Dismissal::TokenEnded));
        ended
    }
}
