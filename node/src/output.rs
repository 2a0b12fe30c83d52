//! Prints results on stdout, and notes and errors on stderr.

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use serde::Serialize;

use crate::cli::Common;
use crate::{escape, stdout};

/// How long a pipe's reader is watched after a secret was written. One that is still there then may read it later.
const SECRET_WATCH: Duration = Duration::from_secs(1);

/// The output mode of a command.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Output {
    json: bool,
    quiet: bool,
}

impl Output {
    pub(crate) const fn new(common: &Common) -> Self {
        Self { json: common.json, quiet: common.quiet }
    }

    /// Whether results are JSON.
    pub(crate) const fn is_json(self) -> bool {
        self.json
    }

    /// Whether to show progress bars and hints.
    pub(crate) fn shows_progress(self) -> bool {
        !self.quiet && io::stderr().is_terminal()
    }

    /// One result: `value` with `--json`, `words` without. A closed pipe is no error, so that the command finishes its
    /// work and keeps its exit code.
    pub(crate) fn result(self, value: &impl Serialize, words: impl fmt::Display) -> io::Result<()> {
        stdout::unless_closed(self.item(value, words))
    }

    /// A result that is shown only once, such as a new password. Fails with `remedy` if it cannot be written, or if the
    /// reader of a pipe leaves without it.
    pub(crate) async fn secret(self, value: &(impl Serialize + Sync), words: &str, remedy: &str) -> anyhow::Result<()> {
        let mut written = self.item(value, words);
        if written.is_ok() && stdout::is_pipe() {
            written = tokio::time::timeout(SECRET_WATCH, stdout::pipe_emptied()).await.unwrap_or(Ok(()));
        }

        // Without its cause, because a closed pipe is no failure elsewhere.
        written.map_err(|error| anyhow::anyhow!("cannot write the new secret to standard output: {error}. {remedy}"))
    }

    /// One of the results of a command that should stop when nobody reads them.
    pub(crate) fn item(self, value: &impl Serialize, words: impl fmt::Display) -> io::Result<()> {
        let line = if self.json { serde_json::to_string(value)? } else { words.to_string() };
        let mut stdout = io::stdout().lock();
        write_line(&mut stdout, &line)?;
        stdout.flush()
    }

    /// Prints a benchmark result: text on a terminal, otherwise JSON.
    pub(crate) fn measured(self, value: &impl Serialize, words: impl fmt::Display) -> io::Result<()> {
        Self { json: self.json || !io::stdout().is_terminal(), ..self }.result(value, words)
    }

    /// Prints a note on stderr, unless quiet.
    pub(crate) fn say(self, words: impl fmt::Display) {
        if !self.quiet {
            self.say_always(words);
        }
    }

    /// Prints a hint on a terminal, and nothing in a script.
    pub(crate) fn hint(self, words: impl fmt::Display) {
        if self.shows_progress() {
            self.say(words);
        }
    }

    /// Prints on stderr even when quiet, for lines that scripts wait for or users must not miss. Ignores write errors.
    pub(crate) fn say_always(self, words: impl fmt::Display) {
        let _ = write_line(&mut io::stderr().lock(), &words.to_string());
    }

    /// Prints an error, even when quiet.
    pub(crate) fn error(self, words: impl fmt::Display) {
        self.say_always(format_args!("sinew: {words}"));
    }
}

/// Escapes control characters on a terminal, because many lines quote text from other programs.
fn write_line(out: &mut (impl Write + IsTerminal), line: &str) -> io::Result<()> {
    if out.is_terminal() { writeln!(out, "{}", escape::text(line)) } else { writeln!(out, "{line}") }
}
