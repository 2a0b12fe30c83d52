//! A setting works wherever it is given, and a variable never makes a command fail that has worked with it.

use anyhow::{Result, ensure};
use serde_json::Value;
use sinew_node::{ConfigError, KEYS, Loader, Origin, Settings};
use sinew_tests::{Node, Place, User};

async fn with_realm() -> Result<User> {
    let user = User::at(&Place::Host)?;
    user.ok("sinew realm new house --dir secrets --at 127.0.0.1:9").await?;
    Ok(user)
}

/// Where the setting `invite` comes from, and the warnings.
async fn invite_of(user: &User, value: &str, flags: &str) -> Result<(bool, String)> {
    let output = user.command(format!("sinew config show {flags}").trim()).env("SINEW_INVITE", value).output().await?;
    let (shown, warnings) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
    ensure!(output.status.success(), "{warnings}");
    Ok((shown.lines().any(|line| line.starts_with("# invite") && line.contains("SINEW_INVITE")), warnings))
}

#[test]
fn the_variable_of_every_key_sets_it_and_no_other_spelling_is_ignored_in_silence() {
    for key in KEYS {
        let by_rule = format!("SINEW_{}", key.name.replace('.', "_").to_uppercase());
        let value = match key.value(&Settings::default()) {
            Value::Array(items) => items.first().and_then(Value::as_str).unwrap_or("1").to_owned(),
            Value::String(text) if !text.is_empty() => text,
            Value::Null | Value::String(_) => "1".to_owned(),
            other => other.to_string(),
        };

        for name in [key.variable(), by_rule] {
            let origin = Origin::Environment(name.clone());
            match Loader::new(Settings::default()).environment([(name.clone(), value.clone())]).and_then(Loader::finish)
            {
                Ok(loaded) if name == key.variable() => assert_eq!(*loaded.origin(key), origin),
                Ok(loaded) => assert!(loaded.warnings().iter().any(|warning| warning.contains(&name)), "{name}"),
                // The value has reached its key, or the error names the right variable.
                Err(ConfigError::Value { key: refused, .. }) => assert_eq!(refused, key.name),
                Err(ConfigError::Invalid { origin: refused, .. }) => assert_eq!(refused, origin),
                Err(error) => panic!("{name}: {error}"),
            }
        }
    }
}

#[tokio::test]
async fn a_node_takes_sinew_invite_only_if_it_is_meant_for_it() -> Result<()> {
    let user = with_realm().await?;
    let text = std::fs::read_to_string(user.path("secrets/join"))?;
    std::fs::write(
        user.path("lamps.invite"),
        format!("sinew client invite 1\nname lamps\n{}", text.lines().next().unwrap()),
    )?;

    for value in ["secrets/join", &text] {
        assert_eq!(invite_of(&user, value, "").await?, (true, String::new()));
    }
    for (value, flags, reason) in
        [("lamps.invite", "", "no invite for nodes"), ("secrets/join", "--realm other", "the setting realm")]
    {
        let (is_taken, warnings) = invite_of(&user, value, flags).await?;
        ensure!(!is_taken && warnings.contains("SINEW_INVITE is ignored") && warnings.contains(reason), "{warnings}");
    }

    user.ok("sinew realm new shop --dir shop --at 127.0.0.1:9").await?;
    user.ok("sinew realm join shop/join --data-dir joined").await?;
    let (is_taken, warnings) = invite_of(&user, "secrets/join", "--data-dir joined").await?;
    ensure!(!is_taken && warnings.contains("joined a realm already"), "{warnings}");
    assert_eq!(invite_of(&user, "shop/join", "--data-dir joined").await?, (false, String::new()));
    let (is_taken, warnings) = invite_of(&user, "missing.join", "--data-dir joined").await?;
    ensure!(!is_taken && warnings.contains("cannot be read"), "{warnings}");
    Ok(())
}

#[tokio::test]
async fn a_broken_sinew_invite_stops_a_new_node_and_no_other_command() -> Result<()> {
    let user = with_realm().await?;
    std::fs::write(user.path("empty.join"), "")?;

    user.expect("SINEW_INVITE=missing.join sinew up --data-dir new", 2, "cannot be read").await?;
    user.expect("SINEW_INVITE=empty.join sinew up --data-dir new", 2, "not a join file").await?;
    user.ok("SINEW_INVITE=missing.join sinew realm join secrets/join --data-dir new").await.map(drop)
}

#[tokio::test]
async fn the_variables_of_other_commands_do_not_make_pub_and_invite_fail() -> Result<()> {
    let (user, node) = (with_realm().await?, Node::start(&[]).await?);
    let server = format!("--server {}", node.url("tls"));
    user.ok(&format!("sinew stream create orders {server}")).await?;

    user.ok(&format!("SINEW_PRIORITY=200 sinew pub orders.new 1 --level durable {server}")).await?;
    user.ok(&format!("SINEW_PRIORITY=high SINEW_PUB_PRIORITY= sinew pub a 1 {server}")).await?;
    user.expect(&format!("SINEW_PUB_PRIORITY=200 sinew pub orders.new 1 --level durable {server}"), 2, "priority")
        .await?;

    // No node of the realm runs, so the command gets as far as connecting.
    user.expect("SINEW_BACKUP=backups sinew invite --timeout 200ms", 5, "cannot use any node").await?;
    user.expect("SINEW_INVITE_BACKUP=backups sinew invite --dir new", 2, "holds no backup").await.map(drop)
}

