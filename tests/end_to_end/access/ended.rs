//! A secret that has ended stays ended, and a new one is not lost.

use std::fs;
use std::process::Stdio;

use anyhow::{Result, ensure};
use sinew_tests::{Place, User, soon};

use super::plant::{KEY_FILE, Plant, text};

/// Runs a line whose standard output nobody reads. It must fail, and say this.
async fn into_closed_pipe(user: &User, line: &str, remedy: &str) -> Result<()> {
    let mut child = user.command(line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    drop(child.stdout.take());

    let output = soon(line, child.wait_with_output()).await??;
    let error = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(1) && error.contains(remedy), "{line}: {error}");
    Ok(())
}

#[tokio::test]
async fn a_replaced_password_returns_only_by_its_login_s_name() -> Result<()> {
    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    let pin = user.ok("sinew realm pin").await?;
    let server = plant.nodes[0].url("quic");
    let publish = async |topic: &str, password: &str, code| {
        let login = format!("--server {server} --pin {} --login plug:{password}", pin.trim());
        user.expect(&format!("sinew pub {topic} x {login}"), code, "").await
    };

    let leaked = text(&user.json("sinew grant plug --secret --publish a").await?["secret"])?;
    fs::write(user.path("old.toml"), user.ok("sinew acl").await?)?;
    let new = text(&user.json("sinew grant plug --secret --publish b --yes").await?["secret"])?;

    for back in ["undo", "undo --to 2 --yes", "apply old.toml --overwrite --yes --revive other"] {
        user.expect(&format!("sinew acl {back}"), 0, "plug keeps its newer one").await?;
        publish("a", &leaked, 6).await?;
        publish("a", &new, 0).await?;
    }

    user.ok("sinew acl undo --to 2 --yes --revive plug").await?;
    publish("a", &leaked, 0).await.map(drop)
}

#[tokio::test]
async fn a_key_is_rotated_twice_and_never_back() -> Result<()> {
    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    let first = text(&user.json("sinew grant app --publish a").await?["key"])?;
    user.ok("sinew rotate app").await?;
    user.ok("sinew rotate app --finish --yes").await?;

    user.expect("sinew acl undo", 0, "stays ended").await?;
    user.expect(&format!("sinew rotate app --peer {first}"), 2, "was replaced").await?;

    user.expect("sinew rotate app", 0, "the earlier app.new.id is now app.1.id").await?;
    user.ok("sinew pub a x --identity app.1.id").await?;
    user.ok("sinew rotate app --finish --yes").await?;
    for (file, code) in [("app", 6), ("app.1", 6), ("app.new", 0)] {
        user.expect(&format!("sinew pub a x --identity {file}.id"), code, "").await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_recovery_keeps_what_was_ended_later() -> Result<()> {
    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    for name in ["revoked", "rotated", "wanted"] {
        user.ok(&format!("sinew grant {name} --publish a")).await?;
    }
    for line in ["revoke revoked", "revoke wanted", "rotate rotated", "rotate rotated --finish"] {
        user.ok(&format!("sinew {line} --yes")).await?;
    }

    fs::write(user.path("code"), &plant.recovery_code)?;
    let recover = format!("sinew realm recover plant --at {} --code-file code --to 4 --yes", plant.hosts);
    user.expect(&format!("{recover} --revive wanted"), 0, "stay revoked: revoked.").await?;
    for (file, code) in [("revoked", 6), ("rotated", 6), ("rotated.new", 6), ("wanted", 0)] {
        user.expect(&format!("sinew pub a x --identity {file}.id"), code, "").await?;
    }

    // The newer key may be a thief's, so an earlier line does not get it.
    user.expect("sinew acl undo --to 4 --yes", 0, "rotated gets no line").await?;
    user.expect("sinew pub a x --identity rotated.new.id", 6, "").await.map(drop)
}

#[tokio::test]
async fn a_secret_that_nobody_reads_fails_its_command() -> Result<()> {
    let founder = User::at(&Place::Host)?;
    into_closed_pipe(&founder, "sinew realm new plant", "The realm was not created").await?;
    ensure!(!founder.path(KEY_FILE).exists());
    founder.expect("sinew realm new plant", 0, "recovery code").await?;

    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    user.ok("sinew role device --publish a").await?;
    user.ok("sinew invite dev --role device").await?;
    for (line, remedy) in [
        ("grant plug --secret --publish a", "run the command again"),
        ("rotate plug --json", "sinew acl undo && sinew rotate plug"),
        ("grant app --publish a --out -", "sinew revoke app"),
        ("grant dev-1 --invite dev.invite --out -", "Nothing was changed"),
        ("invite", "To get a new invite"),
    ] {
        into_closed_pipe(user, &format!("sinew {line}"), remedy).await?;
    }
    Ok(())
}

#[tokio::test]
async fn an_expired_invite_joins_no_new_node() -> Result<()> {
    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    let invite = text(&user.json("sinew invite --for 0s").await?["invite"])?;

    let join = format!("sinew realm join {invite} --data-dir new");
    user.expect(&join, 2, "this invite expired at").await?;
    ensure!(!user.path("new/join").exists());

    user.ok(&format!("{join} --yes")).await?;
    user.expect(&join, 0, "belongs to realm plant").await.map(drop)
}

#[tokio::test]
async fn a_connected_device_that_is_revoked_by_name_loses_its_retained_values() -> Result<()> {
    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    user.ok("sinew role device --publish d.{name}").await?;
    user.ok("sinew invite dev --role device").await?;
    user.ok("sinew grant dev-1 --invite dev.invite").await?;
    user.ok("sinew pub d.dev-1 on --retain --identity dev-1.id").await?;

    let _connected = plant.connect("dev-1", 0).await?;
    user.expect("sinew revoke dev-1", 2, "n0 would remove retained values: 1").await?;
    user.expect("sinew revoke dev-2 --yes", 0, "any retained values of it stay").await.map(drop)
}
