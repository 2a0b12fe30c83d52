//! `sinew pub`: publishes messages.

mod outcome;

use std::cell::Cell;
use std::io::{self, IsTerminal};
use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt, future, stream};
use indicatif::ProgressBar;
use sinew_client::{Client, Draft, PublishError, Publisher, Reconnect, Report};
use sinew_node::{Limits, format_duration};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout};

use self::outcome::Outcome;
use super::connect::{CLOSE_TIMEOUT, close_on_error, connect, denied, few_retries, report_events, within};
use super::streams::receipts;
use super::{hints, lines, on_demand, payload};
use crate::cli::{Common, Level, Publish};
use crate::exit::{Code, code_of, failure};
use crate::output::Output;
use crate::template::{self, Template};

/// The maximum number of publishes that wait for a result.
const IN_FLIGHT: usize = 256;

/// Fewest messages for which a progress bar is shown.
const LONG: u64 = 10_000;

/// How far `--lines --rate` may fall behind its schedule and still catch up by sending faster. This is enough to make
/// up for a late timer, but too little to cause a burst after a pause in the input.
const CATCH_UP: Duration = Duration::from_millis(10);

type Payloads = BoxStream<'static, io::Result<Bytes>>;

pub(crate) async fn run(mut publish: Publish, common: Common, output: Output) -> anyhow::Result<Code> {
    publish.lines |= publish.on_demand;
    if publish.template {
        publish.topic = template::compact(&publish.topic);
    }
    check(&publish, &common)?;
    publish.retain |= publish.clear;
    if let Some(hint) = hints::of_levels(&publish.topic) {
        output.hint(hint);
    }
    let mut job = Job::new(publish, common.timeout())?;
    let Publish { lines, level, count, .. } = job.publish;
    let (payloads, end_input) = stream::abortable(payloads(&job.publish, output).await?);
    // Keep reconnecting in two cases: a pipe such as `tail -f` must outlast a restart of the node, and a durable
    // publish is already limited by its own timeout. Otherwise give up after a few attempts.
    let is_pipe = lines && job.publish.file.as_ref().is_none_or(|path| !path.is_file());
    let reconnect = if is_pipe || level == Level::Durable { Reconnect::default() } else { few_retries() };
    let client = connect(&common, "sinew pub", reconnect).await?;
    tokio::spawn(report_events(client.events(), output));
    job.progress = (count >= LONG && output.shows_progress()).then(|| ProgressBar::new(count));
    let denied = denied(client.events());
    let work = async {
        tokio::select! {
            code = job.send_all(&client, payloads.boxed(), output) => code,
            error = denied => Err(error),
        }
    };
    let work = close_on_error(std::slice::from_ref(&client), work);
    let interrupted = async {
        let signal = super::signals::interrupted().await;
        // A signal is the normal end of an endless pipe: stop reading, and let the sent lines be confirmed.
        if is_pipe {
            end_input.abort();
            tokio::time::sleep(CLOSE_TIMEOUT).await;
        }
        signal
    };
    let code = tokio::select! {
        code = work => code,
        interrupted = interrupted => {
            interrupted?;
            // Flush the accepted messages if the node still responds.
            let _ = timeout(CLOSE_TIMEOUT, client.close()).await;
            Err(failure(Code::Failure, "interrupted"))
        }
    };
    if let Some(bar) = &job.progress {
        bar.finish_and_clear();
    }
    code.map_err(|error| job.with_counts(error))
}

/// The payloads to publish: the input's lines, or one payload `--count` times.
async fn payloads(publish: &Publish, output: Output) -> anyhow::Result<Payloads> {
    if publish.lines {
        let lines = match &publish.file {
            Some(path) if path.is_dir() => anyhow::bail!("{} is a directory", path.display()),
            Some(path) => lines::text(std::fs::File::open(path).with_context(|| path.display().to_string())?)?.boxed(),
            None => lines::text(io::stdin())?.boxed(),
        };
        if publish.file.is_none() && io::stdin().is_terminal() {
            output.hint("type one message per line; Ctrl-D ends");
        }
        // An empty retained message would delete the topic's last value.
        let retain = publish.retain;
        return Ok(lines.try_filter(move |line| future::ready(!(retain && line.is_empty()))).boxed());
    }
    let nothing = publish.payload.is_none() && publish.file.is_none() && !publish.clear;
    if nothing && payload::Input::look() != payload::Input::Nothing {
        return Err(payload::ignored_input("payload"));
    }
    let payload = payload::read(publish.payload.as_deref(), publish.file.as_deref()).await?;
    if publish.retain && !publish.clear && payload.is_empty() {
        let words = "--retain with an empty payload would delete the topic's last value: use --clear to do that";
        return Err(failure(Code::Usage, words));
    }
    if !publish.template && publish.count > 1 && publish.payload.as_ref().is_some_and(|text| text.contains("{{")) {
        output.hint("the payload is sent literally: add --template to expand {{...}}");
    }
    let payload = Template::new(payload, publish.template)?;
    Ok(stream::iter(0..publish.count).map(move |index| Ok(payload.render(index))).boxed())
}

