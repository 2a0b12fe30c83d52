//! `/varz`, `/connz` and `/jsz` on the admin server, with the field names of nats-server.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use sinew_jetstream::{Depth, Jsz};
use sinew_nats::{Traffic, TrafficMeter, VERSION};
use sinew_observe::{Query, Route, RouteError};
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::context::Context;
use crate::session::Patterns;

/// The connections in one response, unless the request has a `limit`.
const PAGE: usize = 1_024;

/// How long `/jsz` waits for the store.
const STORE_TIME: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(super) struct Monitor {
    context: Arc<Context>,
    node_name: String,
    start: SystemTime,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// By the number of the session, so `max_clients` bounds it.
    open: BTreeMap<u64, Monitored>,
    /// The sum over all closed connections.
    closed: Traffic,
    total_connections: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Monitored {
    /// The `client_id` in the client's `INFO`.
    pub(super) cid: u64,
    pub(super) address: SocketAddr,
    pub(super) meter: Arc<TrafficMeter>,
    pub(super) patterns: Patterns,
}

/// Lists a connection until it is dropped.
#[derive(Debug)]
pub(super) struct Registration<'a> {
    monitor: &'a Monitor,
    session: u64,
}

#[derive(Debug, Serialize)]
struct Row {
    cid: u64,
    ip: IpAddr,
    port: u16,
    name: String,
    subscriptions: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list: Vec<String>,
    #[serde(skip)]
    patterns: Patterns,
    #[serde(flatten)]
    traffic: Traffic,
}

impl Monitor {
    pub(super) fn new(context: Arc<Context>, node_name: String) -> Arc<Self> {
        Arc::new(Self { context, node_name, start: SystemTime::now(), state: Mutex::default() })
    }

