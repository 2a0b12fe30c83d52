//! What would be lost if the node ended now, apart from its queues for other nodes.

use sinew_pubsub::EarlyMessages;

use crate::handles::Handles;

/// The messages that still wait for the store, and those that came before the node knew of any subscribers.
#[derive(Debug)]
pub(crate) struct Unsent<'a> {
    handles: &'a Handles,
    messages: u64,
    plain: u64,
}

impl<'a> Unsent<'a> {
    pub(crate) fn of(handles: &'a Handles) -> Self {
        let EarlyMessages { unheard, retained, unheard_retained } = handles.pubsub.early_messages();
        let intake = handles.pubsub.intake();
        let (waiting, plain) = (intake.messages(), unheard - unheard_retained);

        // A node that does not know the streams keeps every message for the store, so these are the same messages.
        let (messages, plain) = if intake.is_in_doubt() {
            (unheard.max(waiting), plain.max(waiting.saturating_sub(retained)))
        } else {
            (unheard + waiting, plain + waiting)
        };
        Self { handles, messages, plain }
    }

    pub(crate) const fn messages(&self) -> u64 {
        self.messages
    }

    /// Without the early messages that live on as retained values.
    pub(crate) const fn plain(&self) -> u64 {
        self.plain
    }

    /// See [`Closed::stranded`](crate::Closed::stranded). Call it before the node leaves its realm.
    pub(crate) fn stranded(&self, are_values_saved: bool) -> u64 {
        let mesh = self.handles.realm.others.as_ref().map(|others| &others.mesh);
        let Some(mesh) = mesh.filter(|mesh| mesh.view().borrow().lacks_named_realm()) else { return 0 };
        if are_values_saved {
            return self.plain;
        }

        // Other offline programs have copies of the values, and the last of them answers for all.
        let pubsub = &self.handles.pubsub;
        let own = pubsub.early_messages().retained;
        let values = match mesh.peer_count() {
            0 => own.max(pubsub.retained_stats().values as u64),
            _ => own.min(pubsub.retained_at_risk() as u64),
        };
        self.plain + values
    }
}
