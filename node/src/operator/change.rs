//! Signs a new version of the list and distributes it, also while other operators do the same.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde::Serialize;
use serde_json::{Value, json};
use sinew_access::report::{NodeReport, NodeState};
use sinew_access::{Head, List, SignedList, Spread};
use sinew_client::PeerId;
use tokio::time::sleep;

use super::ended::{self, Secrets};
use super::history::{History, merging};
use super::key_file::KeyFile;
use super::outcome::{Diff, ExpectedNode, Outcome, POLL_INTERVAL};
use super::session::{Session, is_member};
use super::{clock, prompt};
use crate::exit::usage;
use crate::human::clean;
use crate::output::Output;

/// How often a change is signed again after another operator's list has won.
const MAX_ATTEMPTS: usize = 16;

/// A lost list that is older than this was not displaced by a running command. It waits for `sinew acl merge`.
const CONCURRENT_SECONDS: u64 = 120;

/// The members notice a killed node within this time, also in a large realm.
const FAILURE_DETECTION: Duration = Duration::from_secs(20);

/// A session together with the realm key.
pub(crate) struct Operator {
    pub(crate) file: KeyFile,
    pub(crate) session: Session,
    /// `--yes`.
    pub(crate) yes: bool,
    pub(crate) output: Output,
}

/// An edited list, with the list that the edit started from.
pub(crate) struct Edit {
    pub(crate) base: List,
    pub(crate) list: List,
    action: String,
    /// The ids of the lost lists that this edit accounts for.
    pub(crate) merges: Vec<String>,
    /// Set by `realm open` and `realm close`, which have checks of their own.
    pub(crate) sets_open: bool,
    /// Set by `realm new`. Its nodes are just joining, and count as down until they are members.
    pub(crate) awaits_down_nodes: bool,
    pub(crate) secrets: Secrets,
    /// Whether the operator has seen the changes and agreed.
    confirmed: bool,
}

/// What an edit would do.
#[derive(Serialize)]
pub(crate) struct Preview {
    changes: Diff,
    would_close: Vec<Value>,
    /// The most retained values that one node would remove.
    would_remove: u64,
    /// The names and keys of the clients that would be disconnected.
    #[serde(skip)]
    pub(crate) clients: Vec<(String, PeerId)>,
    #[serde(skip)]
    pub(crate) text: String,
}

impl Operator {
    /// Starts an edit of the current list. `action` goes into the audit log.
    pub(crate) fn edit(&self, action: impl Into<String>) -> Result<Edit> {
        let list = self.session.access().draft()?;
        Ok(Edit {
            base: list.clone(),
            list,
            action: action.into(),
            merges: Vec::new(),
            sets_open: false,
            awaits_down_nodes: false,
            secrets: Secrets::Restored(Vec::new()),
            confirmed: false,
        })
    }

    /// Keeps the edit from making an ended password or key valid again. A confirmation and a commit do this too.
    pub(crate) async fn check_secrets(&mut self, edit: &mut Edit) -> Result<()> {
        let secrets = std::mem::replace(&mut edit.secrets, Secrets::Checked);
        if matches!(secrets, Secrets::Checked) || !edit.list.has_more_secrets_than(&edit.base) {
            return Ok(());
        }

        self.session.refresh().await?;
        let ended = History::fetch(&mut self.session).await?.ended_secrets(&mut self.session).await?;
        if let Secrets::Restored(confirmed) = secrets {
            edit.list = ended::withhold(&ended, &edit.list, Some(&edit.base), &confirmed, self.output)?;
        } else if !ended.withhold(&edit.list, Some(&edit.base), &[])?.1.is_empty() {
            return Err(usage("this key was replaced or revoked: use a new one; nothing was changed"));
        }
        Ok(())
    }

    /// Asks the nodes which connections the edit would close.
    pub(crate) async fn preview(&mut self, edit: &Edit) -> Result<Preview> {
        self.session.refresh().await?;
        let next = self.sign(edit)?;
        let list = next.access().signed().context("the new list is missing")?.list();
        let changes = Diff::new(&self.session.signed().list().diff(list));
        let (mut text, mut would_close, mut would_remove) = (changes.text.clone(), Vec::new(), 0);
        let mut clients = Vec::new();
        for node in self.session.client().dry_run(list).await? {
            if node.would_remove > 0 {
                would_remove = would_remove.max(node.would_remove);
                text += &(clean(&format!("{} would remove retained values: {}", node.name, node.would_remove)) + "\n");
            }
            for closing in node.would_close {
                clients.extend(closing.name.clone().zip(closing.key).filter(|_| !closing.node));
                let key = closing.key.map(|key| key.to_string());
                let who = closing.name.as_deref().or(key.as_deref()).unwrap_or("a client");
                let effect = match closing.node {
                    true => "be shut out of the realm".to_owned(),
                    false => format!("disconnect {who} ({} from {})", closing.protocol, closing.address),
                };
                text += &(clean(&format!("{} would {effect}", node.name)) + "\n");
                would_close.push(json!({
                    "node": node.name, "name": closing.name, "key": key, "protocol": closing.protocol,
                    "address": closing.address, "reason": closing.reason,
                }));
            }
        }
        let text = if text.is_empty() { "no entry changes" } else { text.trim_end() }.to_owned();
        Ok(Preview { changes, would_close, would_remove, clients, text })
    }

