//! One module per command.

mod about;
mod access;
mod admin;
mod backup;
mod bench;
mod call;
mod check;
mod clients;
mod config;
mod connect;
mod context;
pub(crate) mod defaults;
mod doctor;
mod drain;
mod find;
mod forget;
mod forward;
mod healthcheck;
mod hints;
mod import;
mod instances;
mod key;
mod lines;
mod local;
mod on_demand;
mod openapi;
mod partial;
mod payload;
mod peers;
mod pool;
mod publish;
mod serve;
mod services;
mod signals;
mod store;
mod store_health;
mod streams;
mod subscribe;
mod table;
mod target;
mod top;
mod topics;
mod up;
mod uplinks;

use clap::ArgMatches;

use self::bench::embedded::with_node;
use crate::cli::{Bench, Cli, Command, Common};
use crate::exit::Code;
use crate::logging;
use crate::output::Output;
use crate::runtime::block_on;

/// Runs the command and gives its exit code.
pub(crate) fn run(cli: Cli, matches: &ArgMatches, output: Output) -> anyhow::Result<Code> {
    let Cli { mut common, mut command } = cli;
    context::apply(&mut common, &mut command, output)?;
    hints::check_patterns(matches, output);

    // A node takes its log settings from its configuration.
    if !matches!(command, Command::Up(_)) {
        logging::client(&common)?;
    }

    let is_benchmark = matches!(command, Command::Bench(_));
    let result = dispatch(command, common, matches, output);

    // The warning comes after the figures, because scripts wait for `ready` as the first line on stderr.
    if is_benchmark {
        bench::warn_if_unoptimised(output);
    }
    result
}

fn dispatch(command: Command, common: Common, matches: &ArgMatches, output: Output) -> anyhow::Result<Code> {
    match command {
        Command::Up(up) => up::run(&up, &common, matches, output),
        Command::Completions { shell } => about::completions(shell),
        Command::Man(man) => about::man(&man, output),
        Command::Version => about::version(output),
        Command::Config(command) => config::run(command, matches, output),
        Command::Pub(publish) => block_on(publish::run(publish, common, output)),
        Command::Sub(subscribe) => block_on(subscribe::run(subscribe, common, output)),
        Command::Req(mut call) => {
            call.asks_subscribers = true;
            block_on(call::run(call, common, output))
        }
        Command::Call(call) => block_on(call::run(call, common, output)),
        Command::Serve(serve) => block_on(serve::run(serve, common, output)),
        Command::Forward(flags) => block_on(forward::run(flags, common, output)),
        Command::Stream(command) => block_on(streams::manage::run(command, common, output)),
        Command::Object(command) => block_on(streams::object::run(command, common, output)),
        Command::Kv(command) => block_on(streams::kv::run(command, common, output)),
        Command::Queue(command) => block_on(streams::queue::run(command, common, output)),
        Command::Lock(lock) => block_on(streams::lock::run(lock, common, output)),
        Command::Bench(Bench::Replay { stream }) => block_on(bench::streams::replay(&stream, &common, output)),
        Command::Bench(Bench::Fill(fill)) => block_on(bench::growth::fill(&fill, &common, output)),
        Command::Bench(Bench::Read(read)) => block_on(bench::growth::read(&read, &common, output)),
        Command::Bench(Bench::Call(call)) => block_on(bench::call::run(&call, &common, output)),
        Command::Bench(Bench::Serve(serve)) => block_on(bench::serve::run(&serve, &common, output)),
        Command::Bench(Bench::Pub(publish)) => block_on(with_node(publish.embed.as_deref(), common, async |common| {
            bench::publish::run(&publish, common, output).await
        })),
        Command::Bench(Bench::Sub(subscribe)) => {
            block_on(with_node(subscribe.embed.as_deref(), common, async |common| {
                bench::subscribe::run(&subscribe, common, output).await
            }))
        }
        Command::Healthcheck(check) => block_on(healthcheck::run(check, common, output)),
        Command::Check(check) => block_on(check::run(check, common, output)),
        Command::Forget(forget) => block_on(forget::run(forget, common, output)),
        Command::Drain(drain) => block_on(drain::run(drain, common, output)),
        Command::Doctor(doctor) => block_on(doctor::run(doctor, common, matches, output)),
        Command::Uplinks(flags) => block_on(uplinks::run(flags, common, output)),
        Command::Peers(peers) => block_on(peers::run(peers, common, output)),
        Command::Topics(topics) => block_on(topics::run(topics, common, output)),
        Command::Top(top) => block_on(top::run(top, common, output)),
        Command::Find(find) => block_on(find::run(find, common, output)),
        Command::Svc(command) => block_on(services::run(command, common, output)),
        Command::Store(store) => block_on(store::run(store, common, output)),
        Command::Clients(clients) => block_on(clients::run(clients, common, output)),
        Command::Context(command) => context::run(command, &common, output),
        Command::Access(command) => block_on(access::run(command, common, output)),
        Command::Import(import) => block_on(import::run(&import, &common, output)),
        Command::Key(command) => key::run(&command, &common, output),
    }
}
