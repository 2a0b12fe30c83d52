//! Merges the password files, ACL files and anonymous access of all listeners into one access list.

use std::collections::BTreeMap;

use sinew_access::{Name, PasswordFile};

use super::acl::{self, Acl};
use super::config::Entrance;
use crate::files::{File, Files, check_encoding};
use crate::logins::{Logins, Role, Secret, User, name};
use crate::place::{Error, Place};
use crate::plan::{Impact, Plan};

/// The ACL files by their path as written, each with the role for its `pattern` lines.
type Acls<'a> = BTreeMap<&'a str, (Acl, Option<Name>)>;

pub(super) fn translate(
    entrances: &[Entrance],
    main: Place,
    files: &mut Files<'_>,
    plan: &mut Plan,
) -> Result<(), Error> {
    if entrances.iter().all(Entrance::is_open) {
        return Ok(());
    }
    let (mut logins, mut acls) = (Logins::new(main), Acls::new());
    for (path, at) in entrances.iter().filter_map(|entrance| entrance.security.acl_file.as_ref()) {
        if !acls.contains_key(path.as_str()) {
            let id_is_user = entrances.iter().any(|entrance| entrance.id_is_user && entrance.acl_file() == Some(path));
            let acl = Acl::read(&files.read_named(path, at)?, id_is_user, plan)?;
            let number = logins.roles.len() + 1;
            let role = if number == 1 { name("patterns") } else { name(&format!("patterns-{number}")) };
            let role = (!acl.patterns.is_empty()).then_some(role);
            if let Some(name) = role.clone() {
                logins.roles.push(Role { at: at.clone(), name, rules: acl::rules(&acl.patterns)?, plain: false });
            }
            acls.insert(path, (acl, role));
        }
    }
    // Where listeners disagree, the first one decides. So those with an ACL file come first.
    let mut entrances: Vec<_> = entrances.iter().collect();
    entrances.sort_by_key(|entrance| entrance.acl_file().is_none());
    for entrance in &entrances {
        if let Some((path, at)) = &entrance.security.password_file {
            let acl = entrance.acl_file().and_then(|path| acls.get(path));
            add_users(&files.read_named(path, at)?, entrance, acl, &mut logins, plan)?;
        }
    }
    if let Some(first) = entrances.iter().find(|entrance| entrance.password_file().is_some()) {
        for other in entrances.iter().filter(|other| other.password_file() != first.password_file()) {
            plan.differs(&other.listener.at, "listener: the users of all password files can log in on every listener");
        }
    }
    for (user, (at, _)) in acls.values().flat_map(|(acl, _)| &acl.users) {
        if !logins.users.contains_key(user) {
            plan.differs(at, format_args!("the user {user:?} has no password, so it cannot log in"));
        }
    }
    add_anonymous(&entrances, &acls, &mut logins, plan)?;
    logins.finish(plan)
}

impl Entrance {
    /// The line that admits clients without a login. With a plugin, nothing says what they may do.
    pub(super) fn anonymous(&self) -> Option<&Place> {
        let allowed = self.security.allow_anonymous.as_ref().filter(|(allowed, _)| *allowed);
        allowed.filter(|_| !self.security.has_plugin).map(|(_, at)| at)
    }

    fn is_open(&self) -> bool {
        self.anonymous().is_some() && self.password_file().is_none() && self.acl_file().is_none()
    }

    fn password_file(&self) -> Option<&str> {
        self.security.password_file.as_ref().map(|(path, _)| path.as_str())
    }

    fn acl_file(&self) -> Option<&str> {
        self.security.acl_file.as_ref().map(|(path, _)| path.as_str())
    }
}

fn add_users(
    file: &File,
    entrance: &Entrance,
    acl: Option<&(Acl, Option<Name>)>,
    logins: &mut Logins,
    plan: &mut Plan,
) -> Result<(), Error> {
    if file.lines().next().is_none() {
        plan.remark(Impact::Unneeded, &file.whole(), "it has no users");
        return Ok(());
    }
    let passwords = file.text.parse::<PasswordFile>().map_err(|error| file.whole().error(error))?;
    for (login, line, credential) in passwords.logins() {
        check_encoding(login, &file.at(line))?;
        let own = acl.and_then(|(acl, _)| acl.users.get(login));
        let user = User {
            at: own.map_or_else(|| file.at(line), |(at, _)| at.clone()),
            secret: Secret::Stored(credential.into()),
            rules: if acl.is_some() { acl::rules(own.iter().flat_map(|(_, lines)| lines))? } else { acl::everything() },
            role: acl.and_then(|(_, role)| role.clone()),
            plain: entrance.listener.is_plain(),
        };
        let known = logins.users.entry(login.to_owned()).or_insert_with(|| user.clone());
        known.plain |= user.plain;
        if (&known.secret, &known.rules, &known.role) != (&user.secret, &user.rules, &user.role) {
            let text =
                "listener: a user has one password and one set of permissions, and gets those of another listener";
            plan.differs(&entrance.listener.at, text);
        }
    }
    Ok(())
}

/// The access list knows a client's address, but not its listener. So a listener that asks for a login rules out
/// anonymous access on the others.
fn add_anonymous(entrances: &[&Entrance], acls: &Acls<'_>, logins: &mut Logins, plan: &mut Plan) -> Result<(), Error> {
    let all_admit = |is_meant: fn(&Entrance) -> bool| {
        let meant: Vec<_> = entrances.iter().copied().filter(|entrance| is_meant(entrance)).collect();
        if meant.iter().all(|entrance| entrance.anonymous().is_some()) { meant } else { Vec::new() }
    };
    let (role, admitting) = match all_admit(|_| true) {
        all if all.is_empty() => ("local", all_admit(|entrance| entrance.listener.is_local())),
        all => ("anonymous", all),
    };
    let plain = admitting.iter().any(|entrance| entrance.listener.is_plain());
    let first = admitting.first().and_then(|first| Some((first.acl_file(), first.anonymous()?)));
    if let Some((acl_file, at)) = first {
        let acl = acl_file.and_then(|path| acls.get(path));
        let rules = acl.map_or_else(|| Ok(acl::everything()), |(acl, _)| acl::rules(acl.without_login()))?;
        logins.admit_without_login(role, rules, plain, at, plan);
    }
    for entrance in entrances {
        let Some((true, at)) = &entrance.security.allow_anonymous else { continue };
        let is_admitting = admitting.iter().any(|admitting| std::ptr::eq(*admitting, *entrance));
        let remarks = [
            (
                !is_admitting,
                "clients without a login are refused, since the role anonymous would apply to every listener",
            ),
            (
                is_admitting && role == "local",
                "the role local admits this host's clients on every listener, and a local proxy's too",
            ),
            (
                is_admitting && first.is_some_and(|(acl_file, _)| acl_file != entrance.acl_file()),
                "clients without a login get the permissions of another listener",
            ),
            (is_admitting && entrance.password_file().is_none(), "a client that sends a user name needs its password"),
        ];
        for (_, text) in remarks.iter().filter(|(applies, _)| *applies) {
            plan.differs(at, format_args!("allow_anonymous: {text}"));
        }
    }
    Ok(())
}
