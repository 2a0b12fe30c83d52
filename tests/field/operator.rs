//! The operator of a secured realm, who has given each host an invite of its own.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use sinew_access::{
    Invite, InviteScope, JoinFile, List, Note, RealmKey, RecoveryCode, SecretKey, SignedList, Spread, Timestamp,
    Version,
};
use sinew_admission::AccessClient;
use sinew_link::{Address, Dialer, Identity, LinkConfig};
use tokio::time::sleep;

use crate::kernel::clock::now;
use crate::kernel::host_name;
use crate::network::HostId;
use crate::plan::Plan;
use crate::truth::truth;

pub(crate) const REALM: &str = "field";

/// The operator asks this often which nodes have a revocation, with a pause in between.
const SURVEYS: usize = 3;
const PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Operator {
    key: RealmKey,
    first: SignedList,
    invited_at: Version,
    newest: Mutex<Spread>,
}

impl Operator {
    pub(crate) fn new(plan: &Plan) -> Result<Self> {
        let key = RecoveryCode::from_seed(rand::random()).realm_key(REALM, 1, rand::random())?;

        let visitor = visitor_identity().peer_id();
        let visitor = format!("clients.visitor = {{ key = '{visitor}', serve = ['lobby.>'], call = ['lobby.>'] }}");
        let visitor = if has_visitors(plan) { visitor.as_str() } else { "" };

        let mut list: List = format!("version = 0\nrealm = '{REALM}'\n{visitor}\n").parse()?;
        for host in 0..plan.hosts.len() {
            let invite = secret_of(host).public();
            list = list.add_invite(&host_name(host).parse()?, invite, &InviteScope::Nodes, None)?;
            list = list.mark_device_invite(invite)?;
        }

        let mut first = key.sign_first(&list, &Note::new("operator", today(), "realm new"))?;
        let mut newest = Spread::new(key.realm().root(), key.realm().clone(), Version::default());
        newest.offer(&first.head().to_string(), &first.list().to_string())?;

        let mut invited_at = Version::default();
        if plan.store.is_some_and(|store| store.has_later_invites) {
            let access = newest.access();
            first = access.sign_next(&key, &access.draft()?, &Note::new("operator", today(), "invite"))?;
            newest.offer(&first.head().to_string(), &first.list().to_string())?;
            invited_at = first.head().version();
        }
        Ok(Self { key, first, invited_at, newest: Mutex::new(newest) })
    }

    /// The text of a host's join file. It has the first list, as a file that was written before any revocation.
    pub(crate) fn join_file(&self, host: HostId) -> Result<String> {
        let invite = Invite::new(secret_of(host), self.key.realm().clone(), self.invited_at, Vec::new())?;
        let list = Some((self.first.head().to_string(), self.first.list().to_string()));

        Ok(JoinFile { invite, list }.reveal())
    }

    /// Prepares a new data directory, so that its node trusts the first list.
    pub(crate) fn confirm(&self, data_dir: &Path) -> Result<()> {
        Ok(sinew_node::access::confirm_first_list(data_dir, &self.first)?)
    }

    /// Revokes a device through a node, and records which nodes confirm that.
    pub(crate) async fn revoke(self: Arc<Self>, device: HostId, node: Address) -> Result<()> {
        let link = Dialer::new(Identity::generate(), LinkConfig::default()).dial(&node).await?;
        let mut client = AccessClient::open(link, REALM).await?;

        let list = self.sign_revocation(device)?;
        truth().revoked.insert(device);
        client.offer(&list).await?;

        let head = list.head().to_string();
        for _ in 0..SURVEYS {
            let asked = now();
            for report in client.status().await?.iter().filter(|report| report.head.as_ref() == Some(&head)) {
                let mut truth = truth();
                let has_answered =
                    |run: &&mut crate::truth::Run| run.key == Some(report.key) && run.serving_since <= Some(asked);
                for run in truth.runs.iter_mut().filter(has_answered) {
                    run.knows_revoked.entry(device).or_insert_with(now);
                }
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    fn sign_revocation(&self, device: HostId) -> Result<SignedList> {
        let mut newest = self.newest.lock();
        let access = newest.access();

        let list = access.revoke(&access.draft()?, &host_name(device), &[], today())?;
        let signed = access.sign_next(&self.key, &list, &Note::new("operator", today(), "revoke"))?;
        newest.offer(&signed.head().to_string(), &signed.list().to_string())?;
        Ok(signed)
    }
}

/// Whether clients from outside the programs move between the realm's servers.
pub(crate) fn has_visitors(plan: &Plan) -> bool {
    // If the list has a login, a node without a data directory warns until a member has confirmed that list.
    let would_warn = plan.is_secured && plan.hosts.iter().any(|host| !host.has_data_dir);

    let servers = plan.hosts.iter().filter(|host| host.is_daemon).count();
    servers >= 2 && !plan.has_light_traffic && !(would_warn && plan.has_good_links())
}

/// The login that all visitors share.
pub(crate) fn visitor_identity() -> Identity {
    Identity::from_seed([2; 32])
}

fn secret_of(host: HostId) -> SecretKey {
    let mut seed = [1; 32];
    seed[..8].copy_from_slice(&(host as u64).to_le_bytes());
    SecretKey::from_seed(seed)
}

fn today() -> Timestamp {
    Timestamp::from_unix(sinew_observe::wall_clock_ms() / 1_000)
}
