//! Questions to the operator.

use std::io::{self, IsTerminal, Write};
use std::path::Path;

use anyhow::{Result, ensure};

use super::files;
use crate::escape;
use crate::exit::usage;

/// Asks a yes-or-no question. Fails without a terminal.
pub(crate) fn ask(question: &str) -> Result<bool> {
    if !io::stdin().is_terminal() {
        return Err(usage(format!("{question} Add --yes to confirm without a terminal; nothing was changed")));
    }
    Ok(matches!(line(&format!("{question} [y/N]"))?.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Fails unless `yes` is set or the operator agrees.
pub(crate) fn confirm(yes: bool, question: &str) -> Result<()> {
    ensure!(yes || ask(question)?, "cancelled; nothing was changed");
    Ok(())
}

/// Reads a secret from standard input, which keeps it out of the shell's history and the process list.
pub(crate) fn secret(name: &str) -> Result<String> {
    if io::stdin().is_terminal() { line(&format!("Paste the {name}:")) } else { files::read(Path::new("-")) }
}

fn line(prompt: &str) -> Result<String> {
    write!(io::stderr(), "{} ", escape::text(prompt))?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer)
}
