//! The facts that a node gossips as reserved names among its services. Only this module knows these names.

use std::fmt;

use serde::{Deserialize, Serialize};
use sinew_wire::PeerId;

const WATCHING: &str = "$watching";
const WANTS_DHT: &str = "$dht.wanted";
const DEPARTED: &str = "$departed.";
const UNTIL: &str = "until.";

/// An instance that has lost its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Departure {
    /// Its node's number for it.
    pub(crate) number: u64,
    /// The client's instance number.
    pub(crate) instance: u64,
    /// Whether it takes calls and is [moving](Parting::Moving).
    pub(crate) is_awaited: bool,
}

/// An entry among a node's services that is no service. It is displayed as its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fact {
    /// The node's clients watch services. A watch reports a change without having read a listing.
    Watching,
    /// The node's directory is incomplete, so it asks all others to publish their names in the DHT.
    WantsDht,
    /// A [departure](super::departures) from the service whose name has this hash.
    Departed(u64, Departure),
    /// A [succession](super::successions): the client with this key and instance has ended its leases up to a version.
    Succeeded((PeerId, u64), u64),
    /// A kind of departure that a later release has added.
    Unknown,
}

impl Fact {
    /// `None` for the name of a service.
    pub(crate) fn read(name: &str) -> Option<Self> {
        match name {
            WATCHING => Some(Self::Watching),
            WANTS_DHT => Some(Self::WantsDht),
            _ => Some(Self::read_departed(name.strip_prefix(DEPARTED)?).unwrap_or(Self::Unknown)),
        }
    }

    /// Skips further fields.
    fn read_departed(fields: &str) -> Option<Self> {
        let (client, numbers) = match fields.strip_prefix(UNTIL) {
            Some(rest) => rest.split_once('.').map(|(client, numbers)| (Some(client), numbers))?,
            None => (None, fields),
        };
        let mut numbers = numbers.split('.');
        let mut next = || u64::from_str_radix(numbers.next()?, 16).ok();

        Some(match client {
            Some(client) => Self::Succeeded((client.parse().ok()?, next()?), next()?),
            None => Self::Departed(next()?, Departure { number: next()?, instance: next()?, is_awaited: next()? == 1 }),
        })
    }
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Watching => f.write_str(WATCHING),
            Self::WantsDht => f.write_str(WANTS_DHT),
            Self::Departed(service, Departure { number, instance, is_awaited }) => {
                write!(f, "{DEPARTED}{service:x}.{number:x}.{instance:x}.{}", u8::from(is_awaited))
            }
            Self::Succeeded((client, instance), version) => {
                write!(f, "{DEPARTED}{UNTIL}{client}.{instance:x}.{version:x}")
            }
            Self::Unknown => write!(f, "{DEPARTED}unknown"),
        }
    }
}

/// Whether an entry among a node's services says that its clients watch services.
pub fn is_watching_flag(name: &str) -> bool {
    name == WATCHING
}

#[test]
fn each_fact_has_the_name_of_release_0_2_0() {
    let client = PeerId::from_public_key([2; 32]);
    for (fact, name) in [
        (Fact::Watching, "$watching".to_owned()),
        (Fact::WantsDht, "$dht.wanted".to_owned()),
        (Fact::Departed(10, Departure { number: 11, instance: 12, is_awaited: true }), "$departed.a.b.c.1".to_owned()),
        (Fact::Succeeded((client, 10), 11), format!("$departed.until.{client}.a.b")),
    ] {
        assert_eq!((fact.to_string(), Fact::read(&name)), (name, Some(fact)));
    }

    assert_eq!(Fact::read("$departed.a.b.c.1.more"), Fact::read("$departed.a.b.c.1"));
    assert_eq!(Fact::read("$departed.later"), Some(Fact::Unknown));
    assert_eq!(Fact::read("rooms.a"), None);
}
