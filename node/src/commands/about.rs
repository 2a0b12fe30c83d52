//! Commands that describe the program: `man`, `completions` and `version`.

use std::io::{self, Write};

use anyhow::Context;
use clap_complete::Shell;
use serde_json::json;

use crate::cli::{Man, definition};
use crate::exit::Code;
use crate::output::Output;

pub(crate) fn man(man: &Man, output: Output) -> anyhow::Result<Code> {
    let Some(dir) = &man.dir else {
        let mut page = Vec::new();
        clap_mangen::Man::new(definition()).render(&mut page)?;
        io::stdout().write_all(&page)?;
        return Ok(Code::Ok);
    };
    let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(definition(), dir));
    written.with_context(|| dir.display().to_string())?;
    output.result(&json!({ "dir": dir }), format_args!("the manual pages are in {}", dir.display()))?;
    Ok(Code::Ok)
}

pub(crate) fn completions(shell: Shell) -> anyhow::Result<Code> {
    // Written into memory first: the generator panics when its writer fails.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut definition(), "sinew", &mut script);
    io::stdout().write_all(&script)?;
    Ok(Code::Ok)
}

pub(crate) fn version(output: Output) -> anyhow::Result<Code> {
    let version = env!("CARGO_PKG_VERSION");
    let protocol = sinew_node::PROTOCOL_VERSION;
    let commit = option_env!("SINEW_COMMIT").filter(|commit| !commit.is_empty());

    let value = json!({ "name": "sinew", "version": version, "protocol": protocol, "commit": commit });
    output.result(&value, format_args!("sinew {version} (protocol {protocol})"))?;
    Ok(Code::Ok)
}
