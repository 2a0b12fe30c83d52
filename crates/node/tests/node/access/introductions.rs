//! Nodes that meet only on the overlay. `python/tests/test_secured.py` has the meetings by multicast DNS and on one host.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use sinew_access::introduction::realm_proof;
use sinew_access::{Certificate, InviteScope, JoinFile, Realm, SecretKey, Spread, Version};
use sinew_link::Identity;
use sinew_node::{Node, Secret};
use sinew_overlay::{Introduction, Overlay, OverlayConfig, PeerFilter, Purpose, Reserve};
use sinew_wire::PeerId;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::has_peers;
use super::support::*;
use crate::common::SOON;

const QUIC: &str = "/ip4/127.0.0.1/udp/0/quic-v1";
const TCP: &str = "/ip4/127.0.0.1/tcp/0";

/// A join file that names no host.
fn join_file(operator: &Operator, invite: u8) -> JoinFile {
    let signed = operator.signed();
    JoinFile {
        invite: operator.invite(invite, None),
        list: Some((signed.head().to_string(), signed.list().to_string())),
    }
}

async fn node(file: JoinFile, listen: &[&str], bootstrap: Vec<String>) -> (Node, TempDir) {
    let dir = TempDir::new().unwrap();
    let mut settings = config(dir.path());
    settings.invite = Some(Secret::new(file.reveal()));
    settings.mesh.listen = Some(listen.iter().map(ToString::to_string).collect());
    settings.mesh.bootstrap = bootstrap;
    settings.mesh.relay_server = true;
    settings.mesh.mdns = false;
    (Node::start_with(settings).await.unwrap(), dir)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_with_the_newer_list_admits_the_other_whoever_dials() {
    for listen in [QUIC, TCP] {
        let mut operator = Operator::new(&format!("# {:4000}\n", 0).repeat(80));
        let (behind, _a) = node(join_file(&operator, 3), &[listen], Vec::new()).await;
        let bare = JoinFile { list: None, ..join_file(&operator, 3) };
        let (bare, _b) = node(bare, &[listen], behind.mesh_addresses()).await;
        has_peers(&bare, 1).await;

        // The running members have never heard of this invite.
        let (elsewhere, _c) = operator.node(None).await;
        let key = operator.invite(5, None).key();
        operator.change(&elsewhere, |list| list.add_invite(&"new".parse()?, key, &InviteScope::Nodes, None)).await;

        let (ahead, _d) = node(join_file(&operator, 5), &[listen], behind.mesh_addresses()).await;
        has_peers(&ahead, 2).await;
    }
}

/// A node that takes no refusal for an answer: it admits everybody, and goes on to use the connection.
#[derive(Debug, Clone)]
struct Intruder {
    realm: Realm,
    certificate: Certificate,
    /// All that the member has said in each introduction.
    heard: Arc<Mutex<Vec<String>>>,
    member: PeerId,
}

impl Intruder {
    async fn talk(self, mut with: Introduction) {
        let own = self.certificate.key;
        let sync = Spread::new(own, self.realm.clone(), Version::default()).request();
        let messages = [
            json!(realm_proof(&self.realm, own, with.peer)),
            json!({ "Node": { "certificate": self.certificate, "sync": sync } }),
            json!("NoList"),
            json!({ "Admitted": { "sync": "update \0\0", "confirmed": true } }),
        ];

        let mut heard = String::new();
        for message in messages.iter().map(Value::to_string) {
            let step = async {
                with.stream.write_u32(message.len() as u32).await?;
                with.stream.write_all(message.as_bytes()).await?;
                with.stream.flush().await?;

                let length = with.stream.read_u32().await?;
                (&mut with.stream).take(length.into()).read_to_string(&mut heard).await
            };
            if step.await.is_err() {
                break;
            }
        }
        self.heard.lock().push(heard);
    }
}

impl PeerFilter for Intruder {
    fn admits(&self, _: PeerId) -> bool {
        true
    }

    fn introduces(&self) -> bool {
        true
    }

    fn introduce(&self, with: Introduction) {
        if with.peer == self.member {
            tokio::spawn(self.clone().talk(with));
        }
    }
}

fn overlay_config() -> OverlayConfig {
    OverlayConfig { realm: "plant".into(), ..OverlayConfig::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_valid_invite_gets_the_list_records_the_dht_or_a_relay() {
    let relay_key = Identity::generate();
    let [expired, revoked] = [5, 6].map(|n| SecretKey::from_seed([n; 32]).public());
    let operator = Operator::new(&format!(
        "invites.old = {{ key = '{expired}', nodes = true, until = 2020-01-01T00:00:00Z }}\nrevoked.{revoked} = {{}}\n\
         nodes.relay = {{ key = '{}' }}",
        relay_key.peer_id()
    ));

    // This relay admits everybody, as one with an outdated list might.
    let lenient = OverlayConfig { listen: vec![TCP.into()], relay_server: true, ..overlay_config() };
    let relay = Overlay::start(&relay_key, lenient).await.unwrap().overlay;
    let circuit = format!("{}/p2p-circuit", relay.listen_addresses()[0]);
    let (direct, _a) = node(join_file(&operator, 3), &[QUIC, TCP], Vec::new()).await;
    let (relayed, _b) = node(join_file(&operator, 3), &[&circuit], Vec::new()).await;
    eventually("a reservation", async || relay.status().reservations == 1).await;

    let realm = operator.signed().head().realm();
    let other: Realm = format!("plant {expired}").parse().unwrap();
    let cases = [
        (&other, 7, ""),
        (realm, 7, "is not in the list"),
        (realm, 4, "is not for a node"),
        (realm, 5, "the invite was valid until"),
        (realm, 6, r#"{"Revoked":"proof"#),
        (realm, 3, "invites.web"),
    ];

    let paths = direct.mesh_addresses().into_iter().map(|at| (direct.peer_id(), at));
    for (member, at) in paths.chain([(relayed.peer_id(), format!("{circuit}/p2p/{}", relayed.peer_id()))]) {
        for (claimed, invite, expected) in cases {
            let identity = Identity::generate();
            let certificate = operator.invite(invite, None).certify("x".parse().unwrap(), identity.peer_id(), None);
            let intruder = Intruder { realm: claimed.clone(), certificate, heard: Arc::default(), member };
            let filter = Some(Arc::new(intruder.clone()) as _);
            let config = OverlayConfig { filter, reserve: Reserve::Always, ..overlay_config() };
            let overlay = Overlay::start(&identity, config).await.unwrap().overlay;

            overlay.add_addresses(member, std::slice::from_ref(&at));
            let records = overlay.request(member, Purpose::Membership, "?".into(), SOON).await;
            eventually("an introduction", async || !intruder.heard.lock().is_empty()).await;
            let heard = intruder.heard.lock()[0].clone();
            assert!(heard.contains(expected), "{at}: {heard}");
            assert!(claimed == realm || heard.len() <= 66, "a stranger hears at most a hash: {heard}");

            let is_connected = || overlay.peers().iter().any(|peer| peer.peer == member);
            let is_direct = member == direct.peer_id();
            if invite == 3 {
                eventually("a connection", async || is_connected()).await;
                eventually("a reservation", async || !is_direct || !overlay.status().relays.is_empty()).await;
                assert!(!is_direct || overlay.providers(&[0; 32], SOON).await.is_ok());
            } else {
                assert!(!heard.contains("invites.web") && !is_connected(), "{at}: {heard}");
                assert!(matches!(records, Err(sinew_overlay::RequestError::Unreachable)), "{at}: {records:?}");
                assert!(!is_direct || overlay.providers(&[0; 32], SOON).await.is_err());
                assert!(!is_direct || overlay.status().relays.is_empty());
            }
            overlay.shutdown().await;
        }
    }
}
