//! Makes a line grant what its flags say, and says what that is.

use anyhow::Result;
use sinew_access::{List, Permissions, Rules, Verb, covers, is_consumer_owner};
use sinew_client::Pattern;

use crate::cli::RuleFlags;
use crate::exit::usage;

/// `>` does not match the names that start with `$`.
const ALL_STORED: [&str; 7] = [">", "$kv.>", "$queue.>", "$dead.>", "$O.>", "$JS.>", "$SYS.>"];

const OWN_CONSUMERS: &str = "its own consumers, and the queues that it may read (--consume names others)";

/// The allows of a line and its role add up, so only a deny wins over the role, also over what it gets later.
pub(super) fn over_role(mut rules: Rules, flags: &RuleFlags) -> Result<Rules> {
    if flags.no_consume {
        rules = rules.deny(Verb::Consume, ">")?;
    }
    if flags.no_read {
        rules = ALL_STORED.iter().try_fold(rules, |rules, pattern| rules.deny(Verb::Read, pattern))?;
    }
    Ok(rules)
}

/// Fails if the role reads a topic that [`over_role`] does not deny.
pub(super) fn check_no_read(list: &List, id: &str, flags: &RuleFlags) -> Result<()> {
    let permissions = list.permissions_on(id).filter(|_| flags.no_read);
    match permissions.and_then(|permissions| usable(&permissions, Verb::Read).pop()) {
        Some(pattern) => {
            Err(usage(format!("the role allows reading {pattern}; for --no-read, add --deny 'read={pattern}'")))
        }
        None => Ok(()),
    }
}

/// One row for each verb that the client can use.
pub(super) fn describe(list: &List, id: &str) -> String {
    let Some(permissions) = list.permissions_on(id) else { return format!("{id} may do nothing") };
    let readable = readable(&permissions);

    let mut text = format!("{id} may now");
    for verb in Verb::ALL {
        let allowed = match verb {
            Verb::Read => readable.join(" "),
            Verb::Consume if !permissions.lists(verb) && !readable.is_empty() => {
                "take and finish the messages and jobs that it may read (--no-consume forbids that)".to_owned()
            }
            Verb::Consume if !readable.is_empty() => {
                let (owners, mut named): (Vec<_>, Vec<_>) =
                    usable(&permissions, verb).into_iter().partition(|entry| is_consumer_owner(entry));
                let is_denied = permissions.denied(verb).any(|deny| deny.as_str() == ">");
                named.extend((!owners.is_empty() && !is_denied).then(|| OWN_CONSUMERS.to_owned()));
                named.join(" and ")
            }
            _ => usable(&permissions, verb).join(" "),
        };
        if allowed.is_empty() {
            continue;
        }

        text += &format!("\n  {verb:<10} {allowed}");
        let inherited = permissions.denied(Verb::Subscribe).filter(|_| verb == Verb::Read);
        let denied: Vec<_> = permissions.denied(verb).chain(inherited).map(Pattern::as_str).collect();
        if !denied.is_empty() {
            text += &format!(", except {}", denied.join(" "));
        }
    }
    text
}

/// The patterns whose stored messages the client may read.
pub(super) fn readable(permissions: &Permissions) -> Vec<String> {
    usable(permissions, if permissions.lists(Verb::Read) { Verb::Read } else { Verb::Subscribe })
}

/// The allows that no deny cancels.
fn usable(permissions: &Permissions, verb: Verb) -> Vec<String> {
    let is_denied = |pattern: Pattern| permissions.denied(verb).any(|deny| covers(deny, &pattern));
    permissions.allowed_texts(verb).into_iter().filter(|text| !Pattern::parse(text).is_ok_and(is_denied)).collect()
}
