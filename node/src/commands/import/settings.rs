//! The text of the new `sinew.toml`.

use std::fmt::Write;
use std::path::Path;

use anyhow::Result;
use sinew_import::{Impact, Plan, Setting};
use sinew_node::{ConfigError, Loader, Settings};

use crate::exit::usage;

/// Loads the plan's settings as a node would. An optional one that the node refuses becomes a remark.
pub(super) fn check(plan: &mut Plan, path: &Path) -> Result<Settings> {
    let (mut accepted, optional): (Vec<_>, Vec<_>) =
        plan.settings.drain(..).partition(|setting| setting.optional.is_none());
    let mut settings = load(&accepted, path).map_err(usage)?;
    for setting in optional {
        accepted.push(setting.clone());
        match (load(&accepted, path), &setting.optional) {
            (Ok(loaded), _) => settings = loaded,
            (Err(error), at) => {
                accepted.pop();
                let problem = match error {
                    ConfigError::Invalid { invalid, .. } => invalid.problem,
                    other => other.to_string(),
                };
                at.iter().for_each(|at| plan.differs(at, format_args!("{setting} is left out: {problem}")));
            }
        }
    }
    plan.settings = accepted;
    plan.remarks.sort();
    Ok(settings)
}

fn load(settings: &[Setting], path: &Path) -> Result<Settings, ConfigError> {
    let limits = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let limits = limits.filter(|(name, _)| name.starts_with("SINEW_LIMITS_"));
    Ok(Loader::new(Settings::default()).toml(path, &lines(settings))?.environment(limits)?.finish()?.settings())
}

pub(super) fn lines(settings: &[Setting]) -> String {
    settings.iter().map(|setting| format!("{setting}\n")).collect()
}

/// The remarks under their headings, with `prefix` before each line.
pub(super) fn remarks(plan: &Plan, prefix: &str) -> String {
    let mut text = String::new();
    for (impact, heading) in
        [(Impact::Unneeded, "Not needed:"), (Impact::Differs, "Check these lines, which have no exact equivalent:")]
    {
        let mut remarks = plan.remarks.iter().filter(|remark| remark.impact == impact).peekable();
        if remarks.peek().is_some() {
            let _ = writeln!(text, "\n{prefix}{heading}");
        }
        remarks.for_each(|remark| _ = writeln!(text, "{prefix}  {remark}"));
    }

    if !plan.notes().is_empty() {
        let _ = writeln!(text, "\n{prefix}For all users, Sinew is stricter in this:");
    }
    plan.notes().iter().for_each(|note| _ = writeln!(text, "{prefix}  {note}"));
    text
}
