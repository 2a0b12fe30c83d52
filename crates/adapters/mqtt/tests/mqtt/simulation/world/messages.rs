//! The way of a message from its publisher into the stream, and to the subscribers.

use sinew_core::session::Codec;
use sinew_mqtt::fill::{Cursor, Found, Page, Read, ShareClaim};
use sinew_mqtt::saved::Link;
use sinew_wire::entry::Entries;

use super::{NODES, World};
use crate::simulation::client::{BRIDGE, EXACT, Kind, Published, Publisher};
use crate::simulation::node::EPOCH_MS;
use crate::support::{Server, entry};

/// How long a read or a publisher waits for the store.
const PATIENCE_MS: u64 = 10_000;
const PAGE: usize = 16;

impl World {
    pub(super) fn publish(&mut self, index: usize, is_publishing: bool) {
        let publisher = &self.publishers[index];
        let is_stuck = !publisher.unacknowledged.is_empty() && publisher.waiting_since + PATIENCE_MS < self.time_ms;
        if is_stuck || publisher.node.is_none() {
            let node = self.any_node();
            let mut unacknowledged = std::mem::take(&mut self.publishers[index].unacknowledged);
            unacknowledged.retain(|_| index != EXACT);
            self.resent += unacknowledged.len();
            self.publishers[index] = Publisher { node, unacknowledged, sent: 0, waiting_since: self.time_ms };
        }
        let Some(node) = self.publishers[index].node else { return };

        if is_publishing && self.publishers[index].unacknowledged.len() < 5 && self.dice.one_in(6) {
            self.publishers[index].unacknowledged.push_back(self.published.len());
            self.published.push(Published { publisher: index, topic: index as u64 + self.dice.below(3) });
        }

        let reaches_store = self.reaches_store(node);
        let publisher = &mut self.publishers[index];
        for number in publisher.unacknowledged.iter().skip(publisher.sent) {
            self.forwards.push((node, *number, 1 + self.dice.below(1 << 60)));
        }
        publisher.sent = publisher.unacknowledged.len();

        if reaches_store {
            let stored = std::mem::take(&mut publisher.unacknowledged);
            publisher.sent = 0;
            publisher.waiting_since = self.time_ms;
            stored.into_iter().for_each(|number| self.store(number));
        }
    }

    /// The topic and the entry of a message.
    fn encode(&self, number: usize) -> (String, Vec<u8>) {
        let Published { publisher, topic } = self.published[number];
        let qos = if publisher == EXACT { b"2" } else { b"1" };
        (format!("t.{topic}"), entry(&[("mqtt-qos", qos)], &(number as u16).to_be_bytes()).to_vec())
    }

    fn store(&mut self, number: usize) {
        self.trace(format_args!("stored {number}: {:?}", self.published[number]));
        let (topic, entries) = self.encode(number);
        let (_, entry) = Entries::new(&entries).next().unwrap();
        self.stream.push(Found {
            seq: self.stream.len() as u64,
            stored_ms: EPOCH_MS + self.time_ms,
            topic,
            headers: entry.headers.to_vec().into(),
            payload: entry.payload.to_vec().into(),
            may_be_own: self.published[number].publisher == BRIDGE,
            ..Found::default()
        });
    }

