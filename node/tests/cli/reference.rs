//! The references in `docs/` say what the program says. Written anew by `SINEW_WRITE_DOCS=1 cargo test -p sinew --test cli reference`.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use sinew_node::{Key, Settings};
use sinew_tests::{Place, binary, soon};

/// What stands between these lines of a page is made here, the rest is written by hand.
const BEGIN: &str = "<!-- reference:begin -->\n";
const END: &str = "<!-- reference:end -->\n";

/// Compares the made part of a page, or writes it.
fn compare(page: &str, made: &str) -> Result<()> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
    let text = std::fs::read_to_string(&path)?;
    let (before, rest) = text.split_once(BEGIN).context("where the reference begins")?;
    let (there, after) = rest.split_once(END).context("where the reference ends")?;
    if std::env::var_os("SINEW_WRITE_DOCS").is_some() {
        return Ok(std::fs::write(&path, [before, BEGIN, made, END, after].concat())?);
    }
    let other = there.lines().zip(made.lines()).find(|(there, made)| there != made);
    ensure!(
        there == made,
        "docs/{page} is not what the program says (the first line that differs: {other:?}). This writes it anew: \
         SINEW_WRITE_DOCS=1 cargo test -p sinew --test cli reference"
    );
    Ok(())
}

#[tokio::test]
async fn the_command_reference_is_the_help_of_the_program() -> Result<()> {
    let mut made = String::new();
    let mut commands = vec![vec![]];
    while let Some(command) = commands.pop() {
        let help = help(&command).await?;
        let rows = section(&help, "Commands:").lines().filter_map(|line| line.strip_prefix("  "));
        let inner = rows
            .flat_map(|row| command_names(row, command.is_empty()))
            .filter(|name| !name.is_empty() && !name.starts_with("help"));
        commands.extend(inner.map(|name| [&command[..], &[name.to_owned()]].concat()).rev());
        // The common options are printed once, below the overview.
        let help = match command.is_empty() {
            true => format!("{help}\n{}", section(&self::help(&["version".to_owned()]).await?, "Common options:")),
            false => help.replace(section(&help, "Common options:"), ""),
        };
        let name = [&["sinew".to_owned()], &command[..]].concat().join(" ");
        write!(made, "\n## {name}\n\n```text\n{}\n```\n", help.trim_end())?;
    }
    compare("reference/commands.md", &made)
}

/// The overview has two commands with their descriptions in a row, and ends with rows of bare names.
fn command_names(row: &str, is_overview: bool) -> Vec<&str> {
    let cells = row.split("  ").map(str::trim).filter(|cell| !cell.contains([' ', ':']));
    if is_overview { cells.collect() } else { row.split(' ').take(1).collect() }
}

async fn help(command: &[String]) -> Result<String> {
    let mut program = Place::Host.command(&binary());
    let output = soon("the help", program.args(command).arg("--help").env("COLUMNS", "100").output()).await??;
    Ok(String::from_utf8(output.stdout)?)
}

/// From a heading to the next empty line, with it.
fn section<'a>(help: &'a str, heading: &str) -> &'a str {
    let Some(begin) = help.find(&format!("\n{heading}\n")) else { return "" };
    let rest = &help[begin + 1..];
    rest.find("\n\n").map_or(rest, |end| &rest[..end + 2])
}

#[test]
fn the_configuration_reference_is_the_table_of_keys() -> Result<()> {
    let mut made = String::new();
    let mut section = None;
    for key in Key::by_section() {
        let within = key.name.split_once('.').map(|(section, _)| section);
        if section != Some(within) {
            section = Some(within);
            writeln!(made, "\n## {}\n", within.map_or_else(|| "The node".to_owned(), |name| format!("`[{name}]`")))?;
            writeln!(made, "| key | default | accepts | description |\n|---|---|---|---|")?;
        }
        writeln!(made, "| `{}` | {} | {} | {} |", key.name, default(key), key.accepts(), key.help)?;
    }
    compare("reference/configuration.md", &made)
}

/// As the program has them, at a home that is shown as `~`, and on a host with 4 GiB or more.
fn defaults() -> Settings {
    let mut config = Settings { data_dir: Some(PathBuf::from("/HOME/.local/share/sinew")), ..Settings::default() };
    config.limits.retained_values = config.limits.retained_values.max(2_000_000);
    config.limits.retained_bytes = config.limits.retained_bytes.max(512 << 20);
    config
}

fn default(key: &Key) -> String {
    let shown = |value: &Value| format!("`{}`", value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    let text = match key.value(&defaults()) {
        Value::Null => String::new(),
        Value::String(text) if text.is_empty() => String::new(),
        Value::Array(values) => values.iter().map(shown).collect::<Vec<_>>().join("<br>"),
        value => shown(&value),
    };
    text.replace("/HOME/", "~/")
}
