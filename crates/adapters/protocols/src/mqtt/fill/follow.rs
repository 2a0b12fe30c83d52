//! Keeps a node's view of the store up to date.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use sinew_mqtt::fill::Sources;
use sinew_mqtt::saved::Clock;
use sinew_observe::wall_clock_ms;
use sinew_peers::Mesh;
use sinew_replica::serve::parse_patterns;
use sinew_wire::stream::{CatalogRow, DEAD_LETTERS, Rejection};
use tokio::time::{sleep, timeout};

use super::filler::Filler;

/// How often a node asks for the store's date.
const ROUND: Duration = Duration::from_secs(5);
/// A fault is known after this many rounds. Unlike time, they do not pass while the node is frozen or cut off.
const ROUNDS_TO_SETTLE: usize = 6;
/// Idle sessions move their position after this many.
const ROUNDS_TO_WAKE: u64 = 12;

const PAUSE_PER_STREAM: Duration = Duration::from_micros(20);

/// Takes the first view at once. The future never returns.
pub(in crate::mqtt) fn follow(filler: Arc<Filler>, mesh: Option<Mesh>) -> impl Future<Output = ()> {
    let version = load_sources(&filler);
    async move {
        let in_mesh = async {
            let Some(mesh) = &mesh else { return };
            tokio::join!(follow_faults(&filler, mesh), filler.shares.listen(), filler.shares.listen_for_acknowledged());
        };
        tokio::join!(
            follow_sources(&filler, version),
            follow_date(&filler, mesh.as_ref()),
            follow_outages(&filler),
            filler.shares.announce_acknowledged(),
            in_mesh
        );
    }
}

/// Returns the version of the catalog, unless the node does not know the streams.
fn load_sources(filler: &Filler) -> Option<u64> {
    let catalog = filler.streams.catalog();
    if catalog.is_in_doubt() {
        return None;
    }

    let update = catalog.rows_after(u64::MAX).now_or_never()?;
    let streams = update.rows.values().flatten().filter_map(|row| match row {
        CatalogRow::Stream(stream) if stream.name != DEAD_LETTERS => {
            Some((stream.name.clone(), parse_patterns(&stream.topics).ok()?))
        }
        _ => None,
    });
    let sources = Arc::new(Sources::new(streams.collect()));

    filler.reader.forget_streams();
    filler.update(|view, _| view.sources = Some(sources));
    Some(update.version)
}

async fn follow_sources(filler: &Filler, mut version: Option<u64>) {
    let catalog = filler.streams.catalog();
    loop {
        let streams = match version {
            Some(known) => catalog.rows_after(known).await.rows.len() as u32,
            None => {
                catalog.known().await;
                0
            }
        };

        let knew_none = version.is_none() || !may_have_streams(filler);
        version = load_sources(filler);
        if knew_none {
            filler.wake_sessions();
        }

        // Each round visits all streams, here and in every session. So the changes of a large catalog share rounds.
        if streams >= 100 {
            sleep(PAUSE_PER_STREAM * streams).await;
        }
    }
}

/// A node that fails takes along what it has stored and not yet forwarded, and nobody reports that.
async fn follow_faults(filler: &Filler, mesh: &Mesh) {
    let mut changes = mesh.members_changed();
    let mut known = mesh.faults();
    while changes.changed().await.is_ok() {
        if std::mem::replace(&mut known, mesh.faults()) != known && may_have_streams(filler) {
            filler.update(|_, faults| *faults += 1);
            filler.wake_sessions();
        }
    }
}

async fn follow_outages(filler: &Filler) {
    let mut outage = filler.streams.outage();
    let mut was_out = outage.borrow().is_some();
    while outage.changed().await.is_ok() {
        let is_out = outage.borrow().is_some();
        if std::mem::replace(&mut was_out, is_out) != is_out {
            filler.update(|view, _| view.outage_ms = view.clock.date(Instant::now()));
        }
    }
}

fn may_have_streams(filler: &Filler) -> bool {
    filler.state().0.sources.as_ref().is_none_or(|sources| !sources.is_empty())
}

async fn follow_date(filler: &Filler, mesh: Option<&Mesh>) {
    let mut dates = VecDeque::new();
    for round in 1_u64.. {
        if let Some((clock, told)) = read_clock(filler).await {
            // A member without a link reports what it has dropped only when it has one again.
            if mesh.is_none_or(|mesh| mesh.unlinked().is_empty()) {
                dates.push_back(clock.unix_ms);
            }

            dates.retain(|date| *date <= clock.unix_ms);
            let settled_ms = if dates.len() > ROUNDS_TO_SETTLE { dates.pop_front() } else { None };
            set_date(filler, clock, told, Some(settled_ms.unwrap_or(0)));
        }

        if round.is_multiple_of(ROUNDS_TO_WAKE) && may_have_streams(filler) {
            filler.wake_sessions();
        }
        sleep(ROUND).await;
    }
}

/// Asks for the store's date, unless the node has it already. Call it before a session gets a page: by the node's own
/// clock, the session would take the wrong part of the stream for its gap.
pub(super) async fn confirm_date(filler: &Filler) -> Result<(), Rejection> {
    if !filler.state().0.is_guess {
        return Ok(());
    }

    let (clock, told) = read_clock(filler).await.ok_or_else(|| Rejection::Unavailable("no date".to_owned()))?;
    set_date(filler, clock, told, None);
    Ok(())
}

fn set_date(filler: &Filler, clock: Clock, told: Option<u64>, settled_ms: Option<u64>) {
    filler.update(|view, _| {
        view.clock = clock;
        view.is_guess = told.is_none();
        view.settled_ms = settled_ms.unwrap_or(view.settled_ms);
    });
}

/// `None` without a leader. The node's own clock counts, as far as the leader's answer allows it. Also returns that
/// answer. Without one, the clock is only a guess.
async fn read_clock(filler: &Filler) -> Option<(Clock, Option<u64>)> {
    let asked = Instant::now();
    let told = match may_have_streams(filler) {
        true => Some(timeout(ROUND, filler.reader.store.caller().date()).await.ok()?.ok()?),
        false => None,
    };

    let now = Instant::now();
    let Some(told) = told else { return Some((Clock { now, unix_ms: wall_clock_ms() }, None)) };

    // A slow answer says little, so it changes the last reading only as far as it must.
    let last = filler.state().0.clock;
    let date = last.date(now);
    let unix_ms = date.clamp(told, told.saturating_add(now.duration_since(asked).as_millis() as u64 + 1));
    Some((Clock { now: last.now + Duration::from_millis(date - last.unix_ms), unix_ms }, Some(told)))
}
