//! Kills the process groups of running commands when this process ends, even by SIGKILL.

use std::io::{self, PipeWriter, Write};
use std::process::Stdio;
use std::sync::Arc;

use rustix::process::Pid;
use tokio::process::Command;

/// Keeps a list of process groups, and kills them when its input ends.
const SCRIPT: &str = r#"trap '' HUP INT TERM; groups=' '
while read change id; do
  if [ $change = add ]; then groups="$groups-$id "; else groups="${groups%% -$id *} ${groups#* -$id }"; fi
done
kill -9 $groups"#;

#[derive(Clone)]
pub(super) struct Watchdog(Arc<PipeWriter>);

/// Dropping it spares the group.
pub(super) struct Watched {
    watchdog: Watchdog,
    leader: Pid,
}

impl Watchdog {
    pub(super) fn start() -> io::Result<Self> {
        let (input, changes) = io::pipe()?;
        let mut shell = Command::new("sh");
        shell.args(["-c", SCRIPT]).process_group(0).stdin(input).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Self(Arc::new(changes)))
    }

    /// Adds the group that this process may lead.
    pub(super) fn watch(&self, leader: Pid) -> io::Result<Watched> {
        self.tell("add", leader)?;
        Ok(Watched { watchdog: self.clone(), leader })
    }

    /// One write, so that the lines of several threads do not mix.
    fn tell(&self, change: &str, leader: Pid) -> io::Result<()> {
        (&*self.0).write_all(format!("{change} {}\n", leader.as_raw_pid()).as_bytes())
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        let _has_ended = self.watchdog.tell("remove", self.leader);
    }
}
