//! Another user of the host takes the name of the local socket, or runs the node.

use std::net::Ipv4Addr;
use std::os::unix::fs::{PermissionsExt, chown};

use anyhow::{Context, Result, ensure};
use sinew_system_tests::Network;
use sinew_tests::{Launch, Running, Site, User, binary};

const OTHER_USER: u32 = 4242;
const PORT: &str = "127.0.0.1:4400";

/// The first message of the handshake: a magic word, a nonce and a public key.
const CHALLENGE_BYTES: usize = 72;

/// Takes the name as the user in its argument, answers nothing, and prints how many bytes each client has sent.
const LISTENER: &str = r#"
import os, socket, sys
os.setuid(int(sys.argv[1]))
listener = socket.socket(socket.AF_UNIX)
listener.bind("\0sinew-127.0.0.1:4400")
listener.listen()
print("listening", flush=True)
while True:
    with listener.accept()[0] as client:
        print(len(client.makefile("rb").read()), flush=True)
"#;

/// The loopback address of a new host, and its root.
fn host(network: &mut Network) -> Result<(Site, User)> {
    let site = Site { address: Ipv4Addr::LOCALHOST, ..network.host()? };
    let root = User::at(&site.place)?;
    Ok((site, root))
}

async fn take_name(root: &User) -> Result<Running> {
    std::fs::write(root.path("listener.py"), LISTENER)?;
    let mut listener = root.start(&format!("python3 listener.py {OTHER_USER}"))?;
    ensure!(listener.line().await?.as_deref() == Some("listening"));
    Ok(listener)
}

async fn bytes_of_next_client(listener: &mut Running) -> Result<usize> {
    Ok(listener.line().await?.context("a client")?.parse()?)
}

/// Creates a realm, and returns the launch of its node.
async fn secured(site: &Site, root: &User) -> Result<Launch> {
    root.ok("sinew realm new plant --dir secrets --at 127.0.0.1").await?;
    site.launch(&[], &["--set", &format!("join_file={}", root.path("secrets/join").display())])
}

/// Grants a password, and returns the flags that log in with it. `sinew` is the start of the operator's commands.
async fn login(operator: &User, sinew: &str) -> Result<String> {
    let granted = operator.json(&format!("{sinew} grant web --everything --secret --yes")).await?;
    let pin = operator.ok(&format!("{sinew} realm pin")).await?;
    Ok(format!("--pin {} --login web:{}", pin.trim(), granted["secret"].as_str().context("a secret")?))
}

/// Leaves the TCP port, and so the name, to another node.
fn only_quic(mut launch: Launch) -> Launch {
    launch.listen.retain(|url| url.starts_with("quic://"));
    launch
}

/// A user other than root, whose node has the TCP port.
struct Neighbour {
    user: User,
    /// The start of the user's commands.
    sinew: String,
}

impl Neighbour {
    fn at(site: &Site) -> Result<Self> {
        let user = User::at(&site.place)?;
        // The build directory may be closed to other users.
        std::fs::copy(binary(), user.path("sinew"))?;
        std::fs::set_permissions(user.path(""), PermissionsExt::from_mode(0o755))?;
        chown(user.path(""), Some(OTHER_USER), Some(OTHER_USER))?;
        Ok(Self { user, sinew: format!("setpriv --reuid {OTHER_USER} --regid {OTHER_USER} --clear-groups ./sinew") })
    }

    async fn up(&self, flags: &str) -> Result<Running> {
        let line = format!("{} up -q --listen tls://{PORT} --admin 127.0.0.1:4601 --mesh off{flags}", self.sinew);
        let mut node = self.user.start(&line)?;
        node.line().await?.context("the ready line")?;
        Ok(node)
    }

    /// The transports of the node's subscribers.
    async fn transports(&self) -> Result<Vec<String>> {
        let rows = self.user.run(&format!("{} clients --json --admin 127.0.0.1:4601", self.sinew)).await?.ok()?;
        let subscribers = rows.iter().filter(|row| row["subscriptions"] == 1);
        Ok(subscribers.filter_map(|row| Some(row["transport"].as_str()?.to_owned())).collect())
    }
}

async fn subscribe(user: &User, line: &str) -> Result<Running> {
    let mut subscriber = user.start(line)?;
    subscriber.ready().await?;
    Ok(subscriber)
}

