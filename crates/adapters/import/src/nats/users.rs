//! Translates `authorization`, `accounts` and `no_auth_user`.

use sinew_access::{Credential, MAX_LINES, Rules, TOKEN_USER};

use super::value::{Kind, Map, Value};
use super::{jetstream, permissions};
use crate::listeners::{Given, Listener, Protocol};
use crate::logins::{Logins, Secret, User};
use crate::place::{Error, Place};
use crate::plan::Impact::{Differs, Unneeded};
use crate::plan::{Advice, Plan};

/// The account of the users in `authorization`.
const GLOBAL: &str = "$G";

/// Each user gets a copy of the default permissions, and a line of the list holds fewer than this many.
const MAX_DEFAULT_BYTES: usize = 64 << 10;

const ADVICE: &[Advice] = &[
    ("timeout", Unneeded, "the node has its own value"),
    ("jetstream", Differs, "these settings are not used; copy the streams with sinew stream import"),
    ("exports imports", Differs, "no message crosses from one realm to another"),
    ("auth_callout auth_hook", Differs, "logins are not delegated; add the users with sinew grant"),
];

struct Account {
    name: String,
    at: Place,
    /// Each is the block of one user.
    users: Vec<Value>,
    defaults: Option<Value>,
    has_jetstream: bool,
}

/// Takes the keys about logins from `config`.
pub(super) fn translate(
    config: &mut Map,
    chosen: Option<&str>,
    listeners: &[Listener],
    main: Place,
    plan: &mut Plan,
) -> Result<(), Error> {
    let system = config.read("system_account system", Value::text)?;
    let mut needs_login = config.0.keys().any(|key| {
        let key = key.to_lowercase();
        key.starts_with("operator") || key.starts_with("trusted") || matches!(key.as_str(), "root" | "roots")
    });
    let mut accounts = Vec::new();
    if let Some(value) = config.take("authorization") {
        let (at, mut block) = (value.at.clone(), value.map()?);
        needs_login |= block.0.keys().any(|key| matches!(key.to_lowercase().as_str(), "auth_callout" | "auth_hook"));
        let single = single_login(&mut block, &at);
        let mut account = Account::read(GLOBAL.to_owned(), at, block, plan)?;
        account.users.extend(single);
        accounts.push(account);
    }
    // The other form only lists names.
    if let Some(value) = config.take("accounts").filter(|value| !matches!(value.kind, Kind::List(_))) {
        for (name, value) in value.map()?.0.into_iter().filter(|(_, value)| !value.is_variable) {
            accounts.push(Account::read(name, value.at.clone(), value.map()?, plan)?);
        }
    }
    let is_system = |account: &Account| account.name == system.as_ref().map_or("$SYS", |(name, _)| name);

    // The global account has JetStream unless there are others, which must ask for it.
    let is_global_only = accounts.iter().all(|account| account.name == GLOBAL || is_system(account));
    let server_has_jetstream = jetstream::is_enabled(config);
    for account in &mut accounts {
        account.has_jetstream |= server_has_jetstream && is_global_only;
    }

    // If the system account is the only one, its users do not make the others log in.
    needs_login |= accounts.iter().any(|account| !account.users.is_empty()) && !accounts.iter().all(is_system);
    accounts.retain(|account| !account.users.is_empty());
    let (system_accounts, mut accounts): (Vec<_>, Vec<_>) = accounts.into_iter().partition(is_system);
    for at in system_accounts.iter().map(|account| &account.at).chain(system.iter().map(|(_, at)| at)) {
        plan.differs(at, "there is no system account, and its users are left out");
    }
    let account = choose(&mut accounts, chosen, &main)?;
    for other in accounts {
        plan.differs(
            &other.at,
            format_args!("the account {} is left out: import it into a realm of its own", other.name),
        );
    }
    let no_auth_user = config.read("no_auth_user", Value::text)?;
    if !needs_login {
        return Ok(());
    }
    let plain = listeners.iter().any(Listener::is_plain);
    let mut logins = Logins::new(main);
    let anonymous =
        account.map(|account| account.add_to(&mut logins, no_auth_user.as_ref(), listeners, plan)).transpose()?;
    match (no_auth_user, anonymous.flatten()) {
        (Some((_, at)), Some(rules)) => logins.admit_without_login("anonymous", rules, plain, &at, plan),
        (Some((_, at)), None) => plan.differs(&at, "no_auth_user: this user is not imported, so clients need a login"),
        (None, _) => {}
    }
    logins.finish(plan)
}

/// The `user` or `token` of an `authorization` block, as the block of a user. Default permissions do not apply to it.
fn single_login(block: &mut Map, at: &Place) -> Option<Value> {
    let value = |kind| Value { at: at.clone(), kind, is_variable: false };
    let (user, password) = match block.take("token") {
        Some(token) => (value(Kind::Text(TOKEN_USER.to_owned())), Some(token)),
        None => (block.take("user username")?, block.take("password pass")),
    };
    let fields =
        [("user", Some(user)), ("password", password), ("permissions", Some(value(Kind::Map(Map::default()))))];
    let fields = fields.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    Some(value(Kind::Map(Map(fields.collect()))))
}

