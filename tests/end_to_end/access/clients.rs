//! Granting and revoking clients, and what they see.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use futures::StreamExt;
use sinew_client::{Client, ConnectError, ConnectionEvent};
use sinew_tests::{Node, Place, User, soon};

use super::plant::{KEY_FILE, Plant, text};

#[tokio::test]
async fn a_client_has_its_permissions_until_it_is_revoked() -> Result<()> {
    let plant = Plant::start(2).await?;
    let user = &plant.operator;
    user.expect("sinew grant hall", 2, "--role ROLE").await?;
    user.expect("sinew grant hall --role sensor", 2, "sinew role sensor").await?;
    user.expect("sinew grant hall --everything --deny subscribe=hr/#", 2, "did you mean hr.>").await?;
    user.ok("sinew role sensor --publish sensors.{name}.> --subscribe config.{name}").await?;
    user.expect("sinew grant hall --role sensor", 0, "2 of 2 nodes have version 3").await?;
    ensure!(user.path("hall.id").metadata()?.permissions().mode() & 0o777 == 0o600);
    user.expect("sinew acl check hall publish sensors.hall.temp", 0, "yes: line").await?;
    user.expect("sinew acl check hall publish sensors.roof.temp", 6, "allows sensors.hall.>").await?;
    user.ok("sinew pub sensors.hall.temp 21 --identity hall.id").await?;
    for denied in [
        "pub x 1",
        "pub x 1 --level acked",
        "pub x 1 --count 1M --rate 10",
        "sub x",
        "call x 1",
        "serve x --echo",
        "svc get x",
    ] {
        user.expect(&format!("sinew {denied} --identity hall.id"), 6, "line 5").await?;
    }
    user.expect(&format!("sinew pub x 1 --realm plant --server {}", plant.nodes[0].url("tls")), 6, "--identity")
        .await?;

    // The revocation would also count a connection of the commands above that is still closing.
    for node in &plant.nodes {
        node.metric_becomes("sinew_clients", |clients| clients == 0.0).await?;
    }
    let mut listening = user.start("sinew sub config.hall --settle --identity hall.id")?;
    listening.ready().await?;
    user.expect("sinew revoke hall", 2, "--yes").await?;
    user.ok(&format!("sinew pub config.hall operator --identity {KEY_FILE}")).await?;
    user.ok(&format!("SINEW_DATA_DIR={} sinew pub config.hall owner", plant.nodes[0].data_dir().display())).await?;
    ensure!(listening.line().await?.is_some() && listening.line().await?.is_some());
    user.expect("sinew revoke hall --yes", 0, "1 connection closed, 2 of 2 nodes").await?;
    ensure!(listening.end().await? == Some(6));
    user.expect("sinew revoke hall --yes", 0, "no entry changed, 2 of 2 nodes").await?;
    user.expect("sinew acl undo", 0, "revocations are permanent").await?;
    user.expect("sinew pub sensors.hall.temp 21 --identity hall.id", 6, "revoked").await?;
    user.ok("sinew grant hall --role sensor").await?;
    user.ok("sinew pub sensors.hall.temp 21 --identity hall.id").await.map(drop)
}

#[tokio::test]
async fn a_client_whose_line_is_restored_returns_by_itself() -> Result<()> {
    let plant = Plant::start(1).await?;
    plant.operator.ok("sinew grant app --everything").await?;
    let client = Client::builder().identity(plant.identity("app")?).connect().await?;
    let mut reconnects =
        client.events().filter(|event| std::future::ready(matches!(event, ConnectionEvent::Connected { .. })));
    plant.operator.expect("sinew acl undo", 0, "1 connection closed").await?;
    let refused = plant.connect("app", 0).await.expect_err("it has no line").downcast::<ConnectError>()?;
    ensure!(refused.is_denied() && !refused.is_final(), "{refused}");
    plant.operator.ok("sinew acl undo").await?;
    ensure!(soon("the reconnect", reconnects.next()).await?.is_some());
    Ok(())
}