#[tokio::test]
async fn another_user_with_the_name_gets_no_byte_beside_a_node_without_a_realm() -> Result<()> {
    let mut network = Network::new()?;
    let (site, root) = host(&mut network)?;
    let mut listener = take_name(&root).await?;
    let _node = site.launch(&[], &[])?.start().await?;

    let mut subscriber = subscribe(&root, "sinew sub a --settle").await?;
    root.ok("sinew pub a private").await?;
    ensure!(subscriber.line().await?.as_deref() == Some("private"));

    for client in ["the subscriber", "the publisher"] {
        assert_eq!(bytes_of_next_client(&mut listener).await?, 0, "{client}");
    }
    Ok(())
}

#[tokio::test]
async fn another_user_with_the_name_gets_only_a_challenge_from_a_client_with_a_password() -> Result<()> {
    let mut network = Network::new()?;
    let (site, root) = host(&mut network)?;
    let mut listener = take_name(&root).await?;
    let _node = secured(&site, &root).await?.start().await?;

    let login = login(&root, "sinew").await?;
    root.ok(&format!("sinew pub a private --level acked {login}")).await?;
    assert_eq!(bytes_of_next_client(&mut listener).await?, CHALLENGE_BYTES);
    Ok(())
}

#[tokio::test]
async fn another_user_s_node_with_the_name_gets_no_message() -> Result<()> {
    let mut network = Network::new()?;
    let (site, root) = host(&mut network)?;
    let _node = only_quic(site.launch(&[], &[])?).start().await?;
    let neighbour = Neighbour::at(&site)?;
    let _theirs = neighbour.up("").await?;

    let mut here = subscribe(&root, &format!("sinew sub a --settle --server quic://{PORT}")).await?;
    let mut there = subscribe(&root, &format!("sinew sub a --settle --server tls://{PORT}")).await?;
    root.ok(&format!("sinew pub a private --server {PORT}")).await?;
    root.ok(&format!("sinew pub a public --server tls://{PORT}")).await?;

    assert_eq!(there.line().await?.as_deref(), Some("public"));
    assert_eq!(here.line().await?.as_deref(), Some("private"));
    Ok(())
}

#[tokio::test]
async fn another_user_s_node_gets_only_the_passwords_of_the_realm_that_it_proves() -> Result<()> {
    let mut network = Network::new()?;
    let (site, root) = host(&mut network)?;
    let _node = only_quic(secured(&site, &root).await?).start().await?;
    let ours = login(&root, "sinew").await?;

    // The neighbour's realm has the same name.
    let neighbour = Neighbour::at(&site)?;
    neighbour.user.ok(&format!("{} realm new plant --dir secrets --at 127.0.0.1", neighbour.sinew)).await?;
    let _theirs = neighbour.up(" --set join_file=secrets/join").await?;
    let operator = format!("SINEW_SERVER=tls://{PORT} {}", neighbour.sinew);
    let theirs = login(&neighbour.user, &operator).await?;

    // A node notes each password that it does not know.
    root.ok(&format!("sinew pub a private --level acked --server {PORT} {ours}")).await?;
    assert_eq!(neighbour.user.ok(&format!("{operator} acl denied --json")).await?, "");

    let _subscriber = subscribe(&root, &format!("sinew sub a --settle {theirs}")).await?;
    assert_eq!(neighbour.transports().await?, ["local"]);
    Ok(())
}

#[tokio::test]
async fn without_a_proof_a_client_trusts_only_its_own_user_and_root() -> Result<()> {
    let mut network = Network::new()?;
    let (site, root) = host(&mut network)?;
    let neighbour = Neighbour::at(&site)?;
    let subscribe_as_neighbour = format!("{} sub a --settle", neighbour.sinew);

    let node = site.launch(&[], &[])?.start().await?;
    let subscriber = subscribe(&neighbour.user, &subscribe_as_neighbour).await?;
    let clients = node.api("/api/v1/clients").await?;
    ensure!(clients[0]["transport"] == "local", "{clients}");
    drop(subscriber);
    node.kill().await?;

    let _theirs = neighbour.up("").await?;
    let _own = subscribe(&neighbour.user, &subscribe_as_neighbour).await?;
    let _other = subscribe(&root, "sinew sub a --settle").await?;
    assert_eq!(neighbour.transports().await?, ["local", "tls"]);
    Ok(())
}
