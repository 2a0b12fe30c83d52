//! Where a copy continues in its source: after the last message that both sides share.

use sinew_wire::stream::{CopyInfo, Epoch, Held, History, MAX_EPOCHS, Page, Place, Position, StreamKind};

/// Where to read on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resume {
    /// The last sequence number that needs no copying.
    pub after: u64,
    /// The copy's last message is not from this history: the source was set back, replaced or created again.
    pub is_restart: bool,
    /// Gaps up to this number don't count as missed, because the copy has passed them before.
    pub counted: u64,
}

/// The stream that a copy is made from, in whichever realm it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// Its size and lineage.
    pub info: CopyInfo,
    /// It has no epochs for the messages that were stored before format 6 of the log.
    pub history: History,
}

impl Source {
    /// The place after its message `seq`.
    pub fn place(&self, seq: u64) -> Place {
        Place { position: self.info.at(seq), epoch: self.epoch_of(seq).map_or(0, |epoch| epoch.id) }
    }

    /// Whether this history has passed `place`.
    pub fn has(&self, place: Place) -> bool {
        self.shared(place, None) == Some(place.position.seq)
    }

    /// Whether the hub is known to have passed `confirmed` in this history.
    pub fn shares(&self, held: &Held, confirmed: u64) -> bool {
        self.last_shared(held, Some(confirmed)) >= Some(confirmed)
    }

    /// In a leaf: the last number that the hub had when it last answered.
    pub fn confirmed(&self) -> u64 {
        let position = self.info.copy.and_then(|copy| copy.position);
        // Release 0.1.2 has confirmed positions beyond the end. Then any message may be unsent.
        position
            .map(|it| it.seq)
            .filter(|seq| *seq <= self.info.stream.last_seq)
            .unwrap_or_else(|| self.before_oldest())
    }

    /// Whether the copy has more of the last epoch than the source. If that epoch still grows, the machine was set back
    /// together with its memory.
    pub fn is_overtaken(&self, held: &Held) -> bool {
        let Some(epoch) = self.history.epochs.last() else { return false };
        let mut places = held.receipts.iter().map(|receipt| receipt.last).chain(held.place);
        places.any(|place| place.epoch == epoch.id && place.position.seq > epoch.last)
    }

    /// Where a leaf goes on for its hub, and how many messages the hub has missed before that.
    pub fn resume_to_hub(&self, held: &Held) -> (Resume, u64) {
        let confirmed = self.confirmed();
        // What retention has removed since the copy was asked for counts as missed. What it removed earlier does not.
        let start = self.history.offered.map_or_else(|| confirmed.min(self.before_oldest()), |(start, _)| start);
        let shared = self.last_shared(held, Some(confirmed)).unwrap_or(start);

        let (missed, counted) = match held.missed {
            Some(missed) => (missed, shared),
            None if held.place.is_none() && self.history.offered.is_some() => (0, shared),
            None => (self.info.copy.map_or(0, |copy| copy.missed), confirmed.max(shared)),
        };
        let after = self.refill_after(held).map_or(shared, |after| after.min(shared));
        (Resume { after, is_restart: held.place.is_some_and(|place| !self.has(place)), counted }, missed)
    }

    /// Where a hub goes on for a leaf. A bucket starts empty after a restart, and so does a copy that `starts_empty`.
    pub fn resume_from_hub(&self, held: &Held, starts_empty: bool) -> Resume {
        let Some(place) = held.place else {
            return Resume { after: self.before_oldest(), is_restart: false, counted: 0 };
        };

        if !starts_empty && self.info.stream.config.kind != StreamKind::Bucket {
            let after = self.last_shared(held, None).unwrap_or(0);
            return Resume { after, is_restart: !self.has(place), counted: 0 };
        }

        // A half-done copy has passed values that later ones had replaced. Without those, they are current again.
        let seen = held.receipts.iter().take(MAX_EPOCHS).map(|receipt| receipt.last);
        let mut needed = seen.filter(|seen| seen.epoch != 0 && seen.position.seq > place.position.seq).chain([place]);
        let is_restart = !needed.all(|place| self.has(place));
        let after = if is_restart { self.before_oldest() } else { place.position.seq };
        Resume { after, is_restart, counted: 0 }
    }

