//! Translates `authorization`, `accounts` and `no_auth_user`.

use sinew_access::{Credential, MAX_LINES, Rules, TOKEN_USER};

use super::permissions::Permissions;
use super::value::{Kind, Map, Value};
use super::{jetstream, permissions};
use crate::listeners::{Given, Listener, Protocol};
use crate::logins::{Logins, Secret, User};
use crate::place::{Error, Place};
use crate::plan::Impact::{Differs, Unneeded};
use crate::plan::{Advice, Plan};
use crate::via;

/// The account of the users in `authorization`.
const GLOBAL: &str = "$G";

/// Each user gets a copy of the default permissions.
const MAX_DEFAULT_BYTES: usize = 64 << 10;

const ADVICE: &[Advice] = &[
    ("timeout", Unneeded, "the node has its own value"),
    ("jetstream", Differs, "these settings are not used; copy the streams with sinew stream import"),
    ("exports imports", Differs, "no message crosses from one realm to another"),
    ("mappings maps", Differs, "subjects are not rewritten"),
    ("limits", Differs, "give the users quotas with sinew acl edit"),
    ("nkey msg_trace trace_dest", Differs, "no equivalent"),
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
    listeners: &mut [Listener],
    main: Place,
    plan: &mut Plan,
) -> Result<(), Error> {
    let system = config.read("system_account system", Value::text)?;
    let mut needs_login = config.0.keys().any(|key| {
        let key = key.to_lowercase();
        key.starts_with("operator") || key.starts_with("trusted") || matches!(key.as_str(), "root" | "roots")
    });
    let mut accounts = Vec::new();
    let mut exempt = None;
    let mut has_single_login = false;
    if let Some(value) = config.take("authorization") {
        let (at, mut block) = (value.at.clone(), value.map()?);
        if let Some(callout) = block.take("auth_callout auth_hook") {
            plan.differs(
                &callout.at,
                "auth_callout: only its auth_users are imported; add the others with sinew grant",
            );
            let users = callout.map()?.take("auth_users users").map(Value::list).unwrap_or_default();
            exempt = Some(users.into_iter().map(|user| Ok(user.text()?.0)).collect::<Result<Vec<_>, Error>>()?);
            needs_login = true;
        }
        let single = single_login(&mut block, &at);
        has_single_login = single.is_some();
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

    // nats-server maps a certificate only to one of `users`.
    if has_single_login || !needs_login {
        listeners.iter_mut().filter_map(|listener| listener.tls.as_mut()).for_each(|tls| tls.login = &[]);
    }
    if !needs_login {
        return Ok(());
    }

    let mut logins = Logins::new(main);
    let anonymous =
        account.map(|account| account.add_to(&mut logins, no_auth_user.as_ref(), listeners, plan)).transpose()?;

    // The service may have refused the others, or have given them other permissions.
    let is_imported = |login: &String| exempt.as_ref().is_none_or(|exempt| exempt.contains(login));
    logins.users.retain(|login, _| is_imported(login));
    match (no_auth_user, anonymous.flatten()) {
        (Some((login, at)), Some((rules, plain))) if is_imported(&login) => {
            logins.admit_without_login("anonymous", rules, plain, &at, plan)
        }
        (Some((_, at)), _) => {
            plan.differs(&at, "no_auth_user: this user is left out or has a hashed password, so clients need a login")
        }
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
            if !plan.leave_out(&key, &at, ADVICE) {
                // It may be a restriction, or the misspelt name of one.
                return Err(at.error(format_args!("unknown key {key:.64}")));
            }
        }
        if users.len() > MAX_LINES || defaults.as_ref().is_some_and(|defaults| defaults.measure().0 > MAX_DEFAULT_BYTES)
        {
            return Err(at.error("an access list cannot hold that many users or default permissions"));
        }
        Ok(Self { name, at, users, defaults, has_jetstream })
    }

    /// Returns the rules of `no_auth_user` and its `plain`, if that is one of these users.
    fn add_to(
        self,
        logins: &mut Logins,
        no_auth_user: Option<&Given>,
        listeners: &[Listener],
        plan: &mut Plan,
    ) -> Result<Option<(Rules, bool)>, Error> {
        let defaults = self.defaults.map(Value::map).transpose()?.unwrap_or_default();
        let defaults = permissions::translate(defaults, self.has_jetstream, plan)?;
        let mut anonymous = None;
        for value in self.users {
            let entry = Entry::read(value, &defaults, self.has_jetstream, plan)?;
            let is_anonymous = no_auth_user.is_some_and(|(name, _)| *name == entry.login);
            // nats-server tries the user's stored password for such a client, which fails if that is a hash.
            let is_hashed = !entry.is_nkey && matches!(entry.secret, Some(Secret::Stored(_)));
            if is_anonymous && !is_hashed {
                let accepts = |listener: &Listener| !listener.maps_certificates() && !listener.has_own_guest;
                anonymous = entry.rules(listeners, accepts, plan)?;
            }

            if let Some(user) = entry.user(listeners, is_anonymous, plan)?
                && logins.users.insert(entry.login.clone(), user).is_some()
            {
                return Err(entry.at.error(format_args!("{:?} is defined twice", entry.login)));
            }
        }
        Ok(anonymous)
    }
}