#[tokio::test]
async fn certificates_are_issued_offline_and_revoked_by_name_or_invite() -> Result<()> {
    let (plant, factory) = (Plant::start(1).await?, User::at(&Place::Host)?);
    plant.operator.ok("sinew role device --publish d.{name}").await?;
    plant.operator.ok("sinew invite dev --role device").await?;
    factory.copy_from(&plant.operator, "dev.invite")?;
    factory.expect("sinew realm join dev.invite", 2, "sinew invite").await?;
    factory.expect("sinew grant 7 --invite dev.invite", 2, "dev-7").await?;
    for name in ["dev-1", "dev-2", "dev-3 --for 0s"] {
        factory.ok(&format!("sinew grant {name} --invite dev.invite")).await?;
    }
    let on_windows = format!("\u{feff}{}\r\n", fs::read_to_string(factory.path("dev-1.id"))?.replace('\n', "\r\n"));
    fs::write(factory.path("dev-1.id"), on_windows)?;
    factory.ok("sinew pub d.dev-1 x --identity dev-1.id").await?;
    factory.expect("sinew pub d.dev-2 x --identity dev-1.id", 6, "d.dev-2").await?;
    factory.expect("sinew pub d.dev-3 x --identity dev-3.id", 6, "was valid until").await?;
    plant.operator.expect("sinew acl denied", 0, "connect dev-3").await?;
    factory.expect("sinew pub a x --identity dev.invite", 2, "is an invite").await?;
    plant.operator.expect("sinew grant dev-2 --everything", 2, "--peer").await?;
    plant.operator.ok("sinew invite tmp --role device --for 1h").await?;
    plant.operator.expect("sinew grant tmp-1 --invite tmp.invite --for 90d", 0, "when its invite expires").await?;
    plant.operator.ok("sinew revoke dev-1 --yes").await?;
    factory.expect("sinew pub d.dev-1 x --identity dev-1.id", 6, "revoked").await?;
    factory.ok("sinew pub d.dev-2 x --identity dev-2.id").await?;
    plant.operator.ok("sinew revoke dev --yes").await?;
    factory.expect("sinew pub d.dev-2 x --identity dev-2.id", 6, "revoked").await.map(drop)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_revocation_fails_until_all_nodes_have_saved_it() -> Result<()> {
    let plant = Plant::start(2).await?;
    let user = &plant.operator;
    user.ok("sinew grant ann --everything").await?;
    user.ok("sinew grant bob --everything").await?;
    // It returns once the nodes have stopped writing.
    user.ok("sinew revoke bob --yes").await?;

    // No file can replace a directory.
    let list = plant.nodes[1].data_dir().join("access.toml");
    fs::remove_file(&list)?;
    fs::create_dir(&list)?;
    user.expect("sinew revoke ann --yes --json", 3, r#""unsaved":["n1"]"#).await?;
    user.expect("sinew revoke ann --yes", 3, "not saved on n1").await?;

    fs::remove_dir(&list)?;
    user.until("sinew revoke ann --yes", 0, "2 of 2 nodes").await
}

#[tokio::test]
async fn a_new_grant_or_role_keeps_the_fields_that_have_no_flag() -> Result<()> {
    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    user.ok("sinew grant hall --secret --publish a").await?;

    let terms = r#"explicit = true, via = ["mqtt:1883"], replies = { max = 2, seconds = 9 }"#;
    let list =
        user.ok("sinew acl").await?.replace(r#"publish = ["a"]"#, r#"include = ["part"], via = ["mqtt", "nats"]"#);
    fs::write(user.path("list"), format!("{list}\nroles.part = {{ publish = [\"a\"], {terms} }}\n"))?;
    user.ok("sinew acl apply list --yes").await?;

    user.expect("sinew grant hall --secret --publish b --yes", 0, &format!(r#"publish = ["b"], {terms}"#)).await?;
    user.expect("sinew role part --publish c --yes", 0, &format!(r#"publish = ["c"], {terms}"#)).await.map(drop)
}

#[tokio::test]
async fn an_import_that_skips_a_user_is_partial() -> Result<()> {
    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    user.ok("sinew grant hall_home --publish a").await?;

    fs::write(user.path("passwd"), include_str!("stored/passwd"))?;
    user.expect("sinew grant --import passwd --publish a --json", 3, r#""skipped":["hall_home"]"#).await?;
    user.expect("sinew acl", 0, "hall@home").await.map(drop)
}

#[tokio::test]
#[ignore = "slow"]
async fn existing_keys_and_passwords_get_lines() -> Result<()> {
    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    let publish = format!("sinew pub a 1 --realm plant --server {} --identity", plant.nodes[0].url("quic"));
    let key = text(&user.json("sinew key new --identity own.key").await?["peer"])?;
    user.expect(&format!("{publish} own.key"), 6, &format!("sinew grant NAME --peer {key}")).await?;
    user.ok(&format!("sinew grant own --peer {key} --publish a")).await?;
    user.ok(&format!("{publish} own.key")).await?;
    user.ok("sinew grant keyed --plain --publish a").await?;
    user.ok("sinew pub a 1 --identity keyed.id").await?;

    let secret = text(&user.json("sinew grant plug --secret --plain --publish a").await?["secret"])?;
    user.ok("sinew grant clock --nkey UAAACAQDAQCQMBYIBEFAWDANBYHRAEISCMKBKFQXDAMRUGY4DUPB63NN --serve time").await?;
    // Written by mosquitto_passwd.
    fs::write(user.path("passwd"), include_str!("stored/passwd").replace('\n', "\r\n"))?;
    user.ok("sinew grant --import passwd --publish home.{name}").await?;
    user.expect("sinew grant --import passwd --publish home.{name}", 0, "no entry changed").await?;
    let list = user.ok("sinew acl").await?;
    let has =
        |name, field| list.lines().any(|line| line.starts_with(&format!("clients.{name} ")) && line.contains(field));
    ensure!(has("plug", "plain = true") && has("clock", "nkey") && !list.contains(&secret), "{list}");
    ensure!(has("hall_home", "$7$") && has("hall_home_2", "user = \"hall@home\""), "{list}");
    user.expect("sinew grant plug --secret --publish a", 2, "Replace the password").await?;
    user.expect("sinew grant plug --secret --publish a --yes", 0, "- clients.plug").await?;
    user.ok("sinew revoke hall_home_2 --yes").await?;
    user.expect("sinew grant --import passwd --publish home.{name}", 0, "\"hall@home\": it is revoked").await?;
    user.expect("sinew grant --import passwd --everything", 2, "existing users").await?;
    user.ok("sinew grant reader --everything --deny publish=>").await?;
    for (action, code) in [("subscribe $kv.a.b", 0), ("manage $store", 0), ("publish $kv.a.b", 6)] {
        user.expect(&format!("sinew acl check reader {action}"), code, "line").await?;
    }
    user.expect("sinew acl --identity old.id", 0, "ignoring old.id").await?;
    fs::write(user.path("passwd"), "# users\nbob:hunter2\n")?;
    user.expect("sinew grant --import passwd --publish a", 2, "line 2 has an unhashed password").await.map(drop)
}

#[tokio::test]
async fn clients_and_operators_refuse_a_false_node() -> Result<()> {
    let (plant, same_name, no_list) =
        tokio::try_join!(Plant::start(1), Plant::start(1), Node::start(&["--realm", "plant"]))?;
    plant.operator.ok("sinew grant app --everything").await?;
    same_name.operator.ok("sinew realm open --yes").await?;
    for impostor in [&same_name.nodes[0], &no_list] {
        let url = impostor.url("quic");
        let publish = format!("sinew pub a secret --identity app.id --server {url}");
        plant.operator.expect(&publish, 5, "cannot prove that it is a node of plant").await?;
        plant.operator.expect(&format!("sinew revoke app --yes --server {url}"), 5, "cannot use any node").await?;
        plant.operator.ok(&format!("{publish},{}", plant.nodes[0].url("quic"))).await?;
        ensure!(impostor.metric("sinew_published_total").await? == 0.0);
    }
    Ok(())
}
