//! Collects the rules that apply to one client.

use std::collections::{BTreeMap, BTreeSet};

use crate::entry::{Client, Entry};
use crate::list::List;
use crate::permissions::Grant;
use crate::placeholder::{
    CLIENT, ClientId, Filling, NAME, USER, Values, claim_name, claim_token, key_token, login_token, token,
};
use crate::refusal::Refusal;
use crate::rules::{Effect, Rule, Rules, Terms, Verb};
use crate::text::Name;

/// The most patterns that the claims of one token may fill.
const MAX_CLAIMED: usize = 4096;

/// Who gets a grant, and where the rules come from.
pub(crate) struct Holder<'a> {
    name: &'a Name,
    user: Option<&'a str>,
    roles: Vec<&'a Name>,
    claims: Filling<'a>,
    rules: Option<&'a Rules>,
}

impl<'a> Holder<'a> {
    pub(crate) fn of_line(name: &'a Name, client: &'a Client) -> Self {
        Self {
            name,
            user: client.user.as_deref(),
            roles: client.role.iter().collect(),
            claims: Filling::new(),
            rules: Some(&client.rules),
        }
    }

    /// A client without a line of its own.
    pub(crate) fn of_role(name: &'a Name, role: &'a Name) -> Self {
        Self::of_user(name, vec![role], Filling::new())
    }

    pub(crate) const fn of_user(name: &'a Name, roles: Vec<&'a Name>, claims: Filling<'a>) -> Self {
        Self { name, user: None, roles, claims, rules: None }
    }
}

/// Combines the rules of the client that `line` admits with those of its roles.
pub(crate) fn grant(list: &List, line: usize, holder: Holder<'_>, client: ClientId<'_>) -> Result<Grant, Refusal> {
    let Holder { name, user, roles, claims, rules } = holder;
    let mut sources = Vec::from_iter(rules.map(|rules| (line, rules)));
    let rules_of = |role: &Name| match list.get(&format!("roles.{role}")).ok_or(Refusal::NoPermissions(line))? {
        (line, Entry::Role(_, rules, _)) => Ok((line, rules)),
        // The role has a field that this release does not know. It may be a restriction, so grant nothing.
        (line, _) => Err(Refusal::UnknownField(line)),
    };
    for &role in &roles {
        sources.push(rules_of(role)?);
    }

    let included: Result<Vec<_>, _> = sources.iter().flat_map(|(_, rules)| &rules.included).map(rules_of).collect();
    sources.extend(included?);

    let mut terms = sources.iter().fold(Terms::default(), |terms, (_, rules)| terms.inherit(&rules.terms));
    if !sources.iter().any(|(_, rules)| rules.allows_any()) {
        return Err(Refusal::NoPermissions(line));
    }
    let values = Values { name: name.as_str(), user: user.unwrap_or(name.as_str()), client, claims: &claims };
    let written = || sources.iter().flat_map(|&(line, rules)| rules.patterns.iter().map(move |rule| (line, rule)));
    if written().map(|(_, rule)| rule.count_claimed(&claims)).fold(0, usize::saturating_add) > MAX_CLAIMED {
        return Err(Refusal::Token("has so many values in its claims that they fill more than 4096 patterns"));
    }

    let mut rules = Vec::new();
    for (line, rule) in written() {
        rules.extend(rule.for_client(values).into_iter().map(|rule| (line, rule)));
    }

    // `read` and `consume` narrow only the role that has them, so that one more group takes nothing away.
    if roles.len() > 1 {
        for &role in &roles {
            let (line, own) = rules_of(role)?;
            let mut parts = own.included.iter().map(rules_of).collect::<Result<Vec<_>, _>>()?;
            parts.push((line, own));
            keep_defaults(&parts, &mut rules, &mut terms);
        }
    }

    let respelled: Vec<_> = rules.iter().flat_map(|(line, rule)| rule.respelled().map(|rule| (*line, rule))).collect();
    rules.extend(respelled);

    Ok(Grant::Rules { name: name.clone(), line, rules, terms })
}

