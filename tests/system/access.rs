//! Setting up a realm on hosts with networks of their own, with the default settings and the usual mistakes.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use sinew_system_tests::Network;
use sinew_tests::{Launch, Running, Site, User, binary};

const KEY_FILE: &str = ".config/sinew/realms/plant.key";
const NOBODY: u32 = 65534;

/// A machine and the person at its terminal.
fn machine(network: &mut Network) -> Result<(Site, User)> {
    let site = network.host()?;
    let user = User::at(&site.place)?;
    Ok((site, user))
}

/// Starts `realm new`, and returns it with its invite.
async fn create(laptop: &User, hosts: &[&Site], flags: &str) -> Result<(Running, String)> {
    let hosts = hosts.iter().map(|host| host.address.to_string()).collect::<Vec<_>>().join(",");
    let mut creating = laptop.start(&format!("sinew realm new plant --json --at {hosts}{flags}"))?;
    let invite = creating.json().await?["invite"].as_str().context("an invite")?.to_owned();
    Ok((creating, invite))
}

async fn up(host: &User, prefix: &str) -> Result<Running> {
    let mut node = host.start(&format!("{prefix}sinew up -q"))?;
    node.line().await?.context("the ready line")?;
    Ok(node)
}

async fn join_and_up(host: &User, invite: &str) -> Result<Running> {
    host.expect(&format!("sinew realm join {invite}"), 0, "sinew up").await?;
    up(host, "").await
}

/// Variables that shift a process's wall clock. The `faketime` wrapper itself would outlive a kill of its parent.
async fn clock(user: &User, offset: &str) -> Result<String> {
    let library = user.ok("faketime -m -f +0 printenv LD_PRELOAD").await?;
    Ok(format!("LD_PRELOAD={} FAKETIME={offset} FAKETIME_DONT_FAKE_MONOTONIC=1 ", library.trim()))
}

#[tokio::test]
async fn four_lines_secure_three_hosts_in_any_order() -> Result<()> {
    for order in [[0, 1, 2], [2, 0, 1]] {
        let mut network = Network::new()?;
        let (_, laptop) = machine(&mut network)?;
        let (sites, hosts): (Vec<_>, Vec<_>) = (0..3).map(|_| machine(&mut network)).collect::<Result<_>>()?;
        let start = Instant::now();
        let (mut creating, invite) = create(&laptop, &sites.iter().collect::<Vec<_>>(), "").await?;
        let mut nodes = Vec::new();
        for host in order {
            nodes.push(join_and_up(&hosts[host], &invite).await?);
        }
        ensure!(creating.json().await?["nodes"] == 3 && creating.end().await? == Some(0));
        println!("three hosts joined in {:.1?}", start.elapsed());
        ensure!(start.elapsed() < Duration::from_secs(60));

        let mut listening = hosts[2].start("sinew sub a --settle")?;
        listening.ready().await?;
        laptop
            .expect(
                &format!("sinew pub a stranger --realm plant --server quic://{}", sites[0].address),
                6,
                "sinew grant",
            )
            .await?;
        laptop.ok("sinew grant app --publish a").await?;
        laptop.ok("sinew pub a granted --identity app.id").await?;
        ensure!(listening.line().await?.as_deref() == Some("granted"));
    }
    Ok(())
}

#[tokio::test]
async fn steps_in_the_wrong_order_name_the_next_command() -> Result<()> {
    let mut network = Network::new()?;
    let ((_, laptop), (site, host)) = (machine(&mut network)?, machine(&mut network)?);
    laptop.expect("sinew grant app --publish a", 2, "sinew realm new").await?;
    host.expect("sinew up --listen quic://0.0.0.0:4400", 2, "sinew realm").await?;
    let (mut creating, invite) = create(&laptop, &[&site], " --timeout 1s").await?;
    ensure!(creating.end().await? == Some(3));
    laptop.expect("sinew realm new plant --at host", 2, "sinew invite").await?;
    laptop.expect("sinew grant app --publish a", 5, "sinew realm join INVITE && sinew up").await?;
    host.expect(&format!("sinew realm join {}", &invite[..80]), 2, "sinew invite").await?;

    let mut too_early = up(&host, "").await?;
    host.expect(&format!("sinew realm join {} {}", &invite[..80], &invite[80..]), 0, "restart it: sinew up").await?;
    too_early.child.kill().await?;
    let _node = up(&host, "").await?;
    host.expect("sinew healthcheck", 1, "sinew realm").await?;
    host.expect("sinew realm", 5, "operator's machine: sinew realm").await?;
    laptop.expect("sinew realm", 0, "current").await?;
    host.expect("sinew realm", 0, "current").await?;
    host.expect("sinew grant app --publish a", 2, "--realm-key").await.map(drop)
}

#[tokio::test]
async fn joining_as_the_wrong_user_names_the_sudo_line() -> Result<()> {
    let mut network = Network::new()?;
    let (site, root) = machine(&mut network)?;
    let (_, invite) = create(&root, &[&site], " --no-wait").await?;
    let service = User::at(&site.place)?;
    // The build directory may be closed to other users.
    std::fs::copy(binary(), service.path("sinew"))?;
    std::fs::set_permissions(service.path(""), PermissionsExt::from_mode(0o755))?;
    chown(service.path(""), Some(NOBODY), Some(NOBODY))?;
    let as_user = |uid, line: &str| format!("setpriv --reuid {uid} --regid {uid} --clear-groups ./sinew {line}");
    let mut node = service.start(&as_user(NOBODY, "up -q"))?;
    node.line().await?.context("the ready line")?;

    let dir = service.path(".local/share/sinew");
    let advice = format!("sudo sinew realm join INVITE --data-dir {}", dir.display());
    root.expect(&format!("sinew realm join {invite}"), 2, &advice).await?;
    let join = format!("realm join {invite} --data-dir {}", dir.display());
    service.expect(&as_user(NOBODY - 1, &join), 6, &advice).await?;
    root.ok(&format!("sinew {join}")).await?;
    for entry in std::fs::read_dir(&dir)? {
        ensure!(entry?.metadata()?.uid() == NOBODY);
    }
    node.child.kill().await?;
    let _node = service.start(&as_user(NOBODY, "up -q"))?;
    root.until("sinew realm", 0, "current").await
}

