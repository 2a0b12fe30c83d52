//! `sinew role`.

use anyhow::Result;
use sinew_access::{Name, Rules, Verb};

use super::consumers;
use super::invocation::Invocation;
use crate::cli::RuleFlags;
use crate::exit::{Code, usage};

pub(super) const PERMISSION_FLAGS: &str =
    "--publish, --subscribe, --call, --serve or --manage PATTERN, or --everything";

pub(super) async fn run(name: &Name, flags: &RuleFlags, plain: bool, invocation: &Invocation) -> Result<Code> {
    if rules(flags)? == Rules::default() {
        return Err(usage(format!("say what the role allows: {PERMISSION_FLAGS}. To see the roles: sinew acl")));
    }
    if plain && name.as_str() != "anonymous" {
        return Err(usage("--plain applies only to the role anonymous; for a client: sinew grant NAME --plain"));
    }
    let rules = rules(flags)?;
    let mut operator = invocation.operator().await?;
    operator.confirm_patterns(&rules.warnings())?;
    let mut edit = operator.edit(format!("role {name}"))?;
    let rules = consumers::of_role(rules, flags, &edit.list, name)?;
    let rules = edit.list.with_terms_of(&format!("roles.{name}"), rules);
    edit.list = if plain { edit.list.anonymous_role(&rules, true) } else { edit.list.role(name, &rules) }?;
    operator.commit(edit).await?.print(invocation.output)
}

pub(super) fn allowed(flags: &RuleFlags) -> impl Iterator<Item = (Verb, &str)> {
    let verbs = [
        (Verb::Publish, &flags.publish),
        (Verb::Subscribe, &flags.subscribe),
        (Verb::Call, &flags.call),
        (Verb::Serve, &flags.serve),
        (Verb::Manage, &flags.manage),
        (Verb::Read, &flags.read),
        (Verb::Consume, &flags.consume),
    ];
    verbs.into_iter().flat_map(|(verb, patterns)| {
        patterns
            .iter()
            .map(String::as_str)
            .chain(everything(flags, verb).iter().copied())
            .map(move |pattern| (verb, pattern))
    })
}

/// The patterns that `--everything` adds. `>` does not match the names that start with `$`.
fn everything(flags: &RuleFlags, verb: Verb) -> &'static [&'static str] {
    match verb {
        _ if !flags.everything => &[],
        // These follow from `subscribe`.
        Verb::Read | Verb::Consume => &[],
        // `--deny publish='>'` is meant to cover those names too.
        _ if flags.deny.iter().any(|(denied, pattern)| *denied == verb && pattern == ">") => &[">"],
        Verb::Publish => &[">", "$kv.>", "$queue.>", "$SRV.>", "$O.>"],
        Verb::Subscribe => &[
            ">",
            "$kv.>",
            "$queue.>",
            "$dead.>",
            "$SRV.>",
            "$O.>",
            "$JS.EVENT.>",
            "$SYS.>",
            "$demand.>",
            "$node.leaves.>",
        ],
        Verb::Manage => &[">", "$store", "$admin"],
        Verb::Call | Verb::Serve => &[">"],
    }
}

pub(super) fn rules(flags: &RuleFlags) -> Result<Rules> {
    let mut rules = Rules::default();
    for (verb, pattern) in allowed(flags) {
        rules = rules.allow(verb, pattern)?;
        if matches!(verb, Verb::Manage | Verb::Consume) && own_name(pattern) != pattern {
            rules = rules.allow(verb, own_name(pattern))?;
        }
    }

    if flags.no_read {
        rules = rules.only_listed(Verb::Read);
    }
    if flags.no_consume {
        rules = rules.only_listed(Verb::Consume);
    }

    let rules = flags.quota.iter().try_fold(rules, |rules, (quota, allowed)| rules.with_quota(*quota, *allowed))?;
    Ok(flags.deny.iter().try_fold(rules, |rules, (verb, pattern)| rules.deny(*verb, pattern))?)
}

/// `config` for the bucket that NATS clients call `KV_config`. `KV_*` must not become every stream.
pub(super) fn own_name(stream: &str) -> &str {
    stream.strip_prefix("KV_").filter(|name| name.starts_with(char::is_alphanumeric)).unwrap_or(stream)
}
