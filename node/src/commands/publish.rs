//! `sinew pub`: publishes messages.

use std::cell::Cell;
use std::io::{self, IsTerminal};
use std::pin::pin;
use std::time::Duration;

use futures::{StreamExt, stream};
use indicatif::ProgressBar;
use serde::Serialize;
use sinew_client::{Client, Draft, PublishError, Publisher, Report};
use sinew_node::{Limits, format_duration};
use tokio::time::{Instant, timeout};

use super::connect::{CLOSE_TIMEOUT, close_on_error, connect, few_retries, report_events, within};
use super::{hints, payload};
use crate::cli::{Common, Level, Publish};
use crate::exit::{Code, code_of, failure};
use crate::output::Output;

/// Publishes whose results may be awaited at once.
const IN_FLIGHT: usize = 256;

/// Fewest messages for which a progress bar is shown.
const LONG: u64 = 10_000;

pub(crate) async fn run(mut publish: Publish, common: Common, output: Output) -> anyhow::Result<Code> {
    check(&publish, &common)?;
    publish.retain |= publish.clear;
    if let Some(hint) = hints::of_levels(&publish.topic) {
        output.hint(hint);
    }
    let nothing = publish.payload.is_none() && publish.file.is_none() && !publish.clear;
    if nothing && !io::stdin().is_terminal() {
        output.hint("an empty message: write - to read the payload from standard input");
    }
    let payload = payload::read(publish.payload.as_deref(), publish.file.as_deref()).await?;
    if publish.retain && !publish.clear && payload.is_empty() {
        let words = "--retain with an empty payload would delete the topic's last value: use --clear to do that";
        return Err(failure(Code::Usage, words));
    }
    let client = connect(&common, "sinew pub", few_retries()).await?;
    tokio::spawn(report_events(client.events(), output));
    let progress = (publish.count >= LONG && output.shows_progress()).then(|| ProgressBar::new(publish.count));
    let job = Job { payload, publish, timeout: common.timeout(), progress, done: Cell::new(0), begun: Cell::new(0) };
    let wants_report = output.is_json() || job.publish.level == Level::Acked || job.publish.require_subscribers;
    let work = async {
        let code = if wants_report {
            job.report(&client, output).await?
        } else {
            job.without_reports(&client, output).await?
        };
        client.close().await?;
        Ok(code)
    };
    let work = close_on_error(std::slice::from_ref(&client), work);
    let code = tokio::select! {
        code = work => code,
        interrupted = super::signals::interrupted() => {
            interrupted?;
            // Flush the accepted messages if the node still responds.
            let _ = timeout(CLOSE_TIMEOUT, client.close()).await;
            Err(failure(Code::Failure, "interrupted"))
        }
    };
    if let Some(bar) = &job.progress {
        bar.finish_and_clear();
    }
    let (done, count) = (job.done.get(), job.publish.count);
    code.map_err(|error| match job.begun.get().saturating_sub(done) {
        _ if done == count || count == 1 => error,
        0 => error.context(format!("{done} of {count} sent")),
        open => error.context(format!("{done} of {count} sent, and up to {open} more without an answer")),
    })
}

/// Rejects contradictory flags before anything is sent.
fn check(publish: &Publish, common: &Common) -> anyhow::Result<()> {
    if publish.retain && !publish.clear && publish.payload.is_none() && publish.file.is_none() {
        let words = "--retain without a payload: name it, write - to read it from standard input, or delete the topic's \
                     last value with --clear";
        return Err(failure(Code::Usage, words));
    }
    check_deadline(publish.level, common)
}

/// Rejects an acknowledgement deadline that the node would silently shorten.
pub(super) fn check_deadline(level: Level, common: &Common) -> anyhow::Result<()> {
    let longest = Limits::default().max_ack_deadline;
    if level == Level::Fire || common.timeout() <= longest {
        return Ok(());
    }
    let [asked, longest] = [common.timeout(), longest].map(format_duration);
    Err(failure(Code::Usage, format!("--timeout {asked}: a node waits for acknowledgements for {longest} at most")))
}

pub(super) fn sum(mut total: Report, report: Report) -> Report {
    total.matched += report.matched;
    total.delivered += report.delivered;
    total.dropped += report.dropped;
    total.unknown += report.unknown;
    total.duplicates += report.duplicates;
    total
}

struct Job {
    publish: Publish,
    payload: Vec<u8>,
    timeout: Duration,
    progress: Option<ProgressBar>,
    /// Messages known to be accepted.
    done: Cell<u64>,
    /// Messages sent with a request for a report. Unanswered ones may still have been delivered.
    begun: Cell<u64>,
}

impl Job {
    /// Publishes and prints the delivery counts, including those before a failure.
    async fn report(&self, client: &Client, output: Output) -> anyhow::Result<Code> {
        let mut total = Report::default();
        let published = self.with_reports(client, &mut total).await;
        let unheard = published.as_ref().is_err_and(|error| code_of(error) == Code::NobodyThere);
        if published.is_ok() || self.done.get() > 0 || total.unknown > 0 || unheard {
            let outcome = Outcome::of(&self.publish, &total);
            output.result(&outcome, outcome.words())?;
        }
        published?;
        Ok(if self.publish.level == Level::Acked && !total.is_complete() { Code::TimedOut } else { Code::Ok })
    }

