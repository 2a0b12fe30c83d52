//! Keeps a login that may use only its own consumers away from the others.
//!
//! Only the leader knows who has created a consumer. So the client's node checks all other permissions, and sends the
//! login's owners along with the errand.

use sinew_access::{Operation as Row, Permit};
use sinew_stream::Item;
use sinew_wire::stream::{ConsumerRef, Operation, Rejection};

use super::authorize::Gate;
use super::errand::{Errand, Ownership};
use super::local::Local;

/// The errand as [`Errand::AsOwner`], if the client may use one of its consumers only as the owner.
pub(super) fn restricted(permit: &Permit, errand: Errand) -> Errand {
    let Some(ownership) = ownership(permit, &errand).map(Box::new) else { return errand };

    match errand {
        Errand::Propose(item) => Errand::AsOwner { item, wait_ms: None, ownership },
        Errand::Take(pull, wait_ms) => Errand::AsOwner { item: Item::Pull(pull), wait_ms: Some(wait_ms), ownership },
        other => other,
    }
}

fn ownership(permit: &Permit, errand: &Errand) -> Option<Ownership> {
    let finished = match errand {
        Errand::Propose(item) => match item.operation() {
            Some(Operation::Commit(transaction)) => transaction.finishes.as_slice(),
            _ => &[],
        },
        _ => &[],
    };
    let mut used = errand.consumer().into_iter().chain(finished.iter().map(|(consumer, _)| consumer)).peekable();
    if used.peek().is_none() || !permit.is_enforced() {
        return None;
    }

    let permissions = permit.permissions();
    let owners: Vec<_> = permissions.consumer_owners().map(str::to_owned).collect();
    if owners.is_empty() {
        return None;
    }

    // The denies under `$JS.` are checked already.
    let gate = Gate { is_jetstream: true, ..Gate::new(permit) };
    let consumers: Vec<ConsumerRef> = used.filter(|consumer| !gate.grants(Row::Consume, consumer)).cloned().collect();
    let login = permissions.name().map(ToString::to_string).unwrap_or_default();
    (!consumers.is_empty()).then_some(Ownership { login, owners, consumers })
}

impl Local {
    /// Fails if one of the consumers has another owner.
    pub(super) fn check_ownership(&self, item: &Item, ownership: &Ownership) -> Result<(), Rejection> {
        if !self.is_leading() {
            return Err(Rejection::wrong_node());
        }

        for consumer in &ownership.consumers {
            let owner = self.state.read().owner_of_consumer(consumer).map(|owner| owner.map(str::to_owned));
            match owner {
                Ok(Some(owner)) if self.is_among(&owner, ownership) => {}
                Ok(_) => return Err(refusal(&ownership.login, consumer)),
                // Somebody else may be creating it just now.
                Err(missing) if matches!(item, Item::Pull(_)) => return Err(missing),
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn is_among(&self, owner: &str, Ownership { login, owners, .. }: &Ownership) -> bool {
        // Under the quota `consumers`, the store records the login that the consumer counts for.
        owner == login
            || owners.iter().any(|own| own == owner)
            || self.access().is_some_and(|access| access.has_consumer_owner(owner, owners))
    }
}

fn refusal(login: &str, ConsumerRef { stream, name, .. }: &ConsumerRef) -> Rejection {
    Rejection::Denied(format!(
        "{login} may not consume {stream}.{name}: somebody else has created this consumer. Choose another name, or ask \
         for the permission --consume {stream}.{name}"
    ))
}

/// A leader of release 0.2.0 would close its channel at an errand that it does not know.
pub(super) fn unknown_to_leader(ownership: &Ownership) -> Rejection {
    Rejection::Denied(format!(
        "{} may not consume: the store's leader runs release 0.2.0, which cannot tell whose a consumer is. Upgrade \
         that node, or ask for the permission --consume STREAM.CONSUMER",
        ownership.login
    ))
}
