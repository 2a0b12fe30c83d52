//! Flags of `realm`, `invite`, `grant`, `role`, `revoke` and `acl`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use sinew_access::{Credential, Name, Operation, Quota, Rules, Verb};
use sinew_client::PeerId;
use sinew_node::{parse_duration, parse_size};

use super::values::parse_pattern;

const REALM_HELP: &str = "\
Examples:
  sinew realm new house                            for a local network; writes house.join
  sinew up --invite house.join                     on each host

  sinew realm new plant --at host1,host2,host3     on your machine; prints an invite
  sinew realm join INVITE && sinew up              on each host
  sinew realm                                      which nodes have which version of the access list";

const GRANT_HELP: &str = "\
For an existing client, the permissions replace the previous ones and the key stays the same.

Examples:
  sinew grant thermostat --publish 'sensors.kitchen.>'     writes thermostat.id, for --identity
  sinew grant hall --role sensor --peer 12D3KooW...        a client that has its own key
  sinew grant plug --role sensor --secret                  a password for MQTT, NATS or HTTP
  sinew grant --import passwd --role sensor                the users of a Mosquitto broker
  sinew grant devices-4711 --invite devices.invite         a certificate, made offline";

const ROLE_HELP: &str = "\
In a pattern, {name} stands for the client's name, {user} for its login, and {client} for its MQTT client \
identifier. Two roles apply without a grant: `local` to clients on a node's loopback address, and \
`anonymous` to MQTT, NATS and HTTP clients without a login.

Example:
  sinew role sensor --publish 'sensors.{name}.>' --deny 'publish=sensors.*.test'";

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Set up access control, and show the state of the realm's nodes
    #[command(after_help = REALM_HELP)]
    Realm {
        #[command(subcommand)]
        command: Option<RealmCommand>,
        #[command(flatten)]
        operator: OperatorFlags,
    },
    /// Create an invite for new nodes, or for issuing client certificates
    Invite {
        #[command(flatten)]
        invite: NewInvite,
        #[command(flatten)]
        operator: OperatorFlags,
    },
    /// Admit a client, or change its permissions
    #[command(after_help = GRANT_HELP)]
    Grant {
        #[command(flatten)]
        grant: Box<Grant>,
        #[command(flatten)]
        operator: OperatorFlags,
    },
    /// Create or replace a named set of permissions
    #[command(after_help = ROLE_HELP)]
    Role {
        /// Name of the role
        name: Name,
        #[command(flatten)]
        rules: Box<RuleFlags>,
        /// For the role `anonymous`: also admit clients without TLS
        #[arg(long)]
        plain: bool,
        #[command(flatten)]
        operator: OperatorFlags,
    },
    /// Give a client a new password or key. The old one works too, until --finish
    Rotate {
        #[command(flatten)]
        rotate: Box<Rotate>,
        #[command(flatten)]
        operator: OperatorFlags,
    },
    /// Permanently shut out a client, certificate, invite, device or node
    Revoke {
        /// A name such as hall or clients.hall, a key, or ISSUER:USER
        target: String,
        /// Nodes that stay although their invite ends, or "none" [default: ask; with --yes, all after revoking a node
        /// and none after revoking an invite]
        #[arg(long, value_name = "NODES", value_delimiter = ',')]
        keep: Vec<String>,
        #[command(flatten)]
        operator: OperatorFlags,
    },
    /// Print, check and edit the access list
    Acl {
        #[command(subcommand)]
        command: Option<AclCommand>,
        #[command(flatten)]
        operator: OperatorFlags,
    },
}