    /// Publishes with a report per message. An unanswered message counts as one unknown delivery, because its number of
    /// subscribers is unknown too.
    async fn with_reports(&self, client: &Client, total: &mut Report) -> anyhow::Result<()> {
        let publisher = client.publisher(&self.publish.topic)?;
        let start = Instant::now();
        let begun = &self.begun;
        let one = |number: u64| {
            let draft = self.draft(&publisher, number);
            async move {
                self.pace(start, number).await;
                begun.set(begun.get() + 1);
                match self.publish.level {
                    Level::Fire => within(self.timeout, "publish", draft.report()).await,
                    Level::Acked => Ok(draft.acked(self.timeout).await?),
                }
            }
        };
        let reports = stream::iter(0..self.publish.count).map(one).buffered(IN_FLIGHT);
        let mut reports = pin!(reports);
        let mut lost = None;
        while let Some(report) = reports.next().await {
            let report = match report {
                Ok(report) => report,
                // Later messages may succeed after a reconnect.
                Err(error) if matches!(error.downcast_ref(), Some(PublishError::Disconnected)) => {
                    lost.get_or_insert(error);
                    continue;
                }
                Err(error) => {
                    if matches!(code_of(&error), Code::TimedOut | Code::CannotConnect) {
                        total.unknown += begun.get() - self.done.get();
                    }
                    return Err(lost.unwrap_or(error));
                }
            };
            *total = sum(*total, report);
            self.step();
        }
        total.unknown += begun.get() - self.done.get();
        lost.map_or(Ok(()), Err)
    }

    /// Publishes without waiting for reports.
    async fn without_reports(&self, client: &Client, output: Output) -> anyhow::Result<Code> {
        let publisher = client.publisher(&self.publish.topic)?;
        // No hint for a retained message: later subscribers will get it.
        if self.publish.count == 1 && !self.publish.retain && output.shows_progress() {
            if within(self.timeout, "publish", self.draft(&publisher, 0).report()).await?.matched == 0 {
                output.hint(hints::of_unheard(&self.publish.topic));
            }
            return Ok(Code::Ok);
        }
        let start = Instant::now();
        for number in 0..self.publish.count {
            self.pace(start, number).await;
            self.draft(&publisher, number).publish().await?;
            self.step();
        }
        Ok(Code::Ok)
    }

    fn draft<'a>(&'a self, publisher: &Publisher, number: u64) -> Draft<&'a [u8]> {
        let publish = &self.publish;
        let mut draft = publisher.message();
        for (key, value) in &publish.header {
            draft = draft.header(key, value);
        }
        if let Some(id) = &publish.id {
            draft = if publish.count == 1 { draft.id(id) } else { draft.id(format!("{id}-{}", number + 1)) };
        }
        if let Some(ttl) = publish.ttl {
            draft = draft.ttl(ttl);
        }
        if publish.retain {
            draft = draft.retain();
        }
        if publish.require_subscribers {
            draft = draft.require_subscribers();
        }
        draft.payload(&self.payload)
    }

    async fn pace(&self, start: Instant, number: u64) {
        if let Some(rate) = self.publish.rate {
            tokio::time::sleep_until(start + Duration::from_secs_f64(number as f64 / rate)).await;
        }
    }

    fn step(&self) {
        self.done.set(self.done.get() + 1);
        if let Some(bar) = &self.progress {
            bar.inc(1);
        }
    }
}

/// The result of `pub`. It counts deliveries: messages times subscribers.
#[derive(Debug, Serialize)]
struct Outcome<'a> {
    topic: &'a str,
    matched: u64,
    /// Confirmed (level acked), or queued for the subscriber (level fire).
    delivered: u64,
    dropped: u64,
    /// Deliveries with an unknown outcome. An unanswered message counts as one.
    #[serde(skip_serializing_if = "is_zero")]
    unknown: u64,
    #[serde(skip_serializing_if = "is_zero")]
    duplicates: u64,
    /// What delivered means.
    #[serde(skip)]
    level: Level,
}

fn is_zero(n: &u64) -> bool {
    *n == 0
}

impl<'a> Outcome<'a> {
    fn of(publish: &'a Publish, total: &Report) -> Self {
        Self {
            topic: &publish.topic,
            matched: total.matched,
            delivered: total.delivered,
            dropped: total.dropped,
            unknown: total.unknown,
            duplicates: total.duplicates.into(),
            level: publish.level,
        }
    }

    fn words(&self) -> String {
        let Self { topic, matched, delivered, dropped, unknown, duplicates, level } = self;
        let mut words = format!("{topic}: {delivered} of {matched} delivered, {dropped} dropped");
        for (n, what) in [(unknown, "unknown"), (duplicates, "suppressed as duplicates")] {
            if *n > 0 {
                words.push_str(&format!(", {n} {what}"));
            }
        }
        if *level == Level::Fire && *delivered > 0 {
            words.push_str("; not confirmed (--level acked waits for that)");
        }
        words
    }
}
