//! Translates the configuration of Mosquitto or nats-server into Sinew's settings and access list.
//!
//! [`import`] returns a [`Plan`], with a [`Remark`] for each line that has no equivalent. Where a restriction cannot be
//! translated exactly, the plan allows less and says so, or the import fails.
//!
//! The crate is pure: it reads files and variables through a [`Host`]. Errors and remarks never quote a password.

#![warn(missing_docs)]

mod admission;
mod files;
mod listeners;
mod logins;
mod memory;
mod mosquitto;
mod nats;
mod place;
mod plan;
mod via;

use std::path::Path;

pub use files::{Host, MAX_BYTES};
pub use logins::Logins;
pub use memory::MemoryHost;
pub use place::{Error, Place};
pub use plan::{Format, Impact, Plan, Remark, Setting};

/// The choices of an import.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// `None` tells the format from the file's content and name.
    pub format: Option<Format>,
    /// The NATS account to import, if several have users.
    pub account: Option<String>,
}

/// Reads the configuration at `path`, and the files that it names.
///
/// # Errors
/// A file is missing, too large or malformed, or has a restriction that must not be dropped.
pub fn import(path: &Path, options: &Options, host: &dyn Host) -> Result<Plan, Error> {
    let (mut files, main) = files::Files::open(path, host)?;
    let format = options.format.or_else(|| detect(&main));
    let format = format.ok_or_else(|| main.whole().error("cannot tell which server this is for: add --format"))?;
    let mut plan = Plan::new(format);
    match format {
        Format::Mosquitto => mosquitto::translate(&main, &mut files, &mut plan)?,
        Format::Nats => nats::translate(&main, options.account.as_deref(), &mut files, &mut plan)?,
    }
    plan.finish(files);
    Ok(plan)
}

fn detect(file: &files::File) -> Option<Format> {
    let name = file.path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    if file.lines().any(|(_, word, _)| mosquitto::TYPICAL_KEYS.contains(&word)) || name.contains("mosquitto") {
        return Some(Format::Mosquitto);
    }
    let is_typical = |word: &str, rest: &str| word == "include" || [word, rest].concat().contains([':', '=', '{']);
    (name.contains("nats") || file.lines().any(|(_, word, rest)| is_typical(word, rest))).then_some(Format::Nats)
}
