//! Changing the list as a whole, concurrently, and after losing the key.

use std::fs;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use sinew_tests::{Place, User};

use super::plant::{KEY_FILE, Plant, text};

#[tokio::test]
async fn a_list_is_edited_applied_and_undone() -> Result<()> {
    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    user.ok("sinew grant app --publish one").await?;
    let exported = user.ok("sinew acl").await?;
    let write = |text: String| fs::write(user.path("access.toml"), text);
    let without = |start| exported.lines().filter(|line| !line.starts_with(start)).collect::<Vec<_>>().join("\n");

    write(exported.replace("publish", "pubish"))?;
    user.expect("sinew acl apply access.toml", 2, "line 4: unknown field").await?;
    write(format!("{exported}revoked.app = {{}}"))?;
    user.expect("sinew acl apply access.toml", 2, "sinew revoke app").await?;
    write(exported.replace("\"one\"", "\"one/#\""))?;
    user.expect("sinew acl apply access.toml", 2, "did you mean one.>").await?;
    write(without("invites."))?;
    user.expect("sinew acl apply access.toml --yes", 1, "every running node").await?;
    let _connected = plant.connect("app", 0).await?;
    write(without("clients."))?;
    user.expect("sinew acl apply access.toml --dry-run", 0, "n0 would disconnect app").await?;
    ensure!(user.ok("sinew acl").await? == exported);

    // CI has only the key, so it gets the file's base version from the node.
    user.ok("sinew role reader --subscribe >").await?;
    write(format!("\u{feff}# reviewed\n{}", exported.replace("\"one\"", "\"two\"")).replace('\n', "\r\n"))?;
    let ci = User::at(&Place::Host)?;
    ci.copy_from(user, KEY_FILE)?;
    ci.copy_from(user, "access.toml")?;
    ci.expect("sinew acl apply access.toml", 0, "roles.reader").await?;
    let merged = user.ok("sinew acl").await?;
    ensure!(["# reviewed", "\"two\"", "roles.reader"].iter().all(|part| merged.contains(part)), "{merged}");
    write(exported.replace("\"one\"", "\"three\""))?;
    user.expect("sinew acl apply access.toml", 1, "both versions changed clients.app").await?;
    user.expect("sinew acl apply access.toml --overwrite", 0, "- roles.reader").await?;

    let edited = user.command("sinew acl edit --yes").env("EDITOR", "sed -i s/three/four/").output().await?;
    ensure!(edited.status.success(), "{edited:?}");
    user.ok("sinew pub four x --identity app.id").await?;
    user.ok("sinew acl undo").await?;
    user.expect("sinew pub four x --identity app.id", 6, "").await?;
    user.expect("sinew acl undo --to 2", 2, "--yes").await?;
    user.ok("sinew acl undo --to 2 --yes").await?;
    user.ok("sinew pub one x --identity app.id").await?;
    let log = user.run("sinew acl log --json").await?.ok()?;
    let edit = log.iter().find(|entry| entry["action"] == "acl edit").map(ToString::to_string);
    ensure!(edit.is_some_and(|entry| entry.contains("anna@") && entry.contains("four")), "{log:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn concurrent_operators_lose_no_change() -> Result<()> {
    let plant = Plant::start(2).await?;
    // The other operators have only the key, so they cannot confirm the first list.
    plant.operator.ok("sinew realm").await?;
    let grant = async |number: usize| {
        let user = User::at(&Place::Host)?;
        user.copy_from(&plant.operator, KEY_FILE)?;
        user.ok(&format!("sinew grant app{number} --publish a --server {}", plant.nodes[number % 2].url("quic"))).await
    };
    try_join_all((0..4).map(grant)).await?;
    let list = plant.operator.ok("sinew acl").await?;
    ensure!(list.matches("clients.app").count() == 4, "{list}");
    plant.operator.expect("sinew realm --json", 0, "\"lost\":[]").await.map(drop)
}

#[tokio::test]
#[ignore = "slow"]
async fn the_recovery_code_replaces_a_stolen_key() -> Result<()> {
    let (plant, owner) = (Plant::start(2).await?, User::at(&Place::Host)?);
    plant.operator.ok("sinew grant app --publish a").await?;
    let thief = &plant.operator;
    thief.ok("sinew grant thief --everything").await?;
    thief.ok("sinew revoke app --yes").await?;

    fs::write(owner.path("old.toml"), thief.ok("sinew acl").await?)?;
    owner.expect("sinew realm", 2, "sinew realm recover").await?;
    let recover = format!("sinew realm recover plant --at {} --code-file code", plant.hosts);
    fs::write(owner.path("code"), &plant.recovery_code[..40])?;
    owner.expect(&recover, 2, "incomplete").await?;
    fs::write(owner.path("code"), &plant.recovery_code)?;
    owner.expect(&recover, 2, "+ clients.thief").await?;
    owner.expect(&format!("{recover} --to 2"), 2, "- clients.thief").await?;
    owner.expect(&format!("{recover} --to 2 --yes --revive app"), 0, "2 of 2 nodes have version 5").await?;
    for revert in ["sinew acl undo", "sinew acl apply old.toml"] {
        owner.expect(revert, 1, "before the realm key was replaced").await?;
    }
    thief.expect("sinew grant again --everything", 6, "not the current realm key").await?;
    thief.expect("sinew pub a x --identity thief.id", 6, "").await?;
    plant.connect("app", 1).await?;
    owner.ok("sinew grant next --publish a").await.map(drop)
}

#[tokio::test]
async fn an_invite_is_found_in_what_people_paste() -> Result<()> {
    let plant = Plant::start(1).await?;
    let (user, invite) = (&plant.operator, text(&plant.operator.json("sinew invite").await?["invite"])?);
    let join = |words: &str| format!("sinew realm join {words} --data-dir new");
    for words in [format!("“{invite}”"), format!("<{invite}>"), format!("{invite}.")] {
        user.expect(&join(&words), 0, "belongs to realm plant").await?;
    }
    let (start, end) = invite.split_at(70);
    for file in [format!("> {start}\r\n> {end}\r\n"), format!("  sinew realm join {invite} && sinew up\n")] {
        fs::write(user.path("mail.txt"), file)?;
        user.expect(&join("mail.txt"), 0, "belongs to realm plant").await?;
    }
    let refusal = user.run(&join(&format!("{start}."))).await?.stderr;
    ensure!(refusal.contains("An invite starts with sinew1") && !refusal.contains(start), "{refusal}");
    Ok(())
}

#[tokio::test]
async fn a_change_that_removes_retained_values_asks_first() -> Result<()> {
    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    user.ok("sinew role sensor --publish sensors.{name}.>").await?;
    user.ok("sinew grant hall --role sensor").await?;
    user.ok("sinew pub sensors.hall.temp 21 --retain --identity hall.id").await?;
    user.expect("sinew role sensor --publish sensor.{name}.>", 2, "n0 would remove retained values: 1").await?;
    user.ok("sinew role sensor --publish sensors.>").await.map(drop)
}

#[tokio::test]
async fn the_list_of_another_realm_is_named_as_such() -> Result<()> {
    let plant = Plant::start(1).await?;
    fs::write(plant.operator.path("other.toml"), "version = 14\nrealm = \"other\"\n")?;
    plant.operator.expect("sinew acl apply other.toml", 2, "the list of realm other, not of plant").await.map(drop)
}

#[tokio::test]
async fn a_secret_in_place_of_its_path_is_not_printed() -> Result<()> {
    let user = User::at(&Place::Host)?;
    for (command, variable, secret) in [
        ("sinew acl", "SINEW_REALM_KEY", include_str!("stored/format-1/plant.key")),
        ("sinew key show", "SINEW_IDENTITY", include_str!("stored/format-1/app.id")),
        ("sinew config show", "SINEW_JOIN_FILE", include_str!("stored/format-1/join")),
    ] {
        let output = user.command(command).env(variable, secret).output().await?;
        let error = String::from_utf8(output.stderr)?;
        ensure!(output.status.code() == Some(2) && error.contains(variable), "{error}");
        ensure!(!secret.lines().any(|line| error.contains(line)), "{error}");
    }
    Ok(())
}
