//! What the pages name is there: files, pages, headings. And every program in them is compiled.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use sinew_wire::Limit;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the tests have a directory of their own")
}

/// All files below a directory, but for what is built.
fn files(dir: &Path, found: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if !entry.file_type()?.is_dir() {
            found.push(entry.path());
        } else if !name.to_string_lossy().starts_with('.') && name != "target" && name != "node_modules" {
            files(&entry.path(), found)?;
        }
    }
    Ok(())
}

/// The pages, and how each file may be named: by its path, from any directory on, with or without `src`.
fn repository() -> Result<(Vec<PathBuf>, BTreeSet<String>)> {
    let mut found = Vec::new();
    files(root(), &mut found)?;
    let mut names = BTreeSet::new();
    for file in &found {
        let path = file.strip_prefix(root())?.to_string_lossy().into_owned();
        for path in [path.replace("/src/", "/"), path] {
            names.extend(path.match_indices('/').map(|(at, _)| path[at + 1..].to_owned()));
            names.insert(path);
        }
    }
    found.retain(|file| file.extension().is_some_and(|extension| extension == "md"));
    Ok((found, names))
}

/// The text of a page without its blocks of code.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// A heading as links have it.
fn anchor(heading: &str) -> String {
    let plain = heading.trim_start_matches('#').trim().to_lowercase();
    plain
        .chars()
        .filter(|c| c.is_alphanumeric() || " -_".contains(*c))
        .map(|c| if c == ' ' { '-' } else { c })
        .collect()
}

#[test]
fn links_lead_somewhere() -> Result<()> {
    let mut broken = Vec::new();
    for page in repository()?.0 {
        let text = prose(&fs::read_to_string(&page)?);
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if link.contains("://") || link.starts_with("mailto:") {
                continue;
            }
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { page.clone() } else { page.parent().context("a page")?.join(path) };
            let there = target.exists()
                && (heading.is_empty()
                    || fs::read_to_string(&target)?
                        .lines()
                        .any(|line| line.starts_with('#') && anchor(line) == heading));
            if !there {
                broken.push(format!("{}: {link}", page.strip_prefix(root())?.display()));
            }
        }
    }
    assert!(broken.is_empty(), "links to nothing:\n{}", broken.join("\n"));
    Ok(())
}

#[test]
fn files_that_pages_name_exist() -> Result<()> {
    let (pages, names) = repository()?;
    let mut missing = Vec::new();
    for page in pages {
        for code in prose(&fs::read_to_string(&page)?).split('`').skip(1).step_by(2) {
            let is_file =
                [".rs", ".md", ".py", ".sh"].iter().any(|end| code.ends_with(end)) && !code.contains(['<', ' ', '*']);
            if is_file && !names.contains(code) {
                missing.push(format!("{}: {code}", page.strip_prefix(root())?.display()));
            }
        }
    }
    assert!(missing.is_empty(), "files that are not there:\n{}", missing.join("\n"));
    Ok(())
}

#[test]
fn the_protocol_page_has_every_message_and_limit() -> Result<()> {
    let page = fs::read_to_string(root().join("docs/reference/protocol.md"))?.replace('\n', " ");
    let code = fs::read_to_string(root().join("crates/base/wire/src/control.rs"))?;
    let body = code.split("pub enum Control {").nth(1).and_then(|rest| rest.split("\n}").next()).context("the enum")?;
    let variants =
        body.lines().filter_map(|line| line.strip_prefix("    ")).filter(|line| line.starts_with(char::is_uppercase));
    for (number, variant) in variants.enumerate() {
        let name = variant.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
        assert!(
            page.contains(&format!("| {number} | `{name}` |")),
            "docs/reference/protocol.md has no row for {name}, number {number}"
        );
    }
    for (number, limit) in Limit::ALL.into_iter().enumerate() {
        assert!(
            page.contains(&format!("{number} `{limit}`")),
            "docs/reference/protocol.md doesn't list the limit {limit}"
        );
    }
    Ok(())
}

#[test]
fn programs_in_pages_are_compiled() -> Result<()> {
    let compiled = fs::read_to_string(root().join("crates/client/src/lib.rs"))?;
    for page in repository()?.0 {
        let path = page.strip_prefix(root())?.to_string_lossy().into_owned();
        if fs::read_to_string(&page)?.contains("```rust") {
            let include = format!("include_str!(\"../../../{path}\")");
            assert!(compiled.contains(&include), "{path} has programs: crates/client/src/lib.rs has to include it too");
        }
    }
    Ok(())
}
