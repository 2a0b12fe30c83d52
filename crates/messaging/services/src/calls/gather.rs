//! Calls to all providers of a procedure.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_connection::clock;
use sinew_wire::call::{Reply, Status};
use tokio::time::sleep;

use crate::calls::answers::Child;
use crate::calls::call::{Call, Cause, Step};
use crate::calls::handled::Handled;
use crate::calls::id::{Attempt, CallId};
use crate::calls::procedure::{Everyone, Procedure};
use crate::calls::replies::{BUSY_MS, OUT_OF_MEMORY, TABLE_FULL, overloaded};
use crate::calls::router::Router;
use crate::calls::table::Stepped;
use crate::find::{Provider, Providers, ProvidersError, Scope};

/// Delay before answers are sent again after the caller's link had no memory for them.
const MEMORY_RETRY: Duration = Duration::from_millis(10);

/// The first and the longest pause between checks whether the awaited members have listed their providers.
const FIRST_POLL: Duration = Duration::from_millis(1);
const LONGEST_POLL: Duration = Duration::from_millis(25);

/// What a call to all remembers while it waits for members to list their providers.
struct LateProviders {
    attempt: Attempt,
    since: Instant,
    until: Instant,
    handled: Handled,
}

/// Sends as many buffered answers as the caller has credit for. Returns whether the call is complete.
///
/// Runs with the call locked, so that two tasks cannot interleave parts of an answer.
fn send_answers(call: &mut Call, now: Instant) -> bool {
    while let Some(((flags, part), (link, number))) = call.poll_answer().zip(call.peer()) {
        let bytes = part.len();
        if link.send_data(number, flags, part.into()).is_err() {
            call.wake_at(now + MEMORY_RETRY);
            break;
        }
        call.on_answer_sent(bytes);
    }
    call.answers().is_some_and(|gather| gather.is_done())
}