    pub(super) fn register(&self, session: u64, connection: Monitored) -> Registration<'_> {
        let mut state = self.state.lock();
        state.open.insert(session, connection);
        state.total_connections += 1;
        Registration { monitor: self, session }
    }

    pub(super) fn routes(self: &Arc<Self>) -> Vec<Route> {
        let (varz, connz) = (Arc::clone(self), Arc::clone(self));
        let jsz = Arc::clone(self);
        vec![
            Route::with_query("/varz", move |_| Ok(varz.varz())),
            Route::with_query("/connz", move |query| connz.connz(query)),
            Route::with_query("/jsz", move |query| jsz.jsz(query)),
        ]
    }

    fn varz(&self) -> Value {
        let (rows, limits) = (self.rows(), &self.context.limits);
        let state = self.state.lock();
        let traffic = state.open.values().fold(state.closed, |sum, open| sum + open.meter.read());
        json!({
            "server_id": limits.node.to_string(),
            "server_name": self.node_name,
            "version": VERSION,
            "start": timestamp(self.start),
            "now": timestamp(SystemTime::now()),
            "max_connections": limits.max_clients,
            "max_payload": limits.message.payload,
            "connections": rows.len(),
            "total_connections": state.total_connections,
            "subscriptions": rows.iter().map(|row| row.subscriptions).sum::<usize>(),
            "in_msgs": traffic.in_msgs,
            "in_bytes": traffic.in_bytes,
            "out_msgs": traffic.out_msgs,
            "out_bytes": traffic.out_bytes,
        })
    }

    fn connz(&self, query: &Query) -> Result<Value, RouteError> {
        query.allow_only(&["offset", "limit", "cid", "subs", "sort", "state", "auth"])?;
        let (offset, limit) = (number(query, "offset", 0)?, number(query, "limit", PAGE)?);
        if query.get("state").is_some_and(|state| state != "open") {
            return Err(RouteError::BadRequest("parameter state: only open connections are listed".to_owned()));
        }
        let (mut rows, cid) = (self.rows(), number(query, "cid", 0)? as u64);
        rows.retain(|row| cid == 0 || row.cid == cid);
        let key = sort_key(&query.get("sort").unwrap_or_default())?;
        rows.sort_by_key(|row| Reverse(key(row)));
        let total = rows.len();
        let mut page: Vec<_> = rows.into_iter().skip(offset).take(limit).collect();
        if is_set(query, "subs") {
            page.iter_mut().for_each(|row| row.subscriptions_list = row.patterns.list());
        }
        Ok(json!({
            "server_id": self.context.limits.node.to_string(),
            "now": timestamp(SystemTime::now()),
            "num_connections": page.len(),
            "total": total,
            "offset": offset,
            "limit": limit,
            "connections": page,
        }))
    }

    /// Blocks.
    fn jsz(&self, query: &Query) -> Result<Value, RouteError> {
        let account = query.get("acc").filter(|name| !name.is_empty());
        let depth = if is_set(query, "consumers") {
            Depth::Consumers
        } else if is_set(query, "streams") {
            Depth::Streams
        } else if is_set(query, "accounts") || account.is_some() {
            Depth::Accounts
        } else {
            Depth::Totals
        };
        // The realm takes the place of whichever account the tool was set up for.
        let account = account.unwrap_or_else(|| "$G".to_owned());
        let asked = Jsz { account, depth, with_config: is_set(query, "config") };

        let Context { jetstream, limits, abort, .. } = &*self.context;
        let Some(jetstream) = jetstream else { return Ok(json!({ "disabled": true })) };

        // As a task, it ends with the runtime. A timer that this thread polled would panic then.
        let node = limits.node;
        let jetstream = Arc::clone(jetstream);
        let work = async move { timeout(STORE_TIME, jetstream.jsz(node, &asked)).await };
        let task = tokio::spawn(abort.clone().run_until_cancelled_owned(work));
        let Ok(Some(Ok(answer))) = Handle::current().block_on(task) else {
            return Err(RouteError::Unavailable("the store does not answer; see `sinew store`".to_owned()));
        };

        let mut page = answer.map_err(|error| RouteError::Unavailable(error.description))?;
        page["server_id"] = node.to_string().into();
        page["now"] = timestamp(SystemTime::now()).into();
        Ok(page)
    }

    /// The open connections, oldest first.
    fn rows(&self) -> Vec<Row> {
        // Copied, so that clients can connect while their subscriptions are counted.
        let open = self.state.lock().open.clone();
        let rows = self.context.gateway.clients().into_iter().filter_map(|client| {
            let Monitored { cid, address, meter, patterns } = open.get(&client.session)?;
            let (name, subscriptions) = (client.name, client.subscriptions);
            Some(Row {
                cid: *cid,
                ip: address.ip(),
                port: address.port(),
                name,
                subscriptions,
                subscriptions_list: Vec::new(),
                patterns: patterns.clone(),
                traffic: meter.read(),
            })
        });
        rows.collect()
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut state = self.monitor.state.lock();
        if let Some(connection) = state.open.remove(&self.session) {
            state.closed = state.closed + connection.meter.read();
        }
    }
}

/// Rows with a larger key come first.
fn sort_key(sort: &str) -> Result<fn(&Row) -> u64, RouteError> {
    Ok(match sort {
        "" | "cid" | "start" => |row| u64::MAX - row.cid,
        "subs" => |row| row.subscriptions as u64,
        "msgs_to" => |row| row.traffic.out_msgs,
        "msgs_from" => |row| row.traffic.in_msgs,
        "bytes_to" => |row| row.traffic.out_bytes,
        "bytes_from" => |row| row.traffic.in_bytes,
        _ => {
            let known = "cid, start, subs, msgs_to, msgs_from, bytes_to or bytes_from";
            return Err(RouteError::BadRequest(format!("parameter sort={sort}: write {known}")));
        }
    })
}

fn is_set(query: &Query, name: &str) -> bool {
    matches!(query.get(name).as_deref(), Some("1" | "t" | "true" | "True" | "TRUE" | "detail"))
}

fn number(query: &Query, name: &str, default: usize) -> Result<usize, RouteError> {
    let Some(text) = query.get(name) else { return Ok(default) };
    text.parse().map_err(|_| RouteError::BadRequest(format!("parameter {name}={text}: write a whole number")))
}

pub(super) fn timestamp(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
}