#[tokio::test]
async fn an_error_does_not_quote_an_invite_from_the_arguments() -> Result<()> {
    let user = with_realm().await?;
    let text = std::fs::read_to_string(user.path("secrets/join"))?;
    let secret = text.lines().next().unwrap();

    for line in ["sinew up", "sinew up --config", "sinew config check", "sinew up --nodes", "sinew"] {
        for argument in [secret, &text] {
            let output = user.command(line).arg(argument).output().await?;
            let said = String::from_utf8(output.stderr)?;
            ensure!(output.status.code() == Some(2) && !said.contains(&secret[10..30]), "{line}: {said}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_join_file_may_be_saved_as_utf16() -> Result<()> {
    let user = with_realm().await?;
    let text = std::fs::read_to_string(user.path("secrets/join"))?;
    let saved: Vec<u8> =
        format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(user.path("windows.join"), saved)?;

    user.ok("sinew config check --invite windows.join").await?;
    user.ok("sinew realm join windows.join --data-dir joined").await?;
    assert_eq!(std::fs::read_to_string(user.path("joined/join"))?, text);

    let node = Node::start(&["--invite", &user.path("windows.join").display().to_string()]).await?;
    assert_eq!(node.api("/api/v1/node").await?["realm"], "house");
    Ok(())
}

#[tokio::test]
async fn the_message_says_what_is_wrong_with_sinew_invite() -> Result<()> {
    let user = with_realm().await?;
    let text = std::fs::read_to_string(user.path("secrets/join"))?;
    let secret = text.lines().next().unwrap();
    let for_clients = format!("sinew client invite 1\nname lamps\n{secret}");
    std::fs::write(user.path("cut.join"), &text[..400])?;
    std::fs::write(user.path("notes.txt"), "milk")?;

    for (value, reason) in [
        ("cut.join", "incomplete or damaged"),
        (&text[..400], "incomplete or damaged"),
        (&secret[..70], "incomplete or damaged"),
        ("missing.join", "No such file"),
        (&"a".repeat(50), "nor the path of a file that exists"),
        ("notes.txt", "not a join file"),
    ] {
        let error = invite_of(&user, value, "").await.expect_err("is refused").to_string();
        ensure!(error.contains(reason) && !error.contains(&secret[10..30]), "{reason}: {error}");
    }

    let (is_taken, warning) = invite_of(&user, &for_clients, "").await?;
    ensure!(!is_taken && warning.contains("an invite for clients") && !warning.contains(&secret[10..30]), "{warning}");
    Ok(())
}

#[tokio::test]
async fn a_join_file_may_be_in_quotes() -> Result<()> {
    let user = with_realm().await?;
    let text = std::fs::read_to_string(user.path("secrets/join"))?;
    std::fs::write(user.path("quoted.join"), format!("\"{}\"\n", text.trim_end()))?;

    user.ok("sinew config check --invite quoted.join").await?;
    user.ok("sinew realm join quoted.join --data-dir joined").await?;
    assert_eq!(std::fs::read_to_string(user.path("joined/join"))?, text);
    Ok(())
}

#[tokio::test]
async fn an_invalid_value_names_its_variable() -> Result<()> {
    let user = User::at(&Place::Host)?;
    for (variable, line, is_named) in [
        ("SINEW_PRIORITY", "sinew call x 1", true),
        ("SINEW_PUB_PRIORITY", "sinew pub x 1", true),
        ("SINEW_TIMEOUT", "sinew kv get a/b", true),
        ("SINEW_LEVEL", "sinew pub x 1", true),
        ("SINEW_PRIORITY", "sinew call x 1 --priority low", false),
    ] {
        let output = user.command(line).env(variable, "high").output().await?;
        let said = String::from_utf8(output.stderr)?;
        let advice = format!("the value comes from the variable {variable}");
        ensure!(output.status.code() == Some(2) && said.contains(&advice) == is_named, "{line}: {said}");
    }
    Ok(())
}

#[tokio::test]
async fn a_script_does_not_inherit_the_variables_of_the_flags_that_started_it() -> Result<()> {
    let (user, node) = (User::at(&Place::Host)?, Node::start(&[]).await?);
    let server = format!("SINEW_SERVER={}", node.url("tls"));
    let script = "echo ${SINEW_TTL:-none} ${SINEW_COUNT:-none} ${SINEW_SERVER:+server}";

    let mut serve = user.command(&format!("{server} SINEW_TTL=30s SINEW_COUNT=1 sinew serve show --exec"));
    let _serving = serve.arg(script).kill_on_drop(true).spawn()?;
    user.until(&format!("{server} sinew call show x"), 0, "none 1 server").await?;

    user.ok(&format!("{server} sinew queue push jobs x")).await?;
    let mut work = user.command(&format!("{server} SINEW_TTL=30s SINEW_COUNT=1 sinew queue work jobs --exec"));
    let printed = String::from_utf8(work.arg(script).output().await?.stdout)?;
    ensure!(printed.contains("30s none server"), "{printed}");
    Ok(())
}
