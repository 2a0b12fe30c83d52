//! The copies of one session: their tasks in a leaf, and the requests that are being answered in a hub.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_replica::serve::StoreClient;
use sinew_uplink::message::{Answer, Ask, Follow, Message, Violation, encode};
use sinew_uplink::{Lane, Pipe};
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use super::answer::{LeafNames, answer};
use super::ask::{Answered, Asked, OpenRequests};
use super::list::{CopyList, Plan};
use super::task::CopyTask;
use crate::status::{CopyStatus, LinkStatus, printable};

/// The most streams that a hub serves for one leaf. A leaf has at most half as many at a time.
const MAX_STREAMS: usize = 512;

/// Something for [`Copies::handle`].
#[derive(Debug)]
pub(crate) enum Event {
    Asked(Asked),
    Answered(String, u64, Answered),
    Plans,
}

#[derive(Debug)]
pub(crate) enum Copies {
    Leaf {
        list: Arc<CopyList>,
        plans: watch::Receiver<Vec<Plan>>,
        has_new_plans: bool,
        tasks: HashMap<String, (Plan, AbortOnDropHandle<()>)>,
        asked: (mpsc::Sender<Asked>, mpsc::Receiver<Asked>),
        open: OpenRequests,
        last_number: u64,
    },
    Hub {
        leaf: Arc<LeafNames>,
        open: HashMap<String, (u64, AbortOnDropHandle<()>)>,
        answered: (mpsc::Sender<Event>, mpsc::Receiver<Event>),
    },
}

impl Copies {
    pub(crate) fn of_leaf(list: Arc<CopyList>) -> Self {
        let plans = list.plans.subscribe();
        let (tasks, open, last_number) = Default::default();
        Self::Leaf { list, plans, has_new_plans: true, tasks, asked: mpsc::channel(1), open, last_number }
    }

    pub(crate) fn of_hub(leaf: LeafNames) -> Self {
        Self::Hub { leaf: leaf.into(), open: HashMap::new(), answered: mpsc::channel(1) }
    }

    /// See [`CopyList::is_in_doubt`]. Ask before [`Copies::follow_plans`], because the plans change before the doubt ends.
    pub(crate) fn are_in_doubt(&self) -> bool {
        matches!(self, Self::Leaf { list, .. } if list.is_in_doubt())
    }

    /// Cancel safe.
    pub(crate) async fn next(&mut self, has_room: bool) -> Option<Event> {
        match self {
            Self::Leaf { plans, has_new_plans, asked, .. } => tokio::select! {
                Ok(()) = plans.changed() => {
                    *has_new_plans = true;
                    Some(Event::Plans)
                }
                Some(asked) = asked.1.recv(), if has_room => Some(Event::Asked(asked)),
                else => None,
            },
            Self::Hub { answered, .. } if has_room => answered.1.recv().await,
            Self::Hub { .. } => None,
        }
    }

    /// Starts and ends the tasks of a leaf. Returns the patterns of all its copies, if they may have changed.
    pub(crate) fn follow_plans(&mut self, store: &StoreClient, status: &Arc<Mutex<LinkStatus>>) -> Option<Vec<String>> {
        let Self::Leaf { plans, has_new_plans, tasks, asked, .. } = self else { return None };
        if !(std::mem::take(has_new_plans) | plans.has_changed().unwrap_or(false)) {
            return None;
        }
        let plans = plans.borrow_and_update().clone();
        status.lock().refilled.retain(|name| tasks.contains_key(name));
        tasks.retain(|_, (plan, _)| plans.contains(plan));
        status.lock().copies.retain(|name, _| tasks.contains_key(name));
        for plan in &plans {
            tasks.entry(plan.name.clone()).or_insert_with(|| {
                let (store, hub, status) = (store.clone(), asked.0.clone(), Arc::clone(status));
                let task = CopyTask { plan: plan.clone(), store, hub, status, failures: 0 };
                (plan.clone(), AbortOnDropHandle::new(tokio::spawn(task.run())))
            });
        }
        Some(plans.into_iter().flat_map(|plan| plan.topics).collect())
    }

