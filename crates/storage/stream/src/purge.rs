//! Removes messages on request, one step per operation.

use std::sync::Arc;

use sinew_wire::stream::{Breach, Purge, Rejection, Response, StreamKind};

use crate::common::{Common, MAX_SCAN, STEP};
use crate::erasures::Erasure;
use crate::filter::Filter;
use crate::retention::MARKER_TTL_MS;
use crate::run::Run;
use crate::state::State;
use crate::stream::Stream;

impl Stream {
    /// Whether a purge leaves a deletion for each key. In a leaf, that would also delete the key in the hub.
    fn tells_of_purges(&self, common: &Common) -> bool {
        common.has_codes && self.config.kind == StreamKind::Bucket && self.copy.is_none() && !self.is_mirror()
    }
}

impl State {
    /// Fails if the log's format has no purge.
    pub fn check_purge(&self) -> Result<(), Rejection> {
        let advice =
            "removing messages needs a newer format of the log; upgrade all nodes, then run `sinew store upgrade`";
        if self.common.is_unbounded { Ok(()) } else { Err(Rejection::Invalid(advice.to_owned())) }
    }

    /// Whether a purge may find a message. That is `true` if the search would take more than one step.
    pub fn may_have_any(&self, Purge { scope, from, through, .. }: &Purge) -> bool {
        let stream = self.with_id_and_name(scope.stream_id, &scope.stream);
        let (Ok(stream), Ok(filter)) = (stream, Filter::new(&scope.topics, scope.filtered)) else { return false };

        let runs = filter.candidates(&stream.index, *from, &*self.common.tables);
        let mut within = runs.take_while(|run| run.first() <= *through).enumerate();
        within.any(|(seen, run)| seen == MAX_SCAN || filter.matches(&run.label.topic))
    }

    pub(crate) fn clear(&mut self, purge: Purge, batch: u64) -> Result<Response, Rejection> {
        let rules = self.with_id(purge.scope.stream_id, &purge.scope.stream)?.rules();
        if rules.is_some_and(|rules| rules.allow_rollup) {
            self.purge(purge, batch)
        } else {
            Err(Breach::Rollup.into())
        }
    }

    /// A purge of one number also has the message erased from the files.
    pub(crate) fn purge(&mut self, purge: Purge, batch: u64) -> Result<Response, Rejection> {
        let Purge { scope, from, through, limit } = purge;
        self.check_purge()?;
        let named = self.with_id_and_name(scope.stream_id, &scope.stream)?;
        let filter = Filter::new(&scope.topics, scope.filtered)?;
        named.check_removal(from == through && !scope.filtered)?;
        let (stream, common) = self.edit(scope.stream_id);
        let (mut runs, mut next, mut messages) = (Vec::new(), None, 0);
        for (seen, run) in filter.candidates(&stream.index, from, &*common.tables).enumerate() {
            if run.first().max(from) > through {
                break;
            } else if runs.len() == STEP || seen == MAX_SCAN {
                next = Some(run.first());
                break;
            }
            runs.extend(filter.matches(&run.label.topic).then_some(run));
        }
        let (owner, mut single) = (stream.index.owner, None);
        let mut purged = Vec::new();
        let mut values = Vec::new();
        for mut run in runs {
            if messages >= limit {
                break;
            }
            if stream.tells_of_purges(common) && stream.is_current(&run, &*common.tables) {
                values.push(Arc::clone(&run.label));
            }
            if stream.config.kind == StreamKind::Bucket && stream.ruled.is_none() {
                messages += stream.remove_older(&run, common);
            }
            if run.first() < from {
                run = stream.split(&run, from, common);
            }
            let is_oldest = stream.index.oldest().is_some_and(|oldest| oldest.last == run.last);
            let count = (through - run.first()).saturating_add(1).min(limit.saturating_sub(messages));
            let removed = stream.remove(&run, count, common);
            messages += removed.messages();
            // A reader that has not got this far is told that it has missed messages.
            stream.trimmed = if is_oldest { removed.last } else { stream.trimmed };
            purged.push(removed.clone());
            single = (from == through && removed.span.block.len > 0).then_some(removed);
        }

        for label in values {
            if stream.index.next_on(&label.topic, 0, &*common.tables).is_none() {
                stream.store_marker(&label, MARKER_TTL_MS, common);
            }
        }

        let reached = match next {
            _ if messages >= limit => purged.last().map_or(0, |run| run.last),
            Some(next) => next - 1,
            None => through,
        };
        let requeued = stream.cancel_requeued(from..=reached, &filter, &mut *common.tables);

        if let Some(removed) = single.or_else(|| requeued.filter(|run| from == through && run.span.block.len > 0)) {
            Erasure::add(&removed, owner, batch, &mut *common.tables);
            common.replaced.drop_upload(scope.stream_id, &removed.label.topic);
            self.forget_original(&removed);
        }
        self.cancel_jobs(scope.stream_id, &purged);
        Ok(Response::Purged { messages, next: next.filter(|_| messages < limit) })
    }

    /// A slow reader must not get the original of a dead letter once its bytes are erased.
    fn forget_original(&mut self, letter: &Run) -> Option<()> {
        let (_, seq) = letter.label.source.as_deref()?;
        let stream = self.named(letter.label.topic.split('.').nth(1)?).ok()?.id;
        let (&key, (run, _)) = self.common.recent.range((stream, *seq)..).next()?;
        (run.span.block == letter.span.block && run.first() <= *seq).then(|| _ = self.common.recent.remove(&key))
    }
}
