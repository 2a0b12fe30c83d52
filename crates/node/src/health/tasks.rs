use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sinew_observe::{Health, Jam, Pulse, Scope};
use tokio::task::JoinHandle;

use super::MAX_SILENCE;
use crate::realm::Realm;

/// Liveness checks of the node's long-running tasks. A check fails while its task is stuck, and permanently if the task
/// ends before the node drains.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    pulses: Vec<(String, Vec<Pulse>)>,
    ending: Arc<AtomicBool>,
}

impl Tasks {
    /// A check over tasks that share a name.
    pub(crate) fn add(&mut self, health: &Health, name: impl Into<String>, pulses: Vec<Pulse>) {
        let (name, ending, watched) = (name.into(), Arc::clone(&self.ending), pulses.clone());
        health.probe(name.clone(), Scope::Live, move || {
            if ending.load(Ordering::Relaxed) {
                return Ok(());
            }
            for (number, pulse) in watched.iter().enumerate() {
                let many = watched.len() > 1;
                pulse
                    .alive(MAX_SILENCE)
                    .map_err(|dead| if many { format!("number {number}: {dead}") } else { dead })?;
            }
            Ok(())
        });
        self.pulses.push((name, pulses));
    }

    /// Registers checks for the realm's tasks.
    pub(crate) fn add_realm(&mut self, health: &Health, realm: &Realm) {
        self.add(health, "discovery", vec![realm.discovery.pulse()]);
        self.add(health, "call deadlines", vec![realm.calls.pulse()]);
        if let Some(others) = &realm.others {
            let pulse = Pulse::new();
            let shown = pulse.clone();
            others.overlay.on_beat(Box::new(move || {
                let shown = shown.clone();
                Box::pin(async move { shown.beat().await })
            }));
            self.add(health, "overlay task", vec![pulse]);
            self.add(health, "membership", vec![others.mesh.membership_pulse()]);
            self.add(health, "mesh pool", vec![others.mesh.pool_pulse()]);
        }
    }

    /// Registers the checks of an accept loop.
    pub(crate) fn add_listener(&mut self, health: &Health, address: impl Display, task: (JoinHandle<()>, Pulse)) {
        let (accepting, pulse) = task;
        health.probe(format!("listener {address}"), Scope::Ready, move || {
            if accepting.is_finished() { Err("does not accept".to_owned()) } else { Ok(()) }
        });
        self.add(health, format!("accepting on {address}"), vec![pulse]);
    }

    /// Disables the checks, since tasks are expected to end during a drain.
    pub(crate) fn end(&self) {
        self.ending.store(true, Ordering::Relaxed);
    }

    /// Whether [`Self::end`] was called.
    pub(crate) fn ending(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.ending)
    }

    /// The names that [`Self::jam`] accepts.
    pub(crate) fn names(&self) -> Vec<String> {
        self.pulses.iter().map(|(name, _)| name.clone()).collect()
    }

    /// Stalls the tasks of this name, see [`Pulse::jam`].
    pub(crate) fn jam(&self, name: &str) -> Vec<Jam> {
        let of_name = self.pulses.iter().filter(|(known, _)| known == name);
        of_name.flat_map(|(_, pulses)| pulses.iter().map(Pulse::jam)).collect()
    }
}
