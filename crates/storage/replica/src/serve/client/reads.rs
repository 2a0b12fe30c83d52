//! Reads messages, as a reader or as a worker.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use sinew_access::Verb;
use sinew_wire::stream::{
    ConsumerRef, Counts, Fetch, Latest, MAX_PATTERNS, Page, Pull, Rejection, Request, Response, Scan, Scope, Start,
    Which,
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::cursor::Incarnation;
use super::message::{Found, StoredMessage};
use super::requests::{Answer, PAUSE, StoreClient, may_pass, unexpected};
use crate::serve::local::POLL_TIME;

impl StoreClient {
    /// A reader's next page.
    pub async fn fetch(&self, fetch: &Fetch) -> Result<Found, Rejection> {
        found(self.ask(Request::Fetch(fetch.clone())).await)
    }

    /// Like [`Self::fetch`], for a reader that wants only about this many messages. The page may have more.
    pub async fn fetch_few(&self, fetch: &Fetch, messages: u32) -> Result<Found, Rejection> {
        let wait = if fetch.wait { POLL_TIME } else { Duration::ZERO };
        found(self.repeat(wait, || self.caller.fetch_few(fetch.clone(), messages)).await)
    }

    /// Some of the last messages, oldest first, and the `through` for those before them. That is 0 if there are none.
    pub async fn latest(&self, latest: &Latest) -> Result<(Vec<StoredMessage>, u64), Rejection> {
        let Found { messages, page, .. } = found(self.ask(Request::Latest(latest.clone())).await)?;
        Ok((messages, page.next))
    }

    /// Like [`Self::fetch`], for the node itself: it checks no permission, and each message tells its
    /// [mark](StoredMessage::mark). It does not wait for messages.
    pub async fn fetch_marked(&self, fetch: &Fetch) -> Result<Found, Rejection> {
        found(self.repeat(Duration::ZERO, || self.caller.fetch_marked(fetch)).await)
    }

    /// Like [`Self::fetch`], but the runs stay encoded.
    pub async fn fetch_runs(&self, fetch: Fetch) -> Result<(Page, Bytes), Rejection> {
        match self.ask(Request::Fetch(fetch)).await? {
            (Response::Page(page), entries) => Ok((page, entries)),
            _ => Err(unexpected()),
        }
    }

    /// The current value of a key.
    pub async fn get(&self, topic: &str) -> Result<Option<StoredMessage>, Rejection> {
        Ok(self.read_key(topic).await?.0)
    }

    /// The current value of a key, and whether its bucket is a copy.
    async fn read_key(&self, topic: &str) -> Result<(Option<StoredMessage>, bool), Rejection> {
        match self.ask(Request::Get { topic: topic.to_owned(), stale: false }).await {
            Err(Rejection::NoLog | Rejection::NoStreamFor(_)) => Ok((None, false)),
            answer => found(answer).map(|mut found| (found.messages.pop(), found.page.is_of_copy())),
        }
    }

    /// The current value of a key with the incarnation of its bucket, and whether that bucket is a copy.
    pub async fn get_with_incarnation(
        &self,
        topic: &str,
    ) -> Result<(Option<(StoredMessage, Incarnation)>, bool), Rejection> {
        self.caller.gate().read(topic)?;

        // The get brings this node's replica up to date, so looking there before and after saves a trip to the leader.
        let is_local = self.caller.context.local.has_replica();
        loop {
            let before = self.ask_incarnation(topic, is_local).await?;
            let (value, is_copy) = self.read_key(topic).await?;
            if value.is_none() || !is_local || self.ask_incarnation(topic, true).await? == before {
                return Ok((value.map(|value| (value, before)), is_copy));
            }
        }
    }

    /// A single message.
    pub async fn select(&self, scope: Scope, mut which: Which) -> Result<Option<StoredMessage>, Rejection> {
        loop {
            let Found { mut messages, page, .. } =
                found(self.ask(Request::Select(scope.clone(), which.clone())).await)?;
            match which {
                // It was replaced between its selection and the read.
                Which::Last(_) if page.missed > 0 => {}
                Which::Last(_) if messages.is_empty() && !page.at_end => which = Which::Last(page.next),
                _ => return Ok(messages.pop()),
            }
        }
    }

    /// The first message from a position on.
    pub async fn next(&self, scope: Scope, from: Start) -> Result<Option<StoredMessage>, Rejection> {
        let mut scan = Scan { max: 1, ..self.scan_of(scope, from) };
        loop {
            let Found { mut messages, page, .. } = self.scan(&scan).await?;
            if !messages.is_empty() || page.at_end {
                return Ok(messages.pop());
            }
            scan.from = Start::Seq(page.next);
        }
    }

    /// A scan that returns and counts nothing yet. It leaves out what the client may not read.
    pub fn scan_of(&self, scope: Scope, from: Start) -> Scan {
        let permissions = self.permit().permissions();
        let denied = permissions.denied(Verb::Subscribe).chain(permissions.denied(Verb::Read));
        let except = denied.map(ToString::to_string).take(MAX_PATTERNS).collect();
        Scan {
            scope,
            except,
            from,
            started_at: None,
            last_per_topic: false,
            max: 0,
            count_from: Some(u64::MAX),
            wait_ms: 0,
        }
    }

    /// One page of a scan.
    pub async fn scan(&self, scan: &Scan) -> Result<Found, Rejection> {
        found(self.ask(Request::Scan(scan.clone())).await)
    }

    /// Counts all messages of a scan. Returns where they start, and their counts. Fills in `started_at`.
    pub async fn count(&self, scan: &mut Scan) -> Result<(u64, Counts), Rejection> {
        let Found { page, counts: mut all, .. } = self.scan(&Scan { count_from: None, ..scan.clone() }).await?;
        scan.started_at.get_or_insert(all.last_seq);

        while all.through < all.last_seq {
            let rest = Scan { from: Start::New, count_from: Some(all.through + 1), ..scan.clone() };
            let counts = self.scan(&rest).await?.counts;
            all.messages += counts.messages;
            all.through = all.through.max(counts.through);
        }
        Ok((page.next, all))
    }

    /// Leases messages, and waits up to 10 s for some. After cancelling it, [release](Self::release) the worker.
    pub async fn pull(&self, pull: &Pull) -> Result<Found, Rejection> {
        found(self.ask(Request::Pull(pull.clone())).await)
    }

    /// Like [`Self::pull`], with counts and another `wait`.
    ///
    /// It is not cancel safe and has no deadline, because the messages of an abandoned pull would have to time out. To
    /// end it, cancel `stop` and go on polling.
    pub async fn take(&self, pull: &Pull, wait: Duration, stop: &CancellationToken) -> Result<Found, Rejection> {
        let until = Instant::now() + wait;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let mut taking =
                pin!(self.caller.take(pull.clone(), left.as_micros().div_ceil(1_000).try_into().unwrap_or(u32::MAX)));
            let answer = tokio::select! {
                biased;
                answer = &mut taking => answer,
                () = stop.cancelled() => tokio::join!(taking, self.caller.take(Pull { max: 0, ..pull.clone() }, 0)).0,
            };

            if !may_pass(&answer) {
                return found(answer);
            }
            if stop.run_until_cancelled(sleep(PAUSE)).await.is_none() {
                return Ok(Found::default());
            }
        }
    }

    /// Ends a worker in the background. Its messages go to other workers.
    pub fn release(&self, consumer: ConsumerRef, worker: u64) {
        self.caller.release(consumer, worker);
    }
}

fn found(answer: Answer) -> Result<Found, Rejection> {
    let (response, entries) = answer?;
    Found::split(response, entries).ok_or_else(unexpected)
}
