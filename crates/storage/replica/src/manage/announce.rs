//! Keeps this node's notice, its health report and its memory of the store up to date, with or without a replica.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_observe::Health;
use tokio::time::sleep;

use crate::health::{StoreHealth, own_disk};
use crate::hold::Reason;
use crate::host;
use crate::machine::Application;
use crate::network::Tag;
use crate::news::News;
use crate::notice::{Counts, Notice};
use crate::outage::{Departures, Outage};
use crate::seen;
use crate::shared::Shared;

const INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two rounds, however fast the members change.
const PAUSE: Duration = Duration::from_millis(20);
/// Counting the full streams visits all streams, and finding the sites of the replicas visits all members.
const STREAMS_INTERVAL: Duration = Duration::from_secs(3);
/// How long a guest's log must be unbeaten among its inviters to become the realm's. Their tags arrive long before.
const PROBATION: Duration = Duration::from_secs(5);
/// Keeps a notice within the size of a tag.
const NAME_CHARS: usize = 32;

/// Never returns. It does not wait for the disk, which may hang.
pub(crate) async fn run(shared: Arc<Shared>, application: Arc<dyn Application>, health: Health) {
    let mut news = News::of(&shared);
    let mut probation_end = None;
    let mut counted_at = clock::now();
    let mut full_streams = 0;
    let mut was_reported = false;
    let mut departures = Departures::default();
    let mut hold = None;
    let mut majority_site = None;
    let mut has_news = true;
    loop {
        review_standing(&shared, &mut probation_end);
        shared.renew_claim();
        update_hold(&shared, &mut hold);

        if clock::since(counted_at) >= STREAMS_INTERVAL {
            counted_at = clock::now();
            full_streams = application.full_streams().try_into().unwrap_or(u16::MAX);
            has_news = true;
        }
        // A replica that is gone by the end of this round, as one that has found no files, needs another round.
        let had_replica = shared.has_replica();
        let mut state = StoreHealth::of(&shared);
        if let Some(state) = state.as_mut().filter(|_| shared.has_replica()) {
            state.counts.full = full_streams;
        }

        update_notice(&shared, state.as_ref().map(|state| state.counts));
        update_outage(&shared, state.as_ref(), &mut departures);
        was_reported |= state.is_some();
        if was_reported {
            if has_news {
                majority_site = crate::majority_site::find(&shared);
            }
            health.state_facts(|facts| facts.store = Some(state.map(|state| state.fact(majority_site.clone()))));
        }

        sleep(PAUSE).await;
        has_news = tokio::select! {
            () = news.next() => true,
            () = sleep(INTERVAL), if had_replica || shared.has_replica() => false,
        };
    }
}

/// A log belongs to the inviting side once its node could as well have created it there.
fn review_standing(shared: &Shared, probation_end: &mut Option<Instant>) {
    let Some(id) = shared.log_id().filter(|id| !shared.is_accepted(id.log)) else {
        *probation_end = None;
        return;
    };

    // An inviter may be gone for good. Then a long time among the other members has to do.
    let realm = shared.realm();
    let probation = if realm.may_create_store() { PROBATION } else { shared.config.heal_after.max(PROBATION) };
    let has_joined = realm.may_create_store() || realm.has_members();

    let now = clock::now();
    let is_unbeaten = has_joined && shared.verdict().beaten_by.is_none();
    *probation_end = is_unbeaten.then(|| probation_end.iter().copied().fold(now + probation, Instant::min));
    if realm.addresses().includes_own || probation_end.is_some_and(|end| end <= now) {
        shared.accept(id.log);
    }
}

fn update_hold(shared: &Shared, announced: &mut Option<Reason>) {
    let reason = Reason::of(shared);
    if std::mem::replace(announced, reason) != reason
        && let Some(network) = &shared.network
    {
        network.set_tag(Tag::Hold, reason.map(|reason| reason.tag().to_owned()));
    }
}

fn update_outage(shared: &Shared, health: Option<&StoreHealth>, departures: &mut Departures) {
    let listed: Vec<_> = shared.tags().replicas.into_iter().map(|(peer, _)| peer).collect();
    let have_drained = departures.follow(&listed);
    let is_only_copy = shared.has_replica() && shared.other_replicas().is_empty() && shared.view.borrow().voters <= 1;

    shared.outage.send_if_modified(|known| {
        let outage = health.filter(|health| !health.has_leader).map(|_| Outage {
            since: known.map_or_else(clock::now, |outage| outage.since),
            may_be_cut_off: !have_drained && !is_only_copy,
        });
        std::mem::replace(known, outage) != outage
    });
}

fn update_notice(shared: &Shared, counts: Option<Counts>) {
    let disk = shared.has_replica().then(|| own_disk(shared)).flatten();
    let counts = counts.filter(|_| shared.is_leading());

    let last_on = shared.verdict().last_on.map(|nodes| nodes.chars().take(NAME_CHARS).collect::<String>());
    let awaited = shared.seen.borrow().winner.filter(|_| last_on.is_some());
    shared.edit_notice(|notice| match notice {
        Some(own) if own.last_on.is_none() => Some(Notice { disk, counts, ..own }),
        _ => awaited.map(|claim| Notice { last_on, ..Notice::new(claim) }),
    });
}

/// Saves what this node knows of the realm's store whenever that changes.
pub(crate) fn keep_saved(shared: &Shared) -> impl Future<Output = ()> + use<> {
    let data_dir = shared.config.data_dir.clone().filter(|_| shared.network.is_some());
    let realm = shared.config.realm.clone();
    let mut changes = shared.seen.subscribe();
    if *changes.borrow() != seen::Seen::default() {
        changes.mark_changed();
    }

    async move {
        while let Some(data_dir) = data_dir.clone()
            && changes.changed().await.is_ok()
        {
            let realm = realm.clone();
            let seen = changes.borrow_and_update().clone();
            if let Ok(Err(error)) = host::blocking(move || seen::save(&data_dir, realm, seen)).await {
                tracing::warn!(%error, "cannot save the list of replicas in the data directory");
            }
        }
    }
}
