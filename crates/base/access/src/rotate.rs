//! Gives a login a new password or key, and later ends the old one.

use crate::entry::{Client, Entry, Rotation};
use crate::error::{Error, ensure, invalid};
use crate::list::List;
use crate::login::Credential;
use crate::text::Name;

impl List {
    /// The line of a client.
    pub fn client(&self, name: &Name) -> Result<&Client, Error> {
        match self.get(&format!("clients.{name}")) {
            Some((_, Entry::Client(_, client))) => Ok(client),
            _ => Err(invalid!("the list has no client {name}; `sinew acl` shows the list")),
        }
    }

    /// Lets a client log in with `new` as well. Fails if it has two credentials already, or if `new` is of another kind,
    /// revoked or in use.
    pub fn rotate(&self, name: &Name, new: Credential) -> Result<Self, Error> {
        let client = self.client(name)?;
        let old = client.credential;
        ensure!(
            client.previous().is_none(),
            "{name} still has an old password or key; end it first: sinew rotate {name} --finish"
        );
        ensure!(
            !matches!(old, Credential::Tls(_)),
            "{name} logs in with a TLS certificate, which its authority renews"
        );
        ensure!(
            new.is_like(&old),
            "{name} has another kind of login: a key needs a new key, an nkey a new nkey, and a password a new password"
        );
        ensure!(new != old, "{name} has this key already");
        self.check_not_revoked(new.id(name))?;

        let rotation = Rotation { login_id: client.id(name), previous: Some(old) };
        self.set_client(name, &Client { credential: new, rotation: Some(Box::new(rotation)), ..client.clone() })
    }

    /// Ends a client's old credential. Changes nothing if it has none.
    pub fn finish_rotation(&self, name: &Name) -> Result<Self, Error> {
        let mut client = self.client(name)?.clone();
        match client.rotation.as_mut().and_then(|rotation| rotation.previous.take()) {
            Some(_) => self.set_client(name, &client),
            None => Ok(self.clone()),
        }
    }
}
