//! The size of a copy's pages.

use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_uplink::{PageSize, keep_history, message, shorten};
use sinew_wire::PeerId;
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::stream::{CopiedRun, Label, PAGE_BYTES, Page, Position, StoredRun};

/// The share of a link's capacity that a contact of a minute stores.
fn stored_share(bytes_per_second: f64, round_trip: Duration) -> f64 {
    let mut now = Instant::now();
    let end = now + Duration::from_secs(60);
    let mut size = PageSize::default();
    let mut stored = 0;
    loop {
        let bytes = size.next(Some(round_trip), now).unwrap_or(PAGE_BYTES);
        size.sent(bytes, now);
        now += round_trip + Duration::from_secs_f64(bytes as f64 / bytes_per_second);
        if now > end {
            return stored as f64 / bytes_per_second / 60.0;
        }
        stored += bytes;
    }
}

#[test]
fn a_short_contact_uses_most_of_any_link() {
    for (rate, round_trip_ms) in [(300.0, 1_500), (1_200.0, 700), (8_000.0, 100), (64_000.0, 600), (1e7, 1)] {
        let share = stored_share(rate, Duration::from_millis(round_trip_ms));
        assert!(share > 0.6, "{share} at {rate} bytes a second");
    }
}

#[test]
fn a_shortened_page_goes_on_with_the_first_message_that_it_leaves_out() {
    let numbers = [1_u8, 2, 3, 7, 8, 9];
    let mut entries = BytesMut::new();
    numbers.iter().for_each(|number| Entry { id: &[], headers: &[], payload: &[*number; 12] }.encode(&mut entries));

    let publisher = PeerId::from_public_key([1; 32]);
    let label = Label { topic: "a".to_owned(), publisher, ttl_ms: 0, delay_ms: 0, deleted: false, source: None };
    let runs =
        [1, 7].map(|first_seq| StoredRun { label: label.clone(), first_seq, time_ms: 0, deliveries: 0, bytes: 60 });

    for limit in 0..200 {
        let mut page = Page { runs: runs.to_vec(), next: 10, at_end: true, ..Page::default() };
        let len = shorten(&mut page, &entries, limit);
        let kept = Entries::new(&entries[..len]).count();

        assert!(kept == 1 || (kept > 1 && len <= limit));
        assert_eq!(page.next, numbers.get(kept).map_or(10, |number| u64::from(*number)));
        assert_eq!(page.at_end, kept == numbers.len());
        assert_eq!(page.runs.len(), kept.div_ceil(3));
        assert_eq!(page.runs.iter().map(|run| run.bytes as usize).sum::<usize>(), len);
    }
}

#[test]
fn a_page_holds_either_history_or_news() {
    let numbers = [2_u64, 3, 4, 7, 8, 9];
    let mut all = BytesMut::new();
    numbers.iter().for_each(|_| Entry { id: &[], headers: &[], payload: &[0; 12] }.encode(&mut all));

    let at = |seq| Position { born: 1, stream_id: 1, seq };
    let run = |first_seq| CopiedRun {
        topic: "a".to_owned(),
        first_seq,
        messages: 3,
        bytes: 60,
        ttl_ms: 0,
        delay_ms: 0,
        deleted: false,
    };
    for passed in 0..12 {
        let mut page = message::Page { runs: vec![run(2), run(7)], next: at(10), ..message::Page::default() };
        let mut entries = all.clone().freeze();
        assert!(!keep_history(&mut page, &mut entries, Position { stream_id: 2, ..at(passed) }));

        let is_history = keep_history(&mut page, &mut entries, at(passed));
        assert_eq!(is_history, passed >= 2);
        assert_eq!(page.next, at(if is_history { passed.min(10) } else { 10 }));
        assert_eq!(page.behind, 10 - page.next.seq);

        let kept = numbers.iter().filter(|seq| **seq <= page.next.seq).count();
        assert_eq!(page.runs.iter().map(|run| run.messages as usize).sum::<usize>(), kept);
        assert_eq!(page.runs.iter().map(|run| run.bytes as usize).sum::<usize>(), entries.len());
        assert_eq!(Entries::new(&entries).count(), kept);
    }
}
