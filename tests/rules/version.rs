//! The binary and the packages name the release that the changelog describes.

use std::fs;
use std::path::Path;

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn read(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{file}: {error}"))
}

#[test]
fn the_version_is_the_first_heading_of_the_changelog() {
    let changelog = read("CHANGELOG.md");
    let heading = changelog.lines().find_map(|line| line.strip_prefix("## "));

    assert_eq!(heading, Some(VERSION), "CHANGELOG.md and Cargo.toml name different releases");
}

#[test]
fn the_npm_package_has_the_version_of_the_crates() {
    let package: serde_json::Value = serde_json::from_str(&read("typescript/package.json")).unwrap();

    assert_eq!(package["version"], VERSION);
}
