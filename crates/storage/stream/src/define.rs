//! Creates and changes streams and consumers with rules.

use sinew_wire::stream::{
    ConsumerDefinition, ConsumerRef, DEAD_LETTERS, Mark, Rejection, Retention, Start, StreamDefinition, StreamKind,
    check_name,
};

use crate::common::{Common, STEP};
use crate::consumer::Consumer;
use crate::index::Index;
use crate::ruled::Ruled;
use crate::state::State;
use crate::stream::parse_patterns;
use crate::tally::Tally;

impl State {
    /// Only a declaration has `subjects`.
    pub(crate) fn define(
        &mut self,
        definition: StreamDefinition,
        subjects: Option<&[String]>,
    ) -> Result<(), Rejection> {
        let StreamDefinition { config, rules, exists, next_seq } = definition;
        let name = config.name.clone();
        check_name(&rules.alias)?;
        if config.kind == StreamKind::Queue || name == DEAD_LETTERS || next_seq > u64::MAX / 4 {
            return Err(Rejection::Invalid(format!("{name} cannot have these rules")));
        }
        // Sources name their origins by alias, so another one could close a cycle.
        if exists
            && self
                .named(&name)
                .is_ok_and(|old| old.fed.is_some() && old.rules().is_some_and(|old| old.alias != rules.alias))
        {
            return Err(Rejection::Invalid(format!("{name} cannot get another alias")));
        }
        if rules.retention != Retention::Limits {
            self.check_not_origin(&rules.alias)?;
        }
        let own = self.names.get(&name).copied();
        let is_taken = (own.is_some() && !exists) || self.lookup.with_alias(&rules.alias).any(|id| Some(id) != own);
        match (is_taken, exists) {
            (true, _) => return Err(Rejection::Conflict(format!("{} already exists", rules.alias))),
            (_, true) => self.update_on(config, subjects)?,
            (_, false) => self.create_on(config, subjects)?,
        }
        let id = self.named(&name)?.id;
        let (stream, common) = self.edit(id);
        if rules.importing || next_seq > 0 {
            stream.undo_skip(common);
        }
        let was = stream.retention();
        stream.ruled.get_or_insert_with(|| Box::new(Ruled { created: common.date(), ..Ruled::default() })).rules =
            rules;
        stream.skip_to(next_seq, 0, common);
        if was != Retention::Interest {
            stream.drop_passed(common);
        }
        self.reindex(id);
        Ok(())
    }

    pub(crate) fn define_consumer(
        &mut self,
        named: &ConsumerRef,
        definition: ConsumerDefinition,
        paused_until: u64,
    ) -> Result<(), Rejection> {
        let ConsumerDefinition { filtered, start, ack_wait, max_deliveries, rules, replaces } = definition;
        if ack_wait.as_millis() == 0 || max_deliveries == 0 || rules.backoff_ms.contains(&0) {
            return Err(Rejection::Invalid("a consumer needs timeouts of at least 1 ms, and one delivery".to_owned()));
        }
        let is_new = replaces.is_none();
        if let Some(topics) = replaces {
            self.change_filter(named, topics, filtered)?;
        } else if self.with_id(named.stream_id, &named.stream)?.consumers.contains_key(&named.name) {
            return Err(Rejection::Conflict(format!("the consumer {} already exists", named.name)));
        } else {
            let filter = self.admit_consumer(named)?;
            self.insert_consumer(named, filtered.then_some(filter), start)?;
        }
        let (stream, common) = self.edit(named.stream_id);
        let consumer = stream.consumers.get_mut(&named.name).expect("was added or changed above");
        let timeouts = consumer.timeouts();
        (consumer.config.ack_wait, consumer.config.max_deliveries) = (ack_wait, max_deliveries);
        let before_start = if is_new && start == Start::Last { 0 } else { consumer.progress.next - 1 };
        let delivered = Mark { delivery: 0, seq: before_start };
        let tally = consumer.tally.get_or_insert_with(|| {
            Box::new(Tally { created: common.date(), before_start, delivered, ..Tally::default() })
        });
        tally.paused_until = Some(paused_until).filter(|until| *until > common.date());
        let has_moved = tally.rules.push != rules.push;
        (tally.rules, tally.active) = (rules, common.now);
        if is_new && start == Start::Last {
            tally.picking = Some((0, stream.last_seq));
            consumer.pick_last_messages(&stream.index, STEP, common);
        }
        consumer.retime(&timeouts, common);
        self.topics_changed |= has_moved;
        Ok(())
    }

    fn change_filter(&mut self, named: &ConsumerRef, old_topics: Vec<String>, filtered: bool) -> Result<(), Rejection> {
        let config = named.config(filtered);
        if self.consumer(&ConsumerRef { topics: old_topics, ..named.clone() })?.config.filter == config.filter {
            return Ok(());
        }
        let (stream, patterns) = (self.with_id(named.stream_id, &named.stream)?, parse_patterns(&named.topics)?);
        if stream.config.kind == StreamKind::Queue || (!filtered && named.topics != stream.config.topics) {
            return Err(Rejection::Conflict(format!("the consumer {} cannot have these topics", named.name)));
        }
        stream.check_consumer(&named.name, &patterns)?;
        let (stream, common) = self.edit(named.stream_id);
        let mut consumer = stream.consumers.remove(&named.name).expect("was looked up above");
        (consumer.config.filter, consumer.filter) = (config.filter, if filtered { patterns } else { Vec::new() });
        consumer.apply_filter(&stream.index, stream.last_seq, common);
        stream.consumers.insert(consumer);
        stream.drop_unneeded(common);
        Ok(())
    }

    pub(crate) fn dismiss(&mut self, named: &ConsumerRef) -> Result<(), Rejection> {
        if !self.consumer(named)?.tally.as_ref().is_some_and(|tally| tally.rules.ephemeral) {
            return Err(Rejection::Denied(format!("the consumer {} is not ephemeral", named.name)));
        }
        self.drop_consumers(named.stream_id, &[&named.name]);
        Ok(())
    }
}

impl Consumer {
    /// Forgets the open messages that a new filter excludes, and counts again what follows the last delivery.
    pub(crate) fn apply_filter(&mut self, index: &Index, last_seq: u64, common: &mut Common) {
        let mut next = self.tally.as_ref().map_or(self.progress.next, |tally| tally.delivered.seq + 1);
        let mut all = self.open.between(0, u64::MAX, &*common.tables);
        // More messages may be blocked than that lists.
        if self.lines.is_some() {
            all.retain(|(_, open)| open.is_leased());
            all.extend(self.open.waiting_between(0, u64::MAX, usize::MAX, &*common.tables));
            all.sort_unstable_by_key(|(seq, _)| *seq);
        }

        for (seq, open) in all {
            if seq >= next && (open.deliveries > 0 || self.requeued_run(seq, &*common.tables).is_some()) {
                next = seq + 1;
            }
            if seq >= next || !self.message(seq, index, &*common.tables).is_some_and(|run| self.wants(&run)) {
                self.close(seq, open, &mut *common.tables);
            }
        }
        self.tally.iter_mut().for_each(|tally| tally.picking = None);
        (self.progress.next, self.progress.backlog, self.uncounted) = (next, 0, Some((next, last_seq)));
        self.count_backlog(index, STEP, common);
    }
}