/// Removes the account to import. Accounts do not see each other's messages, so two must not share a realm.
fn choose(accounts: &mut Vec<Account>, chosen: Option<&str>, main: &Place) -> Result<Option<Account>, Error> {
    let names = accounts.iter().map(|account| account.name.as_str()).collect::<Vec<_>>().join(", ");
    match (chosen, accounts.get(1)) {
        (None, None) => Ok(accounts.pop()),
        (None, Some(second)) => Err(second.at.error(format_args!(
            "each account needs a realm of its own: import one at a time, with --account and one of {names}"
        ))),
        (Some(chosen), _) => match accounts.iter().position(|account| account.name == chosen) {
            Some(index) => Ok(Some(accounts.remove(index))),
            None => Err(main.error(format_args!("{chosen} is not among the accounts with users: {names}"))),
        },
    }
}

impl Account {
    fn read(name: String, at: Place, mut block: Map, plan: &mut Plan) -> Result<Self, Error> {
        let has_jetstream = jetstream::is_enabled(&block);
        let users = block.take("users").map(Value::list).unwrap_or_default();
        let defaults = block.take("default_permissions default_permission permissions");
        for (key, at) in block.rest() {
            if !plan.leave_out(&key, &at, ADVICE) && users.is_empty() && name == GLOBAL {
                // A misspelt key must not leave the node open.
                return Err(at.error(format_args!("unknown key {key:.64}")));
            }
        }
        if users.len() > MAX_LINES || defaults.as_ref().is_some_and(|defaults| defaults.measure().0 > MAX_DEFAULT_BYTES)
        {
            return Err(at.error("an access list cannot hold that many users or default permissions"));
        }
        Ok(Self { name, at, users, defaults, has_jetstream })
    }

    /// Returns the rules of `no_auth_user`, if that is one of these users.
    fn add_to(
        self,
        logins: &mut Logins,
        no_auth_user: Option<&Given>,
        listeners: &[Listener],
        plan: &mut Plan,
    ) -> Result<Option<Rules>, Error> {
        let plain = listeners.iter().any(Listener::is_plain);
        let defaults = self.defaults.map(Value::map).transpose()?.unwrap_or_default();
        let defaults = permissions::translate(defaults, self.has_jetstream, plan)?;
        let mut anonymous = None;
        for value in self.users {
            let (at, mut block) = (value.at.clone(), value.map()?);
            let (user, nkey) = (block.read("user username", Value::text)?, block.read("nkey", Value::text)?);
            let password = block.read("password pass", Value::text)?.filter(|(password, _)| !password.is_empty());
            let own = block.read("permissions permission authorization", Value::map)?;
            let rules =
                own.map_or_else(|| Ok(defaults.clone()), |own| permissions::translate(own, self.has_jetstream, plan))?;
            if let Some(types) = block.take("allowed_connection_types connection_types clients") {
                plan.differs(&types.at, "allowed_connection_types: a login works with every protocol");
                check_connection_types(types, listeners)?;
            }
            block.finish()?;
            let (login, secret) = match (nkey, user) {
                (Some((nkey, at)), _) => {
                    let credential = Credential::parse_nkey(&nkey).map_err(|error| at.error(error))?;
                    (nkey, Some(Secret::Stored(credential.into())))
                }
                (None, Some((user, _))) if !user.is_empty() => (user, password.map(secret).transpose()?),
                _ => return Err(at.error("a user needs the key user or nkey")),
            };
            let is_anonymous = no_auth_user.is_some_and(|(name, _)| *name == login);
            if is_anonymous {
                anonymous = Some(rules.clone());
            }
            match secret {
                Some(_) if logins.users.contains_key(&login) => {
                    return Err(at.error(format_args!("{login:?} is defined twice")));
                }
                Some(secret) => _ = logins.users.insert(login, User { at, secret, rules, role: None, plain }),
                None if is_anonymous => {}
                None => plan.differs(&at, format_args!("the user {login:?} has no password, so it cannot log in")),
            }
        }
        Ok(anonymous)
    }
}

/// Fails if the types keep a user from one of the listeners.
fn check_connection_types(types: Value, listeners: &[Listener]) -> Result<(), Error> {
    let at = types.at.clone();
    let types = types.list().into_iter().map(Value::text).collect::<Result<Vec<_>, _>>()?;
    let is_allowed = |listener: &Listener| {
        let needed = match listener.protocol {
            Protocol::Nats => "STANDARD",
            Protocol::WebSocket => "WEBSOCKET",
            Protocol::Mqtt => "MQTT",
        };
        types.iter().any(|(name, _)| name.eq_ignore_ascii_case(needed))
    };

    if types.is_empty() || listeners.iter().all(is_allowed) {
        return Ok(());
    }
    Err(at.error("allowed_connection_types: a login works on every listener; remove this key or the user"))
}

fn secret((password, at): Given) -> Result<Secret, Error> {
    let is_bcrypt = matches!(password.as_bytes(), [b'$', b'2', b'a' | b'b' | b'x' | b'y', b'$', _, _, b'$', ..]);
    if !is_bcrypt {
        return Ok(Secret::Clear(password));
    }
    Credential::parse_bcrypt(&password).map(|hash| Secret::Stored(hash.into())).map_err(|error| at.error(error))
}
