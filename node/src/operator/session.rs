//! The operator's connection to one node, which answers for all of them.

use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use futures::{StreamExt, stream};
use sinew_access::report::{AccessError, NodeReport, NodeState};
use sinew_access::{
    Access, Certificate, Credential, Entry, Head, List, NodeAdmission, Realm, SignedList, Spread, Version,
};
use sinew_admission::AccessClient;
use sinew_client::PeerId;
use sinew_join::FoundMember;
use sinew_link::{Address, Dialer, Identity, LinkConfig};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::archive::Archive;
use super::key_file::{KeyFile, addresses};
use super::{clock, search};
use crate::cli::Common;
use crate::exit::{Code, code_of, failure, words};

/// The delay before the next server is dialled in parallel.
const HEAD_START: Duration = Duration::from_millis(300);

/// The same for the members that a search has found.
const NEXT_MEMBER: Duration = Duration::from_secs(1);

/// How many such members are tried.
const MAX_FOUND: u32 = 8;

/// How long the other nodes get to have their lists confirmed by the connected node, and the pause between checks.
const CONFIRMATION_TIME: Duration = Duration::from_secs(5);
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(100);

/// Added to the user's timeout for requests that transfer a list or wait for other nodes.
const REQUEST_TIME: Duration = Duration::from_secs(20);

/// How to reach a realm's nodes.
pub(crate) struct Connector {
    pub(crate) realm: Realm,
    pub(crate) servers: Vec<Address>,
    pub(crate) timeout: Duration,
    pub(crate) archive: Option<Archive>,
    /// Whether to skip servers that are not nodes according to the list. They could drop a change and report success.
    pub(crate) members_only: bool,
    /// Whether any member on this host or in the local network will do, besides `servers`.
    pub(crate) searches_nearby: bool,
    /// Whether the user has vouched for a list that [nobody else can](Session::is_doubtful).
    pub(crate) trusts_node: bool,
    /// Whether the last contact came from a search. The next search then does not wait for `servers`.
    has_searched: bool,
    /// Held while a node asks all others for their state, which opens a link to each.
    surveying: Mutex<()>,
    identity: Identity,
    dialer: Dialer,
}

/// A node that has the newest list known to either side.
struct Contact {
    server: Address,
    client: AccessClient,
    spread: Spread,
    nodes: Vec<NodeReport>,
    is_doubtful: bool,
}

/// Explains a [doubtful](Session::is_doubtful) list.
pub(crate) const DOUBT: &str = "nobody has confirmed the node's access list, so it may lack revocations, and this \
    machine has no lists to compare it with. Start a member whose list is confirmed, or put the directory REALM.lists \
    next to the realm key. If you are sure that the node's list is current, run: sinew realm confirm";

impl Connector {
    pub(crate) fn new(realm: Realm, identity: Identity, servers: Vec<Address>, timeout: Duration) -> Self {
        let dialer = Dialer::new(identity.clone(), LinkConfig { handshake_timeout: timeout, ..LinkConfig::default() });
        Self {
            realm,
            servers,
            timeout,
            archive: None,
            members_only: false,
            searches_nearby: false,
            trusts_node: false,
            has_searched: false,
            surveying: Mutex::default(),
            identity,
            dialer,
        }
    }

    /// Connects with the realm key, to `--server` or else to the nodes in its file or any member nearby.
    pub(crate) fn with_key(file: &KeyFile, common: &Common) -> Result<Self> {
        let servers = if common.server.is_empty() { addresses(file.client_hosts())? } else { common.named_servers() };
        let connector = Self::new(file.key.realm().clone(), file.identity()?, servers, common.timeout());
        Ok(Self {
            archive: Some(Archive::of(file)),
            members_only: true,
            searches_nearby: common.server.is_empty(),
            ..connector
        })
    }

    pub(crate) async fn connect(self) -> Result<Session> {
        let mut spread = Spread::new(self.dialer.peer_id(), self.realm.clone(), Version::default());
        let newest = |archive: &Archive| archive.heads().iter().find_map(|head| archive.load(head));
        if let Some(signed) = self.archive.as_ref().and_then(newest) {
            spread.offer(&signed.head().to_string(), &signed.list().to_string())?;
        }
        let mut session = Session { contact: self.first_contact(&spread).await?, connector: self };
        session.remember();
        Ok(session)
    }

