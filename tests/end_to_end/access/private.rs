//! Nothing reaches the wrong login, realm or user of the host.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use sinew_client::{AppError, CachePolicy, CallError, Client, Request};
use sinew_tests::{Place, Site, User, fetch, fetch_with, soon};

use super::plant::Plant;

const SECRET: &str = "postgres://shop:hunter2@db";

/// The provider `shop` is on the first node, and the callers `ann` and `bob` are on the second.
async fn shop() -> Result<(Plant, [Client; 3])> {
    let plant = Plant::start(2).await?;
    for name in ["shop", "ann", "bob"] {
        plant.operator.ok(&format!("sinew grant {name} --everything")).await?;
    }

    let clients = [plant.connect("shop", 0).await?, plant.connect("ann", 1).await?, plant.connect("bob", 1).await?];
    Ok((plant, clients))
}

#[tokio::test]
async fn a_caller_sees_only_the_errors_that_the_handler_has_chosen() -> Result<()> {
    let (plant, [shop, ann, _]) = shop().await?;
    let handler = async |request: Request| -> Result<&str, AppError> {
        match &request.body[..] {
            b"chosen" => Err(AppError::new(1, "sold out")),
            b"converted" => Err(std::io::Error::other(SECRET))?,
            b"text" => Err(AppError::text(SECRET)),
            _ => panic!("{SECRET}"),
        }
    };
    let _orders = shop.serve("orders").handler(handler).await?;
    plant.nodes[1].knows("orders", 1).await?;

    let Err(CallError::Application { code: 1, body }) = ann.call("orders", "chosen").await else { bail!("no error") };
    ensure!(body == "sold out");
    for argument in ["converted", "text", "panic"] {
        let text = format!("{:?}", ann.call("orders", argument).await.err().context("an error")?);
        ensure!(text.contains("under the reference") && !text.contains("hunter2"), "{text}");
    }
    Ok(())
}

#[tokio::test]
async fn a_failed_command_sends_its_code_and_output_and_logs_the_rest() -> Result<()> {
    let (plant, [_, ann, _]) = shop().await?;
    std::fs::write(plant.operator.path("fail"), format!("echo sold out; echo {SECRET} >&2; exit 7"))?;
    let log = plant.operator.path("log");
    let mut command = plant.operator.command("sinew serve orders --identity shop.id --exec");
    let _provider = command.arg("sh fail").stderr(File::create(&log)?).spawn()?;
    plant.nodes[1].knows("orders", 1).await?;

    let Err(CallError::Application { code: 7, body }) = ann.call("orders", "").await else { bail!("no error") };
    let text = String::from_utf8_lossy(&body);
    ensure!(text.starts_with("sold out\n") && !text.contains("hunter2"), "{text}");

    let reference = text.rsplit(' ').next().context("a reference")?;
    let is_logged = |log: String| log.lines().any(|line| line.contains(reference) && line.contains(SECRET));
    soon("the details in the log", async {
        while !std::fs::read_to_string(&log).is_ok_and(is_logged) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await?;
    Ok(())
}

#[tokio::test]
async fn a_cached_result_belongs_to_its_login_unless_it_is_shared() -> Result<()> {
    let (plant, [shop, ann, bob]) = shop().await?;
    let policy = CachePolicy { ttl_ms: 600_000, max_bytes: 1024, ..CachePolicy::default() };

    for (name, policy, for_bob) in [("orders", policy.clone(), "bob 1"), ("prices", policy.shared(), "ann 0")] {
        let handler = async |runs: Arc<AtomicU32>, request: Request| {
            Ok(format!("{} {}", request.login.as_deref().unwrap_or_default(), runs.fetch_add(1, Ordering::Relaxed)))
        };
        let _serving = shop.serve(name).cache(policy).handler_with(Arc::default(), handler).await?;
        plant.nodes[1].knows(name, 1).await?;

        for (caller, expected) in [(&ann, "ann 0"), (&bob, for_bob), (&ann, "ann 0"), (&bob, for_bob)] {
            assert_eq!(caller.call(name, "").await?.body, expected, "{name}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_admin_server_wants_its_token_from_loopback_except_for_health_and_metrics() -> Result<()> {
    let plant = Plant::start(1).await?;
    let (node, host) = (&plant.nodes[0], &Place::Host);
    let (admin, token) = (node.admin_address()?, node.admin_token().context("a token")?);

    for (path, status) in [("/livez", 200), ("/readyz", 200), ("/metrics", 200), ("/api/v1/clients", 401), ("/", 401)] {
        assert_eq!(fetch(host, admin, path).await?.0, status, "{path}");
    }
    assert_eq!(fetch_with(host, admin, "/api/v1/clients", &token).await?.0, 200);

    // The node's user needs no set-up, although the command knows nothing of this data directory.
    let user = User::at(host)?;
    user.ok(&format!("sinew clients --admin {admin}")).await?;
    user.expect(&format!("sinew drain --admin {admin} --admin-token 0123456789abcdef"), 6, "does not take").await?;
    user.ok(&format!("sinew drain --admin {admin}")).await.map(drop)
}

#[tokio::test]
async fn a_list_from_a_join_file_stays_unconfirmed_over_a_restart() -> Result<()> {
    let mut plant = Plant::start(1).await?;
    plant.operator.ok("sinew grant ann --everything").await?;
    plant.operator.ok("sinew invite --dir second").await?;
    plant.operator.ok("sinew revoke ann --yes").await?;
    plant.nodes.pop().context("a node")?.kill().await?;

    let join_file = format!("join_file={}", plant.operator.path("second/join").display());
    let site = Site::loopback(1).pop().context("a site")?;
    let mut node = site.launch(&[], &["--set", &join_file])?.start().await?;
    for _ in 0..2 {
        let publish = format!("sinew pub a b --identity ann.id --server {}", node.url("quic"));
        plant.operator.expect(&publish, 6, "no confirmed access list").await?;
        node = node.kill().await?.start().await?;
    }

    let server = node.url("quic");
    plant.operator.run(&format!("sinew realm --server {server}")).await?;
    plant.operator.expect(&format!("sinew pub a b --identity ann.id --server {server}"), 6, "revoked").await.map(drop)
}