/// Rejects contradictory flags before anything is sent.
fn check(publish: &Publish, common: &Common) -> anyhow::Result<()> {
    if let Err(error) = sinew_topic::validate_topic(&publish.topic) {
        return Err(failure(Code::Usage, format!("{error}; add --template to expand {{{{...}}}}")));
    }
    if publish.lines && publish.payload.as_ref().is_some_and(|payload| payload != "-") {
        let flag = if publish.on_demand { "--on-demand" } else { "--lines" };
        return Err(failure(Code::Usage, format!("{flag} reads standard input or --file: leave out the payload")));
    }
    if publish.on_demand && (publish.retain || publish.level == Level::Durable) {
        let words = "--on-demand skips lines, so they would not be retained or stored: use --lines";
        return Err(failure(Code::Usage, words));
    }
    if publish.on_demand && publish.template && publish.topic.contains("{{") {
        return Err(failure(Code::Usage, "--on-demand follows one topic: remove the placeholders from it"));
    }
    if publish.retain && !publish.clear && !publish.lines && publish.payload.is_none() && publish.file.is_none() {
        let words = "--retain without a payload: add one, pass '-' to read it from standard input, or delete the topic's \
                     last value with --clear";
        return Err(failure(Code::Usage, words));
    }
    if publish.if_last.or(publish.if_stream_last).is_some() && publish.level != Level::Durable {
        return Err(failure(Code::Usage, "only a stream can check a condition: add --level durable"));
    }
    if publish.priority.is_some() && publish.level == Level::Durable {
        return Err(failure(Code::Usage, "a durable message cannot have a priority: leave out --priority"));
    }
    check_deadline(publish.level, common)
}

