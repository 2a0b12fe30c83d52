//! Reply addresses that work between nodes.
//!
//! A responder answers sooner than its node learns of the requester's subscription. So a request that leaves its node
//! carries the address `_R.NODE.address`, and a message published there goes straight to that node, as `address`.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use sinew_core::request::{ROUTE_PREFIX, route_to};
use sinew_core::session::REPLY_TO;
use sinew_core::{Batch, Budget};
use sinew_topic::{Topic, validate_topic};
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::{Headers, PeerId, encode_header};

use crate::run::Slice;

/// Room for the reply address of a common client library.
const USUAL_BYTES: usize = 128;

/// Splits `_R.NODE.address` into the node's tag and the address.
pub(crate) fn parse(topic: &Topic) -> Option<(u64, Topic)> {
    let (tag, address) =
        topic.as_str().strip_prefix(ROUTE_PREFIX)?.split_once('.').filter(|(tag, _)| tag.len() == 16)?;
    Some((u64::from_str_radix(tag, 16).ok()?, Topic::parse(address).ok()?))
}

/// The reply address of a request.
pub(crate) fn address<'a>(entry: &Entry<'a>) -> Option<&'a str> {
    std::str::from_utf8(Headers::decode(entry.headers).ok()?.get(REPLY_TO)?).ok()
}

pub(crate) fn any_address(entries: &[u8]) -> bool {
    Entries::new(entries).any(|(_, entry)| address(&entry).is_some())
}

/// An address without its `_R.NODE.`.
pub(crate) fn without_route(address: &str) -> &str {
    let routed = address.strip_prefix(ROUTE_PREFIX).and_then(|rest| rest.split_once('.'));
    routed.filter(|(tag, _)| tag.len() == 16).map_or(address, |(_, address)| address)
}

/// Copies requests, with this node's prefix before each reply address that has room for it.
pub(crate) fn with_prefix(requests: &Slice, node: PeerId, max_headers: usize, budget: &Arc<Budget>) -> Slice {
    let prefix = route_to(node);
    let growth = requests.messages() * prefix.len();
    let entries = readdress(requests.block(), growth, max_headers, |old, new| new.extend([prefix.as_str(), old]));
    requests.with_entries(entries, budget)
}

/// Copies entries, and changes each reply address whose new form is valid and has room. `change` writes that form, and
/// `growth` is the number of bytes that it is expected to add in all.
pub(crate) fn readdress(block: &[u8], growth: usize, max_headers: usize, change: impl Fn(&str, &mut String)) -> Bytes {
    let mut entries = BytesMut::with_capacity(block.len() + growth);
    let mut headers = BytesMut::with_capacity(USUAL_BYTES);
    let mut new = String::with_capacity(USUAL_BYTES);

    for (_, entry) in Entries::new(block) {
        let old = address(&entry).unwrap_or_default();
        new.clear();
        change(old, &mut new);

        headers.clear();
        let copy = |(key, value)| {
            encode_header(key, if key == REPLY_TO { new.as_bytes() } else { value }, &mut headers).is_ok()
        };
        let copied = Headers::decode(entry.headers).unwrap_or_default().iter().all(copy);
        let fits = headers.len() <= max_headers.min(entry.headers.len() + new.len() - old.len());
        let is_valid = copied && fits && validate_topic(&new).is_ok();
        Entry { headers: if is_valid { &headers } else { entry.headers }, ..entry }.encode(&mut entries);
    }
    entries.freeze()
}
