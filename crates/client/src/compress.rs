use bytes::{Bytes, BytesMut};
use sinew_wire::publish::{Flags, PublishHeader};
use sinew_wire::{FrameHeader, FrameKind, FrameLimits, HEADER_LEN, pack};

/// Copies `frames`, and compresses each publish frame that becomes smaller by it.
pub(crate) fn compress_frames(frames: &Bytes, limits: &FrameLimits) -> Bytes {
    let mut out = BytesMut::with_capacity(frames.len());
    let mut rest: &[u8] = frames;
    while let Some((header, body)) = rest.split_first_chunk::<HEADER_LEN>() {
        let Ok(FrameHeader { kind, len }) = FrameHeader::decode(*header, limits) else { break };
        let Some((body, after)) = body.split_at_checked(len) else { break };
        let smaller = if kind == FrameKind::Publish { pack_run(body, &mut out) } else { None };
        if smaller.is_none() {
            out.extend_from_slice(&rest[..HEADER_LEN + len]);
        }
        rest = after;
    }
    debug_assert!(rest.is_empty(), "a batch holds only whole frames within the limits");
    out.extend_from_slice(rest);
    out.freeze()
}

fn pack_run(body: &[u8], out: &mut BytesMut) -> Option<()> {
    let (header, entries) = PublishHeader::decode(body).ok()?;
    let packed = pack::pack(entries)?;
    PublishHeader { flags: header.flags.with(Flags::PACKED), ..header }.encode(packed.len(), out);
    out.extend_from_slice(&packed);
    Some(())
}

#[cfg(test)]
mod tests {
    use sinew_wire::entry::Entry;
    use sinew_wire::{Control, encode_control};

    use super::*;

    #[test]
    fn compresses_only_frames_that_shrink() {
        let mut frames = BytesMut::new();
        let mut expected = Vec::new();
        for payload in [vec![b'x'; 5_000], b"short".to_vec(), vec![b'y'; 3_000]] {
            let mut entries = BytesMut::new();
            Entry { id: &[], headers: &[], payload: &payload }.encode(&mut entries);
            let header = PublishHeader {
                flags: Flags::RETAIN,
                topic: "a",
                messages: 1,
                first_seq: 3,
                ttl_ms: 0,
                deadline_ms: 0,
                entries_len: entries.len() as u32,
            };
            header.encode(entries.len(), &mut frames);
            frames.extend_from_slice(&entries);
            encode_control(&Control::Ping { nonce: 1 }, &mut frames);
            expected.push(entries);
        }
        let limits = FrameLimits::default();
        let packed = compress_frames(&frames.freeze(), &limits);
        assert!(packed.len() < 500, "{}", packed.len());
        let mut rest: &[u8] = &packed;
        let mut found = Vec::new();
        while let Some((header, after)) = rest.split_first_chunk::<HEADER_LEN>() {
            let header = FrameHeader::decode(*header, &limits).expect("is a frame");
            let (body, after) = after.split_at(header.len);
            rest = after;
            if header.kind == FrameKind::Publish {
                let (run, entries) = PublishHeader::decode(body).expect("is a run");
                assert!(run.flags.contains(Flags::RETAIN));
                found.push(match run.flags.contains(Flags::PACKED) {
                    true => pack::unpack(entries, run.entries_len, &limits).expect("unpacks"),
                    false => entries.to_vec(),
                });
            }
        }
        assert_eq!(found, expected);
    }
}
