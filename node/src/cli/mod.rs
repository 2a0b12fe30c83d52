//! The command line: commands, flags and their help texts.

mod access;
mod bench;
mod calls;
mod common;
mod context;
mod find;
pub(crate) mod habits;
mod import;
mod lock;
mod messages;
mod node;
mod objects;
mod operate;
mod schedule;
pub(crate) mod secrets;
mod store;
mod streams;
mod values;
#[cfg(test)]
mod variables;

use std::ffi::OsString;

use clap::builder::FalseyValueParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;

pub(crate) use self::access::{
    AccessCommand, AclCheck, AclCommand, Grant, HostFlags, NewInvite, NewRealm, OperatorFlags, RealmCommand, Recover,
    Rotate, RuleFlags, Side,
};
pub(crate) use self::bench::{
    Bench, BenchCall, BenchFill, BenchPublish, BenchRead, BenchServe, BenchSubscribe, Filling, Reading,
};
pub(crate) use self::calls::{Call, Forward, Serve, Strategy, Svc};
pub(crate) use self::common::{AdminFlags, Common};
pub(crate) use self::context::ContextCommand;
pub(crate) use self::find::Find;
pub(crate) use self::import::{Import, Server};
pub(crate) use self::lock::Lock;
pub(crate) use self::messages::{Field, Format, Level, Publish, Subscribe};
pub(crate) use self::node::{Config, ConfigFlags, Key, NodeFlags, Up};
pub(crate) use self::objects::{ObjectCommand, ObjectPath};
pub(crate) use self::operate::{Check, Clients, Doctor, Drain, Forget, Man, Top, Topics};
pub(crate) use self::schedule::Schedule;
pub(crate) use self::store::{Store, StoreCommand};
pub(crate) use self::streams::{
    ConsumerName, Full, KeyChange, KeyPath, KvCommand, Letters, Matching, Push, QueueCommand, Redelivery,
    StreamCommand, StreamGet, StreamImport, StreamPurge, StreamSettings, Until, Work,
};

/// What `sinew --help` prints. clap's own layout does not fit on 80 x 24.
const OVERVIEW: &str = "\
Peer-to-peer mesh messaging. Usage: sinew COMMAND [OPTIONS]
Commands:
  up       run a node                    top      watch the realm live
  pub      publish messages              peers    list the other nodes
  sub      print messages                clients  list connected clients
  call     call a procedure              topics   list recent topics
  serve    serve a procedure             doctor   diagnose a node
  svc      list and announce services    store    inspect and repair storage
  find     search by description         realm    set up access control
  stream   store and replay messages     grant    admit a client
  kv       read and write keys           revoke   shut out a client or node
  queue    share jobs among workers      acl      check and edit permissions
  also:  forward  req  invite  role  rotate  key  context  config  healthcheck
         check  drain  forget  lock  object  uplinks  import  bench
         completions  man  version  help

Options: --server URL  --context NAME  --realm REALM  --identity FILE  --json
         --login USER:PASSWORD|TOKEN  --token-file FILE  --pin PIN  --quiet
         --timeout TIME  --no-discovery  --verbose  (or SINEW_SERVER, ...)
Exit codes: 0 ok, 1 failure, 2 usage, 3 timed out, 4 nobody there,
            5 cannot connect, 6 denied

In three terminals:  sinew up    sinew sub 'demo.>'    sinew pub demo.a hi";

/// The end of the manual page.
const AFTER_HELP: &str = "\
Every flag has an environment variable: SINEW_ and its name (--data-dir is SINEW_DATA_DIR). Some also \
have the command's name (--priority of pub is SINEW_PUB_PRIORITY); the page on configuration lists them. A flag beats the \
variable, the variable beats the configuration file.

Exit codes: 0 ok, 1 failure, 2 usage, 3 timed out, 4 nobody there, 5 cannot connect, 6 denied.

Examples:
  sinew up                                     run a node on this host
  sinew sub 'sensors.>'                        print sensor readings
  sinew pub sensors.kitchen.temp 21.5          publish one
  sinew serve math.square --exec 'read n; echo $((n * n))'
  sinew call math.square 12                    call it from any node";