    /// Shows the preview and asks, unless `--yes` was given.
    pub(crate) async fn confirm(&mut self, edit: &mut Edit, question: &str) -> Result<()> {
        self.check_secrets(edit).await?;
        if !self.yes {
            let preview = self.preview(edit).await?;
            self.output.say_always(preview.text);
            prompt::confirm(false, question)?;
            edit.confirmed = true;
            self.session.refresh().await?;
        }
        Ok(())
    }

    /// Prints warnings about patterns. If there are any, asks unless `--yes` was given.
    pub(crate) fn confirm_patterns(&self, warnings: &[String]) -> Result<()> {
        warnings.iter().for_each(|warning| self.output.say_always(warning));
        prompt::confirm(self.yes || warnings.is_empty(), "Use the patterns as written?")
    }

    /// Signs the edit and waits until the reachable nodes have it.
    pub(crate) async fn commit(&mut self, mut edit: Edit) -> Result<Outcome> {
        self.check_clock(None)?;
        self.check_secrets(&mut edit).await?;
        if !edit.confirmed
            && let Some(risk) = self.risk(&edit).await?
        {
            self.confirm(&mut edit, &format!("{risk}. Continue?")).await?;
        }
        let (current, next) = (self.session.signed(), self.rebase(&edit)?);
        let changes = Diff::new(&current.list().diff(&next));

        // A revocation that is repeated changes nothing, and must still tell whether all nodes have it.
        let is_ending = edit.action.starts_with("revoke") || edit.action.ends_with(" --finish");
        let takes_rights = is_ending || current.list().loses_rights_in(&next);

        let base = current.head().clone();
        if edit.merges.is_empty() && next.to_string() == current.list().to_string() {
            return Ok(self.outcome(&base, changes, takes_rights).await);
        }
        let head = self.distribute(&mut edit).await?;
        if !edit.confirmed && !changes.text.is_empty() {
            self.output.say(changes.text.trim_end());
        }
        let outcome = self.outcome(&head, changes, takes_rights).await;
        if let Err(error) = self.restore_displaced(&base, head).await {
            self.output.say_always(format_args!("a concurrent change may be lost ({error}); check: sinew realm"));
        }
        Ok(outcome)
    }

    async fn outcome(&mut self, head: &Head, changes: Diff, takes_rights: bool) -> Outcome {
        match takes_rights {
            true => Outcome::of_restriction(&mut self.session, head, changes).await,
            false => Outcome::of_addition(&self.session, head, changes),
        }
    }