/// Spells out what a role, made of these lines, allows by lacking `read` or `consume`.
fn keep_defaults(parts: &[(usize, &Rules)], rules: &mut Vec<(usize, Rule)>, terms: &mut Terms) {
    let lists = |verb: Verb| parts.iter().any(|(_, part)| part.terms.listed.contains(&verb));
    let reading = if lists(Verb::Read) { Verb::Read } else { Verb::Subscribe };

    let mut readable: Vec<(usize, Rule)> = Vec::new();
    for (line, part) in parts {
        // An earlier call may have added rules under the number of a line that two roles include.
        if part.patterns.iter().any(|rule| rule.effect == Effect::Allow && rule.verb == reading) {
            let own =
                rules.iter().filter(|(its, rule)| its == line && rule.effect == Effect::Allow && rule.verb == reading);
            readable.extend(own.cloned());
        }
    }

    if !lists(Verb::Consume) && terms.listed.contains(&Verb::Consume) {
        terms.consumable.extend(readable.iter().map(|(_, rule)| rule.pattern.clone()));
    }
    if !lists(Verb::Read) && terms.listed.contains(&Verb::Read) {
        rules.extend(readable.into_iter().map(|(line, rule)| (line, Rule { verb: Verb::Read, ..rule })));
    }
}

/// One value for each `{claim:NAME}` of a pattern.
type Choice<'a> = BTreeMap<&'a str, &'a str>;

impl Rule {
    /// The rule with its placeholders filled in. For a value that is missing or fits in no name, an allow grants
    /// nothing, and a deny applies to every value.
    fn for_client(&self, values: Values<'_>) -> Vec<Self> {
        if !self.personal {
            return vec![self.clone()];
        }
        if self.effect == Effect::Deny && self.has(CLIENT) && matches!(values.client, ClientId::Any) {
            return Vec::new();
        }

        let is_key = ["$kv.", "$KV."].iter().any(|start| self.pattern.as_str().starts_with(start));
        let mut filled = Vec::new();
        for choice in self.choices(values.claims) {
            filled.push(self.spelled(values, &choice, false));
            if is_key {
                filled.push(self.spelled(values, &choice, true));
            }
        }
        filled.dedup();

        if self.effect == Effect::Deny && (filled.is_empty() || filled.contains(&None)) {
            return self.fill(|_, _| Some("*".to_owned())).into_iter().collect();
        }
        filled.into_iter().flatten().collect()
    }

    fn spelled(&self, values: Values<'_>, choice: &Choice<'_>, as_nats_key: bool) -> Option<Self> {
        let login = |text: &str, index: usize| match self.effect {
            // The key follows `$kv` and the bucket.
            _ if as_nats_key && index >= 2 => key_token(text),
            Effect::Allow => login_token(text, index == 0),
            // For a SPIFFE id it applies to every value, and a signed list must not come to deny less.
            Effect::Deny => token(text, index == 0),
        };

        self.fill(|placeholder, index| match (placeholder, values.client) {
            (NAME, _) => login(values.name, index),
            (USER, _) => login(values.user, index),
            (CLIENT, ClientId::Of(id)) => token(id?, index == 0),
            (CLIENT, ClientId::Any) => Some("*".to_owned()),
            _ => Some(claim_token(choice.get(claim_name(placeholder)?)?)),
        })
    }

    /// Every combination of the values of its claims.
    fn choices<'a>(&'a self, claims: &Filling<'a>) -> Vec<Choice<'a>> {
        let names = self.claims();
        if !names.is_empty() && self.count_claimed(claims) == 0 {
            return Vec::new();
        }

        let mut choices = vec![Choice::new()];
        for name in names {
            for partial in std::mem::take(&mut choices) {
                for value in claims.get(name).into_iter().flatten() {
                    let mut choice = partial.clone();
                    choice.insert(name, *value);
                    choices.push(choice);
                }
            }
        }
        choices
    }

    fn count_claimed(&self, claims: &Filling<'_>) -> usize {
        let counts = self.claims().into_iter().map(|name| claims.get(name).map_or(0, BTreeSet::len));
        counts.reduce(usize::saturating_mul).unwrap_or(0)
    }
}
