//! Lines for shared issuers that an earlier release has signed without a condition.

use std::fs;

use anyhow::{Context, Result, ensure};
use sinew_access::{List, RealmKeyFile, SignedList, Spread, Version};
use sinew_client::PeerId;
use sinew_tests::User;

use super::plant::{KEY_FILE, Plant};

const FIELDS: &str = "issuer = 'https://gitlab.com', audience = 'a', role = 'ci', \
    keys = ['MCowBQYDK2VwAyEAWGZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmY=']";

/// Signs the operator's newest list with such a line added.
fn sign_without_condition(user: &User) -> Result<SignedList> {
    let file: RealmKeyFile = fs::read_to_string(user.path(KEY_FILE))?.parse()?;
    let mut spread = Spread::new(PeerId::from_public_key([1; 32]), file.key.realm().clone(), Version::default());

    let copies = fs::read_dir(user.path(KEY_FILE).with_extension("lists"))?;
    let newest = copies.flatten().map(|copy| copy.path()).max().context("a copy of the list")?;
    let text = fs::read_to_string(newest.with_extension("toml"))?;
    spread.offer(&fs::read_to_string(newest.with_extension("sig"))?, &text)?;

    let list: List = format!("{text}issuers.ci = {{ {FIELDS} }}\n").parse()?;
    let access = spread.access();
    Ok(access.sign_next(&file.key, &list, access.signed().context("a list")?.head().note())?)
}

/// Puts a list among the operator's copies, where the next command finds it.
fn archive(user: &User, signed: &SignedList) -> Result<()> {
    let head = signed.head();
    let name = format!("{}-{}-{}", head.version().signer, head.version().list, head.id());
    let path = user.path(KEY_FILE).with_extension("lists").join(name);

    fs::write(path.with_extension("toml"), signed.list().to_string())?;
    Ok(fs::write(path.with_extension("sig"), head.to_string())?)
}

#[tokio::test]
async fn undo_keeps_such_a_line_but_does_not_bring_it_back() -> Result<()> {
    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    user.ok("sinew role ci --publish a").await?;
    archive(user, &sign_without_condition(user)?)?;

    user.ok("sinew role other --publish b").await?;
    user.ok("sinew acl undo").await?;

    let list = user.ok("sinew acl").await?;
    fs::write(user.path("list"), list.replace("audience", "require.namespace_path = 'acme', audience"))?;
    user.ok("sinew acl apply list").await?;

    user.expect("sinew acl undo", 2, "every customer").await?;
    ensure!(user.ok("sinew acl").await?.contains("namespace_path"));
    Ok(())
}

#[tokio::test]
async fn merge_does_not_restore_such_a_line() -> Result<()> {
    let plant = Plant::start(1).await?;
    let user = &plant.operator;
    user.ok("sinew role ci --publish a").await?;

    let lost = sign_without_condition(user)?;
    for role in ["one", "two", "three"] {
        user.ok(&format!("sinew role {role} --publish b")).await?;
    }
    archive(user, &lost)?;
    user.expect("sinew acl merge", 2, "every customer").await?;

    let list = user.ok("sinew acl").await?;
    fs::write(user.path("list"), format!("{list}\nissuers.ci = {{ {FIELDS}, require.namespace_path = 'acme' }}"))?;
    user.ok("sinew acl apply list").await?;
    user.ok("sinew acl merge --prefer current").await.map(drop)
}
