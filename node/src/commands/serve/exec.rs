//! A command that is run for each call.

use std::io;
use std::process::Stdio;

use bytes::Bytes;
use sinew_client::{AppError, Request};

use crate::child::{Ended, Launcher, code, for_call};

pub(super) struct Exec {
    command: String,
    name: String,
    launcher: Launcher,
}

impl Exec {
    pub(super) fn new(command: &str, name: &str) -> io::Result<Self> {
        Ok(Self { command: command.to_owned(), name: name.to_owned(), launcher: Launcher::new()? })
    }

    /// Runs the command with the argument on stdin and returns its stdout. Dropping the future kills its process group.
    pub(super) async fn run(&self, request: Request) -> Result<Bytes, AppError> {
        let child = self.launcher.start_once(for_call(&self.command, &self.name, &request).stdout(Stdio::piped()))?;
        let Ended { status, stdout, stderr } = child.run(&request.body).await.map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => AppError::new(1, error.to_string()),
            _ => error.into(),
        })?;
        if status.success() {
            return Ok(stdout.into());
        }

        let stderr = stderr.trim_ascii_end();
        let text = if stderr.is_empty() { status.to_string().into_bytes() } else { stderr.to_vec() };
        let Some(reference) = request.failure_reference() else { return Err(AppError::new(code(status), text)) };

        // The command has chosen its stdout for the caller, and its stderr for whoever runs it.
        let mut body = stdout;
        if !body.is_empty() && !body.ends_with(b"\n") {
            body.push(b'\n');
        }
        body.extend(reference.log(&self.name, &String::from_utf8_lossy(&text)).into_bytes());
        Err(AppError::new(code(status), body))
    }
}
