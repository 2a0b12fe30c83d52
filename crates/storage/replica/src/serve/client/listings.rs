//! Describes streams, their consumers and their topics.

use bytes::Bytes;
use sinew_connection::clock;
use sinew_wire::stream::{
    Breach, ConsumerDetails, ConsumerInfo, CopyInfo, Freshness, History, JobPage, JobQuery, List, Rejection, Replies,
    Request, Response, Scope, StreamDetails, StreamInfo, StreamKind, TopicInfo, TopicQuery,
};

use super::cursor::Incarnation;
use super::requests::{Answer, StoreClient, unexpected};

impl StoreClient {
    /// One page of streams, and the name to go on after. Without a leader they are [marked](StreamInfo::is_stale).
    pub async fn list(&self, list: List) -> Result<(Vec<StreamInfo>, Option<String>), Rejection> {
        self.list_with(list, Freshness::PreferLeader).await
    }

    async fn list_with(
        &self,
        list: List,
        freshness: Freshness,
    ) -> Result<(Vec<StreamInfo>, Option<String>), Rejection> {
        match self.look_up(Request::List, list, freshness).await {
            Ok((Response::Streams(streams, next), _)) => Ok((streams, next)),
            Ok(_) => Err(unexpected()),
            Err(Rejection::NoLog) => Ok((Vec::new(), None)),
            Err(rejection) => Err(rejection),
        }
    }

    async fn look_up(&self, request: fn(List) -> Request, mut list: List, mut freshness: Freshness) -> Answer {
        let started = clock::now();
        loop {
            list.stale = freshness.allows_stale();
            let left = self.deadline.saturating_sub(clock::since(started));
            let answer = self.within(freshness.limit().unwrap_or(left).min(left)).ask(request(list.clone())).await;

            if let Some(answer) = freshness.judge(answer.map(|(response, _)| response)) {
                return Ok((answer?, Bytes::new()));
            }
        }
    }

    /// One stream as the leader has it. A change must not be based on an older description.
    pub async fn find_current(&self, name: &str) -> Result<StreamInfo, Rejection> {
        only(self.list_with(named(name), Freshness::Leader).await?.0, name)
    }

    /// One stream, as [`Self::list`] describes it.
    pub async fn find(&self, name: &str) -> Result<StreamInfo, Rejection> {
        only(self.list(named(name)).await?.0, name)
    }

    /// The incarnation of the stream that stores a topic now.
    ///
    /// Ask before reading or writing. If the stream is replaced in between, the position then matches nothing.
    pub async fn incarnation_at(&self, topic: &str) -> Result<Incarnation, Rejection> {
        self.ask_incarnation(topic, false).await
    }

    pub(super) async fn ask_incarnation(&self, topic: &str, stale: bool) -> Result<Incarnation, Rejection> {
        let list = List { pattern: Some(topic.to_owned()), stale, ..List::default() };
        let stream = with_lineage(self.ask(Request::Copies(list)).await)?;
        Ok(Incarnation(stream.and_then(|stream| sinew_stream::incarnation(&stream.lineage))))
    }

    /// The incarnation of a stream that [`Self::list`] has found. It needs no leader either.
    ///
    /// It is for the positions of readers, so it also changes with a restore.
    pub async fn incarnation_of(&self, info: &StreamInfo) -> Result<Incarnation, Rejection> {
        match with_lineage(self.look_up(Request::Copies, named(&info.config.name), Freshness::PreferLeader).await)? {
            Some(found) if found.stream.id != info.id => {
                Err(Rejection::Unavailable(format!("{} was just created again", info.config.name)))
            }
            Some(found) if sinew_stream::last_restored(&found.lineage).is_some() => Ok(Incarnation(Some(info.id))),
            found => Ok(Incarnation(found.and_then(|stream| sinew_stream::incarnation(&stream.lineage)))),
        }
    }

    /// The last number that the latest restore of a stream has brought back.
    pub async fn last_restored(&self, name: &str) -> Result<Option<u64>, Rejection> {
        let stream = with_lineage(self.ask(Request::Copies(named(name))).await)?;
        Ok(stream.and_then(|stream| sinew_stream::last_restored(&stream.lineage)))
    }

    /// A stream with its rules, and with its `gaps` if they are asked for.
    pub async fn details(&self, name: &str, gaps: bool) -> Result<StreamDetails, Rejection> {
        match self.ask(Request::StreamDetails { list: named(name), gaps }).await?.0 {
            Response::StreamDetails(streams, _) => only(streams, name),
            _ => Err(unexpected()),
        }
    }

    /// Which requests a stream answers.
    pub async fn replies(&self, name: &str) -> Result<Replies, Rejection> {
        match self.ask(Request::Replies(name.to_owned())).await?.0 {
            Response::Replies(_, replies) => Ok(replies),
            _ => Err(unexpected()),
        }
    }

    /// Visits all streams, or those that store some of `pattern`.
    pub async fn each_stream(
        &self,
        pattern: Option<String>,
        mut visit: impl FnMut(StreamDetails),
    ) -> Result<(), Rejection> {
        let request = |after| Request::StreamDetails {
            list: List { pattern: pattern.clone(), after, ..List::default() },
            gaps: false,
        };
        let page = |response| {
            let Response::StreamDetails(streams, next) = response else { return Err(unexpected()) };
            streams.into_iter().for_each(&mut visit);
            Ok(next)
        };

        match self.pages(request, page).await {
            Err(Rejection::NoLog) => Ok(()),
            result => result,
        }
    }