/// Rejects an acknowledgement deadline that the node would silently shorten.
pub(super) fn check_deadline(level: Level, common: &Common) -> anyhow::Result<()> {
    let longest = Limits::default().max_ack_deadline;
    if level != Level::Acked || common.timeout() <= longest {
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
    total.unreachable = total.unreachable.max(report.unreachable);
    total
}

struct Job {
    publish: Publish,
    /// Set with `--template`.
    topic: Option<Template>,
    /// Set if the id has placeholders.
    id: Option<Template>,
    headers: Vec<(String, Template)>,
    timeout: Duration,
    progress: Option<ProgressBar>,
    /// Messages known to be accepted.
    done: Cell<u64>,
    /// Messages sent with a request for a report. Unanswered ones may still have been delivered.
    begun: Cell<u64>,
}

impl Job {
    fn new(publish: Publish, timeout: Duration) -> anyhow::Result<Self> {
        let topic = publish.template.then(|| Template::new(publish.topic.clone(), true)).transpose()?;
        let headers = Template::headers(&publish.header, publish.template)?;
        let id = publish.id.clone().filter(|id| publish.template && id.contains("{{"));
        let id = id.map(|id| Template::new(id, true)).transpose()?;
        Ok(Self { publish, topic, id, headers, timeout, progress: None, done: Cell::new(0), begun: Cell::new(0) })
    }

    /// Publishes all payloads and closes the connection.
    async fn send_all(&self, client: &Client, payloads: Payloads, output: Output) -> anyhow::Result<Code> {
        let wants_report = output.is_json() || self.publish.level == Level::Acked || self.publish.require_subscribers;
        let payloads = self.wanted(client, payloads, output).await?;
        let code = if self.publish.level == Level::Durable {
            self.store(client, payloads, output).await?
        } else if wants_report {
            self.report(client, payloads, output).await?
        } else {
            self.without_reports(client, payloads, output).await?
        };
        match client.close().await {
            // Durable messages are stored, however the connection ends.
            Err(error) if self.publish.level != Level::Durable => Err(error.into()),
            _ => Ok(code),
        }
    }

    /// Adds to an error how many messages were sent before it.
    fn with_counts(&self, error: anyhow::Error) -> anyhow::Error {
        let (done, count) = (self.done.get(), self.publish.count);
        let lines = if done == 1 { "line" } else { "lines" };
        match self.begun.get().saturating_sub(done) {
            // The result line has the counts.
            _ if self.publish.level == Level::Durable => error,
            0 | 1 if self.publish.lines => error.context(format!("after {done} {lines}")),
            open if self.publish.lines => {
                error.context(format!("after {done} {lines}, and up to {open} more without an answer"))
            }
            _ if done == count || count == 1 => error,
            0 => error.context(format!("{done} of {count} sent")),
            open => error.context(format!("{done} of {count} sent, and up to {open} more without an answer")),
        }
    }

    /// With `--on-demand`, only the payloads that subscribers want.
    async fn wanted(&self, client: &Client, payloads: Payloads, output: Output) -> anyhow::Result<Payloads> {
        if !self.publish.on_demand {
            return Ok(payloads);
        }
        let demand = within(self.timeout, "read the demand", client.publisher(&self.publish.topic)?.demand()).await?;
        if !demand.is_wanted() {
            output.hint("nobody listens: lines are skipped until somebody subscribes");
        }
        Ok(on_demand::newest(payloads, demand, self.publish.ttl))
    }

    /// Publishes and prints the delivery counts, including those before a failure.
    async fn report(&self, client: &Client, payloads: Payloads, output: Output) -> anyhow::Result<Code> {
        let mut total = Report::default();
        let published = self.with_reports(client, payloads, &mut total).await;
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
    async fn with_reports(&self, client: &Client, payloads: Payloads, total: &mut Report) -> anyhow::Result<()> {
        let begun = &self.begun;
        let one = |draft: io::Result<Draft<Bytes>>| async move {
            let draft = draft?;
            begun.set(begun.get() + 1);
            if self.publish.level == Level::Acked {
                Ok(draft.acked(self.timeout).await?)
            } else {
                within(self.timeout, "publish", draft.report()).await
            }
        };
        // `unconstrained` keeps the messages in order. Without it, tokio could make one publish yield when the task's
        // cooperative budget runs out, and the next publish could overtake it.
        let reports = self.drafts(client, payloads)?.map(one).map(unconstrained).buffered(IN_FLIGHT);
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

    async fn store(&self, client: &Client, payloads: Payloads, output: Output) -> anyhow::Result<Code> {
        let sent = self.drafts(client, payloads)?.then(async |draft| Ok(draft?.send_durable().await?));
        let topic = &self.publish.topic;
        let stored = receipts::report(sent.inspect(|_| self.step()), ("topic", topic), output).await;

        if stored.as_ref().is_err_and(|error| code_of(error) == Code::NobodyThere)
            && let Ok(Some(hint)) = timeout(hints::LOOKUP, hints::of_stream_name(client, topic)).await
        {
            return Err(failure(Code::NobodyThere, format!("no stream stores {topic}: {hint}")));
        }
        stored.map(|()| Code::Ok)
    }

    /// Publishes without waiting for reports.
    async fn without_reports(&self, client: &Client, payloads: Payloads, output: Output) -> anyhow::Result<Code> {
        let mut drafts = pin!(self.drafts(client, payloads)?);
        // No hint for a retained message: later subscribers will get it.
        let hints = self.publish.count == 1 && !self.publish.retain && output.shows_progress();
        while let Some(draft) = drafts.try_next().await? {
            if !hints || self.done.get() > 0 {
                draft.publish().await?;
            } else if within(self.timeout, "publish", draft.report()).await?.matched == 0 {
                output.hint(hints::of_unheard(&self.publish.topic));
                if let Ok(Some(hint)) = timeout(hints::LOOKUP, hints::of_stream_name(client, &self.publish.topic)).await
                {
                    output.hint(format_args!("not stored: {hint}"));
                }
            }
            self.step();
        }
        Ok(Code::Ok)
    }

    /// Yields each message when it is due. Templates are expanded only then, so that their times are those of sending.
    fn drafts(
        &self,
        client: &Client,
        payloads: Payloads,
    ) -> Result<impl Stream<Item = io::Result<Draft<Bytes>>>, PublishError> {
        let publisher = client.publisher(&self.publish.topic)?;
        let Publish { rate, count, lines, .. } = self.publish;
        let paced = stream::unfold((payloads, 0, Instant::now()), move |(mut payloads, index, mut start)| async move {
            let due = rate
                .filter(|_| lines || index < count)
                .map(|rate| start + Duration::from_secs_f64(index as f64 / rate));
            if let Some(due) = due {
                tokio::time::sleep_until(due).await;
            }
            let payload = payloads.next().await?;
            if let Some(due) = due
                && lines
            {
                start += due.elapsed().saturating_sub(CATCH_UP);
            }
            Some(((index, payload), (payloads, index + 1, start)))
        });
        Ok(paced.map(move |(index, payload)| Ok(self.draft(client, &publisher, index).payload(payload?))))
    }

    fn draft(&self, client: &Client, publisher: &Publisher, index: u64) -> Draft {
        let publish = &self.publish;
        let mut draft = match &self.topic {
            Some(topic) => client.message(&*String::from_utf8_lossy(&topic.render(index))),
            None => publisher.message(),
        };
        for (key, value) in &self.headers {
            draft = draft.header(key, value.render(index));
        }
        if let Some(id) = &self.id {
            draft = draft.id(id.render(index));
        } else if let Some(id) = &publish.id {
            draft = if publish.count == 1 && !publish.lines {
                draft.id(id)
            } else {
                draft.id(format!("{id}-{}", index + 1))
            };
        }
        if let Some(ttl) = publish.ttl {
            draft = draft.ttl(ttl);
        }
        if let Some(priority) = publish.priority {
            draft = draft.priority(priority);
        }
        if let Some(seq) = publish.if_last {
            draft = draft.if_last(seq);
        }
        if let Some(seq) = publish.if_stream_last {
            draft = draft.if_stream_last(seq);
        }
        if publish.retain {
            draft = draft.retain();
        }
        if publish.require_subscribers {
            draft = draft.require_subscribers();
        }
        draft
    }

    fn step(&self) {
        self.done.set(self.done.get() + 1);
        if let Some(bar) = &self.progress {
            bar.inc(1);
        }
    }
}
