//! Merges the logins of all listeners into one access list.
//!
//! A login has one line. The first listener that knows it decides its permissions, and it is accepted on each listener
//! that has allowed it at least as much.

use std::collections::{BTreeMap, BTreeSet};

use sinew_access::{Credential, Name, PasswordFile, Rules};

use super::acl::{self, Acl};
use super::config::Entrance;
use crate::files::{File, Files, check_encoding};
use crate::listeners::Listener;
use crate::logins::{Logins, Role, Secret, User, name};
use crate::place::{Error, Place};
use crate::plan::{Impact, Plan};
use crate::via;

type Passwords = BTreeMap<String, (Place, Credential)>;

/// What a client may do on a listener: its own rules, and the role for the `pattern` lines.
type Rights = (Rules, Option<Name>);

/// The listener that has decided some rules, these rules, and for each listener whether it accepts them.
type Common<'a> = (&'a Entrance, Rules, Vec<bool>);

/// The listeners, with the content of their files.
struct Broker<'a> {
    entrances: Vec<&'a Entrance>,
    /// In the same order.
    listeners: Vec<Listener>,
    /// By the path as written and by `use_username_as_clientid`, each with the role for its `pattern` lines.
    acls: BTreeMap<(&'a str, bool), (Acl, Option<Name>)>,
    passwords: BTreeMap<&'a str, Passwords>,
}

pub(super) fn translate(
    entrances: &[Entrance],
    main: Place,
    files: &mut Files<'_>,
    plan: &mut Plan,
) -> Result<(), Error> {
    if entrances.iter().all(|entrance| entrance.takes_any_name() && entrance.acl_file().is_none()) {
        return Ok(());
    }

    let mut logins = Logins::new(main);
    let broker = Broker::read(entrances, files, &mut logins, plan)?;
    broker.add_users(&mut logins, plan)?;
    broker.add_other_certificates(&mut logins, plan)?;
    broker.add_anonymous(&mut logins, plan)?;
    logins.finish(plan)
}

impl Entrance {
    /// The line that admits clients without a login. With a plugin, nothing says what they may do.
    pub(super) fn anonymous(&self) -> Option<&Place> {
        let needs_name = self.id_is_user || self.listener.maps_certificates();
        let allowed = self.security.allow_anonymous.as_ref().filter(|(allowed, _)| *allowed);
        allowed.filter(|_| !self.security.has_plugin && !needs_name).map(|(_, at)| at)
    }

    fn takes_any_name(&self) -> bool {
        matches!(self.security.allow_anonymous, Some((true, _)))
            && self.security.password_file.is_none()
            && !self.security.has_plugin
            && !self.listener.maps_certificates()
    }

    fn acl_file(&self) -> Option<(&str, bool)> {
        self.security.acl_file.as_ref().map(|(path, _)| (path.as_str(), self.id_is_user))
    }
}

impl<'a> Broker<'a> {
    fn read(all: &'a [Entrance], files: &mut Files<'_>, logins: &mut Logins, plan: &mut Plan) -> Result<Self, Error> {
        // The permissions of an ACL file also fit the listeners that have none.
        let mut entrances: Vec<_> = all.iter().collect();
        entrances.sort_by_key(|entrance| entrance.acl_file().is_none());
        let listeners = entrances.iter().map(|entrance| entrance.listener.clone()).collect();
        let mut broker = Self { entrances, listeners, acls: BTreeMap::new(), passwords: BTreeMap::new() };

        for entrance in all {
            if let Some((path, at)) = &entrance.security.acl_file
                && broker.acl(entrance).is_none()
            {
                let acl = Acl::read(&files.read_named(path, at)?, entrance.id_is_user, plan)?;
                let number = logins.roles.len() + 1;
                let role = if number == 1 { name("patterns") } else { name(&format!("patterns-{number}")) };
                let role = (!acl.patterns.is_empty()).then_some(role);
                if let Some(name) = role.clone() {
                    logins.roles.push(Role { at: at.clone(), name, rules: acl::rules(&acl.patterns)?, plain: false });
                }
                broker.acls.insert((path, entrance.id_is_user), (acl, role));
            }

            if let Some((path, at)) = &entrance.security.password_file
                && !broker.passwords.contains_key(path.as_str())
            {
                broker.passwords.insert(path, read_passwords(&files.read_named(path, at)?, plan)?);
            }
        }

        Ok(broker)
    }

