//! Counts streams and consumers against the quotas of the login that has created them.
//!
//! A stream counts with its `keep_bytes`, not with its size. So no write has to look at a quota, and no other login can
//! use one up by publishing.

use sinew_wire::Quota;
use sinew_wire::stream::{ConsumerRef, Operation, Rejection, StreamConfig};

use crate::item::Account;
use crate::lookup::reserved;
use crate::state::State;

/// What becomes a login's if its operation succeeds.
pub(crate) enum Gain {
    Stream(String),
    Consumer { stream_id: u64, name: String },
}

impl Account {
    /// Whether the operation can count against one of its quotas.
    pub const fn limits(&self, operation: &Operation) -> bool {
        match operation {
            Operation::Create(_) | Operation::Update(_) | Operation::Define(_) | Operation::Declare(..) => {
                self.streams.is_some() || self.stored.is_some()
            }
            Operation::Consume { .. } | Operation::DefineConsumer(..) | Operation::Pause(..) => {
                self.consumers.is_some()
            }
            _ => false,
        }
    }
}

impl State {
    /// The login of the [`Account`] that has created a consumer, if it had one. Fails if there is no such consumer.
    pub fn owner_of_consumer(&self, named: &ConsumerRef) -> Result<Option<&str>, Rejection> {
        let consumer = self.with_id_and_name(named.stream_id, &named.stream)?.consumers.get(&named.name);
        Ok(consumer.ok_or_else(|| Rejection::NoSuchConsumer(named.name.clone()))?.login.as_deref())
    }

    /// Fails if the operation would take the login past a quota.
    pub(crate) fn check_quotas(&self, operation: &Operation, account: &Account) -> Result<Option<Gain>, Rejection> {
        match operation {
            Operation::Create(config) => self.gain_stream(config, false, account),
            Operation::Update(config) => self.gain_stream(config, true, account),
            Operation::Define(definition) | Operation::Declare(definition, _) => {
                self.gain_stream(&definition.config, definition.exists, account)
            }
            Operation::Consume { consumer, .. }
            | Operation::DefineConsumer(consumer, _)
            | Operation::Pause(consumer, ..) => self.gain_consumer(consumer, account),
            _ => Ok(None),
        }
    }

    pub(crate) fn assign(&mut self, gain: Gain, login: String) {
        match gain {
            Gain::Stream(name) => {
                if let Some(stream) = self.names.get(&name).and_then(|id| self.streams.get_mut(id)) {
                    stream.login = Some(login);
                    self.lookup.insert(stream);
                }
            }
            Gain::Consumer { stream_id, name } => {
                if let Some(stream) = self.streams.get_mut(&stream_id) {
                    stream.consumers.assign(&name, login);
                }
            }
        }
    }

    /// A login that enlarges a stream takes it over.
    fn gain_stream(&self, config: &StreamConfig, exists: bool, account: &Account) -> Result<Option<Gain>, Rejection> {
        let grows = match self.named(&config.name) {
            Ok(old) => exists && account.stored.is_some() && reserved(config) > reserved(&old.config),
            Err(_) => !exists,
        };
        if !grows {
            return Ok(None);
        }

        let others = self.lookup.holding(&account.login, self.names.get(&config.name).copied());
        let stored = u64::try_from(others.reserved + u128::from(reserved(config))).unwrap_or(u64::MAX);
        Quota::Streams.admit(account.streams, || others.streams + 1)?;
        Quota::Stored.admit(account.stored, || stored)?;
        Ok(Some(Gain::Stream(config.name.clone())))
    }

    fn gain_consumer(&self, named: &ConsumerRef, account: &Account) -> Result<Option<Gain>, Rejection> {
        if self.with_id(named.stream_id, &named.stream)?.consumers.contains_key(&named.name) {
            return Ok(None);
        }

        let own = self.streams.values().map(|stream| stream.consumers.count_of(&account.login));
        Quota::Consumers.admit(account.consumers, || own.sum::<u64>() + 1)?;
        Ok(Some(Gain::Consumer { stream_id: named.stream_id, name: named.name.clone() }))
    }
}
