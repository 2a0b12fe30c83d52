//! The dependency arrows of `docs/internals/architecture.md`, asserted from the manifests.
//!
//! Imports go down only: a crate uses the layers below its own, never a
//! neighbour on the same layer. The same holds between wings, the folders of `crates`. Some outside
//! crates have one home, so that their types cannot leak through the house.
//!
//! Normal and build dependencies count. Development dependencies are exempt: a
//! test may look at anything.

use cargo_metadata::{DependencyKind, MetadataCommand};

/// The crates of each layer, from the lowest.
const LAYERS: &[&[&str]] = &[
    &["sinew-topic", "sinew-wire", "sinew-console"],
    &["sinew-core", "sinew-link", "sinew-membership", "sinew-live", "sinew-access", "sinew-search", "sinew-stream"],
    &["sinew-connection", "sinew-overlay", "sinew-observe", "sinew-nats", "sinew-mqtt", "sinew-store", "sinew-uplink"],
    &["sinew-join", "sinew-pubsub", "sinew-services", "sinew-client", "sinew-import"],
    &["sinew-replica", "sinew-admission", "sinew-ledger"],
    &["sinew-peers", "sinew-jetstream"],
    &["sinew-survey"],
    &["sinew-protocols", "sinew-leaves"],
    &["sinew-node"],
    &["sinew", "sinew-examples", "sinew-tests", "sinew-benches"],
    &["sinew-python", "sinew-system-tests", "sinew-field"],
];

/// The folders of `crates`, from the lowest. `client`, `ledger` and `node` hold one crate each.
const WINGS: &[&[&str]] = &[
    &["base"],
    &["mesh", "monitoring"],
    &["messaging"],
    &["storage"],
    &["gateway"],
    &["adapters"],
    &["sites"],
    &["client"],
    &["ledger", "node"],
];

/// Crates of lower layers that only a node needs, and that would make the SDK heavy.
const NOT_IN_THE_SDK: &[&str] = &["sinew-overlay", "sinew-observe", "sinew-membership", "sinew-live"];

/// Outside crates that only the named workspace crates may use.
const HOMES: &[(&str, &[&str])] = &[
    ("quinn", &["sinew-link"]),
    ("quinn-proto", &["sinew-link"]),
    ("rustls", &["sinew-link"]),
    ("tokio-rustls", &["sinew-link"]),
    ("rustls-native-certs", &["sinew-link"]),
    ("tungstenite", &["sinew-link"]),
    ("rcgen", &["sinew-link"]),
    ("libp2p-identity", &["sinew-link", "sinew-overlay"]),
    ("libp2p", &["sinew-overlay"]),
    ("libp2p-stream", &["sinew-overlay"]),
    ("x509-parser", &["sinew-protocols"]),
    ("bincode", &["sinew-wire"]),
    ("postcard", &["sinew-uplink"]),
    ("prometheus-client", &["sinew-observe"]),
    ("axum", &["sinew-observe", "sinew-protocols"]),
    ("raft", &["sinew-replica"]),
    ("arc-malachitebft-core-driver", &["sinew-ledger"]),
    ("arc-malachitebft-core-types", &["sinew-ledger"]),
    ("clap", &["sinew", "sinew-ledger"]),
    ("anyhow", &["sinew", "sinew-ledger"]),
];

/// Nobody builds on these: they may use any outside crate, as a test may.
const UNSHIPPED: &[&str] = &["sinew-examples", "sinew-tests", "sinew-system-tests", "sinew-benches"];

/// Crates without a runtime, sockets or a source of randomness.
const PURE: &[&str] = &[
    "sinew-topic",
    "sinew-wire",
    "sinew-core",
    "sinew-membership",
    "sinew-live",
    "sinew-access",
    "sinew-search",
    "sinew-stream",
    "sinew-nats",
    "sinew-mqtt",
    "sinew-import",
    "sinew-uplink",
];

/// What a pure crate must not use. A name ending in `*` stands for all that
/// begin like it.
const IMPURE: &[&str] = &[
    "tokio*",
    "async-*",
    "futures*",
    "mio",
    "polling",
    "socket2",
    "quinn*",
    "rustls*",
    "libp2p*",
    "hyper*",
    "axum*",
    "rand",
    "getrandom",
    "fastrand",
    "rustix",
    "libc",
    "nix",
];

/// A crate and the crates it depends on.
struct Crate {
    name: String,
    /// `None` outside of `crates`.
    wing: Option<String>,
    uses: Vec<String>,
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == pattern,
    }
}

fn layer(name: &str) -> Option<usize> {
    LAYERS.iter().position(|crates| crates.contains(&name)).map(|index| index + 1)
}

/// Says what is wrong with the arrow from the crate `name`, on layer `own`, to the crate `used`, if anything.
fn broken_arrow(name: &str, own: usize, used: &str) -> Option<String> {
    if let Some(other) = layer(used).filter(|other| *other >= own) {
        return Some(format!("{name} (layer {own}) must not use {used} (layer {other}): imports go down only"));
    }
    if name == "sinew-client" && NOT_IN_THE_SDK.contains(&used) {
        return Some(format!("{name} must not use {used}, which is for nodes only"));
    }
    if PURE.contains(&name) && IMPURE.iter().any(|pattern| matches(pattern, used)) {
        return Some(format!("{name} is pure and must not use {used}"));
    }
    let (_, homes) = HOMES.iter().find(|(outside, _)| *outside == used)?;
    (!homes.contains(&name) && !UNSHIPPED.contains(&name))
        .then(|| format!("{name} must not use {used}: its home is {}", homes.join(", ")))
}

