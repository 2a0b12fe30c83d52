//! The command line on a terminal, as a person has it.

use std::fs::File;
use std::io::{Read, Write};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};
use tokio::process::Child;
use tokio::sync::watch;

use crate::{program, soon};

const ROWS: u16 = 24;
const COLUMNS: u16 = 80;

/// A program on a terminal of its own.
#[derive(Debug)]
pub struct Terminal {
    /// The program.
    pub child: Child,
    keyboard: File,
    /// The side of the program, kept to see how it leaves the terminal.
    line: File,
    screen: watch::Receiver<String>,
    written: Arc<Mutex<Vec<u8>>>,
}

impl Terminal {
    /// Starts the binary with these arguments.
    pub fn start(arguments: &[&str]) -> Result<Self> {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY)?;
        grantpt(&master)?;
        unlockpt(&master)?;
        let path = ptsname(&master, Vec::new())?.into_string()?;
        let line = File::options().read(true).write(true).open(path)?;
        tcsetwinsize(&line, Winsize { ws_row: ROWS, ws_col: COLUMNS, ws_xpixel: 0, ws_ypixel: 0 })?;
        let mut command = program();
        command.args(arguments).env("TERM", "xterm-256color").kill_on_drop(true);
        let child = command.stdin(line.try_clone()?).stdout(line.try_clone()?).stderr(line.try_clone()?).spawn()?;
        let keyboard = File::from(master);
        let (shown, screen) = watch::channel(String::new());
        let written = Arc::new(Mutex::new(Vec::new()));
        let (mut output, kept) = (keyboard.try_clone()?, Arc::clone(&written));
        std::thread::spawn(move || {
            let mut screen = vt100::Parser::new(ROWS, COLUMNS, 0);
            let mut part = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut part) {
                screen.process(&part[..count]);
                kept.lock().extend_from_slice(&part[..count]);
                shown.send_replace(screen.screen().contents());
            }
        });
        Ok(Self { child, keyboard, line, screen, written })
    }

    /// Waits until the screen is like that.
    pub async fn shows(&mut self, what: &str, wanted: impl Fn(&str) -> bool) -> Result<String> {
        let seen = soon(what, self.screen.wait_for(|screen| wanted(screen))).await;
        let seen = seen.and_then(|seen| Ok(seen?.clone()));
        seen.with_context(|| format!("the screen is\n{}", self.screen.borrow().as_str()))
    }

    /// Types.
    pub fn press(&mut self, keys: &str) -> Result<()> {
        Ok(self.keyboard.write_all(keys.as_bytes())?)
    }

    /// Waits for the end; the terminal has to be as it was.
    pub async fn ends(&mut self) -> Result<Option<i32>> {
        let status = soon("the end of sinew top", self.child.wait()).await??;
        let modes = tcgetattr(&self.line)?.local_modes;
        ensure!(modes.contains(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG), "still raw: {modes:?}");
        // It takes a moment until the reader has the last of it.
        let left = |written: &[u8], code: &[u8]| written.windows(code.len()).any(|part| part == code);
        soon("the screen to be given back", async {
            while !left(&self.written.lock(), b"\x1b[?1049l") {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        })
        .await?;
        Ok(status.code())
    }
}
