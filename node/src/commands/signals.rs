//! SIGINT and SIGTERM. The first signal lets the command shut down cleanly; the second ends the process.

use std::io;
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::{Code, failure};

pub(super) struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Installs the handlers. Until then, the first signal ends the process.
    pub(super) fn listen() -> io::Result<Self> {
        exit_on_second_signal()?;
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    pub(super) async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }

    /// Runs `work`, and fails if a signal arrives first.
    pub(super) async fn unless<T>(&mut self, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        tokio::select! {
            done = work => done,
            () = self.next() => Err(failure(Code::Failure, "interrupted")),
        }
    }
}

/// Uses its own thread, so that it works even if the runtime is stuck.
fn exit_on_second_signal() -> io::Result<()> {
    /// Time left for the command to close its connection.
    const GRACE_PERIOD: Duration = Duration::from_millis(300);

    let mut signals = signal_hook::iterator::Signals::new([SIGINT, SIGTERM])?;
    let ends = move || {
        if signals.forever().nth(1).is_some() {
            std::thread::sleep(GRACE_PERIOD);
            signal_hook::low_level::exit(Code::Failure as i32);
        }
    };
    std::thread::Builder::new().name("signals".to_owned()).spawn(ends).map(drop)
}

/// Keeps SIGHUP from ending the process. The certbot and logrotate hooks of mosquitto and nats-server send it.
pub(super) fn ignore_hangup() -> io::Result<()> {
    let mut hangups = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            tracing::info!("SIGHUP ignored: certificates are reloaded when they change, and settings need a restart");
        }
    });
    Ok(())
}

/// Waits for SIGINT or SIGTERM.
pub(super) async fn interrupted() -> io::Result<()> {
    Signals::listen()?.next().await;
    Ok(())
}
