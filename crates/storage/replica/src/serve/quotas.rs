//! Sends a login's quotas along with the writes that count against them.

use sinew_access::{Permit, Quota};
use sinew_stream::{Account, ClientId, Item};
use sinew_wire::stream::{Operation, Response};

/// The item as [`Item::Charged`], if a quota applies to it, or if it may create a consumer that needs an owner.
pub(super) fn charged(permit: &Permit, item: Item) -> Item {
    let operation = item.operation().filter(|operation| !permit.is_unrestricted() && operation.append().is_none());
    let account = operation.and_then(|operation| {
        account(permit).filter(|account| account.limits(operation)).or_else(|| owner_of_new_consumer(permit, operation))
    });
    let Some(account) = account.map(Box::new) else { return item };

    match item {
        Item::Write { client, sequence, operation, .. } => {
            Item::Charged { client, sequence: Some(sequence), operation, account }
        }
        Item::Unnumbered(peer, operation) => {
            Item::Charged { client: ClientId { peer, instance: 0 }, sequence: None, operation, account }
        }
        other => other,
    }
}

/// Records it on the client's node if the log has refused a write at a quota.
pub(super) fn note_response(permit: &Permit, response: &Response) {
    if let Response::Rejected(rejection) = response
        && let Some(over) = rejection.quota()
    {
        permit.record_quota(over);
    }
}

/// The log records the account's login with a new consumer.
fn owner_of_new_consumer(permit: &Permit, operation: &Operation) -> Option<Account> {
    if !matches!(operation, Operation::Consume { .. } | Operation::DefineConsumer(..) | Operation::Pause(..)) {
        return None;
    }

    let login = permit.permissions().consumer_owners().next()?.to_owned();
    Some(Account { login, streams: None, consumers: None, stored: None })
}

fn account(permit: &Permit) -> Option<Account> {
    let permissions = permit.permissions();
    Some(Account {
        login: permissions.name()?.to_string(),
        streams: permissions.quota(Quota::Streams),
        consumers: permissions.quota(Quota::Consumers),
        stored: permissions.quota(Quota::Stored),
    })
}
