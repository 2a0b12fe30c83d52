//! The table of refusals behind `sinew acl denied`.

use std::num::NonZeroUsize;
use std::sync::Arc;

use hashbrown::HashMap;
use lru::LruCache;
use parking_lot::Mutex;
use sinew_access::report::DeniedRow;
use sinew_access::{Access, Decision, DenialSink, Extent, OverQuota, Permissions, Quota, Reason, Timestamp, Verb};
use sinew_observe::wall_clock_ms;
use sinew_topic::Pattern;
use sinew_wire::PeerId;
use tracing::info;

/// Rows of the table. When it is full, the row that was least recently updated is dropped and counted.
const MAX_ROWS: usize = 1_024;

/// The actions besides the verbs: a client connects, a node joins.
pub(crate) const CONNECT: &str = "connect";
pub(crate) const JOIN: &str = "join";

/// The action of a client that meets a quota. The subject is the quota's name.
const QUOTA: &str = "quota";

/// The wall clock, for the dates in the list.
pub fn now() -> Timestamp {
    Timestamp::from_unix(wall_clock_ms() / 1_000)
}

/// The start of a name that a client has sent, without control characters.
pub(crate) fn shortened(name: &str) -> String {
    name.chars().take(64).filter(|c| !c.is_control()).collect()
}

/// The name of a client's line or certificate, or else its unverified user name followed by `?`.
pub(crate) fn shown_name(key: Option<PeerId>, permissions: &Permissions) -> Option<String> {
    let user = || Some(shortened(permissions.claimed_name().filter(|_| key.is_none())?) + "?");
    permissions.name().map(ToString::to_string).or_else(user)
}

