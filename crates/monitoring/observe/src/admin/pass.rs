//! Lets the node's own user and root use the admin server without knowing its token.
//!
//! The server keeps a second secret in a file that only they can read, and names the file when it refuses a request from
//! its own host. The file also has the server's address, and the secret is sent to no other. The secret is new at each
//! start, so it is worthless to whoever listens at that address later.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// Any server can name any file, so no more of it is read.
const MAX_BYTES: u64 = 512;

/// The content of the file.
#[derive(Clone, Serialize, Deserialize)]
pub struct LocalPass {
    admin: SocketAddr,
    secret: String,
}

impl LocalPass {
    /// The field of a refusal that has the path of the file.
    pub const FIELD: &str = "local_pass";

    /// A new pass for the server at this address.
    pub fn new(admin: SocketAddr) -> Self {
        Self { admin, secret: format!("{:032x}", rand::random::<u128>()) }
    }

    /// The text of the file.
    pub fn reveal(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Reads the file that a server has named. Blocks.
    pub fn read(path: &Path) -> io::Result<Self> {
        if !path.metadata()?.is_file() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        Ok(serde_json::from_reader(io::BufReader::new(File::open(path)?.take(MAX_BYTES)))?)
    }

    /// The secret, if a connection with these ends leads to the server that has written the pass.
    pub fn secret_for(&self, from: SocketAddr, to: SocketAddr) -> Option<&str> {
        let (admin, ip) = (self.admin.ip(), to.ip().to_canonical());

        // Another user could listen on the same port with the other version of IP.
        let is_covered = admin.is_unspecified() && (admin.is_ipv6() || ip.is_ipv4());
        let is_on_this_host = ip.is_loopback() || from.ip() == to.ip();
        let is_the_server = to.port() == self.admin.port() && (admin.to_canonical() == ip || is_covered);
        (is_on_this_host && is_the_server).then_some(&self.secret)
    }

    pub(super) fn secret(&self) -> &str {
        &self.secret
    }
}

impl fmt::Debug for LocalPass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalPass").field("admin", &self.admin).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secret_goes_only_to_the_address_of_its_server() {
        for (admin, from, to, is_sent) in [
            ("127.0.0.1:4600", "127.0.0.1:1", "127.0.0.1:4600", true),
            ("127.0.0.1:4600", "127.0.0.1:1", "127.0.0.1:4601", false),
            ("127.0.0.1:4600", "127.0.0.1:1", "127.0.0.2:4600", false),
            ("127.0.0.1:4600", "[::1]:1", "[::1]:4600", false),
            ("0.0.0.0:4600", "127.0.0.1:1", "127.0.0.2:4600", true),
            ("0.0.0.0:4600", "10.0.0.1:1", "10.0.0.1:4600", true),
            ("0.0.0.0:4600", "10.0.0.1:1", "10.0.0.2:4600", false),
            ("0.0.0.0:4600", "[::1]:1", "[::1]:4600", false),
            ("[::]:4600", "127.0.0.1:1", "127.0.0.1:4600", true),
            ("10.0.0.2:4600", "10.0.0.1:1", "10.0.0.2:4600", false),
        ] {
            let [admin, from, to] = [admin, from, to].map(|address| address.parse().unwrap());
            assert_eq!(LocalPass::new(admin).secret_for(from, to).is_some(), is_sent, "{admin}: {from} to {to}");
        }
    }
}
