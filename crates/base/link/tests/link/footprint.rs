//! The SDK stays cheap to build. Most of its dependencies come through this crate.

use std::collections::BTreeSet;
use std::process::Command;

const MAX_CRATES: usize = 133;

/// The SDK's dependencies as `name version`. `cargo metadata` would add the features of the whole workspace.
fn sdk_tree(options: &[&str]) -> BTreeSet<String> {
    let tree = "tree --offline --locked --package sinew-client --edges normal,build --prefix none";
    let output = Command::new(env!("CARGO")).args(tree.split(' ')).args(options).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let name_and_version = |line: &str| line.split(' ').take(2).collect::<Vec<_>>().join(" ");
    String::from_utf8(output.stdout).unwrap().lines().map(name_and_version).collect()
}

#[test]
fn the_sdk_has_few_dependencies() {
    let crates = sdk_tree(&[]);
    assert!((1..=MAX_CRATES).contains(&crates.len()), "{} crates: {crates:?}", crates.len());
}

#[test]
fn only_ring_needs_a_c_compiler() {
    for name in sdk_tree(&["--prune", "ring"]) {
        assert!(!["aws-lc", "cc ", "cmake "].iter().any(|prefix| name.starts_with(prefix)), "{name}");
    }
}
