//! In a stream with rules, only its time to live tells the marker of an expiry from that of a deletion.

use bytes::BytesMut;
use sinew_wire::encode_header;

/// Writes the headers by which NATS clients know an expiry, for a copy in which the time to live would not tell.
pub fn encode_expiry_headers(ttl_ms: u64, headers: &mut BytesMut) {
    let ttl = format!("{}s", ttl_ms / 1_000);
    for (key, value) in [("Nats-Marker-Reason", "MaxAge"), ("Nats-TTL", ttl.as_str()), ("KV-Operation", "PURGE")] {
        let _fits = encode_header(key, value.as_bytes(), headers);
    }
}
