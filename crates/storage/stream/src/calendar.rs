//! Relates the log's time to the wall clock.
//!
//! The *time* of the log advances steadily, and all ages and deadlines are measured by it. A *date* is what a wall clock
//! shows, and what clients see. Setting a clock changes only the offset between the two. All are in milliseconds.

use serde::{Deserialize, Serialize};

/// 2025-01-01. A clock before that was never set.
pub const FIRST_DATE: u64 = 1_735_689_600_000;

/// A log that seems to have been off for longer than this may have a wrong clock instead.
pub const PLAUSIBLE_PAUSE_MS: u64 = 7 * 86_400_000;

/// A pause up to this long always counts. Clocks that differ by less confirm each other.
pub const SHORT_PAUSE_MS: u64 = 3_600_000;

/// A clock that is this close to an earlier setting has returned to it.
const SAME_SETTING_MS: i64 = 60_000;

/// Beyond this, the era goes whose loss moves the dates of messages the least.
const MAX_ERAS: usize = 1_024;

/// Beyond this, the two oldest pauses count only for the messages before both.
const MAX_PAUSES: usize = 64;

/// Who says that the date is right. This is a stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Witness {
    /// Another replica, the hub or the system's time service. It knows nothing of earlier dates.
    Clock,
    /// An operator, who also confirms that the log was off.
    Operator,
}

/// What a leader has found out about the wall clock. This is a stored format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReading {
    /// The date minus the time, from now on.
    pub offset: i64,
    /// For how long the log seems to have been off just now. Its time leaves that out.
    pub pause_ms: u64,
    /// Who agrees with the date.
    pub witness: Option<Witness>,
}

/// The times that have one offset. It ends where the next one begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Era {
    from: u64,
    offset: i64,
}

impl Era {
    const fn date(self, time: u64) -> u64 {
        time.saturating_add_signed(self.offset)
    }

    const fn time(self, date: u64) -> u64 {
        date.saturating_add_signed(self.offset.saturating_neg())
    }
}

/// How far `date` is ahead of the nearest setting that it has reached. The clock may have been set back by mistake since.
fn lead_over(eras: &[Era], time: u64, date: u64) -> u64 {
    let reached = eras.iter().filter(|era| era.date(time) <= date.saturating_add_signed(SAME_SETTING_MS));
    reached.map(|era| date.saturating_sub(era.date(time))).min().unwrap_or(0)
}

/// What was stored `before` this time is older by `ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Pause {
    before: u64,
    ms: u64,
}

/// The dates and ages of a log's times. A part of the snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calendar {
    /// Oldest first. Without any, dates and times are the same.
    eras: Vec<Era>,
    pauses: Vec<Pause>,
    unconfirmed: Option<Pause>,
    /// The time until which a witness has last agreed; `u64::MAX` while one does.
    witnessed_until: u64,
}

impl Calendar {
    /// Set in the `since_ms` of a fetch whose dates are [steady](Self::steady_date), in its answer too.
    pub const STEADY: u64 = 1 << 63;

    /// The date at a time if the clock had never been set again. Unlike the date, it has the order of the log.
    pub fn steady_date(&self, time: u64) -> u64 {
        self.eras.first().map_or(time, |era| era.date(time))
    }

    /// The time at which a fetch starts.
    pub(crate) fn time_of_fetch(&self, since_ms: u64) -> u64 {
        match since_ms & !Self::STEADY {
            0 => 0,
            date if date == since_ms => self.time(date),
            steady => self.eras.first().map_or(steady, |era| era.time(steady)),
        }
    }

    /// The date at a time.
    pub fn date(&self, time: u64) -> u64 {
        let begun = self.eras.partition_point(|era| era.from <= time);
        self.eras.get(begun.saturating_sub(1)).map_or(time, |era| era.date(time))
    }

    /// The first time with this date. For a date that the clock has skipped, that of the next one.
    pub fn time(&self, date: u64) -> u64 {
        if let Some((era, _)) = self.spans().find(|(era, end)| (era.date(era.from)..era.date(*end)).contains(&date)) {
            return era.time(date);
        }

        match self.eras.iter().position(|era| era.date(era.from) > date) {
            // Imported messages are older than the log.
            Some(0) => self.eras[0].time(date),
            Some(next) => self.eras[next].from,
            None => date,
        }
    }

    /// Each era with its end.
    fn spans(&self) -> impl Iterator<Item = (Era, u64)> {
        let ends = self.eras.iter().skip(1).map(|next| next.from).chain([u64::MAX]);
        self.eras.iter().copied().zip(ends)
    }