    /// An effect of the edit that the operator may not expect, and has to confirm.
    async fn risk(&mut self, edit: &Edit) -> Result<Option<&'static str>> {
        let changes = edit.base.diff(&edit.list);
        // The dry run asks all nodes, so edits that only add or delete lines skip it.
        let changes_a_line = changes.iter().any(|change| change.before.and(change.after).is_some());
        Ok(if !self.shut_out(edit)?.is_empty() {
            Some("This shuts out nodes")
        } else if !edit.sets_open && changes.iter().any(|change| change.id == "open") {
            Some("This opens or closes the realm, without the checks of `sinew realm open` and `close`")
        } else if changes_a_line && !self.yes && self.preview(edit).await?.would_remove > 0 {
            Some("This removes retained values for good")
        } else {
            None
        })
    }

    /// The nodes that are members now, but not after the edit.
    pub(crate) fn shut_out(&self, edit: &Edit) -> Result<Vec<&NodeReport>> {
        let next = self.sign(edit)?;
        let members = self.session.nodes().iter().filter(|node| is_member(self.session.access(), node));
        Ok(members.filter(|node| !is_member(next.access(), node)).collect())
    }

    /// The edit on top of the newest list, with lines for the nodes that have joined since.
    fn rebase(&self, edit: &Edit) -> Result<List> {
        let access = self.session.access();
        let list = edit.list.merge(&edit.base, &access.draft()?)?;
        let list = access.enrol(list, &self.session.certificates(), clock::now())?;

        let mut unsaved = self.session.nodes().iter().filter(|node| node.unsaved_key);
        Ok(unsaved.try_fold(list, |list, node| list.mark_unsaved_key(node.key))?)
    }

    /// Signs the edit without sending it.
    fn sign(&self, edit: &Edit) -> Result<Spread> {
        let note = clock::note(&merging(&edit.action, &edit.merges))?;
        self.session.with(&self.session.access().sign_next(&self.file.key, &self.rebase(edit)?, &note)?)
    }

    async fn distribute(&mut self, edit: &mut Edit) -> Result<Head> {
        for _ in 0..MAX_ATTEMPTS {
            let next = self.sign(edit)?;
            let head = next.access().signed().context("the new list is missing")?.head().clone();
            self.check_nodes(&next)?;
            self.session
                .send(&next)
                .await
                .context("the change is not confirmed; `sinew acl log` shows if it was made")?;
            wait_for_nodes(&mut self.session, &head, edit.awaits_down_nodes).await?;
            if self.session.signed().head().includes(&head) {
                return Ok(head);
            }
            edit.merges.push(head.id());
            // A random pause keeps two operators from colliding again.
            sleep(POLL_INTERVAL * rand::random_range(0..8)).await;
            self.session.refresh().await?;
        }
        bail!("other operators keep changing the list: try again")
    }

    /// Restores the changes of lists that `winner` has displaced. Their operators may have seen success already.
    async fn restore_displaced(&mut self, base: &Head, mut winner: Head) -> Result<()> {
        loop {
            let mut edit = self.edit("acl merge")?;
            let lost = History::fetch(&mut self.session).await?.lost(&mut self.session).await?;
            // A list may have replaced `base` on all nodes just before the winner, which derives from `base`, came.
            let is_recent = |head: &Head| clock::now().unix().abs_diff(head.note().at.unix()) <= CONCURRENT_SECONDS;
            let floor = |head: &Head| if is_recent(head) { base.version() } else { winner.version() };
            for lost in lost.iter().filter(|lost| lost.head.version() >= floor(&lost.head)) {
                edit.list = lost.restore(&edit.list, None)?;
                edit.merges.push(lost.head.id());
            }
            if edit.base.diff(&edit.list).is_empty() {
                return Ok(());
            }

            edit.list.check_new_issuers(&edit.base)?;
            winner = self.distribute(&mut edit).await?;
        }
    }

    fn answering(&self) -> impl Iterator<Item = &NodeReport> {
        self.session.nodes().iter().filter(|node| node.state == NodeState::Answered && node.joined)
    }

    /// Fails if the commit would refuse the edit because of the nodes.
    pub(crate) fn check_edit(&self, edit: &Edit) -> Result<()> {
        self.check_nodes(&self.sign(edit)?)
    }

    /// Refuses a list that no node could undo, or that some node could not read.
    fn check_nodes(&self, next: &Spread) -> Result<()> {
        let staying: Vec<_> = self.answering().filter(|node| is_member(next.access(), node)).collect();
        ensure!(!staying.is_empty(), "this would shut out every running node; nothing was changed");
        for node in staying {
            for field in sinew_access::FIELDS.iter().filter(|field| !node.fields.iter().any(|known| known == *field)) {
                // An older node may have joined since. That must not block other changes, such as a revocation.
                let uses = |signed: &SignedList| signed.list().lines_with(field);
                let is_added = next.access().signed().map_or(0, uses) > uses(self.session.signed());
                ensure!(!is_added, "node {} does not know the field {field}: upgrade it first", node.name);
            }
        }
        Ok(())
    }

    /// Fails if every node disagrees with this machine's clock. `valid` is as in [`clock::differs`].
    pub(crate) fn check_clock(&self, valid: Option<Duration>) -> Result<()> {
        let clocks: Vec<_> = self.answering().map(|node| node.clock).filter(|time| clock::is_set(*time)).collect();
        if let Some(theirs) = clocks.first().filter(|_| clocks.iter().all(|time| clock::differs(*time, valid))) {
            let (ours, command) = (clock::now(), clock::SET_CLOCK);
            bail!("this machine's clock says {ours}, but the nodes say {theirs}; correct the wrong one: {command}");
        }
        Ok(())
    }
}

/// Waits until the running nodes have the list, another list has won, or the timeout has passed.
pub(crate) async fn wait_for_nodes(session: &mut Session, head: &Head, awaits_down_nodes: bool) -> Result<()> {
    let start = Instant::now();
    let may_follow = |node: &NodeReport| {
        awaits_down_nodes || node.state == NodeState::Silent || node.state == NodeState::Answered && node.joined
    };
    let limit = session.connector.timeout;
    let is_awaited = |node: &NodeReport| {
        // If the program was just killed, the change is complete without it. Only the members can tell.
        let may_have_ended = node.unsaved_key && node.state == NodeState::Silent;
        may_follow(node) && start.elapsed() < if may_have_ended { limit.max(FAILURE_DETECTION) } else { limit }
    };

    while session.signed().head().includes(head)
        && ExpectedNode::all(session).iter().any(|node| !node.has(head) && node.report.is_some_and(is_awaited))
    {
        sleep(POLL_INTERVAL).await;
        session.refresh().await?;
    }
    Ok(())
}
