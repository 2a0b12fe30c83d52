//! How a change and its progress through the realm are reported.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Serialize;
use serde_json::{Value, json};
use sinew_access::report::{NodeReport, NodeState};
use sinew_access::{Change, Entry, Head};
use sinew_client::PeerId;
use tokio::time::sleep;

use super::clock;
use super::session::Session;
use crate::exit::{Code, failure};
use crate::output::Output;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Changed lines, as text and as JSON.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct Diff {
    #[serde(skip)]
    pub(crate) text: String,
    changes: Vec<Value>,
}

impl Diff {
    pub(crate) fn new(changes: &[Change<'_>]) -> Self {
        let json = |change: &Change<'_>| json!({ "id": change.id, "before": change.before, "after": change.after });
        Self { text: changes.iter().map(Change::to_string).collect(), changes: changes.iter().map(json).collect() }
    }
}

/// A node that should have the list.
pub(crate) struct ExpectedNode<'a> {
    pub(crate) key: PeerId,
    pub(crate) name: String,
    /// `None` for a node that is stopped, or that has a line but is unknown to the mesh.
    pub(crate) report: Option<&'a NodeReport>,
    pub(crate) head: Option<Head>,
}

impl<'a> ExpectedNode<'a> {
    /// The admitted members of the mesh and the nodes with a line, sorted by name. A node whose key was never saved is
    /// expected only while it is up, and so is one that has retired or was forgotten.
    pub(crate) fn all(session: &'a Session) -> Vec<Self> {
        let mut nodes = Vec::new();
        let is_gone =
            |node: &NodeReport| has_ended(node) || (node.state == NodeState::Down && is_forgotten(session, node.key));
        for node in session.nodes().iter().filter(|node| !is_gone(node)) {
            if session.access().admit_node(node.key, node.certificate.as_ref(), true, clock::now()).is_ok() {
                nodes.push(Self {
                    key: node.key,
                    name: if node.name.is_empty() { node.key.to_string() } else { node.name.clone() },
                    report: Some(node),
                    head: session.head_of(node),
                });
            }
        }
        for (_, entry) in session.signed().list().entries() {
            let Entry::Node(name, key) = entry else { continue };
            match nodes.iter_mut().find(|node| node.key == *key) {
                Some(node) => node.name = name.to_string(),
                None if session.access().is_revoked(*key) || session.signed().list().is_unsaved_key(*key) => {}
                None if is_forgotten(session, *key) => {}
                None => nodes.push(Self { key: *key, name: name.to_string(), report: None, head: None }),
            }
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        nodes
    }

    /// Also the nodes with a saved key that were stopped cleanly. Such a node starts with its old list, and would admit
    /// whoever has lost a right since.
    pub(crate) fn with_stopped(session: &'a Session) -> Vec<Self> {
        let mut nodes = Self::all(session);
        for node in session.nodes().iter().flat_map(|report| &report.stopped) {
            let is_admitted =
                session.access().admit_node(node.key, node.certificate.as_ref(), true, clock::now()).is_ok();
            if is_admitted && nodes.iter().all(|other| other.key != node.key) {
                let name = if node.name.is_empty() { node.key.to_string() } else { node.name.clone() };
                nodes.push(Self { key: node.key, name, report: None, head: None });
            }
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        nodes
    }

    /// Whether the node has this list or one derived from it.
    pub(crate) fn has(&self, list: &Head) -> bool {
        self.head.as_ref().is_some_and(|head| head.version() >= list.version() && head.includes(list))
    }

    /// Whether the node has this list only in memory. A node of release 0.2.0 says only that it has a problem.
    fn lacks_on_disk(&self, list: &Head) -> bool {
        self.has(list) && self.report.is_some_and(|report| !report.saved.unwrap_or_else(|| report.problem.is_none()))
    }
}

/// Whether a node whose key was never saved has failed. Usually its program was killed, but it may also be cut off.
fn has_ended(node: &NodeReport) -> bool {
    node.unsaved_key && node.state == NodeState::Down
}

/// Whether a member has stopped expecting the node, and no other member has seen it since.
fn is_forgotten(session: &Session, key: PeerId) -> bool {
    let reports = session.nodes();
    reports.iter().any(|report| report.forgotten.contains(&key))
        && reports.iter().flat_map(|report| &report.stopped).all(|node| node.key != key)
}

/// The result of a command that changes the list.
#[derive(Debug, Serialize)]
pub(crate) struct Outcome {
    version: u64,
    changes: Diff,
    closed: u64,
    nodes: usize,
    /// The nodes that have not confirmed the version.
    missing: Vec<String>,
    /// The nodes that enforce a change that takes rights away, but would lose it at a restart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unsaved: Vec<String>,
    /// The nodes that are not counted, because they have probably ended for good.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    not_awaited: Vec<String>,
    /// What `sinew revoke` has found out about the schedules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) schedules: Option<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    problems: Vec<String>,
}

#[derive(Serialize)]
struct WithFields<'a> {
    #[serde(flatten)]
    fields: &'a Value,
    #[serde(flatten)]
    outcome: &'a Outcome,
}

impl Outcome {
    /// The outcome of a change that takes rights away. It waits until the nodes have saved the list, also after a
    /// failed write, which a node repeats.
    pub(crate) async fn of_restriction(session: &mut Session, head: &Head, changes: Diff) -> Self {
        let start = Instant::now();
        let is_saving = |node: &ExpectedNode<'_>| node.lacks_on_disk(head);
        while start.elapsed() < session.connector.timeout && ExpectedNode::all(session).iter().any(is_saving) {
            sleep(POLL_INTERVAL).await;
            // The change is in force, so its outcome must be printed in any case.
            if session.refresh().await.is_err() {
                break;
            }
        }

        let nodes = ExpectedNode::with_stopped(session);
        let unsaved = nodes.iter().filter(|node| node.lacks_on_disk(head)).map(|node| node.name.clone()).collect();
        Self { unsaved, ..Self::among(&nodes, session, head, changes) }
    }

