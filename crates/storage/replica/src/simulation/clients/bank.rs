//! Workers that move money between keys. One transaction changes two accounts and finishes the job.

use bytes::BytesMut;
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use sinew_wire::codec;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{Append, ConsumerRef, Operation, Part, Pull, Rejection, StreamConfig, Transaction};
use tokio::time::sleep;

use super::client::Client;
use super::jobs::{self, ACK_WAIT};
use crate::serve::{AppendError, StoreClient};

const BUCKET: &str = "accounts";
const QUEUE: &str = "transfers";
const ACCOUNTS: usize = 4;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Account {
    #[serde(skip)]
    revision: u64,
    balance: i64,
    /// The jobs that have changed it.
    jobs: Vec<usize>,
}

pub(super) async fn create(store: &StoreClient) -> Result<(), Rejection> {
    store.execute(Operation::Create(StreamConfig::bucket(BUCKET))).await?;
    jobs::create(store, QUEUE).await
}

pub(super) async fn order(client: &Client) -> Result<(), Rejection> {
    client.append(client.message_on(format!("$queue.{QUEUE}.job"), client.dice.any())).await;
    Ok(())
}

pub(super) async fn work(client: &Client) -> Result<(), Rejection> {
    let store = client.node.store();
    let worker = client.dice.any();
    let mut pull = Pull { consumer: jobs::consumer(&store, QUEUE).await?, worker, number: 0, max: 1 };

    loop {
        pull.number += 1;
        let finished = client.history().finished_jobs();
        let Some(found) = client.node.closing.run_until_cancelled(store.pull(&pull)).await else {
            return store.execute(Operation::Release { consumer: pull.consumer, worker, failed: false }).await;
        };
        let Some(job) = found?.messages.pop() else { continue };

        let number = client.number_in(&job.payload) as usize;
        client.history().begin_job(number, job.seq, finished);

        // Another worker gets the job meanwhile, and this one goes on as if nothing had happened.
        let is_paused = !client.history().is_ordinary && client.dice.one_in(12);
        if is_paused {
            client.node.closing.run_until_cancelled(sleep(ACK_WAIT + client.dice.millis(0..1_000))).await;
        }

        match transfer(&store, number, (pull.consumer.clone(), job.seq)).await {
            Ok(()) | Err(AppendError::Refused(Rejection::Lost)) => {
                client.history().finish_job(number);
                audit(client, &store, number).await?;
                client.succeed();
            }
            Err(error) => client.fail(error),
        }
    }
}

/// The two accounts of a job, each with its change.
const fn changes(job: usize) -> [(usize, i64); 2] {
    let from = job % ACCOUNTS;
    let to = (from + 1 + job / ACCOUNTS % (ACCOUNTS - 1)) % ACCOUNTS;
    let amount = job as i64 + 1;
    [(from, -amount), (to, amount)]
}

fn topic(account: usize) -> String {
    format!("$kv.{BUCKET}.{account}")
}

async fn read(store: &StoreClient, account: usize) -> Result<Account, Rejection> {
    let Some(value) = store.get(&topic(account)).await? else { return Ok(Account::default()) };
    Ok(Account { revision: value.seq, ..codec::decode(&value.payload).expect("an account has changed") })
}

async fn transfer(store: &StoreClient, job: usize, finish: (ConsumerRef, u64)) -> Result<(), AppendError> {
    loop {
        let accounts = try_join_all(changes(job).map(|(name, _)| read(store, name))).await?;
        let mut transaction = Transaction { parts: Vec::new(), finishes: vec![finish.clone()] };
        let mut entries = BytesMut::new();

        for (mut account, (name, amount)) in accounts.into_iter().zip(changes(job)) {
            account.balance += amount;
            account.jobs.push(job);

            let payload = codec::encode(&account);
            let entry = Entry { id: &[], headers: &[], payload: &payload };
            let append = Append { topic: topic(name), if_revision: Some(account.revision), ..Append::default() };
            transaction.parts.push(Part::new(append, None, &entry));
            entry.encode(&mut entries);
        }

        match store.commit(transaction, entries.freeze()).await {
            Err(AppendError::Refused(Rejection::WrongRevision { .. })) => {}
            result => return result.map(drop),
        }
    }
}

/// Checks the accounts after a job was finished, by whichever worker.
async fn audit(client: &Client, store: &StoreClient, job: usize) -> Result<(), Rejection> {
    let read_all = || try_join_all((0..ACCOUNTS).map(move |name| read(store, name)));
    let accounts = read_all().await?;

    for (name, _) in changes(job) {
        let times = accounts[name].jobs.iter().filter(|booked| **booked == job).count();
        if times != 1 {
            client.history().violate(format!("bank: job {job} has changed account {name} {times} times"));
        }
    }

    // If a second reading finds the same, all accounts had these values at one moment.
    let sum: i64 = accounts.iter().map(|account| account.balance).sum();
    if sum != 0 && read_all().await? == accounts {
        client.history().violate(format!("bank: the sum has changed by {sum}: {accounts:?}"));
    }
    Ok(())
}