    /// The reading that would change nothing.
    pub fn reading(&self) -> ClockReading {
        ClockReading {
            offset: self.eras.last().map_or(0, |era| era.offset),
            pause_ms: 0,
            witness: (self.witnessed_until == u64::MAX).then_some(Witness::Clock),
        }
    }

    /// The pause that counts for no age until a witness confirms the date, or 0.
    pub fn unconfirmed_ms(&self) -> u64 {
        self.unconfirmed.map_or(0, |pause| pause.ms)
    }

    /// The number of different offsets that it keeps.
    pub const fn eras(&self) -> usize {
        self.eras.len()
    }

    /// For how long the log was off, if its last batch has this time and the clock now shows `date`.
    pub fn pause_until(&self, time: u64, date: u64) -> u64 {
        let ahead = date.saturating_sub(self.date(time));
        if self.date(time) < FIRST_DATE && ahead > PLAUSIBLE_PAUSE_MS {
            return 0;
        }

        if self.eras.is_empty() { ahead } else { ahead.min(lead_over(&self.eras, time, date)) }
    }

    /// The confirmed pauses since a time.
    pub(crate) fn paused_since(&self, time: u64) -> u64 {
        self.pauses.iter().filter(|pause| time < pause.before).fold(0, |sum, pause| pause.ms.saturating_add(sum))
    }

    /// `oldest` is the time of the oldest message, or `None` without streams. Returns whether messages have aged.
    pub(crate) fn note(&mut self, reading: ClockReading, now: u64, oldest: Option<u64>) -> bool {
        let step = reading.offset.saturating_sub(self.reading().offset);
        self.witnessed_until = self.witnessed_until.min(now);
        if step != 0 {
            if self.eras.is_empty() {
                self.eras.extend(oldest.map(|from| Era { from, offset: 0 }));
            }
            self.begin_era(reading.offset, now);
            self.limit_eras(oldest.unwrap_or(now));
        }

        // A clock that is set back by most of its jump takes all of it back.
        let Pause { before, ms } = self.unconfirmed.unwrap_or(Pause { before: now, ms: 0 });
        let jump = ms.saturating_add(reading.pause_ms);
        let ms = jump.saturating_add_signed(step.min(0));
        self.unconfirmed = (ms > (jump / 2).clamp(SHORT_PAUSE_MS, PLAUSIBLE_PAUSE_MS)).then_some(Pause { before, ms });

        reading.witness.is_some_and(|witness| self.confirm(witness, now))
    }

    /// It replaces the last eras if their dates are now known to be wrong.
    fn begin_era(&mut self, offset: i64, now: u64) {
        let mut new = Era { from: now, offset };
        while new.date(now) >= FIRST_DATE
            && let Some(unset) = self.eras.pop_if(|last| last.date(new.from) < FIRST_DATE)
        {
            new.from = unset.from;
        }

        if let [.., earlier, last] = self.eras[..]
            && last.from >= self.witnessed_until
            && offset.abs_diff(earlier.offset) < last.offset.abs_diff(earlier.offset) / 2
        {
            new.from = last.from;
            self.eras.pop();
        }
        self.eras.push(new);
    }

    fn limit_eras(&mut self, oldest: u64) {
        if self.eras.len() > MAX_ERAS {
            let error = |pair: &[Era]| if pair[1].from <= oldest { 0 } else { pair[0].offset.abs_diff(pair[1].offset) };
            let least = self.eras.windows(2).enumerate().min_by_key(|(_, pair)| error(pair)).map_or(0, |(at, _)| at);
            let gone = self.eras.remove(least);
            self.eras[least].from = gone.from;
        }
    }

    fn confirm(&mut self, witness: Witness, now: u64) -> bool {
        let witnessed_until = std::mem::replace(&mut self.witnessed_until, u64::MAX);
        let Some(mut pause) = self.unconfirmed.take() else { return false };

        // Since then, the clock may have been behind by all of the pause.
        if witness == Witness::Clock {
            pause.before = pause.before.min(witnessed_until);
        }

        let earlier = &self.eras[..self.eras.partition_point(|era| era.from < pause.before)];
        pause.ms = pause.ms.min(lead_over(earlier, now, self.date(now)));

        self.pauses.push(pause);
        if self.pauses.len() > MAX_PAUSES {
            let second = self.pauses.remove(1);
            self.pauses[0].ms = self.pauses[0].ms.saturating_add(second.ms);
        }
        true
    }
}