    async fn first_contact(&self, spread: &Spread) -> Result<Contact> {
        let named = (0..).zip(&self.servers).map(|(position, server)| (HEAD_START * position, server.clone(), None));

        let delay = if self.servers.is_empty() || self.has_searched { Duration::ZERO } else { HEAD_START * 2 };
        let is_worthwhile =
            |it: &FoundMember| !self.servers.contains(&it.address) && search::may_be_member(it, spread.access());
        let found =
            search::members(&self.realm, &self.identity, &self.servers, self.searches_nearby, delay, self.timeout)
                .filter(|member| std::future::ready(is_worthwhile(member)))
                .zip(stream::iter(0..MAX_FOUND))
                .map(|(member, position)| (NEXT_MEMBER * position, member.address.clone(), Some(member)));

        let attempt = |(delay, server, found)| async move {
            sleep(delay).await;
            sinew_link::look_up(&server).await?;

            let contact = timeout(self.timeout + REQUEST_TIME, self.contact(&server, found, spread.clone())).await;
            contact.unwrap_or_else(|_| Err(anyhow!("{server} does not answer")))
        };
        let mut attempts = pin!(stream::iter(named).chain(found).map(attempt).buffer_unordered(usize::MAX));
        let (mut code, mut problems) = (Code::CannotConnect, String::new());
        while let Some(attempt) = attempts.next().await {
            let error = match attempt {
                Ok(contact) => return Ok(contact),
                Err(error) => error,
            };
            if code_of(&error) == Code::Denied {
                code = Code::Denied;
            }
            problems.push_str(&format!("\n  {}", words(&error)));
        }
        let next = match code {
            Code::Denied => "If the realm key was replaced, use the new one, or run: sinew realm recover",
            _ if matches!(self.servers[..], [Address::Unix(_)]) => {
                "Start the node. If it runs with its own --listen, add that socket to its listeners"
            }
            _ if self.servers.is_empty() => {
                "No member answers on this host or in the local network. Start one, or name one with --server quic://HOST"
            }
            _ => "Start a node with `sinew realm join INVITE && sinew up`, or name one with --server URL",
        };
        Err(failure(code, format!("cannot use any node of realm {}:{problems}\n{next}", self.realm.name())))
    }

    async fn contact(&self, server: &Address, found: Option<FoundMember>, mut spread: Spread) -> Result<Contact> {
        let (link, shown) = match found {
            Some(FoundMember { link, certificate, .. }) => (link, Some(certificate)),
            None => (self.dialer.dial(server).await?, None),
        };
        let key = link.peer();
        let is_trusted = |access: &Access| shown.as_ref().is_none_or(|shown| search::is_admitted(key, shown, access));

        let failed = |error: AccessError| {
            let code = if matches!(error, AccessError::Denied(_)) { Code::Denied } else { Code::CannotConnect };
            let next = if error == AccessError::NoList { "; run on the operator's machine: sinew realm" } else { "" };
            failure(code, format!("{server}: {error}{next}"))
        };
        let mut client = AccessClient::open(link, self.realm.name()).await.map_err(failed)?;
        let may_offer = is_trusted(spread.access());
        // A node takes it as a confirmation if the operator asks with the node's own list.
        let may_confirm = spread.access().signed().is_some() || self.archive.is_none() || self.trusts_node;
        Self::fetch(&mut client, &mut spread, may_offer).await.map_err(failed)?;

        // Members that were found take turns. Otherwise a slow survey would make each of them dial the whole realm.
        let _surveying =
            if shown.is_some() { Some(self.surveying.lock().await) } else { self.surveying.try_lock().ok() };
        let mut nodes = client.status().await.map_err(failed)?;
        let signed = spread.access().signed().with_context(|| format!("{server} has no access list"))?;
        let own = nodes.iter().find(|node| node.key == client.node());
        let own = own.filter(|node| !self.members_only || is_member(spread.access(), node));
        let own = own.filter(|_| is_trusted(spread.access()));
        let own = own.with_context(|| format!("{server} cannot prove that it is a node of {}", self.realm.name()))?;
        if may_confirm && own.head != Some(signed.head().to_string()) {
            client.offer(signed).await.map_err(failed)?;
            client.sync(&mut spread).await.map_err(failed)?;
            nodes = client.status().await.map_err(failed)?;
        }

        // A login that is granted now must work on every node.
        let begun = Instant::now();
        while nodes.iter().any(|node| node.confirmed == Some(false))
            && nodes.iter().any(|node| node.confirmed == Some(true))
            && begun.elapsed() < CONFIRMATION_TIME
        {
            sleep(CONFIRMATION_PAUSE).await;
            nodes = client.status().await.map_err(failed)?;
        }

        let is_unconfirmed = nodes.iter().any(|node| node.key == client.node() && node.confirmed == Some(false));
        let is_doubtful = is_unconfirmed && !may_confirm;
        if !is_doubtful && (is_unconfirmed || !may_confirm) {
            // The node may have got a newer list meanwhile.
            client.sync(&mut spread).await.map_err(failed)?;
        }
        Ok(Contact { server: server.clone(), client, spread, nodes, is_doubtful })
    }

