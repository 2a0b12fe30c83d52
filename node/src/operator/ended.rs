//! Keeps replaced and revoked secrets out of every list that is signed.

use anyhow::Result;
use sinew_access::{EndedSecrets, List};

use crate::output::Output;

/// Where the passwords and keys come from that an edit adds to the list.
#[derive(Debug, Clone)]
pub(crate) enum Secrets {
    /// From a file or an earlier list. An ended one is left out, unless the operator has named its login here.
    Restored(Vec<String>),
    /// From the command line. An ended one fails the command.
    Given,
    /// The command has just made them, or has checked them.
    Checked,
}

/// [`EndedSecrets::withhold`], which also tells the operator.
pub(crate) fn withhold(
    ended: &EndedSecrets,
    list: &List,
    current: Option<&List>,
    confirmed: &[String],
    output: Output,
) -> Result<List> {
    let (list, logins) = ended.withhold(list, current, confirmed)?;

    for name in &logins {
        let effect = if list.client(name).is_ok() { "keeps its newer one" } else { "gets no line" };
        output.say_always(format_args!(
            "warning: this password or key of {name} was replaced or revoked, so it stays ended, and {name} {effect}"
        ));
    }
    if !logins.is_empty() {
        output
            .say_always("if it has not leaked, `sinew acl` and `sinew realm recover` bring it back with --revive NAME");
    }
    Ok(list)
}
