//! Decides which nodes a command connects to, in which realm, and with which identity.

use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Result, bail};
use sinew_access::{InviteFile, Realm};
use sinew_client::defaults::{is_one_port, this_host};
use sinew_client::{Address, Builder, Client, Identity};

use super::local;
use crate::cli::Common;
use crate::exit::usage;
use crate::operator::files;
use crate::operator::key_file::KeyFile;

/// How long a slow subscriber may block the last published message.
const MAX_BLOCKED: Duration = Duration::from_secs(5);

/// Looked up once, because a benchmark opens thousands of connections.
static LOCAL_NODE: LazyLock<Option<(Realm, Address)>> = LazyLock::new(local::joined_node);

pub(super) struct Target {
    /// Empty if the SDK chooses: among the servers of the identity and the node on this host.
    servers: Vec<Address>,
    realm: Option<String>,
    identity: Option<Identity>,
}

impl Target {
    /// Flags and contexts come first, then the identity file, then the node on this host.
    pub(super) fn of(common: &Common) -> Result<Self> {
        let identity = common.identity.as_deref().map(load_identity).transpose()?;
        let (mut servers, mut realm) = (common.named_servers(), common.realm.clone());
        if common.named_servers().is_empty()
            && identity.as_ref().and_then(Identity::profile).is_none()
            && let Some((joined, socket)) = &*LOCAL_NODE
        {
            realm.get_or_insert_with(|| joined.name().to_owned());
            // The socket allows everything, which would hide that a given identity is not admitted.
            if identity.is_none() {
                // Falling back to loopback during a restart of the node would change the client's permissions.
                if !matches!(socket, Address::Unix(path) if path.exists()) {
                    servers = this_host();
                }
                servers.insert(0, socket.clone());
            }
        }
        Ok(Self { servers, realm, identity })
    }

    /// One node, without an identity.
    pub(super) fn at(server: Address, realm: Option<String>) -> Self {
        Self { servers: vec![server], realm, identity: None }
    }

    /// Whether all connections lead to the same node.
    pub(super) fn is_one_node(&self) -> bool {
        let profile = self.identity.as_ref().and_then(Identity::profile);
        self.servers.len() == 1
            || is_one_port(&self.servers)
            || (self.servers.is_empty() && profile.is_none_or(|it| it.servers.is_empty()))
    }

    /// Whether there is an identity file with the addresses of nodes.
    pub(super) fn is_named_by_identity(common: &Common) -> bool {
        let identity = common.identity.as_deref().and_then(|path| load_identity(path).ok());
        identity.as_ref().and_then(Identity::profile).is_some_and(|profile| !profile.servers.is_empty())
    }

    /// `name` appears in the node's list of clients.
    pub(super) fn builder(self, common: &Common, name: &str) -> Builder {
        let builder = Client::builder()
            .ignore_environment()
            .discover_servers(!common.no_discovery)
            .name(format!("{name}[{}]", std::process::id()))
            .connect_timeout(common.timeout())
            .default_stream_timeout(common.timeout())
            .close_timeout(common.timeout() + MAX_BLOCKED);
        let builder = common.explicit_timeout().into_iter().fold(builder, Builder::stream_timeout);
        let builder = with_login(builder, common);
        let builder = self.servers.iter().map(ToString::to_string).fold(builder, Builder::server);
        self.realm.into_iter().fold(self.identity.into_iter().fold(builder, Builder::identity), Builder::realm)
    }
}

fn with_login(builder: Builder, common: &Common) -> Builder {
    let builder = common.pin.iter().fold(builder, Builder::pin);
    let Some(login) = &common.secret_login else { return common.token_file.iter().fold(builder, Builder::token_file) };
    match login.as_str().split_once(':') {
        Some((user, password)) => builder.password(user, password),
        None => builder.token(login.as_str()),
    }
}

fn load_identity(path: &Path) -> Result<Identity> {
    match Identity::load(path) {
        Err(_) if KeyFile::is_at(path) => KeyFile::load(path)?.identity(),
        Err(_) if path.is_file() && files::read(path).is_ok_and(|text| text.parse::<InviteFile>().is_ok()) => Err(
            usage(format!("{0} is an invite; make an identity with it: sinew grant NAME --invite {0}", path.display())),
        ),
        Err(error) if !path.exists() => {
            bail!("{error}; make one with `sinew key new --identity FILE` or `sinew grant`")
        }
        loaded => Ok(loaded?),
    }
}