/// Everything wrong with these crates, one line each.
fn broken_arrows(crates: &[Crate]) -> Vec<String> {
    let mut wrong = Vec::new();
    for package in crates {
        let Some(own) = layer(&package.name) else {
            wrong.push(format!(
                "{} has no layer: give it one in LAYERS of tests/rules/arrows.rs and in docs/internals/architecture.md",
                package.name
            ));
            continue;
        };
        wrong.extend(package.uses.iter().filter_map(|used| broken_arrow(&package.name, own, used)));
    }
    wrong
}

/// The imports that leave a wing without going down, one line each.
fn broken_wings(crates: &[Crate]) -> Vec<String> {
    let mut wrong = Vec::new();
    for package in crates {
        let Some(wing) = package.wing.as_deref() else { continue };
        let Some(level) = WINGS.iter().position(|wings| wings.contains(&wing)) else {
            wrong.push(format!("the wing {wing} is missing from WINGS of tests/rules/arrows.rs"));
            continue;
        };

        let below = WINGS[..level].concat();
        for used in crates.iter().filter(|other| package.uses.contains(&other.name)) {
            if !used.wing.as_deref().is_some_and(|other| other == wing || below.contains(&other)) {
                wrong.push(format!("{} must not use {}, whose wing is not below {wing}", package.name, used.name));
            }
        }
    }
    wrong
}

/// The workspace as its manifests say. Without dependencies, so that nothing
/// is resolved, downloaded or built.
fn workspace() -> Vec<Crate> {
    let metadata = MetadataCommand::new()
        .manifest_path(concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml"))
        .no_deps()
        .other_options(["--offline".to_owned()])
        .exec()
        .expect("cargo metadata reads the workspace");

    let wings = metadata.workspace_root.join("crates");
    metadata
        .packages
        .into_iter()
        .map(|package| {
            // The feature `dev` only sets the features of these dependencies. No code uses them.
            let unused = package.features.get("dev").cloned().unwrap_or_default();

            Crate {
                name: package.name.to_string(),
                wing: package
                    .manifest_path
                    .strip_prefix(&wings)
                    .ok()
                    .and_then(|path| path.iter().next())
                    .map(String::from),
                uses: package
                    .dependencies
                    .into_iter()
                    .filter(|dependency| dependency.kind != DependencyKind::Development)
                    .filter(|dependency| !unused.contains(&format!("dep:{}", dependency.name)))
                    .map(|dependency| dependency.name)
                    .collect(),
            }
        })
        .collect()
}

#[test]
fn arrows_point_down() {
    let wrong = broken_arrows(&workspace());
    assert!(wrong.is_empty(), "\n{}\n", wrong.join("\n"));
}

#[test]
fn wings_point_one_way() {
    let wrong = broken_wings(&workspace());
    assert!(wrong.is_empty(), "\n{}\n", wrong.join("\n"));
}

#[test]
fn a_crate_in_the_wrong_wing_is_named() {
    let mut crates = workspace();
    for (wing, complaint) in [
        ("mesh", "sinew-peers must not use sinew-replica"),
        ("mesh", "sinew-peers must not use sinew-observe"),
        ("sites", "sinew-protocols must not use sinew-peers"),
        ("attic", "the wing attic is missing"),
    ] {
        let peers = crates.iter_mut().find(|package| package.name == "sinew-peers").expect("the crate exists");
        peers.wing = Some(wing.to_owned());

        let wrong = broken_wings(&crates);
        assert!(wrong.iter().any(|line| line.starts_with(complaint)), "{wing}: {wrong:?}");
    }
}

#[test]
fn every_listed_crate_exists() {
    let crates = workspace();
    let empty: Vec<_> =
        LAYERS.concat().into_iter().filter(|name| crates.iter().all(|package| package.name != *name)).collect();
    assert!(empty.is_empty(), "names in LAYERS without a crate: {empty:?}");
}

#[test]
fn wrong_arrows_are_named() {
    let refused = |name: &str, used: &str| {
        let package = Crate { name: name.to_owned(), wing: None, uses: vec![used.to_owned()] };
        !broken_arrows(&[package]).is_empty()
    };
    for (name, used) in [
        ("sinew-topic", "sinew-core"),
        ("sinew-topic", "sinew-wire"),
        ("sinew-wire", "tokio"),
        ("sinew-core", "tokio-util"),
        ("sinew-core", "rand"),
        ("sinew-observe", "sinew-pubsub"),
        ("sinew-pubsub", "sinew-peers"),
        ("sinew-client", "sinew-pubsub"),
        ("sinew-client", "sinew-observe"),
        ("sinew-client", "sinew-node"),
        ("sinew-node", "sinew"),
        ("sinew-peers", "quinn"),
        ("sinew-pubsub", "prometheus-client"),
        ("sinew-stranger", "serde"),
    ] {
        assert!(refused(name, used), "{name} -> {used} passed");
    }
    for (name, used) in [
        ("sinew-core", "sinew-topic"),
        ("sinew-peers", "sinew-pubsub"),
        ("sinew-client", "sinew-link"),
        ("sinew-link", "quinn"),
        ("sinew-observe", "axum"),
        ("sinew", "sinew-node"),
        ("sinew-tests", "quinn"),
    ] {
        assert!(!refused(name, used), "{name} -> {used} was refused");
    }
}
