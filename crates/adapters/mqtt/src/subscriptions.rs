//! SUBSCRIBE, UNSUBSCRIBE, and the options of a session's subscriptions.

mod replay;

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use bytes::{Buf, BufMut, BytesMut};
use sinew_core::session::{Session, Subscribe};
use sinew_wire::Refusal;

use crate::error::{Reason, Violation};
use crate::fill::fingerprints::hash;
use crate::lineage::Lineage;
use crate::names::Filter;
use crate::packet::properties::{self, Properties};
use crate::packet::read::{self, Reader};
use crate::packet::{self, Qos, Version, write};
use crate::saved::fields::{Malformed, get_list, get_text, put_bytes, put_len};

/// How many replaced subscriptions keep their options, for the messages that are still queued for them.
const MAX_REPLACED: usize = 1024;
/// The longest filter in bytes, including any prefix such as `$share/GROUP/`.
const MAX_FILTER: usize = 1024;

// The subscription options besides the QoS.
const NO_LOCAL: u8 = 0x04;
const RETAIN_AS_PUBLISHED: u8 = 0x08;
const RETAINED_IF_NEW: u8 = 0x10;
const NO_RETAINED: u8 = 0x20;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    pub(crate) qos: Qos,
    flags: u8,
    id: Option<u32>,
    /// The filter starts with a wildcard, so it matches no topic that starts with `$`.
    is_wide: bool,
    /// Stands for the filter of a shared subscription; 0 for any other.
    pub(crate) group: u64,
    /// Whether its gaps are filled from the store.
    pub(crate) is_filled: bool,
    /// The store's date when the client first subscribed.
    pub(crate) since_ms: u64,
    /// If that date is only the node's guess, the latest date that it may turn out to be.
    guess_limit_ms: Option<u64>,
}

impl Options {
    const fn new(qos: Qos, flags: u8, id: Option<u32>) -> Self {
        Self { qos, flags, id, is_wide: false, group: 0, is_filled: false, since_ms: 0, guess_limit_ms: None }
    }

    pub(crate) const fn is_no_local(self) -> bool {
        self.has(NO_LOCAL)
    }

    const fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// The combined options of all subscriptions that match a message.
#[derive(Debug, Default)]
pub(crate) struct Matched {
    pub(crate) qos: Qos,
    pub(crate) retain_as_published: bool,
    pub(crate) ids: Vec<u32>,
    /// Only the Sinew patterns match, and none of the filters.
    pub(crate) is_hidden: bool,
    pub(crate) is_filled: bool,
    /// One of those that are filled takes the client's own messages too.
    pub(crate) is_filled_with_own: bool,
    /// See [`Options::group`]. It is 0 if any of them is not shared.
    pub(crate) group: u64,
}

/// Each filter has an even subscription number. A filter such as `a/#` needs a [second pattern](Filter::parent) to
/// match `a` itself, and that pattern takes the following odd number.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    numbers: BTreeMap<Box<str>, u32>,
    options: BTreeMap<u32, Options>,
    replaced: VecDeque<u32>,
    last_number: u32,
    /// Counts the changes of `numbers`.
    pub(crate) changes: u64,
    /// Counts the filters that have begun to be [filled](Options::is_filled).
    pub(crate) newly_filled: u64,
    /// The store's date, for new subscriptions.
    pub(crate) date_ms: u64,
    is_guess: bool,
    pub(crate) lineage: Lineage,
    matched: Matched,
    paused: Option<Box<Progress>>,
    gives_reasons: bool,
    /// The client is a bridge, so its subscriptions get the options No Local and Retain As Published. MQTT 3.1.1
    /// cannot request them, and without No Local the bridge would loop messages.
    pub(crate) is_bridge: bool,
}

/// A SUBSCRIBE whose filters are partly handled.
#[derive(Debug)]
struct Progress {
    packet_id: u16,
    id: Option<u32>,
    /// The last subscription number before this packet.
    before_packet: u32,
    codes: Vec<u8>,
    /// The bytes of the remaining filters.
    left: usize,
}

impl Subscriptions {
    pub(crate) fn new(gives_reasons: bool) -> Self {
        Self { gives_reasons, ..Self::default() }
    }

    /// Forgets a partly handled packet, when its connection has ended.
    pub(crate) fn cancel_packet(&mut self) {
        self.paused = None;
    }