    /// Fetches the node's list. A node that has none, or none signed with this realm key, first gets ours.
    async fn fetch(client: &mut AccessClient, spread: &mut Spread, may_offer: bool) -> Result<(), AccessError> {
        match (client.sync(spread).await, spread.access().signed()) {
            (Err(AccessError::NoList | AccessError::Denied(_)), Some(ours))
                if may_offer && may_read(ours.list(), client.node()) =>
            {
                client.offer(ours).await?;
                client.sync(spread).await
            }
            (fetched, _) => fetched,
        }
    }
}

/// Whether a server that has shown no certificate may get the list. Imported password hashes can be cracked offline.
fn may_read(list: &List, server: PeerId) -> bool {
    let is_imported = |credential| matches!(credential, Credential::Password(_));
    let has_password =
        |entry: &Entry| matches!(entry, Entry::Client(_, client) if client.credentials().any(is_imported));
    matches!(list.by_key(server), Some((_, Entry::Node(..)))) || !list.entries().any(|(_, entry)| has_password(entry))
}

/// Whether the list admits the node by its line or certificate, and not only because the list is open.
pub(crate) fn is_member(access: &Access, node: &NodeReport) -> bool {
    matches!(access.admit_node(node.key, node.certificate.as_ref(), true, clock::now()), Ok(NodeAdmission::Line(_)))
}

/// The newest list and the state of the nodes, as of the last request.
pub(crate) struct Session {
    pub(crate) connector: Connector,
    contact: Contact,
}

impl Session {
    pub(crate) fn access(&self) -> &Access {
        self.contact.spread.access()
    }

    pub(crate) fn signed(&self) -> &SignedList {
        self.access().signed().expect("a contact has a list")
    }

    /// Whether the list comes only from a node that cannot know if it is current. Such a session only reads: asking with
    /// that list, or keeping it for the next command, would confirm it.
    pub(crate) const fn is_doubtful(&self) -> bool {
        self.contact.is_doubtful
    }

    /// The address of the connected node.
    pub(crate) const fn server(&self) -> &Address {
        &self.contact.server
    }

    /// The connected node first.
    pub(crate) fn nodes(&self) -> &[NodeReport] {
        &self.contact.nodes
    }

    pub(crate) fn certificates(&self) -> Vec<Certificate> {
        self.nodes().iter().filter_map(|node| node.certificate.clone()).collect()
    }

    /// The signature of the node's current list.
    pub(crate) fn head_of(&self, node: &NodeReport) -> Option<Head> {
        Head::verify(&self.connector.realm, node.head.as_deref()?).ok()
    }

    /// The node closes an idle connection: [reconnect](Self::reconnect) after waiting for the user.
    pub(crate) const fn client(&mut self) -> &mut AccessClient {
        &mut self.contact.client
    }

    /// The state that the nodes would have with `signed`.
    pub(crate) fn with(&self, signed: &SignedList) -> Result<Spread> {
        let mut spread = self.contact.spread.clone();
        spread.offer(&signed.head().to_string(), &signed.list().to_string())?;
        Ok(spread)
    }

    /// Sends the list of `spread` to a node that it admits, which need not be the connected one.
    pub(crate) async fn send(&mut self, spread: &Spread) -> Result<()> {
        anyhow::ensure!(!self.is_doubtful(), DOUBT);
        self.contact = self.connector.first_contact(spread).await?;
        self.remember();
        Ok(())
    }

    pub(crate) async fn reconnect(&mut self) -> Result<()> {
        self.send(&self.contact.spread.clone()).await
    }

    /// Fetches the list and the state of the nodes again.
    pub(crate) async fn refresh(&mut self) -> Result<()> {
        anyhow::ensure!(!self.is_doubtful(), DOUBT);
        let Contact { client, spread, nodes, .. } = &mut self.contact;
        if client.sync(spread).await.is_ok()
            && let Ok(reports) = client.status().await
        {
            // A node that has confirmed this list still has it, even if it misses one survey.
            let head = spread.access().signed().map(|signed| signed.head().to_string());
            let or_earlier = |report: NodeReport| {
                let earlier = nodes.iter().find(|it| it.key == report.key && it.head == head);
                earlier.filter(|_| report.state == NodeState::Silent).cloned().unwrap_or(report)
            };
            *nodes = reports.into_iter().map(or_earlier).collect();
            return Ok(());
        }
        self.reconnect().await
    }

    /// Keeps a copy of the list, and tries the same server first next time.
    fn remember(&mut self) {
        self.connector.servers.sort_by_key(|server| *server != self.contact.server);
        self.connector.has_searched = !self.connector.servers.contains(&self.contact.server);
        // The key's directory is often read-only in CI, and the nodes have the list anyway.
        let archive = self.connector.archive.as_ref().filter(|_| !self.is_doubtful());
        if let Some(Err(error)) = archive.map(|archive| archive.store(self.signed())) {
            tracing::debug!(error = words(&error), "no local copy of the access list");
        }
    }
}