#[tokio::test]
async fn a_wrong_clock_or_an_expired_invite_names_the_next_command() -> Result<()> {
    let mut network = Network::new()?;
    let ((_, laptop), (site, host), (_, late)) =
        (machine(&mut network)?, machine(&mut network)?, machine(&mut network)?);
    let (unset, ahead) = (clock(&laptop, "-50y").await?, clock(&laptop, "+2d").await?);
    laptop.expect(&format!("{unset}sinew realm new plant --at host"), 1, "timedatectl").await?;
    let (_, invite) = create(&laptop, &[&site], " --no-wait").await?;
    host.ok(&format!("sinew realm join {invite}")).await?;
    let mut node = up(&host, &ahead).await?;
    laptop.expect("sinew realm", 0, "timedatectl").await?;
    node.child.kill().await?;
    let _node = up(&host, "").await?;
    laptop.expect(&format!("{ahead}sinew role reader --subscribe a"), 1, "timedatectl").await?;

    let expiring = laptop.ok("sinew invite --for 2s").await?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    late.expect(&format!("sinew realm join {}", expiring.trim()), 2, "sinew invite").await?;
    let _late = join_and_up(&late, &format!("{} --yes", expiring.trim())).await?;
    late.until("sinew healthcheck", 1, "sinew invite").await?;
    late.ok(&format!("sinew realm join {}", laptop.ok("sinew invite").await?.trim())).await?;
    late.until("sinew pub a x", 0, "").await
}

#[tokio::test]
async fn two_operators_across_a_partition_lose_no_revocation() -> Result<()> {
    let mut network = Network::new()?;
    let ((left, anna), (right, bob)) = (machine(&mut network)?, machine(&mut network)?);
    let (mut creating, invite) = create(&anna, &[&left, &right], "").await?;
    let _nodes = tokio::try_join!(join_and_up(&anna, &invite), join_and_up(&bob, &invite))?;
    ensure!(creating.end().await? == Some(0));
    anna.ok("sinew grant stolen --everything").await?;
    bob.copy_from(&anna, KEY_FILE)?;
    let mut stolen = anna.start("sinew sub a --settle --identity stolen.id")?;
    stolen.ready().await?;

    let sites = [left, right];
    network.part(&sites[..1], &sites[1..])?;
    anna.until("sinew peers", 0, "down").await?;
    bob.until("sinew peers", 0, "down").await?;
    for change in ["revoke stolen --yes", "role bobs --publish b", "role shared --publish bob"] {
        bob.expect(&format!("sinew {change}"), 3, "1 of 2 nodes").await?;
    }
    // Anna signs more versions, so her list wins.
    for role in ["one", "two", "three", "shared"] {
        anna.expect(&format!("sinew role {role} --publish anna"), 3, "1 of 2 nodes").await?;
    }
    ensure!(stolen.child.try_wait()?.is_none());
    network.heal(&sites)?;
    let healed = Instant::now();
    ensure!(stolen.end().await? == Some(6));
    println!("the revocation crossed {:.1?} after the partition healed", healed.elapsed());

    anna.until("sinew realm", 0, "+ roles.bobs").await?;
    anna.expect("sinew acl merge", 1, "--prefer").await?;
    anna.expect("sinew acl merge --prefer current", 0, "2 of 2 nodes").await?;
    let list = bob.ok("sinew acl").await?;
    let kept = ["roles.bobs", "roles.three", "roles.shared = { publish = [\"anna\"]", "was = \"clients.stolen\""];
    ensure!(kept.iter().all(|part| list.contains(part)), "{list}");
    bob.expect("sinew realm --json", 0, "\"lost\":[]").await.map(drop)
}

/// The keys in these files were made for this test and protect nothing.
#[tokio::test]
async fn files_of_format_1_still_run_a_realm() -> Result<()> {
    // The node dials the default port, which the join file names, so it needs a host of its own.
    let mut network = Network::new()?;
    let (site, user) = machine(&mut network)?;
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/../end_to_end/access/stored/format-1/.");
    ensure!(user.command("cp -R").args([stored, "."]).status().await?.success());
    user.ok("chmod -R go= .").await?;
    let launch = Launch::new(&["--set", &format!("join_file={}", user.path("join").display())])?;
    let node = Launch { place: site.place, ..launch }.start().await?;
    let server = node.url("quic");
    // The join file has version 1, so the node gets the newest list from the operator's copies.
    user.expect(&format!("sinew realm --realm-key plant.key --server {server}"), 0, "version 4").await?;
    user.ok("sinew grant dev-2 --invite dev.invite").await?;
    for name in ["app", "dev-1", "dev-2"] {
        user.ok(&format!("sinew pub d.{name} x --identity {name}.id --server {server}")).await?;
    }
    Ok(())
}
