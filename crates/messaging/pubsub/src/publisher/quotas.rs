//! The quotas `retained` and `rate` of a publisher.

use sinew_wire::entry::Entries;
use sinew_wire::{OverQuota, Quota, RefusedRun};

use super::{PendingRun, Publisher, Sender};
use crate::client::ClientState;
use crate::retained::value::Value;
use crate::run::Run;

impl Publisher {
    /// Fails if the run must be dropped. A run that goes on without its retained value gets a refusal for its result.
    #[inline]
    pub(super) fn check_quotas(&self, work: &mut PendingRun) -> Result<Option<RefusedRun>, OverQuota> {
        match &self.sender {
            Sender::Client(client) if work.retain || client.permit.rate().is_some() => self.apply_quotas(client, work),
            _ => Ok(None),
        }
    }

    #[inline(never)]
    fn apply_quotas(&self, client: &ClientState, work: &mut PendingRun) -> Result<Option<RefusedRun>, OverQuota> {
        let retained = match work.retain {
            true => client.permit.check_quota(Quota::Retained, || self.values_with(&work.run)),
            false => Ok(()),
        };

        // MQTT 3 cannot refuse a message, so it is delivered. These clients' bytes are counted as they are read.
        if client.queue.is_some() {
            work.retain &= retained.is_ok();
            return Ok(retained.err().map(|_| RefusedRun::RetainedQuota));
        }

        retained?;
        client.permit.spend(work.run.entries.len(), work.run.received)?;
        Ok(None)
    }

    /// How many values the publisher would have with that of the run. 0 if it adds none, which is always allowed.
    fn values_with(&self, run: &Run) -> u64 {
        let peer = self.origin.peer;
        let topic = run.topic.as_str().as_bytes();
        let state = self.hub.find(&run.topic).state;

        let is_own = |old: Value| !old.is_deletion() && old.record().publisher == peer;
        let replaces = [&state.retained.values, &state.persistent.values]
            .into_iter()
            .filter_map(|values| values.get(topic))
            .any(is_own);
        let clears = Entries::new(&run.entries).last().is_some_and(|(_, entry)| entry.payload.is_empty());
        if replaces || clears {
            return 0;
        }

        (self.hub.retained.values_of(peer) + self.hub.persistence.values_of(peer) + 1) as u64
    }
}