    /// The outcome of a change that only adds rights.
    pub(crate) fn of_addition(session: &Session, head: &Head, changes: Diff) -> Self {
        Self::among(&ExpectedNode::all(session), session, head, changes)
    }

    fn among(nodes: &[ExpectedNode<'_>], session: &Session, head: &Head, changes: Diff) -> Self {
        let reports = || nodes.iter().filter(|node| node.has(head)).filter_map(|node| node.report);
        Self {
            version: head.version().list,
            closed: if changes.text.is_empty() { 0 } else { reports().map(|node| node.closed).sum() },
            changes,
            nodes: nodes.len(),
            missing: nodes.iter().filter(|node| !node.has(head)).map(|node| node.name.clone()).collect(),
            unsaved: Vec::new(),
            not_awaited: session.nodes().iter().filter(|node| has_ended(node)).map(|node| node.name.clone()).collect(),
            schedules: None,
            problems: reports().filter_map(|node| Some(format!("{}: {}", node.name, node.problem.as_ref()?))).collect(),
        }
    }

    /// Prints the summary as the command's result.
    pub(crate) fn print(&self, output: Output) -> Result<Code> {
        output.result(self, self.summary())?;
        self.code(output)
    }

    /// Like [`Self::print`], and adds `fields` to the JSON.
    pub(crate) fn print_and(&self, output: Output, fields: &Value) -> Result<Code> {
        output.result(&WithFields { fields, outcome: self }, self.summary())?;
        self.code(output)
    }

    /// Prints `result` alone on stdout, so that scripts can capture it. With `--json`, adds `fields` instead.
    pub(crate) fn print_with(&self, output: Output, fields: &Value, result: &str) -> Result<Code> {
        output.say(self.summary());
        output.result(&WithFields { fields, outcome: self }, result)?;
        self.code(output)
    }

    /// Like [`Self::print_with`], for a [secret](Output::secret). `remedy` says how to get a new one.
    pub(crate) async fn print_secret(
        &self,
        output: Output,
        fields: &Value,
        secret: &str,
        remedy: &str,
    ) -> Result<Code> {
        output.say(self.summary());
        let remedy = format!("The list has changed. {remedy}");
        output.secret(&WithFields { fields, outcome: self }, secret, &remedy).await?;
        self.code(output)
    }

    fn summary(&self) -> String {
        let effect = match self.closed {
            0 if self.changes.text.is_empty() => "no entry changed, ".to_owned(),
            0 => String::new(),
            1 => "1 connection closed, ".to_owned(),
            closed => format!("{closed} connections closed, "),
        };
        format!("{effect}{} of {} nodes have version {}", self.nodes - self.missing.len(), self.nodes, self.version)
    }

    fn code(&self, output: Output) -> Result<Code> {
        self.problems.iter().for_each(|problem| output.say_always(problem));
        if !self.not_awaited.is_empty() {
            output.say_always(format_args!(
                "not waiting for these nodes without a data directory, which were killed or are cut off: {}. A node that \
                 is cut off keeps its old list until it is back",
                self.not_awaited.join(", ")
            ));
        }

        let (version, missing, unsaved) = (self.version, self.missing.join(", "), self.unsaved.join(", "));
        if self.missing.is_empty() {
            let words = format!("version {version} is in force, but not saved on {unsaved}; see why: sinew realm");
            return if self.unsaved.is_empty() { Ok(Code::Ok) } else { Err(failure(Code::TimedOut, words)) };
        }
        output.say_always("if a node is gone for good, stop expecting it: sinew forget NODE");
        Err(failure(
            Code::TimedOut,
            format!("version {version} is in force, but not yet on {missing}; see why: sinew realm"),
        ))
    }
}