/// Peer-to-peer mesh messaging: the node and its command line.
#[derive(Debug, Parser)]
#[command(name = "sinew", version, override_help = OVERVIEW, after_help = AFTER_HELP, max_term_width = 120)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) common: Common,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node
    Up(Up),
    /// Publish messages
    Pub(Publish),
    /// Subscribe and print messages
    Sub(Subscribe),
    /// Call a procedure and print its result
    Call(Call),
    /// Like call, but if nobody serves the procedure, ask the subscribers of the topic, such as NATS responders
    #[command(mut_arg("for_version", |flag| flag.env("SINEW_REQ_FOR_VERSION")))]
    Req(Call),
    /// Serve a procedure until interrupted
    Serve(Serve),
    /// Reach a TCP service or a command that `sinew serve --tcp` or `--stdio` offers
    Forward(Forward),
    /// Create and inspect streams, which store messages on disk
    #[command(subcommand)]
    Stream(StreamCommand),
    /// Read and write the keys of buckets
    #[command(subcommand)]
    Kv(KvCommand),
    /// Store and fetch files of any size
    #[command(subcommand)]
    Object(ObjectCommand),
    /// Share stored jobs among workers
    #[command(subcommand)]
    Queue(QueueCommand),
    /// Run a command while holding a lock, so that it runs on one host at a time
    Lock(Lock),
    /// Measure throughput and latency
    #[command(subcommand)]
    Bench(Bench),
    /// List the other nodes of the realm and the paths to them
    Peers(AdminFlags),
    /// List a node's link to its hub and all leaves of its realm: last seen, backlog and loss
    Uplinks(AdminFlags),
    /// List the clients of a node: who, from where, and how far behind
    Clients(Clients),
    /// List recently published topics and their subscriber counts
    Topics(Topics),
    /// Watch the realm live in the terminal
    Top(Top),
    /// List and announce services
    #[command(subcommand)]
    Svc(Svc),
    /// Search services by the words of their names and descriptions
    #[command(alias = "search")]
    Find(Find),
    /// Ask a node whether it is ready: exit code 0 or 1
    Healthcheck(AdminFlags),
    /// Check a node as a Nagios plugin: exit code 0, 1, 2 or 3
    Check(Check),
    /// Stop a node after it has delivered its queued messages
    Drain(Drain),
    /// Stop waiting for a node that is gone for good
    Forget(Forget),
    /// Diagnose the node on this host and suggest fixes
    Doctor(Doctor),
    /// List, move, back up and recover the replicas that store streams
    Store(Store),
    #[command(flatten)]
    Access(AccessCommand),
    /// Take over the configuration, users and retained messages of Mosquitto or nats-server
    #[command(after_help = import::IMPORT_HELP)]
    Import(Import),
    /// Create and show identities
    #[command(subcommand)]
    Key(Key),
    /// Save connection settings under a name
    #[command(subcommand)]
    Context(ContextCommand),
    /// Show and check the configuration of a node
    #[command(subcommand)]
    Config(Config),
    /// Print the completion script of a shell
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Print the manual page, or write those of all commands
    Man(Man),
    /// Print the version
    Version,
}

impl Cli {
    /// Reads the parsed arguments, or exits with a usage error.
    pub(crate) fn from_matches(matches: &ArgMatches) -> Self {
        let mut cli = Self::from_arg_matches(matches).unwrap_or_else(|error| error.exit());
        if let Command::Pub(Publish { header, short_header, .. })
        | Command::Call(Call { header, short_header, .. })
        | Command::Req(Call { header, short_header, .. }) = &mut cli.command
        {
            // Like --header, -H overrides SINEW_HEADER.
            let source = matches.subcommand().and_then(|(_, inner)| inner.value_source("header"));
            if source == Some(ValueSource::EnvVariable) && !short_header.is_empty() {
                header.clear();
            }
            header.append(short_header);
        }
        cli
    }
}

/// The complete definition of the command line.
pub(crate) fn definition() -> clap::Command {
    with_variables(Cli::command())
}

/// The variables of a command's own flags. Those of the common flags, such as `SINEW_SERVER`, are not among them.
pub(crate) fn variables_of(path: &[&str]) -> Vec<OsString> {
    let all = definition();
    let command = path.iter().try_fold(&all, |command, name| command.find_subcommand(name));
    command.into_iter().flat_map(clap::Command::get_arguments).filter_map(Arg::get_env).map(Into::into).collect()
}

/// Parses a command line, whose first word is the program's name.
///
/// Building the definitions of all commands would be half of the work of one `sinew pub`. So a command that scripts run
/// often first gets a definition of its own. Help and errors always come from the complete one.
pub(crate) fn parse_arguments(arguments: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let own = arguments.get(1).and_then(|word| definition_of(word.to_str()?));
    match own.map(|definition| definition.try_get_matches_from(arguments)) {
        Some(Ok(matches)) => Ok(matches),
        _ => definition().try_get_matches_from(arguments),
    }
}

type Augment = fn(clap::Command) -> clap::Command;