    pub(crate) const fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    /// Handles filters until `budget` is used up. If [`Self::is_paused`] is then true, pass the packet again.
    pub(crate) fn subscribe(
        &mut self,
        mut body: Reader<'_>,
        version: Version,
        budget: &mut usize,
        session: &mut impl Session,
        out: &mut BytesMut,
        now: Instant,
    ) -> Result<(), Violation> {
        let Progress { packet_id, id, before_packet, mut codes, left } = self.progress(body, version)?;
        body.0 = &body.0[body.0.len().saturating_sub(left)..];
        let implied = if self.is_bridge { NO_LOCAL | RETAIN_AS_PUBLISHED } else { 0 };
        while codes.is_empty() || !body.is_empty() {
            if *budget == 0 {
                self.paused = Some(Box::new(Progress { packet_id, id, before_packet, codes, left: body.0.len() }));
                return Ok(());
            }
            *budget -= 1;
            let (filter, flags) = (read_filter(&mut body)?, body.u8()?);
            check_options(filter, flags, version)?;
            // A filter that is repeated within one packet gets the retained values only once. Otherwise a packet full
            // of `#` filters could make the node queue every retained value 250,000 times.
            let is_repeated = self.numbers.get(filter).is_some_and(|&number| number > before_packet);
            let once = if is_repeated { NO_RETAINED } else { 0 };
            let options = Options::new(read::qos(flags)?, flags | implied | once, id);
            codes.push(match self.add(filter, options, session, now) {
                Ok(()) => options.qos as u8,
                Err(_) if version == Version::V3 || !self.gives_reasons => Reason::UnspecifiedError as u8,
                Err(Refusal::InvalidName(_)) => Reason::TopicFilterInvalid as u8,
                Err(refusal) => Reason::of_refusal(&refusal) as u8,
            });
        }
        write::packet(packet::SUBACK, version, [&packet_id.to_be_bytes(), &[], &codes], out);
        Ok(())
    }

    fn progress(&mut self, mut body: Reader<'_>, version: Version) -> Result<Progress, Violation> {
        if let Some(paused) = self.paused.take() {
            return Ok(*paused);
        }
        let packet_id = body.packet_id()?;
        let id = Properties::read(&mut body, version, properties::OF_SUBSCRIBE)?.number(properties::SUBSCRIPTION_ID);
        Ok(Progress { packet_id, id, before_packet: self.last_number, codes: Vec::new(), left: body.0.len() })
    }

    fn add(&mut self, text: &str, options: Options, session: &mut impl Session, now: Instant) -> Result<(), Refusal> {
        if text.len() > MAX_FILTER {
            return Err(Refusal::InvalidName(format!("a topic filter is longer than {MAX_FILTER} bytes")));
        }
        let filter = Filter::parse(text)?;
        if filter.is_statistics() && !session.may_subscribe(&filter.pattern) {
            // Monitoring tools subscribe to `$SYS/#` unasked, and some disconnect if that fails.
            return Ok(());
        }
        let skips_retained =
            options.has(NO_RETAINED) || (options.has(RETAINED_IF_NEW) && self.numbers.contains_key(text));
        let number = self.last_number.checked_add(2);
        let number = number
            .ok_or_else(|| Refusal::Unavailable("the session has used up its subscription numbers".to_owned()))?;
        self.last_number = number;
        let group = filter.group.map(|_| sinew_core::share::group(text));
        let subscribe = Subscribe {
            number,
            pattern: &filter.pattern,
            group: group.as_deref(),
            last: !skips_retained && filter.group.is_none(),
            no_local: options.has(NO_LOCAL),
            every: filter.every,
        };
        session.subscribe(subscribe, now)?;
        if let Some(pattern) = filter.parent().filter(|parent| session.may_subscribe(parent)) {
            let parent = Subscribe { number: number + 1, pattern, ..subscribe };
            if let Err(full @ Refusal::Limit { .. }) = session.subscribe(parent, now) {
                session.unsubscribe(number, now);
                return Err(full);
            }
        }

        let is_filled = options.qos != Qos::Zero && filter.every.is_zero();
        let earlier = self.numbers.get(text).and_then(|number| self.options.get(number));
        let earlier = earlier.filter(|earlier| earlier.is_filled);
        self.newly_filled += u64::from(is_filled && earlier.is_none());
        let since_ms = earlier.map_or(self.date_ms, |earlier| earlier.since_ms);
        let new_limit_ms = self.is_guess.then_some(u64::MAX);
        let guess_limit_ms = earlier.map_or(new_limit_ms, |earlier| earlier.guess_limit_ms);
        let is_wide = filter.pattern.starts_with(['*', '>']);
        let group = filter.group.map_or(0, |_| hash(0, text.as_bytes()));
        self.options.insert(number, Options { is_wide, group, is_filled, since_ms, guess_limit_ms, ..options });
        self.changes += 1;
        // The replaced subscription ends last, so that no message falls between the two.
        if let Some(replaced) = self.numbers.insert(text.into(), number) {
            end(replaced, session, now);
            self.replaced.push_back(replaced);
            if self.replaced.len() > MAX_REPLACED
                && let Some(oldest) = self.replaced.pop_front()
            {
                self.options.remove(&oldest);
            }
        }
        Ok(())
    }

