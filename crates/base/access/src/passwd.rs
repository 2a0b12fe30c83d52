//! Imports a Mosquitto password file.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use crate::entry::{Entry, Revoked};
use crate::error::{Error, ensure, invalid};
use crate::list::List;
use crate::login::Credential;
use crate::text::{Name, lines};

/// A login is revoked together with its name, and an earlier import may have chosen another. This many are checked.
const EARLIER_NAMES: usize = 16;

/// A Mosquitto password file: one `USER:HASH` per line. Parse errors quote no password.
#[derive(Debug)]
pub struct PasswordFile(BTreeMap<String, (usize, Credential)>);

/// A user of a [`PasswordFile`].
#[derive(Debug)]
pub struct ImportedUser {
    /// The name of its line in the access list.
    pub name: Name,
    /// The name that it logs in with.
    pub login: String,
    /// The hash of its password.
    pub password: Credential,
    /// Why the import must leave this user out, if so.
    pub skipped: Option<&'static str>,
    /// Whether the operator has revoked this login, and so wants it left out.
    pub is_revoked: bool,
}

impl PasswordFile {
    /// Each login with the number of its line and its password.
    pub fn logins(&self) -> impl Iterator<Item = (&str, usize, Credential)> {
        self.0.iter().map(|(login, &(line, password))| (login.as_str(), line, password))
    }

    /// Chooses a name for each user. One who is already in `list` keeps its name.
    pub fn users(&self, list: &List) -> Vec<ImportedUser> {
        let (mut users, mut chosen) = (Vec::new(), BTreeSet::new());
        for (login, &(_, password)) in &self.0 {
            let line = match list.by_user(login) {
                Some(Entry::Client(name, client)) => Some((name, client)),
                _ => None,
            };
            // `{name}` in a role must not give this user the topics of another one.
            let is_free = |name: &Name| {
                let is_other_login = name.as_str() != login && self.0.contains_key(name.as_str());
                !is_other_login && !chosen.contains(name) && list.by_user(name.as_str()).is_none()
            };
            let name = line.map(|(name, _)| name.clone()).or_else(|| names_for(login).find(is_free));
            let name = name.expect("the names never run out");
            let is_revoked = |name: Name| list.revoked.contains(&Revoked::Key(password.id(&name)));
            let is_revoked = names_for(login).take(EARLIER_NAMES).chain([name.clone()]).any(is_revoked);
            let skipped = match line {
                Some((_, client)) if client.user.as_ref().is_some_and(|user| user != login) => {
                    Some("another user's line has this name")
                }
                Some((_, client)) if !matches!(client.credential, Credential::Password(_)) => {
                    Some("its line has another kind of login")
                }
                _ => is_revoked.then_some("it is revoked"),
            };
            chosen.insert(name.clone());
            users.push(ImportedUser { name, login: login.clone(), password, skipped, is_revoked });
        }
        users
    }
}

impl FromStr for PasswordFile {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let mut passwords = BTreeMap::new();
        let lines = (1..).zip(lines(text).map(str::trim));
        for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            let fields = line.split_once(':').map(|(login, hash)| (login.trim(), hash.trim()));
            let (login, hash) = fields
                .filter(|(login, _)| !login.is_empty())
                .ok_or_else(|| invalid!("line {number} is not USER:HASH"))?;
            ensure!(
                hash.starts_with('$'),
                "line {number} has an unhashed password; hash the file with mosquitto_passwd -U"
            );
            let password = Credential::parse_password(hash).map_err(|error| error.at(number))?;
            ensure!(
                passwords.insert(login.to_owned(), (number, password)).is_none(),
                "line {number} repeats the user {login:?}"
            );
        }
        if passwords.is_empty() { Err(invalid!("it has no users")) } else { Ok(Self(passwords)) }
    }
}

/// The names of a line that resemble `login`, best first. They never run out.
pub fn names_for(login: &str) -> impl Iterator<Item = Name> {
    let valid = login.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_");
    let name = move |number: u32| if number == 1 { format!("{valid:.32}") } else { format!("{valid:.25}_{number}") };
    (1..).filter_map(move |number| name(number).parse().ok())
}
