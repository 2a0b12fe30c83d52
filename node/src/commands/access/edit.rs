//! `sinew acl edit`, `apply`, `undo` and `merge`: changes to the list as a whole.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use sinew_access::{Error, List};

use super::invocation::Invocation;
use crate::cli::Side;
use crate::exit::{Code, usage, words};
use crate::operator::change::Operator;
use crate::operator::ended::{self, Secrets};
use crate::operator::history::History;
use crate::operator::outcome::Diff;
use crate::operator::{files, prompt};

pub(super) async fn in_editor(revive: Vec<String>, mut operator: Operator) -> Result<Code> {
    if !operator.yes && !io::stdin().is_terminal() {
        return Err(usage("acl edit needs a terminal or --yes. In a script: sinew acl apply FILE"));
    }
    let (mut edit, output) = (operator.edit("acl edit")?, operator.output);
    edit.secrets = Secrets::Restored(revive);
    let original = edit.list.to_string();
    let path = tempfile::Builder::new().prefix("access-").suffix(".toml").tempfile()?.into_temp_path();
    std::fs::write(&path, &original)?;
    let work = async {
        edit.list = loop {
            run_editor(&path)?;
            let checked = |list: List| check_new_lines(&list, &edit.base).map(|()| list);
            match read_list(&path).and_then(checked) {
                Err(error) if !operator.yes && prompt::ask(&format!("{}. Edit again?", words(&error)))? => {}
                list => break list?,
            }
        };
        operator.confirm_patterns(&edit.list.new_warnings(&edit.base))?;
        operator.session.refresh().await?;
        if edit.list.to_string() != original {
            operator.confirm(&mut edit, "Apply these changes?").await?;
        }
        operator.commit(edit).await
    };
    let outcome = work.await;
    if outcome.is_err() && files::read(&path).is_ok_and(|text| text != original) {
        output.say_always(format_args!("your text is saved; to use it: sinew acl apply {}", path.keep()?.display()));
    }
    outcome?.print(output)
}

fn check_new_lines(list: &List, base: &List) -> Result<()> {
    list.check_new_revocations(base)?;
    Ok(list.check_new_issuers(base)?)
}

fn run_editor(path: &Path) -> Result<()> {
    let editor =
        ["VISUAL", "EDITOR"].iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()));
    let editor = editor.as_deref().unwrap_or("vi");
    // Through the shell, because the variable may include arguments, as in `code --wait`.
    let status = Command::new("sh").args(["-c", &format!("{editor} \"$1\""), "sh"]).arg(path).status();
    let status = status.context("cannot start an editor; use `sinew acl > FILE` and `sinew acl apply FILE`")?;
    ensure!(status.success(), "the editor ({editor}) ended with {status}; set EDITOR to choose another");
    Ok(())
}

fn read_list(path: &Path) -> Result<List> {
    let list = files::read(path)?.parse::<List>().and_then(|list| list.check_fields().map(|()| list));
    list.map_err(|error| usage(format!("{}: {error}; nothing was changed", path.display())))
}

pub(super) async fn apply(
    path: &Path,
    dry_run: bool,
    overwrite: bool,
    revive: Vec<String>,
    invocation: &Invocation,
) -> Result<Code> {
    let (list, output) = (read_list(path)?, invocation.output);
    let mut operator = invocation.operator().await?;
    let mut edit = operator.edit("acl apply")?;
    let version = list.version();
    if list.realm() != edit.list.realm() {
        let (path, theirs, ours) = (path.display(), list.realm(), edit.list.realm());
        return Err(usage(format!("{path} is the list of realm {theirs}, not of {ours}; nothing was changed")));
    }
    edit.list = if overwrite || version == edit.list.version() {
        list
    } else {
        let history = History::fetch(&mut operator.session).await?;
        ensure!(
            !history.predates_recovery(version),
            "the file's version {version} is from before the realm key was replaced; start again from: sinew acl"
        );
        let base = history.version(&mut operator.session, version).await;
        let merged = base.and_then(|base| Ok(list.merge(&base, &edit.list)?));
        let merged =
            merged.context("cannot merge the file (`sinew acl` prints the newest list, --overwrite replaces it)")?;
        let kept: Vec<_> = list.diff(&merged).iter().map(|change| change.id).collect();
        if !kept.is_empty() {
            output.say_always(format_args!(
                "changed since the file's version {version}, and kept (--overwrite drops them): {}",
                kept.join(", ")
            ));
        }
        merged
    };
    check_new_lines(&edit.list, &edit.base)?;
    edit.secrets = Secrets::Restored(revive);
    operator.check_secrets(&mut edit).await?;
    let warnings = edit.list.new_warnings(&edit.base);
    if dry_run {
        warnings.iter().for_each(|warning| output.say_always(warning));
        let preview = operator.preview(&edit).await?;
        output.result(&preview, &preview.text)?;
        return Ok(Code::Ok);
    }
    operator.confirm_patterns(&warnings)?;
    operator.commit(edit).await?.print(output)
}

pub(super) async fn undo(to: Option<u64>, revive: Vec<String>, mut operator: Operator) -> Result<Code> {
    let version = to.unwrap_or_else(|| operator.session.signed().list().version().saturating_sub(1));
    ensure!(version > 0, "there is no version before the first");
    let history = History::fetch(&mut operator.session).await?;
    ensure!(
        to.is_some() || !history.predates_recovery(version),
        "version {version} is from before the realm key was replaced; to restore it anyway, add --to {version}"
    );
    let earlier = history.version(&mut operator.session, version).await?;
    let mut edit = operator.edit(format!("acl undo to version {version}"))?;
    edit.list = operator.session.access().undo(&earlier)?;
    edit.secrets = Secrets::Restored(revive);
    edit.list.check_new_issuers(&edit.base).with_context(|| format!("cannot go back to version {version}"))?;
    if !earlier.diff(&edit.list).is_empty() {
        operator.output.say_always("revocations are permanent; to give a client a new key: sinew grant NAME");
    }
    if to.is_some() {
        operator.confirm(&mut edit, &format!("Go back to version {version}?")).await?;
    }
    operator.commit(edit).await?.print(operator.output)
}

pub(super) async fn merge(prefer: Option<Side>, revive: Vec<String>, mut operator: Operator) -> Result<Code> {
    let mut edit = operator.edit("acl merge")?;
    for lost in History::fetch(&mut operator.session).await?.lost(&mut operator.session).await? {
        edit.list = match lost.restore(&edit.list, prefer) {
            Err(Error::Conflict(ids)) => {
                let mut conflicts = lost.missing(&edit.list);
                conflicts.retain(|change| ids.iter().any(|id| id == change.id));
                let lines = Diff::new(&conflicts).text;
                bail!("both lists changed these lines:\n{lines}Add --prefer current (-) or --prefer lost (+)");
            }
            restored => {
                restored.context("the lost lines do not fit the current list; adjust it first: sinew acl edit")?
            }
        };
        // With --prefer current, a secret that the lost list has ended would stay in force.
        edit.list = ended::withhold(&lost.ended_secrets(), &edit.list, None, &revive, operator.output)?;
        edit.merges.push(lost.head.id());
    }
    edit.secrets = Secrets::Restored(revive);

    let advice = "cannot restore a lost line; write it with `sinew acl edit`, then merge with --prefer current";
    edit.list.check_new_issuers(&edit.base).context(advice)?;
    operator.commit(edit).await?.print(operator.output)
}
