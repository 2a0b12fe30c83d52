//! An idle node is nearly silent, and still tells a crash from a bad link.

use std::time::Duration;

use parking_lot::Mutex;

use super::{Rule, broken};
use crate::kernel::clock::now;
use crate::kernel::{self, host_name};
use crate::log::note;
use crate::network::HostId;
use crate::realm::Realm;
use crate::truth::truth;

const DAY: u64 = 86_400;

/// The nodes that have declared a member down since the last crash, each with its line of the log.
static VERDICTS: Mutex<Vec<(HostId, String)>> = Mutex::new(Vec::new());

pub(crate) fn record_verdict(judge: HostId, line: &str) {
    let truth = truth();
    if truth.plan.is_idle && truth.troubled.is_empty() {
        broken(Rule::Alive, || format!("all nodes run, but {} logged {line}", host_name(judge)));
    }
    VERDICTS.lock().push((judge, line.to_owned()));
}

/// Lets time pass, in which each of these hosts must stay within so many megabytes a day, sent plus received.
pub(crate) fn check_bytes(realm: &mut Realm, seconds: u64, hosts: impl IntoIterator<Item = HostId>, megabytes: u64) {
    let bytes = |host: HostId| {
        let (sent, received) = kernel::with(|kernel| kernel.network.ports[host].bytes());
        sent + received
    };

    let before: Vec<_> = hosts.into_iter().map(|host| (host, bytes(host))).collect();
    realm.wait(seconds);

    for (host, before) in before {
        let daily = (bytes(host) - before) * DAY / seconds;
        let usage = format!("{} uses {:.1} MB a day", host_name(host), daily as f64 / 1e6);

        note(format_args!("{usage}"));
        if daily > megabytes * 1_000_000 {
            broken(Rule::Quiet, || format!("{usage}, and may use {megabytes}"));
        }
    }
}

/// Cuts the power of some hosts. Within `limit`, all other nodes must declare them down, and no other member.
pub(crate) fn check_crash(realm: &mut Realm, hosts: &[HostId], limit: Duration) {
    let crashed = now();
    VERDICTS.lock().clear();
    hosts.iter().for_each(|host| realm.cut_power(*host));
    realm.run_for(limit);

    let truth = truth();
    let verdicts = VERDICTS.lock();
    let keys: Vec<_> = truth.hosts_by_key.iter().filter(|(_, host)| hosts.contains(host)).collect();

    for (_, judge) in truth.members() {
        for (key, host) in &keys {
            if !verdicts.iter().any(|(by, line)| *by == judge.host && line.contains(&key.short())) {
                let (judge, host) = (host_name(judge.host), host_name(**host));
                broken(Rule::CrashKnown, || format!("{judge} still lists {host}, which crashed at {crashed:.1?}"));
            }
        }
    }

    if let Some((judge, line)) =
        verdicts.iter().find(|(_, line)| !keys.iter().any(|(key, _)| line.contains(&key.short())))
    {
        broken(Rule::Alive, || format!("after the crash of others, {} logged {line}", host_name(*judge)));
    }
}