    /// Ends a page that was fetched from `resume` on with the epoch of its first run, and leaves in its `missed` only
    /// what counts. Returns the size of its entries.
    pub fn cut(&self, resume: Resume, page: &mut Page) -> usize {
        let end = page.runs.first().map_or(u64::MAX, |run| self.end_of_epoch(run.first_seq));
        if page.next.saturating_sub(1) > end {
            page.runs.retain(|run| run.first_seq <= end);
            page.next = end + 1;
            page.at_end = false;
        }

        page.missed = self.given(resume.after.max(resume.counted), resume.after.saturating_add(page.missed));
        page.runs.iter().map(|run| run.bytes as usize).sum()
    }

    /// How many of the numbers after `after`, and up to `last`, were given to messages.
    pub fn given(&self, after: u64, last: u64) -> u64 {
        let skips = self.history.epochs.iter().filter(|epoch| epoch.is_skipped);
        let skipped: u64 = skips.map(|epoch| epoch.last.min(last).saturating_sub(after.max(epoch.first - 1))).sum();
        last.saturating_sub(after).saturating_sub(skipped)
    }

    const fn before_oldest(&self) -> u64 {
        self.info.stream.first_seq - 1
    }

    /// The numbers up to this one have no epoch: they are from before format 6, or their epochs are forgotten.
    fn unnamed(&self) -> u64 {
        self.history.epochs.first().map_or(self.info.stream.last_seq, |epoch| epoch.first - 1)
    }

    fn epoch_of(&self, seq: u64) -> Option<&Epoch> {
        self.history.epochs.iter().find(|epoch| seq <= epoch.last).filter(|_| seq > self.unnamed())
    }

    fn end_of_epoch(&self, seq: u64) -> u64 {
        if seq <= self.unnamed() { self.unnamed() } else { self.epoch_of(seq).map_or(u64::MAX, |epoch| epoch.last) }
    }

    fn last_shared(&self, held: &Held, confirmed: Option<u64>) -> Option<u64> {
        // An earlier position without an epoch may be from another history, so it says nothing about later epochs.
        let trusted = self.unnamed().max(confirmed.unwrap_or(0));
        let earlier = held.receipts.iter().take(MAX_EPOCHS).filter_map(|receipt| {
            let shared = self.shared(receipt.last, confirmed)?;
            Some(if receipt.last.epoch == 0 { shared.min(trusted) } else { shared })
        });
        earlier.chain(held.place.and_then(|place| self.shared(place, confirmed))).max()
    }

    /// The last number that this history shares with the one that has led to `place`, if `place` shows that.
    fn shared(&self, Place { position, epoch }: Place, confirmed: Option<u64>) -> Option<u64> {
        let epochs = &self.history.epochs;
        if let Some(own) = epochs.iter().find(|own| own.id == epoch) {
            return Some(position.seq.min(own.last));
        }

        let may_be_forgotten = epochs.len() >= MAX_EPOCHS && position.seq <= self.unnamed();
        if epoch == 0 || may_be_forgotten { self.shared_by_lineage(position, confirmed) } else { None }
    }

    fn shared_by_lineage(&self, position: Position, confirmed: Option<u64>) -> Option<u64> {
        let CopyInfo { stream, lineage, .. } = &self.info;
        let restores = lineage.restores.iter().skip_while(|(id, _)| *id != position.stream_id);
        match restores.map(|(_, last_seq)| *last_seq).min() {
            _ if position.born != lineage.born => None,
            Some(restored) => Some(position.seq.min(restored)),
            None if position.stream_id != stream.id => None,
            // The files were put back without a restore. Repeating messages is better than skipping some.
            None if position.seq > stream.last_seq => Some(confirmed.unwrap_or(stream.last_seq)),
            None => Some(position.seq),
        }
    }

    /// Where the messages begin that the last command has offered again, and whose stream the hub has removed.
    fn refill_after(&self, held: &Held) -> Option<u64> {
        let (_, offered) = self.history.offered?;
        let removed = held.receipts.iter().take(MAX_EPOCHS).filter(|receipt| receipt.is_removed);
        let starts = removed.filter_map(|receipt| {
            let after = receipt.first.saturating_sub(1).max(self.confirmed()).max(self.unnamed());
            (after < self.shared(receipt.last, None)?.min(offered)).then_some(after)
        });
        starts.min()
    }
}