/// Where a peer is connected from.
#[derive(Debug)]
pub struct Source {
    /// The name of its protocol.
    pub protocol: &'static str,
    /// Its address, for people.
    pub address: String,
    /// The protocol and port that the field `via` must allow. `None` for a node or a saved session.
    pub listener: Option<(&'static str, u16)>,
}

/// One refusal.
pub(crate) struct Denial<'a> {
    pub(crate) key: Option<PeerId>,
    pub(crate) source: &'a Source,
    /// Present if the peer is an admitted client.
    pub(crate) permissions: Option<&'a Arc<Permissions>>,
    pub(crate) action: &'static str,
    pub(crate) subject: &'a str,
    pub(crate) reason: String,
    pub(crate) enforced: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Peer {
    Key(PeerId),
    /// A client without a valid login, by protocol, IP address and name.
    Host(&'static str, String, Option<String>),
}

#[derive(Debug)]
struct Row {
    shown: DeniedRow,
    permissions: Option<Arc<Permissions>>,
}

#[derive(Debug)]
struct Table {
    /// By peer, action and subject.
    rows: LruCache<(Peer, &'static str, String), Row>,
    /// By action, and by whether the refusal was enforced.
    totals: HashMap<(&'static str, bool), u64>,
    evicted: u64,
}

/// The most recent refusals, and the totals.
#[derive(Debug)]
pub struct Denials(Mutex<Table>);

impl Default for Denials {
    fn default() -> Self {
        let rows = LruCache::new(const { NonZeroUsize::new(MAX_ROWS).unwrap() });
        Self(Mutex::new(Table { rows, totals: HashMap::new(), evicted: 0 }))
    }
}

impl Denials {
    pub(crate) fn record(&self, denial: Denial<'_>) {
        let Denial { key, source: Source { protocol, address, .. }, permissions, action, subject, reason, enforced } =
            denial;
        let name = permissions.and_then(|permissions| shown_name(key, permissions));
        // On a Unix socket, the user stands for the IP address and the process for the port.
        let ip =
            address.rsplit_once(':').or_else(|| address.rsplit_once(" pid ")).map_or(address.as_str(), |(ip, _)| ip);
        let peer = key.map_or_else(|| Peer::Host(protocol, ip.to_owned(), name.clone()), Peer::Key);
        let (id, last) = ((peer, action, subject.to_owned()), now());
        let mut table = self.0.lock();
        *table.totals.entry((action, enforced)).or_default() += 1;
        let (count, first) = table.rows.pop(&id).map_or((1, last), |row| (row.shown.count + 1, row.shown.first));
        if count == 1 {
            info!(target: crate::LOG_TARGET, peer = key.map(|key| key.short()), name, address, action, subject, reason, enforced, "access denied");
        }
        let [address, protocol, action, subject] = [address.as_str(), protocol, action, subject].map(str::to_owned);
        let shown = DeniedRow { key, name, address, protocol, action, subject, reason, enforced, count, first, last };
        if table.rows.push(id, Row { shown, permissions: permissions.cloned() }).is_some() {
            table.evicted += 1;
        }
    }

    /// Removes the row of a node that has been admitted after all.
    pub(crate) fn remove_node(&self, key: PeerId) {
        self.0.lock().rows.pop(&(Peer::Key(key), JOIN, String::new()));
    }

    /// Removes the rows that a new list allows, so that the table shows what is still missing.
    pub fn remove_allowed(&self, access: &Access) {
        // Copied, because a new admission may have to hash a password.
        let rows: Vec<_> = self.0.lock().rows.iter().map(|(id, row)| (id.clone(), row.permissions.clone())).collect();
        for (id, permissions) in rows {
            let allowed = match (&id, permissions) {
                ((_, QUOTA, name), Some(before)) => is_raised(name, &before, &access.readmit(&before, now())),
                ((_, action, subject), Some(before)) => allows(&access.readmit(&before, now()), action, subject),
                ((Peer::Key(key), CONNECT, _), None) => {
                    access.signed().is_some_and(|list| list.list().by_key(*key).is_some())
                }
                // A node that is still refused gets a new row when the members are checked.
                ((_, action, _), None) => *action == JOIN,
            };
            if allowed {
                self.0.lock().rows.pop(&id);
            }
        }
    }

    /// The rows, most recent first.
    pub fn rows(&self) -> Vec<DeniedRow> {
        self.0.lock().rows.iter().map(|(_, row)| row.shown.clone()).collect()
    }

    /// The rows with their lines. Reasons and numbers are those of the current list, in which lines may have moved.
    pub fn explained(&self, access: &Access) -> Vec<(DeniedRow, Option<Line>)> {
        let rows: Vec<_> =
            self.0.lock().rows.iter().map(|(_, row)| (row.shown.clone(), row.permissions.clone())).collect();
        let list = access.signed().filter(|_| !rows.is_empty()).map(|signed| signed.list().to_string());
        let lines: Vec<&str> = list.iter().flat_map(|list| list.lines()).collect();
        let explain = |(mut row, before): (DeniedRow, Option<Arc<Permissions>>)| {
            let current = before.filter(|_| row.action != CONNECT).map(|before| access.readmit(&before, now()));
            let reason = current.as_ref().and_then(|current| reason(current, &row.action, &row.subject));
            let Some(
                reason @ (Reason::Denied(number, _) | Reason::DeniedPrefix(number, _) | Reason::NotAllowed(number)),
            ) = reason
            else {
                return (row, None);
            };
            row.reason = reason.to_string();
            (row, lines.get(number.wrapping_sub(1)).map(|text| Line { number, text: without_secrets(text) }))
        };
        rows.into_iter().map(explain).collect()
    }

    /// The number of rows that have made room for newer ones.
    pub fn evicted(&self) -> u64 {
        self.0.lock().evicted
    }

    /// The number of refusals for each action.
    pub fn totals(&self, enforced: bool) -> Vec<([String; 1], u64)> {
        let table = self.0.lock();
        let total =
            |action: &'static str| ([action.to_owned()], table.totals.get(&(action, enforced)).map_or(0, |n| *n));
        Verb::ALL.map(Verb::as_str).into_iter().chain([CONNECT, JOIN, QUOTA]).map(total).collect()
    }
}

/// `None` for the actions that are no verbs.
fn reason<'a>(permissions: &'a Permissions, action: &str, subject: &str) -> Option<Reason<'a>> {
    Some(match (action.parse().ok()?, Pattern::parse(subject)) {
        (verb @ (Verb::Subscribe | Verb::Read), Ok(pattern)) => {
            permissions.check_pattern(verb, &pattern, Extent::Covered).reason
        }
        (verb, _) => permissions.check(verb, subject).reason,
    })
}

fn allows(permissions: &Permissions, action: &str, subject: &str) -> bool {
    reason(permissions, action, subject).map_or_else(|| permissions.tolerated().is_none(), |why| !why.is_refusal())
}

fn is_raised(quota: &str, before: &Permissions, after: &Permissions) -> bool {
    let allowed = |permissions: &Permissions| permissions.quota(Quota::named(quota)?);
    allowed(after).is_none() || allowed(after) > allowed(before)
}

/// A line of the access list.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Line {
    /// From 1.
    pub number: usize,
    /// Without the hash of a password, which would help to guess it.
    pub text: String,
}

/// Replaces the string after each `secret`, `password` or `bcrypt`, however it is spaced and quoted.
fn without_secrets(line: &str) -> String {
    const QUOTES: [char; 2] = ['"', '\''];
    let mut parts = line.split('=').peekable();
    let mut shown = String::new();
    while let Some(mut part) = parts.next() {
        let key = shown.trim_end_matches(['=', ' ', '\t', '"', '\'']);
        if ["secret", "password", "bcrypt"].iter().any(|field| key.ends_with(field))
            && part.trim_start().starts_with(QUOTES)
        {
            // Base64 may contain `=`.
            part = part.trim_start().trim_start_matches(QUOTES);
            while !part.contains(QUOTES)
                && let Some(next) = parts.next()
            {
                part = next;
            }
            shown.push_str(" \"...\"");
            part = part.split_once(QUOTES).map_or("", |(_, rest)| rest.trim_start_matches(QUOTES));
        }
        shown.extend([part, if parts.peek().is_some() { "=" } else { "" }]);
    }
    shown
}

/// Enters one client's refusals into the table.
#[derive(Debug)]
pub(crate) struct ClientSink(pub(crate) Arc<Denials>, pub(crate) Arc<Source>);

impl DenialSink for ClientSink {
    fn record(&self, permissions: &Arc<Permissions>, verb: Verb, subject: &str, decision: Decision<'_>) {
        self.0.record(Denial {
            key: permissions.id(),
            source: &self.1,
            permissions: Some(permissions),
            action: verb.as_str(),
            subject,
            reason: decision.reason.to_string(),
            enforced: !decision.allowed,
        });
    }

