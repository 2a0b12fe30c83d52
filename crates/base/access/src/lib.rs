//! Access control for a realm: one signed text file, the access list, says who may do what.
//!
//! The crate is pure. The caller supplies the time and the seeds of secrets, and does all I/O. A seed is 32 bytes from
//! the operating system's random generator, used once. Each format is documented on its type.
//!
//! | caller | task | API |
//! |---|---|---|
//! | operator | create or recover a realm | [`RecoveryCode`], [`RealmKey`] |
//! | | change the list | [`Access::draft`], the edits of [`List`], [`Access::enrol`], [`Access::sign_next`] |
//! | | admit machines without adding each one to the list | [`Invite`], [`Certificate`] |
//! | node | hold and exchange the newest [`SignedList`] | [`Spread`] |
//! | | accept a connection | [`Access::admit`], [`Access::admit_node`] |
//! | | check a publish, subscription or call | [`Permit`] |
//! | client | check that a node belongs to the realm | [`NodeVerifier`] |
//!
//! ```
//! use sinew_access::*;
//! # let (seed1, seed2, now) = ([1; 32], [2; 32], Timestamp::from_unix(1_800_000_000));
//! # let (node, device) = (SecretKey::from_seed([3; 32]).public(), SecretKey::from_seed([4; 32]).public());
//!
//! // The operator creates a realm with one client.
//! let key = RecoveryCode::from_seed(seed1).realm_key("plant", 1, seed2)?;
//! let rules = Rules::default().allow(Verb::Publish, "sensors.{name}.>")?;
//! let client = Client { credential: Credential::Key(device), role: None, rules, plain: false, user: None, rotation: None };
//! let list = List::new(key.realm()).grant(&"hall".parse()?, &client)?;
//! let signed = key.sign_first(&list, &Note::new("anna@laptop", now, "realm new"))?;
//!
//! // A node receives the list and its signature, and admits the client.
//! let mut spread = Spread::new(node, key.realm().clone(), Version::default());
//! spread.offer(&signed.head().to_string(), &signed.list().to_string())?;
//! let permissions = spread.access().admit(&Login::Key(device, None), Origin::Encrypted, now)?;
//! assert!(permissions.may(Verb::Publish, "sensors.hall.temp"));
//! assert!(!permissions.may(Verb::Publish, "sensors.kitchen.temp"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![warn(missing_docs)]

mod admit;
mod certificate;
mod claim;
mod crypto;
mod delta;
mod edit;
mod ended;
mod entry;
mod error;
mod grant;
mod head;
pub mod introduction;
mod invite;
mod invite_file;
mod issuer;
mod join_file;
mod key_file;
mod lint;
mod list;
mod login;
mod marks;
mod merge;
mod meter;
mod needs;
mod operation;
mod operator;
mod own_consumers;
mod owner;
mod passwd;
mod password;
mod permissions;
mod permit;
mod placeholder;
mod realm;
mod refusal;
pub mod report;
pub mod request;
mod rotate;
mod rules;
mod shared_issuers;
mod signed;
mod spelling;
mod spread;
mod text;
mod token_claims;
mod tree;
mod unwrap;
mod users;
mod verifier;

pub use admit::{Access, NodeAdmission, Who};
pub use certificate::Certificate;
pub use crypto::SecretKey;
pub use ended::EndedSecrets;
pub use entry::{Client, Entry, InviteScope, Revoked, Rotation};
pub use error::Error;
pub use head::{Head, Note, Version};
pub use invite::Invite;
pub use invite_file::InviteFile;
pub use issuer::{Issuer, Keys, Provider, PublicKey, SecureUrl, issued_login};
pub use join_file::{JoinFile, split_signed};
pub use key_file::RealmKeyFile;
pub use list::List;
pub use login::{Credential, Login, Origin, TOKEN_USER, decode_nkey_seed, encode_nkey};
pub use merge::Change;
pub use meter::Meter;
pub use needs::Target;
pub use operation::{Need, Operation};
pub use operator::Preview;
pub use own_consumers::is_consumer_owner;
pub use passwd::{ImportedUser, PasswordFile, names_for};
pub use password::PasswordHash;
pub use permissions::{Decision, Extent, Permissions, Reason};
pub use permit::{DenialSink, Denied, Permit, SharedAccess};
pub use placeholder::name_token;
pub use realm::{Realm, RealmKey, RecoveryCode};
pub use refusal::Refusal;
pub use rules::{Replies, Rules, Verb};
pub use signed::{LineProof, SignedList};
pub use sinew_topic::{covers, overlaps};
pub use sinew_wire::{OverQuota, Quota};
pub use spread::Spread;
pub use text::{Name, Timestamp};
pub use token_claims::Claims;
pub use verifier::{NodeVerifier, RealmPin};

/// The fields and sections of the list that this release of Sinew understands.
///
/// The format grows only by new names here. A node grants nothing for a line with a name that it lacks, so a restriction
/// must stand on the line that it restricts. A new syntax in an old field would make that node refuse the whole list.
pub const FIELDS: &[&str] = &[
    "key",
    "secret",
    "password",
    "nkey",
    "user",
    "plain",
    "role",
    "nodes",
    "until",
    "deny",
    "publish",
    "subscribe",
    "call",
    "serve",
    "manage",
    "personal",
    "bcrypt",
    "issuers",
    "issuer",
    "audience",
    "claim",
    "keys",
    "tls",
    "read",
    "consume",
    "manage_prefix",
    "include",
    "replies",
    "quota",
    "explicit",
    "via",
    "require",
    "role_by",
    "fill",
    "claimed",
    "audience_claim",
    "login_id",
    "previous",
];

/// Maximum size of a list in bytes, with LF line endings. Revocations have a separate allowance of the same size.
pub const MAX_LIST_BYTES: usize = 4 << 20;
/// Maximum number of lines in a list, comments included. Revocations have a separate limit of the same size.
pub const MAX_LINES: usize = 30_000;
/// Maximum size of a line in bytes.
pub const MAX_LINE_BYTES: usize = 4 << 10;
/// Maximum number of `nodes` lines.
pub const MAX_NODES: usize = 2048;
/// Maximum number of `issuers` lines.
pub const MAX_ISSUERS: usize = 64;
/// Maximum size of `access.sig` in bytes.
pub const MAX_HEAD_BYTES: usize = 2 << 10;
/// Maximum size of a [`LineProof`] in bytes.
pub const MAX_PROOF_BYTES: usize = 8 << 10;
/// Maximum number of *carried* revocations: those that a node knows from other versions of the list, but that its
/// current list lacks. An update that would exceed this limit is refused, so that no revocation is forgotten.
pub const MAX_CARRIED: usize = 4096;
/// Maximum size of a [`Spread`] message in bytes.
pub const MAX_MESSAGE_BYTES: usize = 3 * MAX_LIST_BYTES + MAX_CARRIED * MAX_PROOF_BYTES;
