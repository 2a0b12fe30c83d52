//! Do certificates leave memory behind? `cargo bench -p sinew-benches --bench certificates -- [COUNT]`
//!
//! A million clients with distinct certificates log in at a gateway, are refused one publish each, and leave. This
//! covers admission, the client table and the table of refusals, but no transport.

mod access_list;

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use sinew_access::{Invite, Login, Verb};
use sinew_core::Budget;
use sinew_observe::{Metrics, Registry};
use sinew_peers::{Gateway, GatewayConfig, NewClient, Services};
use sinew_pubsub::{PubSub, PubSubConfig};
use sinew_services::calls::{Calls, CallsConfig};
use sinew_services::find::{Discovery, DiscoveryConfig};
use sinew_wire::PeerId;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Logins before the first measurement. They fill the table of refusals.
const WARM_UP: u64 = 4_000;

/// Two bytes per certificate, in a run of a million.
const MAX_GROWTH_KIB: u64 = 2_048;

fn main() -> Result<()> {
    let count = std::env::args().find_map(|word| word.parse().ok()).unwrap_or(1_000_000);
    tokio::runtime::Runtime::new()?.block_on(async {
        let (gateway, (access, invite)) = (gateway(), access_list::access_list()?);
        gateway.config().access.shared().replace(access);
        let on_two_cores = async |first: u64, count: u64| -> Result<()> {
            let halves = [first..first + count / 2, first + count / 2..first + count];
            let [a, b] = halves.map(|numbers| tokio::spawn(log_in(gateway.clone(), invite.clone(), numbers)));
            a.await?.and(b.await?)
        };
        on_two_cores(0, WARM_UP).await?;
        let (before, start) = (resident_kib()?, Instant::now());
        on_two_cores(WARM_UP, count).await?;
        let after = resident_kib()?;
        println!(
            "{count} certificates issued and admitted in {:.1?}: {before} KiB before, {after} KiB after",
            start.elapsed()
        );
        if after <= before + MAX_GROWTH_KIB { Ok(()) } else { Err("certificates leave memory behind".into()) }
    })
}

async fn log_in(gateway: Gateway, invite: Invite, numbers: Range<u64>) -> Result<()> {
    let remote = ([192, 0, 2, 1], 1).into();
    for number in numbers {
        let key = PeerId::from_public_key(rand::random());
        let certificate = invite.certify(format!("dev-{number}").parse()?, key, None);
        let client =
            NewClient { protocol: "sinew", transport: "tls", remote, port: 0, encrypted: true, name: String::new() };
        let entry = gateway.login(client, Login::Key(key, Some(&certificate))).await?;
        assert!(entry.permit().check(Verb::Publish, "secret").is_err(), "the list is enforced");
    }
    Ok(())
}

fn gateway() -> Gateway {
    let (node, budget) = (PeerId::from_public_key([1; 32]), Arc::new(Budget::new(64 << 20)));
    let metrics = Metrics::new(&mut Registry::default());
    let pubsub = PubSub::start(PubSubConfig::default(), Arc::clone(&budget), metrics.clone());
    let (discovery, _changes) = Discovery::start(DiscoveryConfig::default(), node, None, None, metrics.clone());
    let calls = Calls::start(CallsConfig::default(), node, discovery.clone(), budget, metrics.clone());
    Gateway::new(GatewayConfig::new(node), Services { pubsub, discovery, calls, streams: None, mesh: None }, metrics)
}

fn resident_kib() -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    Ok(status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1).ok_or("no VmRSS")?.parse()?)
}