    pub(crate) fn handle(&mut self, event: Event, pipe: &mut Pipe, status: &Mutex<LinkStatus>) {
        match (self, event) {
            (Self::Leaf { open, last_number, .. }, Event::Asked((stream, ask, body, answer))) => {
                *last_number += 1;
                let lane = if body.is_empty() { Lane::Control } else { Lane::Copies };
                match encode(&Message::Ask(stream.clone(), *last_number, ask), &body) {
                    message if message.len() > lane.max_message() => {
                        drop(answer.send(Err("a page is too large".to_owned())))
                    }
                    message => {
                        pipe.send(lane, message);
                        open.insert(stream, *last_number, answer);
                    }
                }
            }
            (Self::Hub { open, .. }, Event::Answered(stream, number, answered)) => {
                open.retain(|_, (asked, _)| *asked != number);
                if let Some(copy) = status.lock().copies.get_mut(&stream) {
                    // A stalled copy asks what the hub has before each attempt.
                    if !matches!(answered, Ok((Answer::Held(_), _))) {
                        copy.problem = answered.as_ref().err().map(|problem| printable(problem));
                    }
                    if matches!(answered, Ok((Answer::Place(_), _))) {
                        copy.backlog = copy.backlog.saturating_sub(std::mem::take(&mut copy.offered));
                    }
                    if let Ok((Answer::Followed(page, ..) | Answer::Repeated(page, ..), entries)) = &answered {
                        copy.page_size.sent(entries.len(), Instant::now());
                        copy.backlog = page.behind;
                    }
                }
                let body = answered.as_ref().map(|(_, body)| body.clone()).unwrap_or_default();
                let lane = if body.is_empty() { Lane::Control } else { Lane::Copies };
                pipe.send(lane, encode(&Message::Answer(number, answered.map(|(answer, _)| answer)), &body));
            }
            _ => {}
        }
    }

    /// Takes a request of the leaf.
    pub(crate) fn asked(
        &mut self,
        (stream, number, ask, body): (String, u64, Ask, Bytes),
        store: &StoreClient,
        status: &Mutex<LinkStatus>,
    ) -> Result<(), Violation> {
        let Self::Hub { leaf, open, answered } = self else { return Err(Violation::new("only a leaf runs copies")) };
        if open.len() >= MAX_STREAMS || sinew_wire::stream::check_name(&stream).is_err() {
            return Err(Violation::new("it copies too many streams, or one with an invalid name"));
        }
        let LinkStatus { copies, round_trip, .. } = &mut *status.lock();
        if copies.len() >= MAX_STREAMS {
            copies.clear();
        }
        let copy: &mut CopyStatus = copies.entry(stream.clone()).or_default();
        copy.is_to_hub = matches!(ask, Ask::Held(_) | Ask::Put { .. });
        if let Ask::Put { page, .. } = &ask {
            copy.offered = page.runs.iter().map(|run| u64::from(run.messages)).sum();
            copy.backlog = page.behind.saturating_add(copy.offered);
        }
        if let Ask::Put { missed, .. } | Ask::Follow(Follow { missed, .. }, _) = &ask {
            copy.missed = *missed;
        }

        let limit = copy.page_size.next(*round_trip, Instant::now());
        let (store, leaf, answered, name) = (store.clone(), Arc::clone(leaf), answered.0.clone(), stream.clone());
        let task = tokio::spawn(async move {
            let result =
                answer(&store, &leaf, &name, ask, body, limit).await.map_err(|rejection| rejection.to_string());
            let _session_has_ended = answered.send(Event::Answered(name, number, result)).await;
        });
        open.insert(stream, (number, AbortOnDropHandle::new(task)));
        Ok(())
    }

    /// Takes an answer of the hub.
    pub(crate) fn answered(&mut self, number: u64, answer: Result<Answer, String>, body: Bytes) {
        if let Self::Leaf { open, .. } = self {
            open.answer(number, answer.map(|answer| (answer, body)));
        }
    }
}