/// Flags of every access command.
#[derive(Debug, Args)]
pub(crate) struct OperatorFlags {
    /// The realm key [default: ~/.config/sinew/realms/REALM.key]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) realm_key: Option<PathBuf>,
    /// Don't ask for confirmation
    #[arg(short, long, global = true)]
    pub(crate) yes: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RealmCommand {
    /// Show the nodes and their versions of the access list (the default)
    Status,
    /// Print the pin by which a client with a password or token recognizes the realm. It is no secret
    Pin,
    /// Create a realm: its key, recovery code, access list and first invite
    New(NewRealm),
    /// Make this host's node a member of the realm
    Join {
        /// The invite, or a file that contains it [default: read from standard input]
        invite: Vec<String>,
        #[command(flatten)]
        host: HostFlags,
    },
    /// Give the nodes that have joined their own lines, so that clients accept them after their invite has expired
    Confirm,
    /// Take this host's stopped node out of its realm
    Leave(HostFlags),
    /// Stop enforcing the list: refuse only revoked keys, and record what else would be refused
    Open {
        /// Enforce the list again after this time [default: at `sinew realm close`]
        #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
        duration: Option<Duration>,
    },
    /// Enforce the list
    Close {
        /// Accept nodes that still run with --open. They enforce the list too; remove the option before their next start
        #[arg(long)]
        without_restart: bool,
    },
    /// Replace a lost or stolen realm key, using the recovery code
    Recover(Recover),
}

#[derive(Debug, Args)]
pub(crate) struct NewRealm {
    /// Name of the realm
    pub(crate) name: String,
    /// Where the first nodes reach each other: HOST, HOST:PORT (the client port) or wss://HOST/PATH. Add --server if
    /// you and the clients reach them at other addresses [default: none; the nodes find each other in the local network,
    /// and the command writes NAME.join]
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    pub(crate) at: Vec<String>,
    /// Write DIR/join for SINEW_JOIN_FILE, with which nodes join unattended. Does nothing if that was done before
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Start with an open list, to add access control to a running mesh
    #[arg(long = "open", id = "open_list", env = "SINEW_OPEN_LIST", hide_env = true)]
    pub(crate) open: bool,
    /// Don't wait for the hosts. Run `sinew realm` once they are up, to send them the list
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// Selects a node on this host.
#[derive(Debug, Default, Args)]
pub(crate) struct HostFlags {
    /// The node's configuration file
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The node's data directory
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// Name of the realm
    pub(crate) name: String,
    /// Nodes of the realm: HOST or HOST:PORT
    #[arg(long, required = true, value_name = "HOSTS", value_delimiter = ',')]
    pub(crate) at: Vec<String>,
    /// File with the recovery code [default: read from standard input]
    #[arg(long, value_name = "FILE")]
    pub(crate) code_file: Option<PathBuf>,
    /// Go back to this version, dropping all later changes that have not ended a password or key [default: the newest]
    #[arg(long, value_name = "VERSION")]
    pub(crate) to: Option<u64>,
    /// Bring back the revoked or replaced password or key of these logins, nodes and invites
    #[arg(long, value_name = "NAMES", value_delimiter = ',', env = "SINEW_REALM_RECOVER_REVIVE", hide_env = true)]
    pub(crate) revive: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct NewInvite {
    /// Name of the invite. The names of its client certificates start with it
    pub(crate) name: Option<Name>,
    /// Write NAME.invite, which issues client certificates with this role
    #[arg(long, requires = "name", conflicts_with = "dir")]
    pub(crate) role: Option<Name>,
    /// Write NAME.join for the programs of one device. It never expires, and `sinew revoke NAME` expels them all
    #[arg(long, requires = "name", conflicts_with_all = ["role", "duration", "backup"])]
    #[arg(env = "SINEW_FOR_DEVICE", hide_env = true)]
    pub(crate) device: bool,
    /// Write DIR/join for SINEW_JOIN_FILE
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Sign without a node, to restore this backup after all nodes were lost
    #[arg(long, value_name = "PATH", requires = "dir", conflicts_with = "role")]
    #[arg(env = "SINEW_INVITE_BACKUP", hide_env = true)]
    pub(crate) backup: Option<PathBuf>,
    /// How long the invite is valid [default: 1d; unlimited with --role, --device or --dir]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
    pub(crate) duration: Option<Duration>,
    /// Nodes to name in the invite [default: those in the realm key's file]
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    pub(crate) at: Vec<String>,
}

#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Grant {
    /// Name of the client: up to 32 letters, digits, - or _
    #[arg(required_unless_present = "import", conflicts_with = "import")]
    pub(crate) name: Option<Name>,
    /// Give it the permissions of this role
    #[arg(long)]
    pub(crate) role: Option<Name>,
    #[command(flatten)]
    pub(crate) rules: RuleFlags,
    /// Admit this existing key, as printed by `sinew key show`
    #[arg(long, value_name = "KEY", group = "login")]
    pub(crate) peer: Option<PeerId>,
    /// Generate and print a password. It replaces an earlier one
    #[arg(long, group = "login")]
    pub(crate) secret: bool,
    /// Admit this public NATS user key
    #[arg(long, value_name = "KEY", group = "login", value_parser = Credential::parse_nkey)]
    pub(crate) nkey: Option<Credential>,
    /// Admit the users of a Mosquitto password file, with their passwords
    #[arg(long, value_name = "FILE", group = "login")]
    pub(crate) import: Option<PathBuf>,
    /// Issue a certificate with this invite. Needs neither the realm key nor a node
    #[arg(long, value_name = "FILE", group = "login", conflicts_with_all = ["role", "RuleFlags", "plain"])]
    pub(crate) invite: Option<PathBuf>,
    /// How long the certificate is valid [default: as long as the invite]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
    pub(crate) duration: Option<Duration>,
    /// For a password or nkey: accept it without TLS
    #[arg(long, conflicts_with = "peer")]
    pub(crate) plain: bool,
    /// Where to write the identity, or - for standard output [default: NAME.id]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["peer", "secret", "nkey", "import"])]
    pub(crate) out: Option<PathBuf>,
    /// Nodes to name in the identity [default: those in the realm key's file, or in the invite]
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    pub(crate) at: Vec<String>,
}

#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Rotate {
    /// Name of the client
    pub(crate) name: Name,
    /// End the old password or key, and disconnect the programs that still use it
    #[arg(long, conflicts_with_all = ["peer", "nkey", "out", "at"])]
    pub(crate) finish: bool,
    /// Use this existing key, as printed by `sinew key show`
    #[arg(long, value_name = "KEY", conflicts_with_all = ["nkey", "out"])]
    pub(crate) peer: Option<PeerId>,
    /// Use this public NATS user key
    #[arg(long, value_name = "KEY", conflicts_with = "out", value_parser = Credential::parse_nkey)]
    pub(crate) nkey: Option<Credential>,
    /// Where to write the new identity, or - for standard output [default: NAME.new.id]
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Nodes to name in the identity [default: those in the realm key's file]
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    pub(crate) at: Vec<String>,
}

/// Permissions. Whatever they don't allow is refused.
#[derive(Debug, Args)]
pub(crate) struct RuleFlags {
    /// Allow publishing on these topics; each of these flags may be repeated
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    pub(crate) publish: Vec<String>,
    /// Allow subscribing to these topics
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    pub(crate) subscribe: Vec<String>,
    /// Allow calling and finding these services
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    pub(crate) call: Vec<String>,
    /// Allow serving and announcing these services
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    pub(crate) serve: Vec<String>,
    /// Allow creating, changing and deleting these streams: a name, or a prefix such as 'billing-*'
    #[arg(long, value_name = "PATTERN", value_parser = parse_streams)]
    pub(crate) manage: Vec<String>,
    /// Allow all of the above for every name
    #[arg(long)]
    pub(crate) everything: bool,
    /// Allow reading only these stored topics [default: those of --subscribe]
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    pub(crate) read: Vec<String>,
    /// Allow reading no stored messages
    #[arg(long, conflicts_with = "read")]
    pub(crate) no_read: bool,
    /// Allow using only these consumers [default: its own, and those of the queues that it may read]
    #[arg(long, value_name = "STREAM.CONSUMER", value_parser = parse_pattern)]
    pub(crate) consume: Vec<String>,
    /// Allow using no consumer or queue
    #[arg(long, conflicts_with = "consume")]
    pub(crate) no_consume: bool,
    /// Limit each login's connections, sessions, retained, rate, streams, consumers or stored, such as rate=1MiB
    #[arg(long, value_name = "QUOTA=VALUE", value_delimiter = ',', value_parser = parse_quota)]
    pub(crate) quota: Vec<(Quota, u64)>,
    /// Make an exception, such as subscribe=hr.salaries
    #[arg(long, value_name = "VERB=PATTERN", value_parser = parse_deny)]
    pub(crate) deny: Vec<(Verb, String)>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// Print the access list (the default)
    Show,
    /// Ask whether a client may do something: exit code 0 or 6
    Check(AclCheck),
    /// List what the nodes have refused, and the lines that would allow it
    Denied,
    /// Change the list in $EDITOR
    Edit {
        /// Bring back the replaced password or key of these logins
        #[arg(long, value_name = "NAMES", value_delimiter = ',', env = "SINEW_ACL_EDIT_REVIVE", hide_env = true)]
        revive: Vec<String>,
    },
    /// Sign and distribute a list from a file
    Apply {
        /// The list, as printed by `sinew acl`, or - for standard input
        file: PathBuf,
        /// Only show the changes and the connections that they would close
        #[arg(long)]
        dry_run: bool,
        /// Drop the changes made since the file's version instead of merging them. Revocations stay
        #[arg(long)]
        overwrite: bool,
        /// Bring back the replaced password or key of these logins
        #[arg(long, value_name = "NAMES", value_delimiter = ',', env = "SINEW_ACL_APPLY_REVIVE", hide_env = true)]
        revive: Vec<String>,
    },
    /// Show who changed which lines, and when
    Log,
    /// Restore the previous version. Revocations and replaced passwords or keys stay ended
    Undo {
        /// Restore this version instead
        #[arg(long, value_name = "VERSION")]
        to: Option<u64>,
        /// Bring back the replaced password or key of these logins
        #[arg(long, value_name = "NAMES", value_delimiter = ',', env = "SINEW_ACL_UNDO_REVIVE", hide_env = true)]
        revive: Vec<String>,
    },
    /// Restore changes that were lost when both sides of a partition changed the list
    Merge {
        /// Which line to keep where both sides changed it
        #[arg(long, value_name = "SIDE")]
        prefer: Option<Side>,
        /// Bring back the replaced password or key of these logins
        #[arg(long, value_name = "NAMES", value_delimiter = ',', env = "SINEW_ACL_MERGE_REVIVE", hide_env = true)]
        revive: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AclCheck {
    /// Name of a client, login or certificate, or local or anonymous
    pub(crate) name: String,
    /// publish, subscribe, call, serve, manage, read, consume, or another row of the manual's table of permissions
    pub(crate) operation: Operation,
    /// The topic, pattern or service; or STREAM, or STREAM.CONSUMER
    #[arg(value_parser = parse_pattern)]
    pub(crate) subject: Option<String>,
    /// The topics of that stream or consumer; for requeue, the dead letter's own topic
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    pub(crate) topic: Vec<String>,
    /// The stream that stores the topic, if JetStream's subjects are denied for some streams
    #[arg(long, value_name = "NAME")]
    pub(crate) stream: Option<String>,
    /// A claim in the token of ISSUER:USER; repeat it for each item of a list
    #[arg(long, value_name = "KEY=VAL", value_parser = parse_claim)]
    pub(crate) claim: Vec<(String, String)>,
}

/// One of the two lists in a merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Side {
    Current,
    Lost,
}

fn parse_claim(text: &str) -> Result<(String, String), String> {
    let (path, value) = text.split_once('=').ok_or("is not KEY=VAL, such as groups=/sales")?;
    Ok((path.to_owned(), value.to_owned()))
}

fn parse_deny(text: &str) -> Result<(Verb, String), String> {
    let (verb, pattern) = text.split_once('=').ok_or("is not VERB=PATTERN, such as subscribe=hr.salaries")?;
    let verb = verb.parse::<Verb>().map_err(|error| error.to_string())?;
    Ok((verb, if verb == Verb::Manage { parse_streams(pattern) } else { parse_pattern(pattern) }?))
}

fn parse_streams(text: &str) -> Result<String, String> {
    match Rules::default().allow(Verb::Manage, text) {
        Ok(_) => Ok(text.to_owned()),
        Err(error) if text.ends_with('*') => Err(error.to_string()),
        Err(_) => parse_pattern(text),
    }
}

fn parse_quota(text: &str) -> Result<(Quota, u64), String> {
    let (name, value) = text.split_once('=').ok_or("is not QUOTA=VALUE, such as connections=10")?;
    let quota = Quota::named(name.trim()).ok_or_else(|| {
        let names: Vec<_> = Quota::ALL.iter().map(|quota| quota.as_str()).collect();
        format!("{name:?} is not one of {}", names.join(", "))
    })?;

    let allowed = match quota {
        Quota::Rate => parse_size(value.trim_end_matches("/s"))?,
        Quota::Stored => parse_size(value)?,
        _ => value.trim().replace('_', "").parse().map_err(|_| format!("{quota} takes a whole number"))?,
    };
    Ok((quota, allowed))
}
