//! Asks for the pages of a gap, and passes them on.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_core::Budget;
use sinew_core::session::Session;

use super::Tracker;
use crate::fill::fingerprints::SKEW_MS;
use crate::fill::gap::{AFTER_FAULT_MS, Step};
use crate::fill::reading::{Reading, Turn};
use crate::fill::store::{Page, Read};
use crate::subscriptions::Subscriptions;

const RETRY_MS: u64 = 2_000;

impl Tracker {
    /// When to call [`Self::tick`] and [`Self::next_read`].
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let is_outdated = |reading: &Reading| reading.turn.is_none() && reading.version.is_none();
        if self.view.sources.is_some()
            && self.gap.as_ref().is_some_and(|gap| gap.reading.as_deref().is_none_or(is_outdated))
        {
            return Some(self.view.clock.now);
        }

        let date = self.next_lane().map(|(due, _)| due).into_iter().chain(self.save_at_ms).min()?;
        self.view.clock.now.checked_add(Duration::from_millis(date.saturating_sub(self.view.clock.unix_ms)))
    }

    fn next_lane(&self) -> Option<(u64, &String)> {
        let gap = self.gap.as_ref()?;
        let reading = gap.reading.as_ref().filter(|reading| reading.turn.is_none() && reading.version.is_some())?;
        let due = reading.lanes.iter().filter_map(|(name, lane)| Some((gap.due_ms(lane)?, lane.reached_ms, name)));
        due.min().map(|(due, _, name)| (due, name))
    }

    pub(crate) fn next_read(&mut self, subscriptions: &Subscriptions, now: Instant) -> Option<Read> {
        let date = self.date(now);
        self.start_over_if_due();
        let gap = self.gap.as_mut()?;
        let reading = gap.reading.get_or_insert_default();
        if reading.turn.is_none() {
            reading.follow(subscriptions, self.view.sources.as_ref()?);
        }

        let stream = self.next_lane().filter(|(due, _)| *due <= date)?.1.clone();
        let gap = self.gap.as_mut()?;
        let reading = gap.reading.as_mut()?;
        reading.turn = Some(Turn { stream: stream.clone(), asked_ms: date, until_ms: gap.until_ms, page: None });

        // It starts early enough to meet each delivered message. One that is left over could hide an equal one.
        let from_ms = gap.from_ms.min(self.exact.unmet_ms()).saturating_sub(2 * SKEW_MS);
        let lane = reading.lanes.get(&stream)?;
        let shares = reading.unclaimed(gap.from_ms..gap.until_ms);
        let groups = reading.groups.clone();
        Some(Read { stream, patterns: Arc::clone(&lane.patterns), from_ms, cursor: lane.cursor, shares, groups })
    }

    /// `None` stands for a failure. Returns whether dropped messages may stay missing.
    pub(crate) fn take_page(&mut self, page: Option<Page>, subscriptions: &Subscriptions, now: Instant) -> bool {
        let date = self.date(now);
        let Some(gap) = &mut self.gap else { return false };
        let Some(reading) = &mut gap.reading else { return false };
        let Some(turn) = reading.turn.take() else { return false };

        // A partition may just have healed, so the store gets its full time again.
        if page.is_none() && turn.asked_ms < gap.noticed_ms {
            return false;
        }

        // The messages that have waited for the store are yet to come.
        if page.is_none() || gap.retry_ms.is_some() {
            gap.until_ms = gap.until_ms.max(date + AFTER_FAULT_MS);
        }
        gap.retry_ms = page.is_none().then_some(date + RETRY_MS);
        gap.is_fault |= page.is_none();
        let Some(mut page) = page else { return gap.owed > 0 };

        if !std::mem::replace(&mut reading.has_begun, true) {
            let is_older = |(_, date): &(u64, u64)| date.saturating_add(SKEW_MS) < gap.from_ms;
            let relevant = self.sent.messages.iter().filter(|message| !is_older(message));
            relevant.for_each(|(print, date)| reading.delivered.insert(*print, *date));
            self.sent.messages.retain(is_older);
        }

        self.view.sources.iter().for_each(|sources| reading.follow(subscriptions, sources));
        reading.claimed_ms = turn.until_ms;
        for share in page.shares.drain(..) {
            let own = reading.shares.entry(share.filter).or_default();
            own.retain(|dates| dates.end > self.position_ms);
            own.extend(share.dates);
        }

        let may_lack = gap.owed > 0 && !page.is_whole;
        reading.turn = Some(Turn { page: Some(page), ..turn });
        may_lack
    }

    pub(crate) fn step(&mut self, session: &impl Session, budget: &Arc<Budget>, now: Instant) -> Option<Step> {
        let step = self.gap.as_mut()?.step(&mut self.recent, &mut self.exact, session, now);
        self.changes += u64::from(self.exact.is_unsaved);
        match &step {
            Some(Step::Fill(_, _, None)) => self.filled += 1,
            Some(Step::Met(print, date)) => self.sent.push(*print, *date, budget),
            None => self.start_over_if_due(),
            Some(_) => {}
        }
        step
    }

    /// After a failed read the held messages are sent, perhaps after newer ones. The replay must then repeat those, so
    /// their fingerprints are forgotten. Returns whether there were any.
    pub(crate) fn forget_overtaken(&mut self) -> bool {
        let Some(gap) = self.gap.as_mut().filter(|gap| gap.retry_ms.is_some()) else { return false };
        let Some(oldest) = gap.held.oldest_ms() else { return false };

        let count = self.sent.messages.len();
        self.sent.messages.retain(|(_, date)| *date < oldest);
        let had_unmet = gap.reading.as_mut().is_some_and(|reading| reading.delivered.forget_from(oldest));
        let has_forgotten = had_unmet || self.sent.messages.len() < count;
        self.changes += u64::from(has_forgotten);
        has_forgotten
    }

    /// Reads from the position again, if the replay has passed messages that it should have sent.
    pub(super) fn start_over_if_due(&mut self) {
        let Some(gap) = self.gap.as_mut().filter(|gap| gap.must_start_over()) else { return };
        let Some(reading) = gap.reading.take() else { return };
        let overtaken = reading.delivered.overtaken();
        // They must be repeated after a crash too.
        self.changes += u64::from(!overtaken.is_empty());
        self.sent.messages.extend(reading.unordered());
        self.sent.messages.retain(|(print, _)| !overtaken.contains(print));
        gap.from_ms = gap.from_ms.max(self.position_ms);
    }

    /// Ends the gap if it is filled. Returns how many dropped messages no stream has had.
    pub(crate) fn close_gap(&mut self) -> Option<u64> {
        let gap = self.gap.take_if(|gap| gap.is_read() && gap.held.oldest_ms().is_none() && !gap.must_start_over())?;
        self.sent.messages.extend(gap.reading.iter().flat_map(|reading| reading.unordered()));
        Some(gap.owed)
    }
}
