//! The tests reuse the build of the README's first command, and an embedder builds only what it uses.

use std::collections::BTreeSet;
use std::process::Command;

/// Lists each crate that cargo builds for this selection, together with its features.
fn crates_with_features(selection: &[&str]) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--offline", "--prefix=none", "--color=never", "--format={p} [{f}]"]);
    cargo.args(selection);

    let output = cargo.output().expect("cargo starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let tree = String::from_utf8(output.stdout).expect("cargo prints UTF-8");
    tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// Describes the crates that the tests would compile again, because they need other features than this install.
fn compiled_again(features: &str) -> Vec<String> {
    let installed = crates_with_features(&["--package=sinew", "--edges=normal,build", "--features", features]);
    let tested = crates_with_features(&["--workspace", "--edges=normal,build,dev"]);

    let describe = |line: &String| {
        let (name, _) = line.rsplit_once('[').expect("the format has brackets");
        let in_tests: Vec<_> = tested.iter().filter(|other| other.starts_with(name)).collect();
        format!("the install has {line}, but the tests have {in_tests:?}")
    };
    installed.difference(&tested).map(describe).collect()
}

#[test]
fn the_tests_compile_no_crate_of_the_unoptimised_install_again() {
    let wrong = compiled_again("dev");
    assert!(wrong.is_empty(), "\n{}\nAdd the missing features to `dev` in node/Cargo.toml.\n", wrong.join("\n"));
}

#[test]
fn an_optimised_install_lacks_the_features_of_the_tests() {
    let different = compiled_again("default");
    assert!(different.iter().any(|line| line.starts_with("the install has tokio v")), "{different:#?}");
}

#[test]
fn a_node_without_features_needs_no_adapter_and_no_leaves() {
    let built = crates_with_features(&["--package=sinew-node", "--no-default-features", "--edges=normal,build"]);
    let is_built = |name: &str| built.iter().any(|line| line.starts_with(&format!("sinew-{name} v")));

    assert!(is_built("survey"));
    for name in ["protocols", "jetstream", "nats", "mqtt", "leaves", "uplink"] {
        assert!(!is_built(name), "sinew-{name} is built");
    }
}

#[test]
fn the_check_without_features_reuses_the_dependencies_of_the_node() {
    let mut selection: Vec<_> = include_str!("../../.ci/lib/without-features").lines().collect();
    selection.push("--edges=normal,build,dev");
    let tested = crates_with_features(&["--workspace", "--edges=normal,build,dev"]);

    let used = crates_with_features(&["--package=sinew-node", "--no-default-features", "--edges=normal,build,dev"]);
    let is_used = |line: &&String| {
        let (name, _) = line.rsplit_once('[').expect("the format has brackets");
        used.iter().any(|other| other.starts_with(name))
    };

    let checked = crates_with_features(&selection);
    let again: Vec<_> = checked.difference(&tested).filter(is_used).collect();
    assert!(
        matches!(again[..], [node] if node.starts_with("sinew-node v") && node.ends_with("[]")),
        "\n{again:#?}\nAdd missing features to the dev-dependencies in crates/node/Cargo.toml, and exclude each package \
         that turns on the node's features in .ci/lib/without-features.\n"
    );
}
