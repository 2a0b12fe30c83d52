//! Tells the other end what this realm wants and offers.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt;
use sinew_core::Interval;
use sinew_uplink::message::{Message, encode};
use sinew_uplink::{Lane, Want, Wanted};

use super::Session;

/// The most wants in one message.
const WANTS_PER_MESSAGE: usize = 1_024;

impl Session {
    /// Passes on what the board has noted. Returns when a want ends.
    pub(super) fn tell_news(&mut self, now: Instant) -> Option<Instant> {
        if self.settling.is_none()
            && let Some(number) = self.settle_asked.take()
        {
            let context = Arc::clone(&self.board.context);
            self.settling = Some(async move { context.settle().map(|()| number).await }.boxed());
        }
        // While the link is down or slow, later changes replace earlier ones.
        if !self.is_up() || !self.pipe.has_room(Lane::Control) {
            return None;
        }
        let mut news = self.mailbox.news.lock();
        let wants = news.wanted.take(now);
        let mut messages = Self::want_messages(&news.wanted, &wants);
        messages.extend(
            std::mem::take(&mut news.services).into_iter().filter_map(|(name, count)| self.calls.changed(name, count)),
        );
        if !messages.is_empty() {
            (self.settle_sent, news.is_settling) = (self.settle_sent + 1, true);
            messages.push(Message::Settle(self.settle_sent));
        }
        messages.extend(news.above.take().filter(|_| !self.is_leaf).map(Message::Above));
        messages.iter().for_each(|message| self.pipe.send(Lane::Control, encode(message, &[])));
        let (retained, excess, due) =
            (news.retained.replace(Default::default()), news.wanted.excess, news.wanted.due());
        drop(news);
        if retained.as_ref().is_some_and(|topics| self.retained.is_mended_by(topics)) {
            self.report_lost(None);
        }
        self.retained.note(retained, &self.mailbox.terms, now);
        if excess > 0 && !wants.is_empty() {
            self.complain("too many queue groups: some get no jobs across this link".to_owned());
        }
        due
    }

    pub(super) fn want_messages(wanted: &Wanted, wants: &[(Want, Option<Interval>)]) -> Vec<Message> {
        let named = |((pattern, group), every): &(Want, Option<Interval>)| {
            ((pattern.to_string(), group.as_deref().map(str::to_owned)), every.map(Interval::millis))
        };
        let is_watched = |(want, _): &&(Want, _)| wanted.is_watched(want);
        let watches: Vec<_> = wants.iter().filter(is_watched).map(named).collect();
        let others: Vec<_> = wants.iter().filter(|want| !is_watched(want)).map(named).collect();

        // The wants that end are among the others, and must come last.
        let mut messages: Vec<_> =
            watches.chunks(WANTS_PER_MESSAGE).map(|some| Message::Watches(some.to_vec())).collect();
        messages.extend(others.chunks(WANTS_PER_MESSAGE).map(|some| Message::Wants(some.to_vec())));
        messages
    }
}
