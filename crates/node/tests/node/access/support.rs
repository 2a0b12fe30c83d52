//! An operator, and clients that speak the wire protocol directly.

use std::path::Path;
use std::time::Duration;

use sinew_access::*;
use sinew_admission::AccessClient;
use sinew_connection::{End, Greeting};
use sinew_link::{Dialer, Identity, Link, LinkConfig};
use sinew_node::{Node, Settings};
use sinew_wire::{Control, Features, Hello, Role, encode_control};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::common::{SOON, start};

/// Indexes of a node's listeners.
pub(crate) const NETWORK: usize = 0;
pub(crate) const SOCKET: usize = 1;

pub(crate) fn after(seconds: u64) -> Timestamp {
    Timestamp::from_unix(sinew_observe::wall_clock_ms() / 1_000 + seconds)
}

pub(crate) fn config(dir: &Path) -> Settings {
    let listen =
        ["tls://127.0.0.1:0".to_owned(), format!("unix://{}/s", dir.display())].map(|url| url.parse().unwrap());
    let admin = Some("127.0.0.1:0".parse().unwrap());
    let mut config =
        Settings { listen: Some(listen.to_vec()), data_dir: Some(dir.to_owned()), admin, ..Settings::default() };
    config.mesh.listen = Some(vec!["/ip4/127.0.0.1/tcp/0".to_owned()]);
    config
}

pub(crate) async fn eventually(what: &str, condition: impl AsyncFn() -> bool) {
    let waiting = async {
        while !condition().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(SOON, waiting).await.unwrap_or_else(|_| panic!("timed out: {what}"));
}

async fn dial(node: &Node, listener: usize, identity: &Identity) -> Link {
    Dialer::new(identity.clone(), LinkConfig::default()).dial(&node.client_addresses()[listener]).await.unwrap()
}

pub(crate) async fn channel(node: &Node, listener: usize) -> AccessClient {
    AccessClient::open(dial(node, listener, &Identity::generate()).await, "plant").await.unwrap()
}

/// Connects a client, or returns the text of the refusal.
pub(crate) async fn connect(
    node: &Node,
    listener: usize,
    identity: &Identity,
    certificate: Option<&Certificate>,
) -> Result<Greeting, String> {
    let mut link = Greeting::new(dial(node, listener, identity).await, SOON);
    let features = certificate.map_or(Features(0), |_| Features::CERTIFICATE);
    let hello =
        Hello { version: 1, role: Role::Client, realm: "plant".into(), instance: 1, name: String::new(), features };
    let mut next = Control::Hello(hello);
    loop {
        link.send(|out| encode_control(&next, out)).await.unwrap();
        match link.read_control().await.map_err(|end| end.to_string())? {
            Some(Control::NodeProof { .. }) => next = Control::Certificate(certificate.map(ToString::to_string)),
            Some(Control::Welcome(_)) => return Ok(link),
            other => panic!("{other:?}"),
        }
    }
}

/// Waits for the node's goodbye, and checks its text.
pub(crate) async fn expect_goodbye(mut link: Greeting, text: &str) {
    loop {
        match link.read_control().await {
            Ok(Some(Control::Ping { nonce })) => {
                _ = link.send(|out| encode_control(&Control::Pong { nonce }, out)).await
            }
            Err(End::Goodbye(reason)) if reason.to_string().contains(text) => return,
            other => panic!("expected {text:?}: {other:?}"),
        }
    }
}

/// Signs the lists of the realm `plant`. Invite 3 is for nodes, invite 4 for clients.
#[derive(Clone)]
pub(crate) struct Operator {
    key: RealmKey,
    pub(crate) spread: Spread,
}

impl Operator {
    pub(crate) fn new(lines: &str) -> Self {
        let key = RecoveryCode::from_seed([1; 32]).realm_key("plant", 1, [2; 32]).unwrap();
        let [nodes, clients] = [3, 4].map(|n| SecretKey::from_seed([n; 32]).public());
        let list = format!(
            "version = 0\nrealm = 'plant'\nroles.r = {{ publish = ['a'] }}\ninvites.web = {{ key = '{nodes}', nodes = true }}\n\
             invites.dev = {{ key = '{clients}', role = 'r' }}\n{lines}"
        );
        let first = key.sign_first(&list.parse().unwrap(), &Note::new("anna", after(0), "new")).unwrap();
        let mut spread = Spread::new(nodes, key.realm().clone(), Version::default());
        spread.offer(&first.head().to_string(), &first.list().to_string()).unwrap();
        Self { key, spread }
    }

    pub(crate) fn signed(&self) -> &SignedList {
        self.spread.access().signed().unwrap()
    }

    pub(crate) fn invite(&self, number: u8, seed: Option<&Node>) -> Invite {
        let addresses = seed.iter().map(|node| node.client_addresses()[NETWORK].to_string()).collect();
        Invite::new(SecretKey::from_seed([number; 32]), self.key.realm().clone(), Version::default(), addresses)
            .unwrap()
    }

    /// Starts a node. It gets the list from `seed`, or else from its join file.
    pub(crate) async fn node(&self, seed: Option<&Node>) -> (Node, TempDir) {
        let list = seed.is_none().then(|| (self.signed().head().to_string(), self.signed().list().to_string()));
        let dir = TempDir::new().unwrap();
        if seed.is_none() {
            sinew_node::access::confirm_first_list(dir.path(), self.signed()).unwrap();
        }
        sinew_node::access::join(dir.path(), &JoinFile { invite: self.invite(3, seed), list }).unwrap();
        (start(config(dir.path())).await, dir)
    }

    /// Connects a new client with a certificate.
    pub(crate) async fn device(&self, node: &Node, name: &str, until: Option<Timestamp>) -> Result<Greeting, String> {
        let identity = Identity::generate();
        let certificate = self.invite(4, None).certify(name.parse().unwrap(), identity.peer_id(), until);
        connect(node, NETWORK, &identity, Some(&certificate)).await
    }

    /// Signs a change and offers it. Returns whether it has become the node's list.
    pub(crate) async fn change(&mut self, node: &Node, edit: impl FnOnce(List) -> Result<List, Error>) -> bool {
        let (access, note) = (self.spread.access(), Note::new("anna", after(0), "edit"));
        let next = access.sign_next(&self.key, &edit(access.draft().unwrap()).unwrap(), &note).unwrap();
        self.spread.offer(&next.head().to_string(), &next.list().to_string()).unwrap();
        channel(node, SOCKET).await.offer(&next).await.unwrap()
    }
}
