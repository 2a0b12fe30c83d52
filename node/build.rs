//! Finds the commit that `sinew version --json` reports, and passes it to the compiler as `SINEW_COMMIT`.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=SINEW_COMMIT");

    // Whoever builds without the history can name the commit. The compiler then inherits the variable.
    if env::var_os("SINEW_COMMIT").is_some() {
        return;
    }

    // A debug build names none, or each commit would compile this crate and link its tests again.
    if env::var("PROFILE").is_ok_and(|profile| profile == "release")
        && let Some(commit) = checked_out_commit()
    {
        println!("cargo::rustc-env=SINEW_COMMIT={commit}");
    }
}

/// Also tells cargo to ask again when another commit is checked out.
fn checked_out_commit() -> Option<String> {
    // Unpacked sources may lie inside some other project's repository, whose commit git would report.
    if !Path::new("../.git").exists() {
        return None;
    }

    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = rev_parse(&["--git-path", name])?;
        // Cargo takes a missing file for a changed one.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }

    rev_parse(&["HEAD"])
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim_end().to_owned())
}