    fn acl(&self, entrance: &'a Entrance) -> Option<&(Acl, Option<Name>)> {
        self.acls.get(&entrance.acl_file()?)
    }

    /// What a user must present on a listener, and the line that says so.
    fn credential(&self, entrance: &Entrance, login: &str) -> Option<(Place, Credential)> {
        if entrance.listener.maps_certificates() {
            return Some((entrance.listener.at.clone(), Credential::tls(login)));
        }

        let (path, _) = entrance.security.password_file.as_ref()?;
        self.passwords.get(path.as_str())?.get(login).cloned()
    }

    fn rights(&self, entrance: &'a Entrance, login: &str) -> Result<Rights, Error> {
        let Some((acl, role)) = self.acl(entrance) else { return Ok((acl::everything(), None)) };
        let own = acl.users.get(login).into_iter().flat_map(|(_, lines)| lines);

        // Mosquitto applies no pattern to a name with a wildcard.
        Ok((acl::rules(own)?, role.clone().filter(|_| !login.contains(['+', '#', '/']))))
    }

    fn add_users(&self, logins: &mut Logins, plan: &mut Plan) -> Result<(), Error> {
        let in_acls = || self.acls.values().flat_map(|(acl, _)| &acl.users);
        let with_password = self.passwords.values().flat_map(BTreeMap::keys);
        let names: BTreeSet<_> = with_password.chain(in_acls().map(|(login, _)| login)).collect();
        for login in names {
            logins.users.extend(self.user(login, plan)?.map(|user| (login.clone(), user)));
        }

        for (login, (at, _)) in in_acls() {
            if self.entrances.iter().all(|entrance| self.credential(entrance, login).is_none()) {
                plan.differs(at, format_args!("the user {login:?} has no password, so it cannot log in"));
            }
        }
        Ok(())
    }

    fn user(&self, login: &str, plan: &mut Plan) -> Result<Option<User>, Error> {
        // A password shows that it is in use, while nothing says who has a certificate.
        let known = self.entrances.iter().filter_map(|entrance| Some((*entrance, self.credential(entrance, login)?)));
        let Some((first, (at, credential))) = known.min_by_key(|(entrance, _)| entrance.listener.maps_certificates())
        else {
            return Ok(None);
        };

        let acl = self.acl(first).map(|(acl, _)| acl);
        let at = acl.and_then(|acl| acl.users.get(login)).map_or(at, |(at, _)| at.clone());
        if login.contains('/') && acl.is_some_and(|acl| !acl.patterns.is_empty()) {
            plan.differs(&at, format_args!("the user {login:?} has a / in its name, so no pattern applies to it"));
        }

        let who = format!("the user {login:?}");
        let rights = self.rights(first, login)?;
        let mut accepted = Vec::new();
        for entrance in &self.entrances {
            let is_known = match self.credential(entrance, login) {
                Some((_, own)) if own == credential => true,
                Some(_) => {
                    let text = format!("listener: {who} is refused here, and logs in as at {}", first.listener.at);
                    plan.differs(&entrance.listener.at, text);
                    false
                }
                None => entrance.takes_any_name() && credential.is_password(),
            };
            accepted.push(is_known && fits(&who, self.rights(entrance, login)? == rights, entrance, first, plan));
        }

        // A user that no listener accepts keeps its line, so that it cannot pass for another holder of a certificate.
        let (rules, role) = self.limit(rights.0, &accepted, plan)?.map(|rules| (rules, rights.1)).unwrap_or_default();
        let plain = via::is_plain(&self.listeners, &accepted);
        Ok(Some(User { at, secret: Secret::Stored(credential.into()), rules, role, plain }))
    }

    fn limit(&self, rules: Rules, accepted: &[bool], plan: &mut Plan) -> Result<Option<Rules>, Error> {
        if accepted.contains(&false) {
            via::only(rules, &self.listeners, accepted, plan)
        } else {
            Ok(Some(via::everywhere(rules, &self.listeners)))
        }
    }