/// The block of one user.
struct Entry {
    at: Place,
    login: String,
    secret: Option<Secret>,
    is_nkey: bool,
    permissions: Permissions,
    /// `allowed_connection_types`. Empty for all.
    types: Vec<Given>,
}

impl Entry {
    fn read(value: Value, defaults: &Permissions, has_jetstream: bool, plan: &mut Plan) -> Result<Self, Error> {
        let at = value.at.clone();
        let mut block = value.map()?;
        let user = block.read("user username", Value::text)?;
        let nkey = block.read("nkey", Value::text)?;
        let password = block.read("password pass", Value::text)?.filter(|(password, _)| !password.is_empty());
        let permissions = match block.read("permissions permission authorization", Value::map)? {
            Some(own) => permissions::translate(own, has_jetstream, plan)?,
            None => defaults.clone(),
        };
        let types = block.take("allowed_connection_types connection_types clients").map(Value::list);
        let types = types.into_iter().flatten().map(Value::text).collect::<Result<Vec<_>, _>>()?;
        block.finish()?;

        if let Some((_, at)) = types.iter().find(|(name, _)| name.eq_ignore_ascii_case("MQTT_WS")) {
            plan.differs(at, "MQTT_WS: to allow it, add mqtt and the port of the listener to this user's via");
        }

        let is_nkey = nkey.is_some();
        let (login, secret) = match (nkey, user) {
            (Some((nkey, at)), _) => {
                let credential = Credential::parse_nkey(&nkey).map_err(|error| at.error(error))?;
                (nkey, Some(Secret::Stored(credential.into())))
            }
            (None, Some((user, _))) if !user.is_empty() => (user, password.map(secret).transpose()?),
            _ => return Err(at.error("a user needs the key user or nkey")),
        };
        Ok(Self { at, login, secret, is_nkey, permissions, types })
    }

    fn may_use(&self, listener: &Listener) -> bool {
        let needed = match listener.protocol {
            Protocol::Nats => "STANDARD",
            Protocol::WebSocket => "WEBSOCKET",
            Protocol::Mqtt => "MQTT",
        };
        self.types.is_empty() || self.types.iter().any(|(name, _)| name.eq_ignore_ascii_case(needed))
    }

    /// A line has either a password or a certificate. The password wins if a listener asks for it.
    fn user(&self, listeners: &[Listener], is_anonymous: bool, plan: &mut Plan) -> Result<Option<User>, Error> {
        let Self { at, login, .. } = self;
        let usable = || listeners.iter().filter(|listener| self.may_use(listener));
        let has_mapping = usable().any(Listener::maps_certificates);
        let has_others = !usable().all(Listener::maps_certificates);
        let own = self.secret.clone().filter(|_| has_others || self.is_nkey);

        let problem = match own {
            _ if !has_mapping && !has_others => Some("may use none of the listeners, so it is left out"),
            Some(_) if has_mapping => Some("has one login, so it is refused where verify_and_map is set"),
            None if has_mapping && has_others => Some("has no password, so it can only log in by its certificate"),
            None if has_others && !is_anonymous => Some("has no password, so it cannot log in"),
            _ => None,
        };
        if let Some(problem) = problem {
            plan.differs(at, format_args!("the user {login:?} {problem}"));
        }
        if own.is_none() && has_mapping && login.contains('=') {
            plan.differs(at, "a subject must be written as openssl x509 -noout -subject -nameopt RFC2253 prints it");
        }

        let rules = self.rules(listeners, |listener| listener.maps_certificates() == own.is_none(), plan)?;
        let secret = own.unwrap_or_else(|| Secret::Stored(Credential::tls(login).into()));
        Ok(rules.map(|(rules, plain)| User { at: at.clone(), secret, rules, role: None, plain }))
    }

    /// The rules with their `via`, and `plain`. `None` if no listener accepts the login.
    fn rules(
        &self,
        listeners: &[Listener],
        accepts: impl Fn(&Listener) -> bool,
        plan: &mut Plan,
    ) -> Result<Option<(Rules, bool)>, Error> {
        let accepted: Vec<_> = listeners.iter().map(|listener| self.may_use(listener) && accepts(listener)).collect();
        let Permissions { rules, needs_subjects } = self.permissions.clone();
        let rules = if accepted.contains(&false) || !self.types.is_empty() {
            via::only(rules, listeners, &accepted, plan)?
        } else if needs_subjects {
            Some(via::protocols(rules, &["mqtt", "nats"]))
        } else {
            Some(via::everywhere(rules, listeners))
        };

        Ok(rules.map(|rules| (rules, via::is_plain(listeners, &accepted))))
    }
}

fn secret((password, at): Given) -> Result<Secret, Error> {
    let is_bcrypt = matches!(password.as_bytes(), [b'$', b'2', b'a' | b'b' | b'x' | b'y', b'$', _, _, b'$', ..]);
    if !is_bcrypt {
        return Ok(Secret::Clear(password));
    }
    Credential::parse_bcrypt(&password).map(|hash| Secret::Stored(hash.into())).map_err(|error| at.error(error))
}
