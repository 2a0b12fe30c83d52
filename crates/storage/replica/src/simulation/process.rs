//! A process: a runtime whose clock stands still between its turns. Dropping it is a crash, because no task gets to end.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, RngSeed, Runtime, UnhandledPanic};

use super::dice::Dice;
use super::hardware::{Hardware, VirtualHost};
use super::setup::Setup;
use super::trace::{self, TURN};
use crate::host::SIMULATED;

/// Virtual time passes only while all tasks wait, so a busy loop would hang the run.
const MAX_POLLS: u64 = 200_000;

thread_local! {
    /// How often tasks were polled in this turn.
    static POLLS: Cell<u64> = const { Cell::new(0) };
}

pub(super) struct Process {
    machine: usize,
    runtime: Runtime,
    host: Arc<VirtualHost>,
}

impl Process {
    pub(super) fn new(machine: usize, hardware: Arc<Hardware>, dice: &Dice, setup: Setup) -> Self {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&dice.any().to_le_bytes()))
            .unhandled_panic(UnhandledPanic::ShutdownRuntime)
            .on_before_task_poll(|task| {
                POLLS.set(POLLS.get() + 1);
                assert!(POLLS.get() < MAX_POLLS, "the task from {} never waits", task.spawned_at());
            })
            .build()
            .unwrap();

        let host = Arc::new(runtime.block_on(async { VirtualHost::new(hardware, dice.clone(), setup) }));
        Self { machine, runtime, host }
    }

    /// Calls a function with the clock and the host of this process. It may spawn tasks.
    pub(super) fn enter<T>(&self, call: impl FnOnce() -> T) -> T {
        self.run(async { call() })
    }

    pub(super) fn take_turn(&self, length: Duration) {
        self.run(async {
            let frozen_for = trace::now().saturating_sub(self.host.now());
            if !frozen_for.is_zero() {
                tokio::time::advance(frozen_for).await;
            }
            tokio::time::sleep(length).await;
        });

        if POLLS.get() > 0 {
            trace::record(POLLS.take());
        }
    }

    fn run<T>(&self, future: impl Future<Output = T>) -> T {
        SIMULATED.set(Some(self.host.clone()));
        TURN.set(Some(self.machine));
        let result = self.runtime.block_on(future);
        TURN.set(None);
        result
    }
}
