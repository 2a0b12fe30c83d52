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
    /// The role of the client certificates that have no line.
    pub(crate) const CERTIFICATES: &'static str = "certificates";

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
        let mut parts = Vec::new();
        for Role { at, name, rules, plain } in &self.roles {
            let failed = |error| at.error(format_args!("the role {name}: {error}; {USE_WILDCARDS}"));
            let rules = shorten(rules, &mut parts, &mut list).map_err(failed)?;
            list = if *plain { list.anonymous_role(&rules, true) } else { list.role(name, &rules) }.map_err(failed)?;
            if name.as_str() == Self::CERTIFICATES {
                list = list.certificate_issuer(name, name).map_err(failed)?;
            }
        }

        let mut text = String::new();
        for ((login, user), name) in self.users.iter().zip(self.names()) {
            let failed = |error| user.at.error(format_args!("the rules of {login:?}: {error}; {USE_WILDCARDS}"));
            let credential = match &user.secret {
                Secret::Stored(credential) => **credential,
                Secret::Clear(password) => Credential::hash_password(password, seed()),
            };
            let client = Client {
                rotation: None,
                credential,
                role: user.role.clone(),
                rules: shorten(&user.rules, &mut parts, &mut list).map_err(failed)?,
                plain: user.plain,
                user: (!matches!(credential, Credential::Nkey(_)) && login != name.as_str()).then(|| login.clone()),
            };
            let line = client.line(&name);
            if line.len() > MAX_LINE_BYTES {
                let problem = format!("the rules of {login:?} exceed the {MAX_LINE_BYTES} bytes of a line");
                return Err(user.at.error(format_args!("{problem}; {USE_WILDCARDS}")));
            }
            let _ = writeln!(text, "{line}");
        }
        format!("{list}{text}").parse().map_err(|error| self.at.error(format_args!("the new access list: {error}")))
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

/// Moves rules that exceed a line into roles. `parts` has the roles so far, which users with the same rules share.
fn shorten(rules: &Rules, parts: &mut Vec<Rules>, list: &mut List) -> Result<Rules, sinew_access::Error> {
    let split = rules.clone().split();
    if split.len() == 1 {
        return Ok(rules.clone());
    }

    let mut short = Rules::default();
    for part in split {
        let known = parts.iter().position(|known| *known == part);
        let role = name(&format!("part-{}", known.unwrap_or(parts.len()) + 1));
        if known.is_none() {
            *list = list.role(&role, &part)?;
            parts.push(part);
        }
        short = short.include(role);
    }
    Ok(short)
}

const USE_WILDCARDS: &str = "combine topics with wildcards";