    pub(super) fn forward(&mut self, from: usize, number: usize, id: u64) {
        let (topic, entries) = self.encode(number);
        let mut takers = Vec::new();
        let mut members = Vec::new();
        for node in (0..NODES).filter(|node| self.is_linked(from, *node) || self.undetected[*node]) {
            for (subscriber, saved) in &self.nodes[node].file {
                let session = self.nodes[node].sessions.get(subscriber);
                match self.subscribers[*subscriber].kind {
                    _ if session.is_some_and(|session| session.server.session.subscriptions.is_empty()) => {}
                    Kind::Bridge if self.published[number].publisher == BRIDGE => {}
                    Kind::Shared => members.push((saved.record.status.link == Link::Connected, node, *subscriber)),
                    _ => takers.push((node, *subscriber)),
                }
            }
        }

        let is_any_connected = members.iter().any(|(is_connected, ..)| *is_connected);
        members.retain(|(is_connected, ..)| *is_connected == is_any_connected);
        takers.extend(self.dice.pick(&members).map(|(_, node, subscriber)| (node, subscriber)));

        takers.retain(|(node, _)| self.is_linked(from, *node));
        self.trace(format_args!("live {number} for these nodes and subscribers: {takers:?}"));
        for (node, subscriber) in takers {
            self.nodes[node].sessions.get_mut(&subscriber).unwrap().deliver(&topic, &entries, id);
        }
    }

    pub(super) fn serve(&mut self, index: usize, node: usize) {
        let now = self.now();
        if self.reaches_store(node) && self.nodes[node].sessions[&index].read.is_some() {
            self.nodes[node].confirm_date(self.start);
        }

        let mut session = self.nodes[node].sessions.remove(&index).unwrap();
        if self.reaches_store(node)
            && let Some((read, _)) = session.read.take()
        {
            session.server.codec.take_page(Some(self.page(read, index, node)), now);
        } else if session.read.take_if(|(_, asked_ms)| *asked_ms + PATIENCE_MS <= self.time_ms).is_some() {
            session.server.codec.take_page(None, now);
        }

        let Server { codec, session: recorder, output, .. } = &mut session.server;
        codec.write_held(recorder, output, now);
        if let Some(read) = codec.next_read(now) {
            session.read = Some((read, self.time_ms));
        }

        if !self.dice.one_in(4) {
            let before = self.subscribers[index].got.len();
            let answers = self.subscribers[index].receive(output);
            session.server.read(&answers).unwrap();
            session.note_delivered(&self.subscribers[index].got[before..]);
            for number in &self.subscribers[index].got[before..] {
                self.trace(format_args!("{index} gets {number}"));
            }
        }
        self.nodes[node].sessions.insert(index, session);
        self.announce(index, node);
    }

    pub(super) fn announce(&mut self, index: usize, node: usize) {
        let acknowledged = self.nodes[node].sessions.get_mut(&index).unwrap().server.codec.take_acknowledged();
        for other in self.linked(node) {
            acknowledged.iter().for_each(|message| self.nodes[other].acknowledged.insert(index as u64, *message));
        }
    }

    fn page(&mut self, mut read: Read, subscriber: usize, node: usize) -> Page {
        let session = subscriber as u64;
        let made_ms = self.nodes[node].view.clock.date(self.now());
        for share in &mut read.shares {
            share.dates = self.nodes[node].claims.left_to(session, 0, share.dates.clone());
            for (other, dates) in
                self.linked(node).into_iter().flat_map(|to| share.dates.iter().map(move |it| (to, it)))
            {
                let claim = ShareClaim { made_ms, session, group: 0, from_ms: dates.start, until_ms: dates.end };
                self.nodes[other].claims.insert(claim);
            }
        }

        self.trace(format_args!(
            "{subscriber} reads from {} with {:?}",
            read.from_ms as i64 - EPOCH_MS as i64,
            read.shares
        ));
        let start = self.stream.partition_point(|found| found.seq < read.cursor.seq || found.stored_ms < read.from_ms);
        let end = self.stream.len().min(start + PAGE);
        let mut messages = self.stream[start..end].to_vec();
        messages.iter_mut().for_each(|found| found.may_be_own &= self.subscribers[subscriber].kind == Kind::Bridge);
        let mut page = Page {
            messages: messages.into(),
            next: Cursor { stream_id: 1, seq: end as u64 },
            at_end: end == self.stream.len(),
            is_whole: true,
            has_unreadable: false,
            shares: std::mem::take(&mut read.shares),
            memory: None,
        };
        self.nodes[node].acknowledged.mark(&read, &mut page);
        page
    }
}
