//! Lets a program find its node as the commands do: by context, identity file, or the node on this host.

use std::path::PathBuf;

use sinew_client::{Address, Builder};

use super::context;
use super::target::Target;
use crate::cli::{AdminFlags, Command, Common};
use crate::exit;
use crate::output::Output;

/// The values of the flags with the same names.
#[derive(Debug, Default)]
pub struct Destination {
    pub server: Vec<Address>,
    pub context: Option<String>,
    pub realm: Option<String>,
    pub identity: Option<PathBuf>,
}

/// A builder with the servers, realm, identity and timeouts of a command with these flags. Reads files.
///
/// # Errors
/// The context or the identity is unusable.
pub fn client_builder(destination: Destination, program: &str) -> Result<Builder, String> {
    let mut common = Common::default();
    (common.context, common.realm, common.identity) = (destination.context, destination.realm, destination.identity);
    common.set_servers(destination.server);
    common.quiet = true;
    let output = Output::new(&common);
    // Any command that connects to a node will do.
    let applied = context::apply(&mut common, &mut Command::Peers(AdminFlags::default()), output);
    let target = applied.and_then(|()| Target::of(&common)).map_err(|error| exit::words(&error))?;
    Ok(target.builder(&common, program))
}