    fn record_quota(&self, permissions: &Arc<Permissions>, over: OverQuota) {
        self.0.record(Denial {
            key: permissions.id(),
            source: &self.1,
            permissions: Some(permissions),
            action: QUOTA,
            subject: over.quota.as_str(),
            reason: over.to_string(),
            enforced: true,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shown_line_has_no_hash() {
        for hash in [r#" "$7$a==$b==""#, "'abc'", r#" """abc""""#] {
            let line =
                format!(r#"clients.a = {{ password ={hash}, "secret" ={hash}, bcrypt ={hash}, publish = ["a=b"] }}"#);
            let shown = r#"clients.a = { password = "...", "secret" = "...", bcrypt = "...", publish = ["a=b"] }"#;
            assert_eq!(without_secrets(&line), shown);
        }
    }

    #[test]
    fn repeats_share_a_row_and_a_full_table_counts_what_it_drops() {
        let denials = Denials::default();
        for n in 0..2 * (MAX_ROWS + 3) {
            let (source, subject) =
                (&Source { protocol: "nats", address: format!("10.0.0.1:{n}"), listener: None }, &(n / 2).to_string());
            let reason = String::new();
            denials.record(Denial {
                key: None,
                source,
                permissions: None,
                action: "call",
                subject,
                reason,
                enforced: true,
            });
        }
        let rows = denials.rows();
        assert_eq!((rows.len(), denials.evicted(), rows[MAX_ROWS - 1].subject.as_str()), (MAX_ROWS, 3, "3"));
        assert!(rows.iter().all(|row| row.count == 2));
    }
}
