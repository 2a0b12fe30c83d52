//! Validation: each key's own check from the table, then the rules that involve several keys.

use sinew_link::Address;

use super::values::quoted;
use super::{Invalid, KEYS, Mesh, Settings, format_duration, format_size};

/// Maximum bytes in a Unix socket path: the size of `sun_path` without its terminating zero.
pub(super) const MAX_SOCKET_PATH: usize = if cfg!(target_os = "macos") { 103 } else { 107 };

fn ensure(ok: bool, key: &'static str, problem: impl FnOnce() -> String) -> Result<(), Invalid> {
    if ok { Ok(()) } else { Err(Invalid { key, problem: problem() }) }
}

impl Settings {
    /// Checks every value, alone and against the others. [`Node::start_with`](crate::Node::start_with) does it too.
    pub fn validate(&self) -> Result<(), Invalid> {
        self.validate_features()?;
        for key in KEYS {
            (key.check)(self).map_err(|problem| Invalid { key: key.name, problem })?;
        }
        self.validate_listeners()?;
        self.validate_protocols()?;
        self.validate_ports()?;
        let uplink_lists = [
            ("uplink.hub", self.uplink_hub.len()),
            ("uplink.copies", self.uplink_copies.len()),
            ("uplink.send", self.uplink_send.len()),
            ("uplink.receive", self.uplink_receive.len()),
        ];
        for (key, entries) in uplink_lists {
            ensure(self.uplink_identity.is_some() || entries == 0, key, || {
                "needs --uplink FILE, from `sinew grant` in the hub or from `sinew key new`".to_owned()
            })?;
        }
        self.validate_limits()
    }

    fn validate_listeners(&self) -> Result<(), Invalid> {
        let listeners = self.listeners();
        ensure(!listeners.is_empty(), "listen", || "is empty: nobody could connect".to_owned())?;
        for (i, address) in listeners.iter().enumerate() {
            let again = listeners[..i].contains(address) && !has_any_port(address);
            ensure(!again, "listen", || format!("{address} is there twice"))?;
            ensure(self.may_be_public() || address.is_loopback(), "listen", || {
                beyond_loopback(&address.to_string(), &self.realm)
            })?;
            if let Address::Unix(path) = address {
                let len = path.as_os_str().len();
                ensure(len <= MAX_SOCKET_PATH, "listen", || {
                    let address = quoted(&address.to_string());
                    format!("{address} has a path of {len} bytes; the limit for a socket is {MAX_SOCKET_PATH}")
                })?;
            }
        }
        for address in &self.mesh.advertise {
            ensure(address.web().is_none(), "mesh.advertise", || format!("{address} belongs in mesh.external"))?;
        }
        for address in &self.mesh.listeners() {
            ensure(sinew_overlay::websocket_url(address).is_none(), "mesh.listen", || {
                format!("{address} is served by an HTTP listener: use --listen with http:// or https://")
            })?;
            ensure(self.may_be_public() || Mesh::is_loopback(address), "mesh.listen", || {
                beyond_loopback(address, &self.realm)
            })?;
        }
        for address in &self.protocol_listeners {
            ensure(self.may_be_public() || address.is_local(), "protocols.listen", || {
                beyond_loopback(&address.to_string(), &self.realm)
            })?;
        }
        let admin = self.admin.filter(|admin| !admin.ip().is_loopback());
        ensure(self.may_be_public() || admin.is_none(), "admin", || {
            beyond_loopback(&admin.map(|a| a.to_string()).unwrap_or_default(), &self.realm)
        })
    }

    fn validate_limits(&self) -> Result<(), Invalid> {
        let limits = &self.limits;
        let (deadline, max) = (limits.call_deadline, limits.max_call_deadline);
        ensure(deadline <= max, "limits.call_deadline", || {
            format!("{} is more than limits.max_call_deadline ({})", format_duration(deadline), format_duration(max))
        })?;
        let (min, lease, max) = (limits.lease_min, limits.lease_default, limits.lease_max);
        ensure(min <= lease && lease <= max, "limits.lease_default", || {
            let [min, lease, max] = [min, lease, max].map(format_duration);
            format!("{lease} is not between limits.lease_min ({min}) and limits.lease_max ({max})")
        })?;
        let (idle, ping) = (limits.idle_timeout, limits.keep_alive);
        ensure(ping * 2 <= idle, "limits.keep_alive", || {
            let (idle, ping) = (format_duration(idle), format_duration(ping));
            format!("{ping} is more than half of limits.idle_timeout ({idle}): links would be cut between two pings")
        })?;
        // One message of full size has to fit, or it could never be published or queued. Headers count up to
        // their former limit only, so that configurations written for it stay valid.
        let small = sinew_wire::MAX_PAYLOAD as u64;
        let message =
            limits.max_message_bytes.min(small) + limits.max_header_bytes.min(sinew_wire::MAX_SMALL_HEADERS as u64);
        for (key, size) in
            [("limits.max_queue_bytes", limits.max_queue_bytes), ("limits.queue_memory", limits.queue_memory)]
        {
            ensure(size >= message, key, || {
                format!("{} is less than the largest message with headers, {}", format_size(size), format_size(message))
            })?;
        }
        // A large message is in memory several times: as it arrives, in the queues, and as a copy for other nodes.
        let largest = limits.max_message_bytes.max(self.mqtt_max_message_bytes);
        ensure(largest <= small || largest * 4 <= limits.queue_memory, "limits.queue_memory", || {
            let (memory, largest) = (format_size(limits.queue_memory), format_size(largest));
            format!("{memory} is less than four times the largest message, {largest}")
        })
    }
}

fn beyond_loopback(address: &str, realm: &str) -> String {
    format!(
        "{address} can be reached from other hosts, and realm {realm:?} has no key that would tell its members from \
         strangers. Join a realm with an access list (sinew realm new, sinew realm join), listen on 127.0.0.1, [::1] \
         or a Unix socket, or start with --open (SINEW_OPEN=true, open = true) to admit anyone who names the realm"
    )
}

const fn has_any_port(address: &Address) -> bool {
    matches!(address, Address::Quic { port: 0, .. } | Address::Tls { port: 0, .. })
}
