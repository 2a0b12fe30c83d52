//! Keeps each login to the listeners that have accepted it, with the field `via`.

use sinew_access::Rules;

use crate::listeners::{Listener, Protocol};
use crate::place::Error;
use crate::plan::{Format, Plan};

/// The rules for a login that every listener accepts.
///
/// The listener of the SDK is on all addresses and asks for no certificate, so the server must have had one like it.
pub(crate) fn everywhere(rules: Rules, listeners: &[Listener]) -> Rules {
    if listeners.iter().any(Listener::is_public) { rules } else { protocols(rules, &["mqtt", "nats", "http"]) }
}

pub(crate) fn protocols(rules: Rules, protocols: &[&str]) -> Rules {
    protocols.iter().try_fold(rules, |rules, protocol| rules.via(protocol)).expect("the protocols are constants")
}

/// The rules for a login that some listeners accept. `accepted` has a flag for each. `None` if no listener is left.
pub(crate) fn only(
    mut rules: Rules,
    listeners: &[Listener],
    accepted: &[bool],
    plan: &mut Plan,
) -> Result<Option<Rules>, Error> {
    let all = || listeners.iter().zip(accepted);
    let mut ways = Vec::new();
    for (listener, _) in all().filter(|(_, accepts)| **accepts) {
        if listener.port == 0 {
            return Err(listener.at.error("a listener that has logins of its own needs a fixed port"));
        }
        if all().any(|(other, accepts)| other.port == listener.port && !accepts) {
            plan.differs(&listener.at, "listeners with the same port accept only the logins that they have in common");
            continue;
        }

        let protocol = match (listener.protocol, plan.format) {
            (Protocol::Mqtt, _) | (_, Format::Mosquitto) => "mqtt",
            _ => "nats",
        };
        let way = format!("{protocol}:{}", listener.port);
        if !ways.contains(&way) {
            rules = rules.via(&way).map_err(|error| listener.at.error(error))?;
            ways.push(way);
        }
    }

    Ok((!ways.is_empty()).then_some(rules))
}

/// Whether a login crosses the network unencrypted on one of the listeners that accept it.
pub(crate) fn is_plain(listeners: &[Listener], accepted: &[bool]) -> bool {
    listeners.iter().zip(accepted).any(|(listener, accepts)| *accepts && listener.is_plain())
}
