//! Calls to all providers of a procedure.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, BytesMut};
use sinew_wire::PeerId;
use sinew_wire::call::{CallFrame, Data, DataFlags, Flags, MAX_CHUNK, Reply, Status, Strategy};

use crate::calls::answers::{Child, Gather};
use crate::calls::entry::{CallEntry, CallRoute, ReplyTo, Stage};
use crate::calls::finish::Cause;
use crate::calls::id::{Attempt, CallId};
use crate::calls::procedure::{Everyone, Procedure};
use crate::calls::replies::{BUSY_MS, OUT_OF_MEMORY, TABLE_FULL, overloaded};
use crate::calls::router::Router;
use crate::calls::table::{Step, Stepped};
use crate::choice::Pick;
use crate::find::{Providers, Scope};

/// Delay before answers are sent again after the caller's link had no memory for them.
const MEMORY_RETRY: Duration = Duration::from_millis(10);

/// Sends as many buffered answers as the caller has credit for. Returns whether the call is complete.
///
/// Runs with the call locked, so that two tasks cannot interleave parts of an answer.
fn send_answers(entry: &mut CallEntry, now: Instant) -> bool {
    let (Some(gather), ReplyTo::Peer { link, number }) = (&mut entry.gather, &entry.reply_to) else { return false };
    while let Some(item) = gather.items.front_mut() {
        let len = item.len().min(MAX_CHUNK).min(entry.out_credit as usize);
        if len == 0 {
            break;
        }
        let flags = if len == item.len() { DataFlags::END_ITEM } else { DataFlags::default() };
        let data = Data { call: *number, flags, body: &[] };
        if link.queue.send_data(&data, item.slice(..len).into(), false).is_err() {
            entry.timer = entry.deadline.min(now + MEMORY_RETRY);
            break;
        }
        item.advance(len);
        entry.out_credit -= len as u32;
        entry.has_streamed = true;
        let freed = gather.memory.bytes().saturating_sub(len);
        gather.memory.resize(freed);
        if item.is_empty() {
            gather.items.pop_front();
        }
    }
    gather.is_done()
}

impl Router {
    /// Sends a child call to every available provider, and answers with a failure for each one that it misses.
    pub(crate) fn gather(
        self: &Arc<Self>,
        attempt: Attempt,
        procedure: &Arc<Procedure>,
        all: Option<&Arc<Providers>>,
        now: Instant,
    ) {
        let Some(Everyone { picks, missed }) = procedure.choose_all(self.node_and_directory(), all, now) else {
            return self.resolve(attempt, procedure, Scope::All);
        };
        if picks.is_empty() {
            return self.none_available(attempt, procedure, procedure.unavailable(now), now);
        }
        let Some(calls) = self.open_child_calls(attempt, procedure, &picks, &missed, now) else {
            picks.iter().for_each(|(pick, _)| procedure.not_used(pick, now));
            return self.end_call(attempt, &overloaded(BUSY_MS, OUT_OF_MEMORY), now);
        };

        for (index, (node, provider)) in missed.iter().enumerate() {
            let why = if *provider == self.node {
                "this node has not joined its realm yet, which may have more providers"
            } else if provider == node {
                "a node that may have providers has not answered"
            } else {
                "the provider or its node has not answered recently"
            };
            self.gathered(attempt.call, picks.len() + index, &Reply::failure(0, Status::NotSent, why), now);
        }

        for (index, (pick, _)) in picks.into_iter().enumerate() {
            match calls.get(index) {
                Some(Some(call)) => self.send(call.attempt(0), procedure, (pick, false), now),
                // The table is full, or the parent has ended.
                _ => {
                    procedure.not_used(&pick, now);
                    self.gathered(attempt.call, index, &overloaded(0, TABLE_FULL), now);
                }
            }
        }
    }

    /// Opens one child call per pick and records them in the parent. A child is `None` if the table had no room.
    fn open_child_calls(
        self: &Arc<Self>,
        attempt: Attempt,
        procedure: &Arc<Procedure>,
        picks: &[(Pick, PeerId)],
        missed: &[(PeerId, PeerId)],
        now: Instant,
    ) -> Option<Vec<Option<CallId>>> {
        let memory = self.budget.try_reserve(0)?;
        let call = |index| {
            let child = self.table.with(attempt, |entry| {
                let route = CallRoute { resolved: true, ..CallRoute::new(Arc::clone(procedure), Strategy::Balanced) };
                let flags = entry.flags.without(Flags::ITEMS_OUT).without(Flags::HEDGE);
                entry.child(ReplyTo::Gather { parent: attempt.call, index }, route, flags, self.config.max_window, now)
            });
            self.table.insert_child(child?)
        };
        let calls: Vec<Option<CallId>> = (0..picks.len()).map(call).collect();
        let children = picks.iter().zip(&calls).map(|((pick, provider), call)| Child {
            call: *call,
            node: pick.id.node,
            provider: *provider,
            parts: BytesMut::new(),
        });
        let missed =
            missed.iter().map(|&(node, provider)| Child { call: None, node, provider, parts: BytesMut::new() });
        let children: Vec<Child> = children.chain(missed).collect();
        let unanswered = children.len();
        let updated = self.table.with(attempt, |entry| {
            let enough = match CallFrame::decode(&entry.request) {
                Ok(CallFrame::Request(request)) => request.answers.into(),
                _ => 0,
            };
            entry.stage = Stage::Parent;
            entry.gather =
                Some(Box::new(Gather { children, unanswered, enough, results: 0, items: VecDeque::new(), memory }));
        });
        if updated.is_none() {
            calls.iter().flatten().for_each(|call| self.cancel_call(*call, now));
        }
        Some(calls)
    }

    /// Records the reply of a child call.
    pub(crate) fn gathered(self: &Arc<Self>, parent: CallId, index: usize, reply: &Reply<'_>, now: Instant) {
        self.table.step(parent, |entry| {
            if let Some(gather) = &mut entry.gather {
                gather.add(index, reply);
            }
            Step::Keep(())
        });
        self.send_gathered(parent, now);
    }

    /// Sends buffered answers, and ends the call after the last one.
    pub(crate) fn send_gathered(self: &Arc<Self>, id: CallId, now: Instant) {
        let stepped = self.table.step(id, |entry| if send_answers(entry, now) { Step::Take } else { Step::Keep(()) });
        if let Stepped::Taken(entry) = stepped {
            self.finish(id, entry, Cause::Replied, &Reply::failure(0, Status::Ok, ""), now);
        }
    }

    /// Buffers a data frame of a child call. Returns `false` if there is no memory for it.
    pub(crate) fn gather_part(&self, parent: CallId, index: usize, body: &[u8]) -> bool {
        let stepped = self.table.step(parent, |entry| {
            let Some(gather) = &mut entry.gather else { return Step::Ignore };
            let Some(children) = gather.children.get_mut(index) else { return Step::Ignore };
            let fits = gather.memory.resize(gather.memory.bytes() + body.len());
            if fits {
                children.parts.extend_from_slice(body);
            }
            Step::Keep(fits)
        });
        matches!(stepped, Stepped::Kept(true))
    }
}
