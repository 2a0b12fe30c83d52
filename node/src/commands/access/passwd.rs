//! Reads a Mosquitto password file: one `USER:HASH` per line.

use std::collections::{BTreeMap, BTreeSet};

use sinew_access::{Credential, Entry, List, Name};

pub(super) struct User {
    /// The name of its line in the access list.
    pub(super) name: Name,
    pub(super) login: String,
    pub(super) password: Credential,
}

/// Parses the file and chooses the names. A user who is already in `list` keeps its line. Errors quote no password.
pub(super) fn parse(text: &str, list: &List) -> Result<Vec<User>, String> {
    let passwords = passwords(text)?;
    let mut existing = BTreeMap::new();
    for (_, entry) in list.entries() {
        if let Entry::Client(name, client) = entry {
            existing.insert(client.user.as_deref().unwrap_or(name.as_str()), name);
        }
    }
    let mut taken: BTreeSet<_> = existing.values().map(ToString::to_string).collect();
    let mut users = Vec::new();
    for (&login, &password) in &passwords {
        let name = existing.get(login).map(|name| name.to_string()).unwrap_or_else(|| {
            // `{name}` in a role must not give this user the topics of another one.
            free_name(login, |name| taken.contains(name) || name != login && passwords.contains_key(name))
        });
        users.push(User {
            name: name.parse::<Name>().map_err(|error| error.to_string())?,
            login: login.to_owned(),
            password,
        });
        taken.insert(name);
    }
    Ok(users)
}

fn passwords(text: &str) -> Result<BTreeMap<&str, Credential>, String> {
    let mut passwords = BTreeMap::new();
    let lines = (1..).zip(text.lines().map(str::trim));
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let fields = line.split_once(':').map(|(login, hash)| (login.trim(), hash.trim()));
        let (login, hash) =
            fields.filter(|(login, _)| !login.is_empty()).ok_or_else(|| format!("line {number} is not USER:HASH"))?;
        if !hash.starts_with('$') {
            return Err(format!("line {number} has an unhashed password; hash the file with mosquitto_passwd -U"));
        }
        let password = Credential::parse_password(hash).map_err(|error| format!("line {number}: {error}"))?;
        if passwords.insert(login, password).is_some() {
            return Err(format!("line {number} repeats the user {login:?}"));
        }
    }
    if passwords.is_empty() { Err("it has no users".to_owned()) } else { Ok(passwords) }
}

/// A valid name that resembles `login`.
fn free_name(login: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let valid = login.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_");
    let (mut name, mut number) = (format!("{valid:.32}"), 1);
    while is_taken(&name) {
        number += 1;
        name = format!("{valid:.25}_{number}");
    }
    name
}
