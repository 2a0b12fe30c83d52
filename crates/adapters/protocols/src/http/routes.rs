//! The table of paths. Both the routing and the OpenAPI description are made from it.

use axum::http::Method;
use percent_encoding::percent_decode_str;

use super::error::HttpError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Publish,
    Subscribe,
    Request,
    Last,
    ListTopics,
    Peek,
    ListServices,
    GetService,
    Store(StoreAction),
    ListClients,
    Disconnect,
    ListDenials,
    Live,
    History,
    WhoAmI,
    CreateTicket,
    Watch,
}

impl Action {
    pub(super) const fn sends_events(self) -> bool {
        matches!(self, Self::Subscribe | Self::Watch | Self::Live)
    }

    /// Whether the body of its request is content. Any other body can only hold parameters.
    pub(super) const fn takes_content(self) -> bool {
        matches!(
            self,
            Self::Publish
                | Self::Request
                | Self::CreateTicket
                | Self::Store(StoreAction::PutKey | StoreAction::Push | StoreAction::Commit)
        )
    }
}

/// The actions on streams that have a single response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StoreAction {
    ListStreams,
    GetStream,
    CreateStream,
    ChangeStream,
    RemoveStream,
    ListMessages,
    ListConsumers,
    RemoveConsumer,
    ListSchedules,
    RemoveSchedule,
    ListKeys,
    GetKey,
    PutKey,
    DeleteKey,
    Commit,
    Push,
    Take,
    Acknowledge,
    ListJobs,
    CancelJob,
    ListDeadLetters,
    Requeue,
    DropDeadLetter,
}

#[derive(Debug)]
pub(super) struct Route {
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    pub(super) action: Action,
    /// The names of its query parameters, separated by spaces.
    pub(super) parameters: &'static str,
    /// The name of a response in `openapi.json`.
    pub(super) response: &'static str,
    pub(super) summary: &'static str,
}

/// These take the rest of the path, because a slash is an ordinary character in them.
const OPEN_ENDED: [&str; 4] = ["{topic}", "{pattern}", "{service}", "{key}"];

const SETTINGS: &str = "kind topics keep keep-count keep-bytes keep-last full dedup replicas replies";

macro_rules! routes {
    ($($method:ident $path:literal, $action:expr, $parameters:expr, $response:ident, $summary:literal;)*) => {
        &[$(Route {
            method: stringify!($method),
            path: $path,
            action: $action,
            parameters: $parameters,
            response: stringify!($response),
            summary: $summary,
        },)*]
    };
}

