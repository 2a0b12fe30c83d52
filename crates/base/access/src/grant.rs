//! Collects the rules that apply to one client.

use crate::entry::{Client, Entry};
use crate::list::List;
use crate::permissions::Grant;
use crate::placeholder::{ClientId, Values};
use crate::refusal::Refusal;
use crate::rules::{Rules, Terms};
use crate::text::Name;

/// Who gets a grant, and where the rules come from.
pub(crate) struct Holder<'a> {
    name: &'a Name,
    user: Option<&'a str>,
    role: Option<&'a Name>,
    rules: Option<&'a Rules>,
}

impl<'a> Holder<'a> {
    pub(crate) fn of_line(name: &'a Name, client: &'a Client) -> Self {
        Self { name, user: client.user.as_deref(), role: client.role.as_ref(), rules: Some(&client.rules) }
    }

    /// A client without a line of its own.
    pub(crate) fn of_role(name: &'a Name, role: &'a Name) -> Self {
        Self { name, user: None, role: Some(role), rules: None }
    }
}

/// Combines the rules of the client that `line` admits with those of its role.
pub(crate) fn grant(list: &List, line: usize, holder: Holder<'_>, client: ClientId<'_>) -> Result<Grant, Refusal> {
    let Holder { name, user, role, rules } = holder;
    let mut sources = Vec::from_iter(rules.map(|rules| (line, rules)));
    let rules_of = |role: &Name| match list.get(&format!("roles.{role}")).ok_or(Refusal::NoPermissions(line))? {
        (line, Entry::Role(_, rules, _)) => Ok((line, rules)),
        // The role has a field that this release does not know. It may be a restriction, so grant nothing.
        (line, _) => Err(Refusal::UnknownField(line)),
    };
    sources.extend(role.map(rules_of).transpose()?);

    let included: Result<Vec<_>, _> = sources.iter().flat_map(|(_, rules)| &rules.included).map(rules_of).collect();
    sources.extend(included?);

    let terms = sources.iter().fold(Terms::default(), |terms, (_, rules)| terms.inherit(&rules.terms));
    if !sources.iter().any(|(_, rules)| rules.allows_any()) {
        return Err(Refusal::NoPermissions(line));
    }
    let values = Values { name: name.as_str(), user: user.unwrap_or(name.as_str()), client };
    let rules = sources.into_iter().flat_map(|(line, rules)| rules.patterns.iter().map(move |rule| (line, rule)));
    let mut rules: Vec<_> = rules.filter_map(|(line, rule)| Some((line, rule.for_client(values)?))).collect();

    let respelled: Vec<_> = rules.iter().flat_map(|(line, rule)| rule.respelled().map(|rule| (*line, rule))).collect();
    rules.extend(respelled);

    Ok(Grant::Rules { name: name.clone(), line, rules, terms })
}