    pub(crate) fn unsubscribe(
        &mut self,
        mut body: Reader<'_>,
        version: Version,
        session: &mut impl Session,
        out: &mut BytesMut,
        now: Instant,
    ) -> Result<(), Violation> {
        let packet_id = body.packet_id()?;
        Properties::read(&mut body, version, &[])?;
        let mut codes = Vec::new();
        while codes.is_empty() || !body.is_empty() {
            let filter = read_filter(&mut body)?;
            self.lineage.note_removed(filter);
            self.changes += 1;

            let ended = self.numbers.remove(filter);
            if let Some(number) = ended {
                end(number, session, now);
                self.options.remove(&number);
            }
            codes.push(if ended.is_some() { Reason::Success } else { Reason::NoSubscriptionExisted } as u8);
        }
        let codes = if version == Version::V5 { &codes[..] } else { &[] };
        write::packet(packet::UNSUBACK, version, [&packet_id.to_be_bytes(), &[], codes], out);
        Ok(())
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_len(self.numbers.len(), out);
        for (filter, number) in &self.numbers {
            let Options { flags, id, .. } = self.options[number];
            put_bytes(filter.as_bytes(), out);
            out.put_u8(flags);
            out.put_u32(id.unwrap_or(0));
        }
    }

    /// Starts the subscriptions that [`Self::put`] wrote, without retained values. Returns the first refusal, if any.
    pub(crate) fn restore(
        &mut self,
        input: &mut &[u8],
        session: &mut impl Session,
        now: Instant,
    ) -> Result<Option<Refusal>, Malformed> {
        let filters = get_list(input, |input| {
            let (filter, flags, id) = (get_text(input)?, input.try_get_u8()?, input.try_get_u32()?);
            let (qos, id) = (read::qos(flags).map_err(|_| Malformed)?, Some(id).filter(|id| *id > 0));
            Ok((filter, Options::new(qos, flags | NO_RETAINED, id)))
        })?;
        Ok(filters.into_iter().try_for_each(|(filter, options)| self.add(filter, options, session, now)).err())
    }

    /// Each filter with its number.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, u32, Options)> {
        self.numbers.iter().map(|(filter, number)| (&**filter, *number, self.options[number]))
    }

    /// Whether this is the main subscription of a current filter.
    pub(crate) fn is_filter(&self, number: u32) -> bool {
        self.options.contains_key(&number) && !self.replaced.contains(&number)
    }

    /// Returns `None` if all these subscriptions have ended.
    pub(crate) fn matched(&mut self, numbers: &[u32], starts_with_dollar: bool) -> Option<&Matched> {
        let mut all = numbers.iter().filter_map(|number| self.options.get(&(number & !1))).peekable();
        all.peek()?;
        let matched = &mut self.matched;
        (matched.qos, matched.retain_as_published, matched.is_hidden) = (Qos::Zero, false, true);
        matched.ids.clear();
        matched.is_filled = false;
        matched.is_filled_with_own = false;
        matched.group = u64::MAX;
        for options in all.filter(|options| !(starts_with_dollar && options.is_wide)) {
            matched.is_hidden = false;
            matched.is_filled |= options.is_filled;
            matched.is_filled_with_own |= options.is_filled && !options.is_no_local();
            matched.group = matched.group.min(options.group);
            matched.qos = matched.qos.max(options.qos);
            matched.retain_as_published |= options.has(RETAIN_AS_PUBLISHED);
            matched.ids.extend(options.id);
        }
        Some(matched)
    }
}

fn end(number: u32, session: &mut impl Session, now: Instant) {
    session.unsubscribe(number, now);
    session.unsubscribe(number + 1, now);
}

fn read_filter<'a>(body: &mut Reader<'a>) -> Result<&'a str, Violation> {
    Some(body.text()?).filter(|text| !text.is_empty()).ok_or_else(|| Violation::malformed("a topic filter is empty"))
}

fn check_options(filter: &str, flags: u8, version: Version) -> Result<(), Violation> {
    let first_reserved = if version == Version::V5 { RETAINED_IF_NEW | NO_RETAINED } else { NO_LOCAL };
    if flags >= first_reserved {
        return Err(Violation::malformed("a subscription has reserved options"));
    }
    if flags & NO_LOCAL != 0 && filter.starts_with("$share/") {
        return Err(Violation::protocol("a shared subscription cannot have the option No Local"));
    }
    Ok(())
}