pub(super) static ROUTES: &[Route] = {
    use Action::*;
    use StoreAction::*;
    routes! {
        POST "/pub/{topic}", Publish, "retain clear ttl id if-last if-stream-last level require-subscribers header timeout", Published,
            "Publish a message";
        GET "/sub/{pattern}", Subscribe, "queue last count every heartbeat from follow stale", Messages,
            "Subscribe, or replay a stream";
        POST "/req/{service}", Request,
            "timeout header version strategy key answers priority idempotent hedged fresh stream heartbeat", Answer, "Call a service";
        GET "/last/{topic}", Last, "", Payload, "Read a retained value";
        GET "/topics", ListTopics, "under q after limit", Topics, "List one level of the topics, or search them";
        GET "/peek", Peek, "topic preview", Values, "Read the last messages of topics without subscribing";
        GET "/services", ListServices, "q kind after limit", Services, "List or search the services";
        GET "/services/{service}", GetService, "schemas", Service, "Show the providers of a service";

        GET "/streams", Store(ListStreams), "after", Streams, "List streams, buckets and queues";
        GET "/streams/{stream}", Store(GetStream), "", Stream, "Show a stream, bucket or queue";
        PUT "/streams/{stream}", Store(CreateStream), SETTINGS, Stream, "Create a stream, bucket or queue";
        PATCH "/streams/{stream}", Store(ChangeStream), SETTINGS, Stream, "Change its settings";
        DELETE "/streams/{stream}", Store(RemoveStream), "", Done, "Remove it with its messages";
        GET "/streams/{stream}/messages", Store(ListMessages), "from before limit match preview stale", Page,
            "Read a page of messages";
        GET "/streams/{stream}/consumers", Store(ListConsumers), "after limit", Consumers,
            "List the consumers; without limit, all of them";
        DELETE "/streams/{stream}/consumers/{consumer}", Store(RemoveConsumer), "", Done, "Remove a consumer";
        GET "/streams/{stream}/schedules", Store(ListSchedules), "after limit", Schedules, "List the schedules";
        DELETE "/streams/{stream}/schedules/{schedule}", Store(RemoveSchedule), "", Done, "Remove a schedule";

        GET "/kv/{bucket}", Store(ListKeys), "match from limit preview stale", Keys, "List keys with their values";
        GET "/kv/{bucket}/{key}", Store(GetKey), "history from limit preview stale", Payload, "Read a key, or its history";
        PUT "/kv/{bucket}/{key}", Store(PutKey), "ttl header timeout", Revision, "Set a key";
        DELETE "/kv/{bucket}/{key}", Store(DeleteKey), "timeout", Revision, "Delete a key";
        GET "/watch/{bucket}/{pattern}", Watch, "from count heartbeat", Messages, "Watch keys";

        POST "/transaction", Store(Commit), "timeout", Committed, "Store messages, keys and jobs, and finish jobs: all or nothing";

        POST "/push/{queue}", Store(Push), "key delay id header timeout", Stored, "Add a job";
        POST "/take/{queue}", Store(Take), "wait consumer from ack-wait max-deliveries order-by", Job,
            "Wait for a job, or for a message of a consumer";
        POST "/ack/{receipt}", Store(Acknowledge), "as delay error", Done, "Report the outcome of a job";
        GET "/jobs/{queue}", Store(ListJobs), "consumer state after limit", Jobs, "List the unfinished jobs";
        DELETE "/jobs/{queue}/{job}", Store(CancelJob), "", Done, "Cancel a job of a queue";
        GET "/dead", Store(ListDeadLetters), "stream before limit preview stale", Page, "List the dead letters";
        POST "/dead/{seq}/requeue", Store(Requeue), "republish", Stored, "Return a dead letter to its queue or consumer";
        DELETE "/dead/{seq}", Store(DropDeadLetter), "", Done, "Drop a dead letter";

        GET "/clients", ListClients, "q limit", Clients, "List the clients of all nodes";
        DELETE "/clients/{node}/{session}", Disconnect, "", Done, "Disconnect a client";
        GET "/denials", ListDenials, "limit", Denials, "List what the access list has refused";
        GET "/live", Live, "", Frames, "Follow the statistics of the realm";
        GET "/history", History, "", History, "Read the traffic of the last 15 minutes";

        GET "/whoami", WhoAmI, "", Login, "Show the login and its permissions";
        POST "/ticket", CreateTicket, "", Ticket, "Get a ticket for the URL in the body";
    }
};

/// The routes that have this path, whatever their method.
pub(super) fn matching(path: &str) -> impl Iterator<Item = &'static Route> {
    ROUTES.iter().filter(move |route| route.split(path).is_some())
}

impl Route {
    pub(super) fn accepts(&self, method: &Method) -> bool {
        method == self.method || method == Method::HEAD && self.method == "GET"
    }

    /// The decoded names in a path of this route.
    pub(super) fn names(&self, path: &str) -> Result<[String; 2], HttpError> {
        let [first, second] = self.split(path).unwrap_or_default().map(|name| {
            let decoded = percent_decode_str(name).decode_utf8();
            decoded.map(String::from).map_err(|_| HttpError::bad_request("the name in the path is not UTF-8"))
        });
        Ok([first?, second?])
    }

    fn split<'a>(&self, path: &'a str) -> Option<[&'a str; 2]> {
        let (mut rest, mut names, mut found) = (Some(path.trim_start_matches('/')), [""; 2], 0);
        for part in self.path.split('/').skip(1) {
            let split = rest?.split_once('/').filter(|_| !OPEN_ENDED.contains(&part));
            let (own, next) = split.map_or((rest?, None), |(own, next)| (own, Some(next)));
            if part.starts_with('{') {
                (names[found], found) = (own, found + 1);
            } else if own != part {
                return None;
            }
            rest = next;
        }
        rest.is_none_or(str::is_empty).then_some(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_finds_its_routes_and_names() {
        let find = |path| matching(path).next().map(|route| (route.path, route.names(path).expect("UTF-8")));
        let route = |path, names: [&str; 2]| Some((path, names.map(str::to_owned)));
        assert_eq!(find("/pub/a/b%20c"), route("/pub/{topic}", ["a/b c", ""]));
        assert_eq!(find("/kv/b/k/x"), route("/kv/{bucket}/{key}", ["b", "k/x"]));
        assert_eq!(find("/kv/b/"), route("/kv/{bucket}", ["b", ""]));
        assert_eq!(find("/streams/s/messages"), route("/streams/{stream}/messages", ["s", ""]));
        assert_eq!(find("/streams/"), route("/streams", ["", ""]));
        assert_eq!((find("/pub"), find("/streams/s/other")), (None, None));
    }
}
