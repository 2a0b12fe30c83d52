//! The SDK builds without CMake or libraries of the system. Most of its dependencies come through this crate.

use std::process::Command;

#[test]
fn only_ring_needs_a_c_compiler() {
    // `cargo metadata` would add the features of the whole workspace.
    let tree = "tree --offline --locked --package sinew-client --edges normal,build --prefix none --prune ring";
    let output = Command::new(env!("CARGO")).args(tree.split(' ')).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    for name in String::from_utf8(output.stdout).unwrap().lines() {
        assert!(!["aws-lc", "cc ", "cmake "].iter().any(|prefix| name.starts_with(prefix)), "{name}");
    }
}
