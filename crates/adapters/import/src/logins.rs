//! The users and roles of an import, and their lines in the access list.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};

use sinew_access::{Client, Credential, List, MAX_LINE_BYTES, Name, Rules, names_for};

use crate::place::{Error, Place};

/// Who may connect, and what they may do.
#[derive(Debug)]
pub struct Logins {
    /// The main file.
    pub(crate) at: Place,
    /// By login, or by the public nkey.
    pub(crate) users: BTreeMap<String, User>,
    pub(crate) roles: Vec<Role>,
}

#[derive(Debug, Clone)]
pub(crate) struct User {
    pub(crate) at: Place,
    pub(crate) secret: Secret,
    pub(crate) rules: Rules,
    pub(crate) role: Option<Name>,
    pub(crate) plain: bool,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Secret {
    Stored(Box<Credential>),
    /// A password that is still to be hashed.
    Clear(String),
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

#[derive(Debug)]
pub(crate) struct Role {
    pub(crate) at: Place,
    pub(crate) name: Name,
    pub(crate) rules: Rules,
    /// Only for the role `anonymous`.
    pub(crate) plain: bool,
}

pub(crate) fn name(text: &str) -> Name {
    text.parse().expect("the names of roles are constants, some with a number")
}

impl Logins {
    pub(crate) const fn new(at: Place) -> Self {
        Self { at, users: BTreeMap::new(), roles: Vec::new() }
    }

    /// The number of users.
    pub fn users(&self) -> usize {
        self.users.len()
    }

    /// Returns `list` with the roles and users. `seed` gives 32 random bytes for each password that is not hashed yet.
    ///
    /// # Errors
    /// The list or one of its lines would be too long.
    pub fn add_to(&self, list: &List, mut seed: impl FnMut() -> [u8; 32]) -> Result<List, Error> {
        let mut list = list.clone();
        for Role { at, name, rules, plain } in &self.roles {
            let edited = if *plain { list.anonymous_role(rules, true) } else { list.role(name, rules) };
            list = edited.map_err(|error| at.error(format_args!("the role {name}: {error}; {USE_WILDCARDS}")))?;
        }
        let mut text = list.to_string();
        for ((login, user), name) in self.users.iter().zip(self.names()) {
            let credential = match &user.secret {
                Secret::Stored(credential) => **credential,
                Secret::Clear(password) => Credential::hash_password(password, seed()),
            };
            let client = Client {
                credential,
                role: user.role.clone(),
                rules: user.rules.clone(),
                plain: user.plain,
                user: (credential.is_password() && login != name.as_str()).then(|| login.clone()),
            };
            let line = client.line(&name);
            if line.len() > MAX_LINE_BYTES {
                let problem = format!("the rules of {login:?} exceed the {MAX_LINE_BYTES} bytes of a line");
                return Err(user.at.error(format_args!("{problem}; {USE_WILDCARDS}")));
            }
            let _ = writeln!(text, "{line}");
        }
        text.parse().map_err(|error| self.at.error(format_args!("the new access list: {error}")))
    }

    /// A name for each user's line. None is the login of another user.
    fn names(&self) -> Vec<Name> {
        let (mut taken, mut candidates) = (BTreeSet::new(), BTreeMap::new());
        let mut choose = |login| {
            // Logins that resemble each other share their candidates, so that none is tried twice.
            let names = candidates.entry(names_for(login).next()).or_insert_with(|| names_for(login));
            names.find(|name| !self.users.contains_key(name.as_str()) && taken.insert(name.clone()))
        };
        let names = self.users.keys().map(|login| login.parse().ok().or_else(|| choose(login.as_str())));
        names.map(|name| name.expect("the names never run out")).collect()
    }
}

const USE_WILDCARDS: &str = "combine topics with wildcards";