/// Gives each provider that is still silent at the deadline a failed answer, so that the caller learns who they are.
/// Their own calls have the same deadline.
pub(crate) fn name_silent_providers(call: &mut Call, now: Instant) {
    let Some(gather) = call.answers() else { return };

    // The code says that the provider may have executed the call.
    let timed_out = Reply { code: 1, ..Reply::failure(0, Status::TimedOut, "the deadline has passed") };
    for index in 0..gather.children.len() {
        if gather.children[index].call.is_some() {
            gather.add(index, &timed_out);
        }
    }

    send_answers(call, now);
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
        let Some(since) = self.table.with(attempt, |call| call.spec().opened) else { return };
        let mut handled = Handled::new(self.node, now);
        let Some(mut everyone) = self.choose_listed(procedure, since, &mut handled, now) else {
            return self.resolve(attempt, procedure, Scope::Sample);
        };
        if everyone.picks.is_empty() && !everyone.awaited.is_empty() && all.is_none() {
            return self.resolve(attempt, procedure, Scope::All);
        }
        if everyone.picks.is_empty() {
            return self.none_available(attempt, procedure, procedure.unavailable(now), now);
        }
        let Some(memory) = self.budget.try_reserve(0) else {
            everyone.picks.iter().for_each(|(picked, _)| procedure.not_used(&picked.pick, now));
            return self.end_call(attempt, &overloaded(BUSY_MS, OUT_OF_MEMORY), now);
        };

        let until = self.table.with(attempt, |call| call.on_gathering(memory));
        handled.end_round(&mut everyone.unseen, &mut everyone.awaited);
        self.add_children(attempt, procedure, &everyone, now);

        if let Some(until) = until.filter(|_| !everyone.awaited.is_empty()) {
            let late = LateProviders { attempt, since, until, handled };
            tokio::spawn(Arc::clone(self).call_late_providers(Arc::clone(procedure), late));
        }
    }

    /// Chooses the providers that are listed by now and not `handled` yet. `None` if no provider is listed.
    fn choose_listed(
        &self,
        procedure: &Procedure,
        since: Instant,
        handled: &mut Handled,
        now: Instant,
    ) -> Option<Everyone> {
        let mut unseen = self.directory.unseen(&procedure.name);
        let set = self.directory.providers_so_far(&procedure.name, since)?;
        let mut everyone = procedure.choose_all(self.node_and_directory(), Some(&set), handled, now)?;

        // The services of these nodes may have arrived just after the set was read.
        let still_unseen = self.directory.unseen(&procedure.name);
        unseen.retain(|node| !still_unseen.contains(node) && !everyone.awaited.contains(node));
        everyone.awaited.extend(unseen);
        Some(everyone)
    }

    /// Calls the providers of the awaited members as soon as these have listed them.
    async fn call_late_providers(self: Arc<Self>, procedure: Arc<Procedure>, mut late: LateProviders) {
        let mut pause = FIRST_POLL;
        while !late.handled.awaited().is_empty() && self.table.with(late.attempt, |_| ()).is_some() {
            sleep(pause).await;
            pause = LONGEST_POLL.min(pause * 2);

            let now = clock::now();
            let moving = self.directory.moving(&procedure.name);

            // A provider that moves is listed at its new node only by a change that came after the call began.
            if late.handled.missing(&moving).next().is_some() {
                late.since = now;
            }

            let everyone = if now >= late.until {
                Some(Everyone { unseen: late.handled.awaited().to_vec(), ..Everyone::default() })
            } else if let Some(everyone) = self.choose_listed(&procedure, late.since, &mut late.handled, now) {
                Some(everyone)
            } else {
                let found = self.directory.providers(&procedure.name, pause).await;
                (found == Err(ProvidersError::NotFound)).then(|| self.without_providers(&procedure, &late.handled))
            };

            if let Some(mut everyone) = everyone {
                late.handled.end_round(&mut everyone.unseen, &mut everyone.awaited);
                self.add_children(late.attempt, &procedure, &everyone, now);
            }
        }
    }

    /// What is left of a procedure whose known providers have all gone.
    fn without_providers(&self, procedure: &Procedure, handled: &Handled) -> Everyone {
        let mut awaited = self.directory.arriving();
        awaited.extend(handled.missing(&self.directory.moving(&procedure.name)));
        awaited.sort_unstable();
        awaited.dedup();

        let unseen = self.directory.unseen(&procedure.name).into_iter().filter(|node| !awaited.contains(node));
        Everyone { unseen: unseen.collect(), awaited, ..Everyone::default() }
    }

    /// Opens and sends one child call for each pick, and answers with a failure for each provider that is missed.
    fn add_children(self: &Arc<Self>, attempt: Attempt, procedure: &Arc<Procedure>, everyone: &Everyone, now: Instant) {
        let Everyone { picks, missed, unseen, awaited } = everyone;

        // A node that has not listed its clients stands for them.
        let who = |one: &Provider| (one.node, one.provider, Some(one.instance));
        let missed: Vec<_> = unseen.iter().map(|node| (*node, *node, None)).chain(missed.iter().map(who)).collect();
        let children = picks.iter().map(|(_, one)| who(one)).chain(missed.iter().copied());

        let added = self.table.with(attempt, |call| {
            let reads_instances = call.peer().is_some_and(|(link, _)| link.reads_instances());
            let children = children.map(|(node, provider, instance)| Child {
                call: None,
                node,
                provider,
                instance: instance.filter(|_| reads_instances),
                parts: BytesMut::new(),
            });
            Some(call.answers()?.grow(children, !awaited.is_empty()))
        });
        let Some(Some(first)) = added else {
            return picks.iter().for_each(|(picked, _)| procedure.not_used(&picked.pick, now));
        };

        for (index, (node, provider, _)) in missed.iter().enumerate() {
            let why = if *provider == self.node {
                "this node has not joined its realm yet or was paused, and the realm may have more providers"
            } else if provider == node {
                "a node that may have providers has not answered"
            } else {
                "the provider or its node has not answered recently"
            };
            self.gathered(attempt.call, first + picks.len() + index, &Reply::failure(0, Status::NotSent, why), now);
        }

        for (index, (picked, _)) in (first..).zip(picks) {
            match self.open_child_call(attempt, index, now) {
                Some(call) => self.send(call.attempt(0), procedure, picked.clone(), now),
                // The table is full, or the parent has ended.
                None => {
                    procedure.not_used(&picked.pick, now);
                    self.gathered(attempt.call, index, &overloaded(0, TABLE_FULL), now);
                }
            }
        }

        // The last of the awaited members may have had no provider.
        self.send_gathered(attempt.call, now);
    }

    /// Opens a child call and records it in its parent.
    fn open_child_call(self: &Arc<Self>, attempt: Attempt, index: usize, now: Instant) -> Option<CallId> {
        let child = self.table.with(attempt, |call| call.part(index, self.config.max_window, now))??;
        let child = self.table.insert_child(child)?;

        let recorded = self.table.with(attempt, |call| {
            call.answers()?.children.get_mut(index)?.call = Some(child);
            Some(child)
        });
        if recorded.is_none() {
            self.cancel_call(child, now);
        }
        recorded.flatten()
    }

    /// Records the reply of a child call.
    pub(crate) fn gathered(self: &Arc<Self>, parent: CallId, index: usize, reply: &Reply<'_>, now: Instant) {
        self.table.update(parent, |call| call.answers().map(|gather| gather.add(index, reply)));
        self.send_gathered(parent, now);
    }

    /// Sends buffered answers, and ends the call after the last one.
    pub(crate) fn send_gathered(self: &Arc<Self>, id: CallId, now: Instant) {
        let stepped = self.table.step(id, |call| if send_answers(call, now) { Step::End } else { Step::Keep(()) });
        if let Stepped::Taken(call) = stepped {
            self.finish(call, Cause::Replied, &Reply::failure(0, Status::Ok, ""), now);
        }
    }

    /// Buffers a data frame of a child call. Returns `false` if there is no memory for it.
    pub(crate) fn gather_part(&self, parent: CallId, index: usize, body: &[u8]) -> bool {
        let fits = self.table.update(parent, |call| {
            let gather = call.answers()?;
            let child = gather.children.get_mut(index)?;
            gather.memory.resize(gather.memory.bytes() + body.len()).then(|| child.parts.extend_from_slice(body))
        });
        fits.is_some()
    }
}
