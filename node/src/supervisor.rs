//! Notifies systemd of readiness, liveness and shutdown. Does nothing outside a service of `Type=notify`.

use sd_notify::NotifyState;
use tokio::time::MissedTickBehavior;
use tracing::{debug, warn};

/// Watchdog pings per watchdog timeout.
const PINGS: u32 = 3;

/// Clients can connect. `status` is what `systemctl status` shows.
pub(crate) fn ready(status: &str) {
    notify(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Reports that the node is draining.
pub(crate) fn stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("draining")]);
}

/// Pings the watchdog while all `alive` checks pass. Without pings systemd restarts the service after `WatchdogSec=`.
pub(crate) async fn ping_watchdog(alive: Vec<impl Fn() -> bool>) {
    let Some(limit) = sd_notify::watchdog_enabled().filter(|limit| !limit.is_zero()) else { return };
    let mut ticks = tokio::time::interval(limit / PINGS);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if alive.iter().all(|alive| alive()) {
            notify(&[NotifyState::Watchdog]);
        } else {
            warn!(
                limit_secs = limit.as_secs(),
                "not alive: the service is restarted unless that changes; /livez says why"
            );
        }
    }
}

fn notify(state: &[NotifyState<'_>]) {
    // There is no way to recover, so the failure is only logged.
    if let Err(error) = sd_notify::notify(state) {
        debug!(%error, "can't notify systemd");
    }
}
