//! Kills the process groups of running commands when this process ends, even by SIGKILL.

use std::io::{self, PipeWriter, Write};
use std::process::Stdio;

use tokio::process::Child;

use super::process::shell;

/// Keeps a list of process groups, and kills them when its input ends.
const SCRIPT: &str = r#"trap '' HUP INT TERM; groups=' '
while read change id; do
  if [ $change = add ]; then groups="$groups-$id "; else groups="${groups%% -$id *} ${groups#* -$id }"; fi
done
kill -9 $groups"#;

pub(crate) struct Watchdog(PipeWriter);

/// Dropping it spares the group.
pub(crate) struct Watched<'a> {
    watchdog: &'a Watchdog,
    pub(crate) id: u32,
}

impl Watchdog {
    pub(crate) fn start() -> io::Result<Self> {
        let (input, changes) = io::pipe()?;
        shell(SCRIPT).stdin(input).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Self(changes))
    }

    /// Adds the group that this process may lead.
    pub(crate) fn watch(&self, leader: &Child) -> io::Result<Watched<'_>> {
        let id = leader.id().ok_or_else(|| io::Error::other("a new process has no id"))?;
        self.tell("add", id)?;
        Ok(Watched { watchdog: self, id })
    }

    /// One write, so that the lines of several threads do not mix.
    fn tell(&self, change: &str, id: u32) -> io::Result<()> {
        (&self.0).write_all(format!("{change} {id}\n").as_bytes())
    }
}

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        let _has_ended = self.watchdog.tell("remove", self.id);
    }
}