    /// The rules for clients that have no line, from the first listener that `admits` them.
    fn common_rules(
        &self,
        who: &str,
        admits: fn(&Entrance) -> bool,
        select: fn(&Acl) -> Result<Rules, Error>,
        plan: &mut Plan,
    ) -> Result<Option<Common<'a>>, Error> {
        let Some(first) = self.entrances.iter().copied().find(|entrance| admits(entrance)) else { return Ok(None) };
        let rules_of = |entrance| self.acl(entrance).map_or_else(|| Ok(acl::everything()), |(acl, _)| select(acl));

        let rules = rules_of(first)?;
        let mut accepted = Vec::new();
        for &entrance in &self.entrances {
            accepted.push(admits(entrance) && fits(who, rules_of(entrance)? == rules, entrance, first, plan));
        }
        Ok(Some((first, rules, accepted)))
    }

    /// Mosquitto admits every certificate of the authority, also one whose name is in no file.
    fn add_other_certificates(&self, logins: &mut Logins, plan: &mut Plan) -> Result<(), Error> {
        let who = "a certificate without a user line";
        let admits = |entrance: &Entrance| entrance.listener.maps_certificates();
        let common = self.common_rules(who, admits, |acl| acl::rules(&acl.patterns), plan)?;
        let Some((first, rules, accepted)) = common else { return Ok(()) };

        let at = first.listener.at.clone();
        match self.limit(rules, &accepted, plan)?.filter(Rules::allows_any) {
            Some(rules) => logins.roles.push(Role { at, name: name(Logins::CERTIFICATES), rules, plain: false }),
            None => plan.differs(&at, format_args!("{who} may do nothing, so it is refused when it connects")),
        }
        Ok(())
    }

    fn add_anonymous(&self, logins: &mut Logins, plan: &mut Plan) -> Result<(), Error> {
        for entrance in self.entrances.iter().filter(|entrance| entrance.takes_any_name()) {
            plan.differs(&entrance.listener.at, "allow_anonymous: a client that sends a user name needs its password");
        }

        let who = "a client without a login";
        let admits = |entrance: &Entrance| entrance.anonymous().is_some();
        let common = self.common_rules(who, admits, |acl| acl::rules(acl.without_login()), plan)?;
        let Some((first, rules, mut accepted)) = common else { return Ok(()) };

        let at = first.anonymous().unwrap_or(&first.listener.at);
        let plain = via::is_plain(&self.listeners, &accepted);
        if !accepted.contains(&false) {
            logins.admit_without_login("anonymous", rules, plain, at, plan);
            return Ok(());
        }

        // The role `local` tells a loopback listener from another one with the same port.
        let open: Vec<_> = self.listeners.iter().zip(accepted.clone()).filter(|(_, accepts)| *accepts).collect();
        let is_local = open.iter().all(|(listener, _)| listener.is_local());
        for (listener, accepts) in self.listeners.iter().zip(&mut accepted) {
            *accepts |= is_local && !listener.is_local() && open.iter().any(|(open, _)| open.port == listener.port);
        }

        if let Some(rules) = via::only(rules, &self.listeners, &accepted, plan)? {
            logins.admit_without_login(if is_local { "local" } else { "anonymous" }, rules, plain, at, plan);
        }
        Ok(())
    }
}

/// Whether a listener has allowed a client all that `first` has. Names what the client loses there.
fn fits(who: &str, has_same_rights: bool, entrance: &Entrance, first: &Entrance, plan: &mut Plan) -> bool {
    if has_same_rights {
        return true;
    }

    let allows_all = entrance.acl_file().is_none();
    let effect = if allows_all { "has only" } else { "is refused here, since it has" };
    let text = format!("listener: {who} {effect} the permissions of {}", first.listener.at);
    plan.differs(&entrance.listener.at, text);
    allows_all
}

fn read_passwords(file: &File, plan: &mut Plan) -> Result<Passwords, Error> {
    let mut passwords = Passwords::new();
    if file.lines().next().is_none() {
        plan.remark(Impact::Unneeded, &file.whole(), "it has no users");
        return Ok(passwords);
    }

    let parsed = file.text.parse::<PasswordFile>().map_err(|error| file.whole().error(error))?;
    for (login, line, credential) in parsed.logins() {
        check_encoding(login, &file.at(line))?;
        passwords.entry(login.to_owned()).or_insert_with(|| (file.at(line), credential));
    }
    Ok(passwords)
}
