//! Names with a special meaning: the reserved names that clients may use, and inboxes. Nothing here validates a name.

use crate::name::is_reserved;

/// `$demand.TOPIC` carries the demand for `TOPIC`: the shortest interval among its subscribers.
pub const DEMAND_PREFIX: &str = "$demand.";

/// The nodes report under this prefix when NATS clients connect and disconnect.
pub const EVENTS_PREFIX: &str = "$SYS.ACCOUNT.";

/// The nodes report under this prefix what JetStream calls advisories.
pub const ADVISORY_PREFIX: &str = "$JS.EVENT.";

/// Each node of a hub retains under this prefix whether a leaf is up.
pub const LEAVES_PREFIX: &str = "$node.leaves.";

/// Object stores keep their chunks and descriptions under this prefix.
pub const OBJECT_PREFIX: &str = "$O.";

/// The topic of an object's description ends with its name in Base64. If that is too long, a hash takes its place.
/// Readers find the name in the description itself. All other names stay as they are.
pub fn fit_object_name<D: AsRef<[u8]>>(name: String, sha256: impl FnOnce(&[u8]) -> D) -> String {
    if name.len() <= crate::MAX_NAME_BYTES {
        return name;
    }
    let ["$O", bucket, "M", object] = name.split('.').collect::<Vec<_>>()[..] else { return name };

    let mut short = format!("{OBJECT_PREFIX}{bucket}.M.~");
    short.extend(sha256(object.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")));
    short
}

/// NATS clients receive their replies on names with this prefix.
const INBOX_PREFIX: &str = "_INBOX.";

/// The reserved prefixes that are open to clients: NATS service discovery, demand, buckets, work queues, dead letters,
/// objects.
const OPEN: [&str; 6] = ["$SRV.", DEMAND_PREFIX, "$kv.", "$queue.", "$dead.", OBJECT_PREFIX];

/// Whether only nodes may use a name or pattern.
#[inline]
pub fn is_internal(name: &str) -> bool {
    is_reserved(name) && !is_open(name)
}

#[cold]
fn is_open(name: &str) -> bool {
    OPEN.iter().any(|prefix| name.starts_with(prefix)) || is_event(name)
}

fn is_event(name: &str) -> bool {
    [EVENTS_PREFIX, ADVISORY_PREFIX, LEAVES_PREFIX].iter().any(|prefix| name.starts_with(prefix)) || name == "$SYS.>"
}

/// Whether only nodes may publish on a name.
#[inline]
pub fn is_read_only(name: &str) -> bool {
    is_reserved(name) && (!is_open(name) || name.starts_with(DEMAND_PREFIX) || is_event(name))
}

/// The literal token after `_INBOX.`, which identifies the inbox that a name or pattern belongs to.
#[inline]
pub fn inbox(name: &str) -> Option<&str> {
    name.strip_prefix(INBOX_PREFIX)?.split('.').next().filter(|token| !matches!(*token, "" | "*" | ">"))
}

/// Whether a name or pattern belongs to one [`inbox`].
#[inline]
pub fn is_inbox(name: &str) -> bool {
    inbox(name).is_some()
}

/// Whether Sinew gives a meaning to names with this first token. A codec escapes the `$` of any other, which makes the
/// name an ordinary one.
pub fn is_system_token(token: &str) -> bool {
    const OPEN: [&str; 7] = ["$SRV", "$dead", "$demand", "$every", "$kv", "$queue", "$share"];
    const INTERNAL: [&str; 7] = ["$history", "$inventory", "$live", "$mqtt", "$node", "$retained", "$store"];
    OPEN.contains(&token) || INTERNAL.contains(&token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_reserved_prefixes_are_open() {
        for (name, internal, read_only) in [
            ("a.$b", false, false),
            ("$SRV.PING", false, false),
            ("$kv.config.>", false, false),
            ("$demand.a", false, true),
            ("$SYS.ACCOUNT.*.CONNECT", false, true),
            ("$SYS.>", false, true),
            ("$O.files.M.a", false, false),
            ("$JS.EVENT.ADVISORY.>", false, true),
            ("$JS.API.INFO", true, true),
            ("$SYS.REQ.SERVER.PING", true, true),
            ("$node.leaves.*", false, true),
            ("$node.>", true, true),
            ("$kv", true, true),
            ("$kvx.a", true, true),
            ("$live.>", true, true),
        ] {
            assert_eq!((is_internal(name), is_read_only(name)), (internal, read_only), "{name}");
        }
    }

    #[test]
    fn an_inbox_needs_a_literal_token() {
        assert_eq!(inbox("_INBOX.abc.*"), Some("abc"));
        assert!(!["_INBOX", "_INBOX.>", "_INBOX.*.1", "a._INBOX.b"].into_iter().any(is_inbox));
    }
}
