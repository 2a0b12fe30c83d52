//! The procedure `ledger.NAME.append`: callers wait for their receipts, and an id is stored once.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use sinew_client::{AppError, Client, Request, Serving};
use sinew_ledger::{Decided, Entry, MAX_ENTRY, MAX_ID, Operator, Roster};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::directory::Shelf;
use crate::documents::Receipts;

/// The most that a node allows. Further calls wait at the node, or are refused there.
const OPEN_CALLS: u32 = 1_024;
/// The ids of this many decided entries are remembered.
const ID_WINDOW: usize = 100_000;
/// The header with an entry's id, also as NATS clients write it.
const ID_HEADERS: [&str; 3] = ["id", "Id", "Nats-Msg-Id"];
/// Starts the id of an entry whose caller gave none. Such ids are not remembered.
const GENERATED: char = '~';
const ENDING: &str = "`sinew-ledger run` is being stopped at this operator";

type Reply = oneshot::Sender<Result<(Arc<Receipts>, u64), AppError>>;
pub(crate) type Call = (Entry, Reply);

#[derive(Clone)]
struct Desk {
    roster: Arc<Roster>,
    me: u8,
    calls: mpsc::Sender<Call>,
    wake: Arc<Notify>,
    stopped: watch::Receiver<Option<String>>,
}

/// Serves the procedure. `stopped` says why the ledger cannot decide, and `wake` is notified of each call.
pub(crate) async fn serve(
    home: &Client,
    roster: &Arc<Roster>,
    me: u8,
    wake: &Arc<Notify>,
    stopped: watch::Receiver<Option<String>>,
) -> Result<(Serving, mpsc::Receiver<Call>)> {
    let (name, (calls, waiting)) = (format!("ledger.{}.append", roster.name()), mpsc::channel(OPEN_CALLS as usize));
    let desk = Desk { roster: Arc::clone(roster), me, calls, wake: Arc::clone(wake), stopped };
    let procedure = home.serve(&name).about("Appends an entry to a shared ledger, and returns its receipt");
    let serving = procedure.concurrency(OPEN_CALLS).handler_with(desk, append).await;
    Ok((serving.with_context(|| format!("cannot serve {name}"))?, waiting))
}

fn entry_of(request: &Request) -> Result<Entry, AppError> {
    if request.body.len() > MAX_ENTRY {
        return Err(AppError::new(
            413,
            format!("the entry has {} bytes, and the limit is {MAX_ENTRY}", request.body.len()),
        ));
    }
    let id = match ID_HEADERS.iter().find_map(|name| request.headers().get(name)).map(str::from_utf8) {
        None => format!("{GENERATED}{:016x}", rand::random::<u64>()),
        Some(Ok(id)) if (1..=MAX_ID).contains(&id.len()) && !id.starts_with(GENERATED) => id.to_owned(),
        Some(_) => {
            return Err(AppError::new(
                400,
                format!("an id has 1 to {MAX_ID} bytes of UTF-8, and no {GENERATED} first"),
            ));
        }
    };
    Ok(Entry { id, payload: Bytes::copy_from_slice(&request.body) })
}

async fn append(desk: Desk, request: Request) -> Result<Vec<u8>, AppError> {
    let (entry, (reply, answer)) = (entry_of(&request)?, oneshot::channel());
    desk.calls.try_send((entry.clone(), reply)).map_err(|error| match error {
        TrySendError::Full(_) => AppError::new(503, "overloaded: too many calls wait"),
        TrySendError::Closed(_) => AppError::new(503, ENDING),
    })?;
    desk.wake.notify_one();
    // Answer before the deadline, so that the caller learns the reason.
    let patience = request.time_left() - (request.time_left() / 10).min(Duration::from_millis(500));
    let reason = match timeout(patience, answer).await {
        Ok(Ok(answer)) => {
            let (receipts, index) = answer?;
            return Ok(receipts.write(desk.roster.name(), desk.roster.name_of(desk.me), index, &entry));
        }
        Ok(Err(_ended)) => ENDING.to_owned(),
        Err(_late) => {
            desk.stopped.borrow().clone().unwrap_or_else(|| "the operators need longer than the deadline".to_owned())
        }
    };
    Err(AppError::new(504, format!("the entry is not decided yet, but may still be: {reason}")))
}

/// This operator's entries by id.
pub(crate) struct Appends {
    roster: Arc<Roster>,
    me: u8,
    undecided: HashMap<String, (Bytes, Vec<Reply>)>,
    indexes: HashMap<String, u64>,
    oldest_first: VecDeque<String>,
    /// Calls that were refused because too many entries wait.
    pub(crate) refused: u64,
}

impl Appends {
    pub(crate) fn new(roster: Arc<Roster>, me: u8) -> Self {
        Self {
            roster,
            me,
            undecided: HashMap::new(),
            indexes: HashMap::new(),
            oldest_first: VecDeque::new(),
            refused: 0,
        }
    }

    /// Learns of the entries that were accepted before a restart.
    pub(crate) fn resume(&mut self, operator: &Operator) {
        let entries = operator.waiting_entries();
        self.undecided.extend(entries.map(|entry| (entry.id.clone(), (entry.payload.clone(), Vec::new()))));
    }

    /// All that `operator` has decided must be stored, and have been shown to [`Appends::on_decided`].
    pub(crate) fn on_call(&mut self, (entry, reply): Call, operator: &mut Operator, shelf: &mut Shelf) -> Result<()> {
        let conflict = || AppError::new(409, format!("another entry has the id {:?}", entry.id));
        let answer = if let Some((payload, replies)) = self.undecided.get_mut(&entry.id) {
            if *payload == entry.payload {
                replies.retain(|reply| !reply.is_closed());
                replies.push(reply);
                return Ok(());
            }
            Err(conflict())
        } else if let Some(&index) = self.indexes.get(&entry.id) {
            let decided = shelf.holding(index, operator.tip())?;
            let is_same = decided.batch.entries().any(|(at, _, stored)| at == index && *stored == entry);
            is_same.then(|| (Arc::new(Receipts::of(&decided, &self.roster)), index)).ok_or_else(conflict)
        } else if let Err(overloaded) = operator.submit(entry.clone()) {
            self.refused += 1;
            Err(AppError::new(503, overloaded.to_string()))
        } else {
            self.undecided.insert(entry.id, (entry.payload, vec![reply]));
            return Ok(());
        };
        let _gave_up = reply.send(answer);
        Ok(())
    }

    pub(crate) fn on_decided(&mut self, decided: &Decided) {
        let mut receipts = None;
        for (index, _, entry) in decided.batch.entries().filter(|(_, origin, _)| *origin == self.me) {
            if let Some((payload, replies)) = self.undecided.remove(&entry.id) {
                for reply in replies {
                    let receipts = receipts.get_or_insert_with(|| Arc::new(Receipts::of(decided, &self.roster)));
                    // The payloads differ only if the id was used before this operator lost its directory.
                    let answer = (payload == entry.payload).then(|| (Arc::clone(receipts), index));
                    let _gave_up = reply.send(answer.ok_or_else(|| AppError::new(409, "an older entry has this id")));
                }
            }
            if !entry.id.starts_with(GENERATED) && self.indexes.insert(entry.id.clone(), index).is_none() {
                self.oldest_first.push_back(entry.id.clone());
                if self.oldest_first.len() > ID_WINDOW {
                    self.oldest_first.pop_front().inspect(|oldest| _ = self.indexes.remove(oldest));
                }
            }
        }
    }
}
