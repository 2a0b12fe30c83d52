//! A session's entry in the table of clients. A persistent MQTT session has a new one for each connection, and none
//! in between.

use futures::future::OptionFuture;
use sinew_admission::{Admission, Seat};
use sinew_peers::{ClientEntry, ClientEvent};

#[derive(Debug)]
pub(super) struct Presence {
    pub(super) entry: Option<ClientEntry>,
    /// That of the first connection, whose permit the session's queue and publisher use.
    pub(super) admission: Admission,
    /// The last seen generation of that permit, once the first entry is gone and no longer watches it.
    generation: Option<u64>,
    /// Counts against the quota `sessions`.
    pub(super) seat: Option<Seat>,
}

impl Presence {
    pub(super) fn new(entry: ClientEntry) -> Self {
        Self { admission: entry.admission(), entry: Some(entry), generation: None, seat: None }
    }

    pub(super) fn offline(admission: Admission) -> Self {
        Self { seat: admission.saved_session(), admission, entry: None, generation: Some(0) }
    }

    pub(super) fn replace(&mut self, entry: Option<ClientEntry>) {
        self.entry = entry;
        // No permit has generation 0, so a change that the old entry has not reported is found.
        self.generation.get_or_insert(0);
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn changed(&mut self) -> ClientEvent {
        let of_entry = OptionFuture::from(self.entry.as_mut().map(ClientEntry::changed));
        // Boxed, so that a task keeps no room for it during the first connection.
        let of_permit = OptionFuture::from(self.generation.map(|seen| Box::pin(self.admission.changed(seen))));
        tokio::select! {
            biased;
            Some(event) = of_entry => event,
            Some(()) = of_permit => {
                self.generation = Some(self.admission.permit().generation());
                self.admission.refusal().map_or(ClientEvent::Permissions, ClientEvent::Refused)
            }
        }
    }
}
