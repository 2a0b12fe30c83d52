//! The one table of what each operation needs. Every protocol, `sinew acl check` and the manual follow it.

use std::fmt;
use std::str::FromStr;

use crate::error::{Error, invalid};
use crate::permissions::Extent::{self, Covered, Part, Whole};

/// One permission that an operation takes, for a part of its [`Target`](crate::Target).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// `publish` for the name.
    Publish,
    /// `publish` for all of the topics.
    PublishAll,
    /// `publish` for all of the topics, or else `manage` for `$store`.
    PublishAllOrStore,
    /// `call` for the name.
    Call,
    /// `serve` for the name.
    Serve,
    /// `subscribe` for the topics.
    Subscribe,
    /// `read` for the topics, or else `subscribe`.
    Read(Extent),
    /// The same for the topics and for all that a store usually holds, without any deny.
    ReadAll,
    /// `consume` for the consumer, or else the permission to read all its topics.
    Consume,
    /// `manage` for the stream.
    Manage,
    /// `manage` for `$store`.
    Store,
    /// `manage` for `$backup`, or else for `$store`.
    Backup,
    /// `manage` for `$admin`.
    Admin,
}

/// As in the manual.
impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Publish => "`publish`",
            Self::PublishAll => "`publish` for all its topics",
            Self::PublishAllOrStore => "`publish` for all its topics, or `manage` for `$store`",
            Self::Call => "`call`",
            Self::Serve => "`serve`",
            Self::Subscribe => "`subscribe`",
            Self::Read(Whole) => "`read` for all its topics",
            Self::Read(_) => "`read`",
            Self::ReadAll => "`read` for everything",
            Self::Consume => "`consume`",
            Self::Manage => "`manage`",
            Self::Store => "`manage` for `$store`",
            Self::Backup => "`manage` for `$backup` or `$store`",
            Self::Admin => "`manage` for `$admin`",
        })
    }
}

macro_rules! operations {
    ($($variant:ident = $name:literal, $text:literal, [$($need:ident $(($extent:ident))?),+], $subjects:expr;)+) => {
        /// What a client can do, in whichever protocol.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Operation {
            $(#[doc = $text] $variant,)+
        }

        impl Operation {
            /// Every operation.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// Its name for `sinew acl check`.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// What it does, in the words of the manual.
            pub const fn description(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }

            /// The permissions that it takes, all together.
            pub const fn needs(self) -> &'static [Need] {
                match self { $(Self::$variant => &[$(Need::$need $(($extent))?),+],)+ }
            }

            /// The subjects under `$JS.` that do the same, with `S` for the stream and `C` for the consumer. A login
            /// works with every protocol, so a deny of one of them refuses the operation in all.
            pub const fn jetstream_subjects(self) -> &'static [&'static str] {
                match self { $(Self::$variant => $subjects,)+ }
            }
        }
    };
}

const READ: &[&str] = &["API.STREAM.MSG.GET.S", "API.DIRECT.GET.S", "API.DIRECT.GET.S.>"];
const PURGE: &[&str] = &["API.STREAM.PURGE.S", "API.STREAM.MSG.DELETE.S"];
const CREATE_CONSUMER: &[&str] =
    &["API.CONSUMER.CREATE.S.C", "API.CONSUMER.CREATE.S.C.>", "API.CONSUMER.DURABLE.CREATE.S.C"];

operations! {
    Publish = "publish", "publish or store a message, write a key, push a job",
        [Publish], &[];
    Subscribe = "subscribe", "receive live messages and retained values",
        [Subscribe], &[];
    Call = "call", "call, look up or watch a service",
        [Call], &[];
    Serve = "serve", "serve or announce a service",
        [Serve], &[];
    Read = "read", "read stored messages, keys, objects or dead letters",
        [Read(Covered)], READ;
    Get = "get", "get a message by its number",
        [Read(Part)], READ;
    ListTopics = "list-topics", "count the topics of a stream",
        [Read(Covered)], &["API.STREAM.INFO.S"];
    ListJobs = "list-jobs", "list the jobs of a queue or consumer without `consume`",
        [Read(Whole)], READ;
    Compare = "compare", "store only if another topic has not changed",
        [Read(Whole)], &[];
    Consume = "consume", "take messages of a consumer, or jobs of a queue",
        [Consume], &["API.CONSUMER.MSG.NEXT.S.C"];
    Ack = "ack", "acknowledge them, or give them back",
        [Consume], &["ACK.S.C.>"];
    AddConsumer = "add-consumer", "create a consumer, or change it so that it loses nothing",
        [Read(Whole), Consume], CREATE_CONSUMER;
    ChangeConsumer = "change-consumer", "change a consumer so that it can lose messages",
        [Read(Whole), Consume, Manage], CREATE_CONSUMER;
    Dismiss = "dismiss", "remove an ephemeral consumer",
        [Read(Whole), Consume], &["API.CONSUMER.DELETE.S.C"];
    RemoveConsumer = "remove-consumer", "remove any other consumer",
        [Manage], &["API.CONSUMER.DELETE.S.C"];
    Create = "create", "create a stream, bucket or queue",
        [Manage, Read(Whole)], &["API.STREAM.CREATE.S"];
    Update = "update", "change its settings",
        [Manage, Read(Whole)], &["API.STREAM.UPDATE.S"];
    Refuse = "refuse", "create or change a stream so that it refuses publishers",
        [PublishAllOrStore], &[];
    Remove = "remove", "remove it",
        [Manage], &["API.STREAM.DELETE.S"];
    Purge = "purge", "remove its messages or dead letters",
        [Manage], PURGE;
    Clear = "clear", "purge one topic of a stream that allows rollups",
        [Publish], PURGE;
    Manage = "manage", "roll up several topics at once",
        [Manage], &[];
    Requeue = "requeue", "store a dead letter again, and remove it",
        [Read(Covered), Publish], READ;
    Source = "source", "make a stream the origin of a mirror or a source",
        [Manage, Read(Whole)], READ;
    Fill = "fill", "store the result of a mirror, a source or a transform",
        [PublishAll], &[];
    Copy = "copy", "copy a stream across an uplink",
        [Manage, Store], &["API.STREAM.UPDATE.S"];
    Import = "import", "import a stream of another store",
        [Store, Manage], &[];
    Store = "store", "run `sinew store`, or change the number of replicas",
        [Store], &[];
    Backup = "backup", "back up the store over the network",
        [Backup, ReadAll], READ;
    Admin = "admin", "see the console's figures, clients and denials",
        [Admin], &[];
}

impl FromStr for Operation {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        Self::ALL.iter().copied().find(|operation| operation.as_str() == text).ok_or_else(|| {
            let names: Vec<_> = Self::ALL.iter().map(|operation| operation.as_str()).collect();
            invalid!("{text:?} is not one of {}", names.join(", "))
        })
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}
