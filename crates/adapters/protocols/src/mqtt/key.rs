//! What identifies a session in the realm.

use std::borrow::Cow;

use bytes::Bytes;
use sinew_wire::PeerId;

/// A client identifier within its login, so that one user cannot end or read the session of another.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Key(pub(super) Bytes);

impl Key {
    pub(super) fn new(login: Option<PeerId>, client_id: &str) -> Self {
        let login = login.map_or([0; PeerId::LEN], |login| *login.public_key());
        Self([&login, client_id.as_bytes()].concat().into())
    }

    /// The same client identifier within another login.
    pub(super) fn with_login(&self, login: Option<PeerId>) -> Self {
        Self::new(login, &self.client_id())
    }

    pub(super) fn login(&self) -> Option<PeerId> {
        self.0.first_chunk().copied().filter(|login| *login != [0; PeerId::LEN]).map(PeerId::from_public_key)
    }

    pub(super) fn client_id(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.0.get(PeerId::LEN..).unwrap_or_default())
    }
}