const FREQUENT: [(&str, Augment); 8] = [
    ("pub", Publish::augment_args),
    ("sub", Subscribe::augment_args),
    ("call", Call::augment_args),
    ("healthcheck", AdminFlags::augment_args),
    ("kv", KvCommand::augment_subcommands),
    ("queue", QueueCommand::augment_subcommands),
    ("stream", StreamCommand::augment_subcommands),
    ("object", ObjectCommand::augment_subcommands),
];

/// The definition of a command line that has only this command, if it is a frequent one.
fn definition_of(name: &str) -> Option<clap::Command> {
    let (name, augment) = FREQUENT.into_iter().find(|(frequent, _)| *frequent == name)?;
    let command = augment(clap::Command::new(name));
    let has_subcommands = command.has_subcommands();

    let root = Common::augment_args(clap::Command::new("sinew"));
    Some(with_variables(root.subcommand(command.subcommand_required(has_subcommands))))
}

/// Gives each flag the variable `SINEW_<FLAG>`, unless it declares another or the configuration loader reads it.
fn with_variables(command: clap::Command) -> clap::Command {
    let configures_node = command.get_arguments().any(|arg| arg.get_id() == "data_dir");
    let add = |mut arg: Arg| {
        if matches!(arg.get_action(), ArgAction::SetTrue) {
            arg = arg.value_parser(FalseyValueParser::new());
        }
        if arg.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty()) {
            return arg.env(None);
        }
        let needs_one =
            |long: &&str| arg.get_env().is_none() && (!configures_node || matches!(*long, "config" | "nodes"));
        let Some(long) = arg.get_long().filter(needs_one) else { return arg };
        let variable = format!("SINEW_{}", long.replace('-', "_").to_uppercase());
        // An empty variable counts as unset, as it does for the settings of a node.
        if std::env::var(&variable).is_ok_and(|value| value.trim().is_empty()) {
            return arg;
        }
        // clap wants a static string. A process builds only a few definitions.
        arg.env(&*variable.leak()).hide_env(true)
    };
    command.mut_args(add).mut_subcommands(with_variables)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::error::ErrorKind;

    use super::*;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(line.split_whitespace())
    }

    #[test]
    fn the_definition_is_sound() {
        definition().debug_assert();
    }

    #[test]
    fn a_frequent_command_is_defined_alone_as_it_is_among_all() {
        fn outline(command: &clap::Command) -> String {
            let arguments: Vec<_> = command.get_arguments().collect();
            let groups: Vec<_> = command.get_groups().collect();
            let inner: Vec<_> = command.get_subcommands().map(|inner| (inner.get_name(), outline(inner))).collect();
            format!("{} {arguments:?} {groups:?} {inner:?}", command.is_subcommand_required_set())
        }

        let all = definition();
        for (name, _) in FREQUENT {
            let alone = definition_of(name).unwrap();
            assert_eq!(outline(alone.find_subcommand(name).unwrap()), outline(all.find_subcommand(name).unwrap()));
            assert!(
                alone.get_arguments().map(|it| format!("{it:?}")).eq(all.get_arguments().map(|it| format!("{it:?}")))
            );
        }
    }

    #[test]
    fn every_flag_has_its_variable() {
        // The settings of a node are read from the environment by the configuration loader.
        let by_loader = [
            "name",
            "data-dir",
            "listen",
            "mesh",
            "bootstrap",
            "invite",
            "admin",
            "admin-token",
            "open",
            "set",
            "uplink",
            "hub",
            "send",
            "receive",
        ];
        fn check(command: &clap::Command, by_loader: &[&str]) {
            for arg in command.get_arguments() {
                let Some(long) = arg.get_long().filter(|long| !["help", "version"].contains(long)) else { continue };
                // SINEW_WORKERS is a setting of the node, and must not change how a command is run.
                let name = match (command.get_name(), long) {
                    (_, "workers") => "serve-workers",
                    ("new", "open") => "open-list",
                    ("invite", "device") => "for-device",
                    ("invite", "backup") => "invite-backup",
                    ("pub", "lines") => "pub-lines",
                    ("pub", "priority") => "pub-priority",
                    ("push", "lines") => "push-lines",
                    ("push", "key") => "push-key",
                    ("schedule", "key") => "schedule-key",
                    ("schedule", "every") => "schedule-every",
                    ("rm", "consumer") => "rm-consumer",
                    ("import", "format") => "import-format",
                    ("import", "user") => "broker-user",
                    ("forward", "listen") => "forward-listen",
                    ("weight", "instance") => "svc-instance",
                    ("weight", "for-version") => "svc-for-version",
                    (_, "instance") => "call-instance",
                    ("find", "wait") => "find-wait",
                    ("lock", "wait") => "lock-wait",
                    ("lock", "ttl") => "lock-ttl",
                    ("serve", "weight") => "serve-weight",
                    ("serve", "cache-shared") => "serve-cache-shared",
                    // The tests in `variables` check these, whose names have the whole path of the command.
                    ("sub" | "ls" | "load" | "info" | "export" | "history" | "get" | "openapi" | "find", "stale")
                    | (_, "revive")
                    | ("call" | "req", "for-version") => {
                        continue;
                    }
                    _ => long,
                };
                let expected = format!("SINEW_{}", name.replace('-', "_").to_uppercase());
                match arg.get_env() {
                    Some(variable) => assert_eq!(variable, expected.as_str()),
                    None => assert!(by_loader.contains(&long), "--{long} of {} has none", command.get_name()),
                }
            }
            command.get_subcommands().for_each(|inner| check(inner, by_loader));
        }
        check(&definition(), &by_loader);
    }

    #[test]
    fn common_flags_stand_before_or_after_the_command() {
        for line in ["sinew --json --timeout 250ms sub a", "sinew sub a --timeout 250ms --json"] {
            let cli = parse(line).expect(line);
            assert!(cli.common.json);
            assert_eq!(cli.common.timeout(), Duration::from_millis(250));
        }
        let cli = parse("sinew pub a b --server unix:///run/s.sock,tls://127.0.0.1:4400").expect("two servers");
        assert_eq!(cli.common.servers().len(), 2);
        let spaced = ["sinew", "pub", "a", "b", "--server", "unix:///run/s.sock, tls://127.0.0.1:4400"];
        assert_eq!(Cli::try_parse_from(spaced).expect("two servers").common.servers(), cli.common.servers());
    }

    #[test]
    fn a_publish_takes_what_the_contract_says() {
        let line = "sinew pub t p --count 3 --rate 20k --header a=b --header c=d=e --level acked --ttl 2s --id x \
                    --retain --require-subscribers";
        let Command::Pub(publish) = parse(line).expect(line).command else { panic!("another command") };
        assert_eq!((publish.count, publish.rate), (3, Some(20_000.0)));
        assert_eq!(publish.header[1], ("c".to_owned(), "d=e".to_owned()));
        assert_eq!((publish.level, publish.ttl), (Level::Acked, Some(Duration::from_secs(2))));
        assert!(publish.retain && publish.require_subscribers);
        let Command::Pub(publish) = parse("sinew pub t -").expect("standard input").command else { panic!() };
        assert_eq!(publish.payload.as_deref(), Some("-"));
        let Command::Pub(publish) = parse("sinew pub t -21.5").expect("a negative number").command else { panic!() };
        assert_eq!(publish.payload.as_deref(), Some("-21.5"));
    }

    #[test]
    fn wrong_usage_is_refused() {
        for (line, kind) in [
            ("sinew", ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand),
            ("sinew fly", ErrorKind::InvalidSubcommand),
            ("sinew up --nodes 0", ErrorKind::ValueValidation),
            ("sinew svc get", ErrorKind::MissingRequiredArgument),
            ("sinew sub", ErrorKind::MissingRequiredArgument),
            ("sinew sub a --policy sometimes", ErrorKind::InvalidValue),
            ("sinew sub a --count 0", ErrorKind::ValueValidation),
            ("sinew pub a..b c", ErrorKind::ValueValidation),
            ("sinew sub a.>.b", ErrorKind::ValueValidation),
            ("sinew pub a b --file c", ErrorKind::ArgumentConflict),
            ("sinew pub a b --header c", ErrorKind::ValueValidation),
            ("sinew pub a b --timeout 5", ErrorKind::ValueValidation),
            ("sinew pub a b --server http://localhost", ErrorKind::ValueValidation),
            ("sinew bench pub a --size 15", ErrorKind::ValueValidation),
            ("sinew bench pub a --rate fast", ErrorKind::ValueValidation),
        ] {
            assert_eq!(parse(line).expect_err(line).kind(), kind, "{line}");
        }
    }

    #[test]
    fn the_help_fits_one_screen_and_names_everything() {
        let help = definition().render_long_help().to_string();
        assert!(help.lines().count() < 24 && help.lines().all(|line| line.len() < 80), "{help}");
        for command in definition().get_subcommands() {
            assert!(
                help.lines().flat_map(|line| line.split("  ")).any(|cell| cell.trim() == command.get_name()),
                "{command}"
            );
        }
        for flag in definition().get_arguments().filter_map(Arg::get_long) {
            assert!(help.contains(&format!("--{flag}")), "{flag}");
        }
    }
}
