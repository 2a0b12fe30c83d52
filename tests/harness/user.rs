//! A person with a home directory, who types commands.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

use crate::{Finished, PATIENCE, Place, Running, binary, soon};

/// Runs commands in a home directory of its own, with no inherited settings.
#[derive(Debug)]
pub struct User {
    home: TempDir,
    place: Place,
}

impl User {
    /// A user with an empty home directory.
    pub fn at(place: &Place) -> Result<Self> {
        Ok(Self { home: tempfile::tempdir()?, place: place.clone() })
    }

    /// A file in the home directory, which is also the working directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Copies a file of another user to the same name here.
    pub fn copy_from(&self, other: &Self, name: &str) -> Result<()> {
        std::fs::create_dir_all(self.path(name).parent().context("a directory")?)?;
        Ok(std::fs::copy(other.path(name), self.path(name)).map(drop)?)
    }

    /// The command for a line, which is split at spaces. Variables and wrapper programs may precede the word `sinew`.
    pub fn command(&self, line: &str) -> Command {
        let mut command = self.place.command("env".as_ref());
        command.env_clear().env("HOME", self.home.path()).env("USER", "anna").current_dir(self.home.path());
        command.env("XDG_RUNTIME_DIR", self.home.path());
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.args(line.split(' ').map(|word| if word == "sinew" { binary() } else { word.into() }));
        command
    }

    /// Runs a line to its end.
    pub async fn run(&self, line: &str) -> Result<Finished> {
        Finished::of(soon(line, self.command(line).output()).await??)
    }

    /// Starts a line in the background.
    pub fn start(&self, line: &str) -> Result<Running> {
        Running::spawn(self.command(line))
    }

    /// Requires this exit code, and `text` on stdout or stderr. Returns stdout.
    pub async fn expect(&self, line: &str, code: i32, text: &str) -> Result<String> {
        let run = self.run(line).await?;
        ensure!(shows(&run, code, text), "{line}: expected exit code {code} and {text:?}, got {run:#?}");
        Ok(run.stdout)
    }

    /// Repeats a line until it has this exit code and text.
    pub async fn until(&self, line: &str, code: i32, text: &str) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < PATIENCE {
            if shows(&self.run(line).await?, code, text) {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        self.expect(line, code, text).await.map(drop)
    }

    /// The output of a line that must succeed.
    pub async fn ok(&self, line: &str) -> Result<String> {
        self.expect(line, 0, "").await
    }

    /// The result of a line that must succeed, with `--json` added.
    pub async fn json(&self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.ok(&format!("{line} --json")).await?)?)
    }
}

fn shows(run: &Finished, code: i32, text: &str) -> bool {
    run.code == Some(code) && (run.stdout.contains(text) || run.stderr.contains(text))
}