    /// Up to `max` consumers whose names sort after `after`.
    pub async fn consumers(&self, stream: &str, after: &str, max: usize) -> Result<Vec<ConsumerInfo>, Rejection> {
        let mut all = Vec::new();
        let mut next = Some(after.to_owned());
        while let Some(after) = next.filter(|_| all.len() < max) {
            let (response, _) = self.ask(Request::Consumers { stream: stream.to_owned(), after }).await?;
            let Response::Consumers(_, page, more) = response else { return Err(unexpected()) };
            all.extend(page);
            next = more;
        }

        all.truncate(max);
        Ok(all)
    }

    /// Like [`Self::consumer`], without the rules.
    pub async fn consumer_info(
        &self,
        stream: &str,
        name: &str,
    ) -> Result<(StreamInfo, Option<ConsumerInfo>), Rejection> {
        match self.ask(Request::one_consumer(stream, name)).await?.0 {
            Response::Consumers(stream, page, _) => Ok((*stream, page.into_iter().find(|it| it.config.name == name))),
            _ => Err(unexpected()),
        }
    }

    /// A stream without its count of topics, and its consumer of this name if it has one.
    pub async fn consumer(
        &self,
        stream: &str,
        name: &str,
    ) -> Result<(StreamDetails, Option<ConsumerDetails>), Rejection> {
        let request =
            Request::ConsumerDetails { stream: stream.to_owned(), name: Some(name.to_owned()), after: String::new() };
        match self.ask(request).await?.0 {
            Response::ConsumerDetails(stream, mut found, _) => Ok((*stream, found.pop())),
            _ => Err(unexpected()),
        }
    }

    /// One page of a consumer's unfinished messages.
    pub async fn jobs(&self, query: JobQuery) -> Result<JobPage, Rejection> {
        match self.ask(Request::Jobs(query)).await?.0 {
            Response::Jobs(page) => Ok(page),
            _ => Err(unexpected()),
        }
    }

    /// One page of a stream's consumers with their rules, and the name to go on after.
    pub async fn consumer_page(
        &self,
        stream: &str,
        after: String,
    ) -> Result<(Vec<ConsumerDetails>, Option<String>), Rejection> {
        match self.ask(Request::ConsumerDetails { stream: stream.to_owned(), name: None, after }).await?.0 {
            Response::ConsumerDetails(_, consumers, next) => Ok((consumers, next)),
            _ => Err(unexpected()),
        }
    }

    /// Visits the topics of the messages up to `through`. One topic may come several times in a row, each time with a
    /// part of its count.
    pub async fn each_topic(
        &self,
        scope: &Scope,
        through: u64,
        mut visit: impl FnMut(TopicInfo),
    ) -> Result<(), Rejection> {
        let page = |response| {
            let Response::Topics(topics, next) = response else { return Err(unexpected()) };
            topics.into_iter().for_each(&mut visit);
            Ok(next.map(Some))
        };
        self.pages(|after| Request::Topics(scope.clone(), TopicQuery { after, through, counted: true }), page).await
    }

    /// The streams that are copied across the uplink. With `stale`, any replica may answer.
    pub async fn copies(&self, stale: bool) -> Result<Vec<CopyInfo>, Rejection> {
        let mut all = Vec::new();
        let page = |response| {
            let Response::Copies(copies, next) = response else { return Err(unexpected()) };
            all.extend(copies);
            Ok(next)
        };

        self.pages(|after| Request::Copies(List { after, stale, ..List::default() }), page).await?;
        Ok(all)
    }

    /// A stream as the source or the target of a copy. With `stale`, any replica may answer.
    pub async fn copy_info(&self, name: &str, stale: bool) -> Result<CopyInfo, Rejection> {
        match self.ask(Request::Copies(List { stale, ..named(name) })).await?.0 {
            Response::Copies(found, _) => only(found, name),
            _ => Err(unexpected()),
        }
    }

    /// Like [`Self::copy_info`], with the stream's history.
    pub async fn history(&self, name: &str, stale: bool) -> Result<(CopyInfo, History), Rejection> {
        match self.ask(Request::History(List { stale, ..named(name) })).await?.0 {
            Response::History(info, history) => Ok((*info, history)),
            _ => Err(unexpected()),
        }
    }

    /// `page` takes a response, and returns where the next request starts.
    async fn pages<K: Default>(
        &self,
        request: impl Fn(K) -> Request,
        mut page: impl FnMut(Response) -> Result<Option<K>, Rejection>,
    ) -> Result<(), Rejection> {
        let mut next = Some(K::default());
        while let Some(after) = next {
            next = page(self.ask(request(after)).await?.0)?;
        }
        Ok(())
    }
}

/// Fails with [`Rejection::Conflict`] if the stream is of another kind.
pub fn of_kind(info: StreamInfo, wanted: StreamKind) -> Result<StreamInfo, Rejection> {
    match info.config.kind {
        kind if kind == wanted => Ok(info),
        kind => Err(Rejection::Conflict(format!("{} is a {kind}, not a {wanted}", info.config.name))),
    }
}

fn named(name: &str) -> List {
    List { name: Some(name.to_owned()), ..List::default() }
}

fn only<T>(mut streams: Vec<T>, name: &str) -> Result<T, Rejection> {
    streams.pop().ok_or_else(|| Rejection::NoSuchStream(name.to_owned()))
}

/// A replica also serves reads before an old log has a leader to switch it. Before format 5 it has no incarnations.
fn with_lineage(answer: Answer) -> Result<Option<CopyInfo>, Rejection> {
    match answer {
        Ok((Response::Copies(mut found, _), _)) => Ok(found.pop()),
        Ok(_) => Err(unexpected()),
        Err(Rejection::NoLog | Rejection::NoSuchStream(_)) => Ok(None),
        Err(old) if old == Breach::Format.into() => Ok(None),
        Err(rejection) => Err(rejection),
    }
}
