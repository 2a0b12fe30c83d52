//! Runs each seed in a process of its own, because a node keeps some state in statics.
//!
//! A test starts its own program again, with its own name and a seed. In that process, the same test plays the story.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};
use std::process::{Command, Stdio};
use std::str::FromStr;
use std::time::{Duration, Instant};
use std::{env, thread};

use crate::c_library::threads;
use crate::kernel::{self, clock};
use crate::rules::{self, Rule};

/// Tells a process which seed it plays.
const SEED: &str = "SINEW_FIELD_SEED";

/// Marks the lines that a process prints for its parent.
const MARK: &str = "field\t";

/// What a seed's process has reported.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) description: String,
    /// The rules that it has broken, each with its first breach.
    pub(crate) broken: BTreeMap<String, String>,
    /// The virtual time, and the checksum of all packets.
    pub(crate) trace: String,
}

pub(crate) fn variable<T: FromStr<Err: Debug>>(name: &str) -> Option<T> {
    let value = env::var(name).ok().filter(|value| !value.trim().is_empty())?;
    Some(value.trim().parse().unwrap_or_else(|error| panic!("{name}={value}: {error:?}")))
}

/// Plays a story that a test has scripted. A seed then decides only the keys, the losses and the timing.
pub(crate) fn scripted(story: fn()) {
    play_seeds([0], move |_| story());
}

/// Plays the story for each seed, or for those of `SINEW_SEEDS`, and fails if one of them breaks a rule.
pub(crate) fn play_seeds(seeds: impl IntoIterator<Item = u64> + 'static, story: impl FnOnce(u64) + Send + 'static) {
    play_if_asked(story);

    let duration = variable("SINEW_SECONDS").map(Duration::from_secs);
    let seeds: Box<dyn Iterator<Item = u64>> = match (chosen_seeds(), duration) {
        (Some(chosen), _) => Box::new(chosen),
        (None, Some(_)) => Box::new(0..),
        (None, None) => Box::new(seeds.into_iter()),
    };

    let start = Instant::now();
    let mut failures = BTreeMap::<String, Vec<u64>>::new();
    for seed in seeds.take_while(|_| duration.is_none_or(|duration| start.elapsed() < duration)) {
        let verdict = run(seed);
        println!("seed {seed}: {}{}", verdict.description, verdict.trace);

        for (rule, breach) in &verdict.broken {
            println!("  {rule}: {breach}");
            failures.entry(rule.clone()).or_default().push(seed);
        }
        if !verdict.broken.is_empty() {
            println!("  repeat it: {}", command_for(seed));
        }
    }

    assert!(failures.is_empty(), "these rules were broken, by these seeds: {failures:?}");
}

/// In a seed's process, plays the story and exits. Otherwise it does nothing.
pub(crate) fn play_if_asked(story: impl FnOnce(u64) + Send + 'static) {
    let Some(seed) = variable(SEED) else { return };
    kernel::boot(seed);
    crate::log::install();

    // tokio catches the panic of a task, and the node may go on without that task.
    panic::set_hook(Box::new(|panic| {
        println!("{MARK}{:?}\t{}", Rule::Runs, panic.to_string().replace('\n', " "));
        eprintln!("{panic}\n{}", std::backtrace::Backtrace::capture());
    }));

    threads::run_main(move || {
        let _reported = panic::catch_unwind(AssertUnwindSafe(|| story(seed)));

        for (rule, breach) in rules::breaches() {
            println!("{MARK}{rule:?}\t{}", breach.replace('\n', " "));
        }
        println!("{MARK}trace\t{} s, trace {:08x}", clock::now().as_secs(), kernel::with(|kernel| kernel.digest));

        std::io::stdout().flush().expect("the parent reads");
        std::process::exit(0);
    });
}

/// Says in the seed's line what its story is about.
pub(crate) fn describe(story: fmt::Arguments<'_>) {
    println!("{MARK}description\t{story}; ");
}

/// Plays a seed of the current test in a new process.
pub(crate) fn run(seed: u64) -> Verdict {
    let directory = tempfile::tempdir().expect("there is a directory for temporary files");
    let mut command = Command::new(env::current_exe().expect("the test program has a path"));
    command.args([&test_name(), "--exact", "--include-ignored", "--nocapture", "--quiet", "--test-threads=1"]);
    command.env(SEED, seed.to_string()).current_dir(&directory).stdin(Stdio::null()).stdout(Stdio::piped());

    let mut child = command.spawn().expect("the test program starts");
    let lines = BufReader::new(child.stdout.take().expect("is piped")).lines().map_while(Result::ok);

    let mut verdict = Verdict::default();
    for line in lines {
        match line.strip_prefix(MARK).and_then(|line| line.split_once('\t')) {
            Some(("description", text)) => text.clone_into(&mut verdict.description),
            Some(("trace", text)) => text.clone_into(&mut verdict.trace),
            Some((rule, breach)) => _ = verdict.broken.entry(rule.to_owned()).or_insert_with(|| breach.to_owned()),
            None if line.is_empty() || line == "running 1 test" => {}
            None => println!("{line}"),
        }
    }

    let status = child.wait().expect("the process was started");
    if !status.success() || verdict.trace.is_empty() {
        let breach = format!("the simulation has not reached its end ({status})");
        verdict.broken.entry(format!("{:?}", Rule::Runs)).or_insert(breach);
    }
    verdict
}

/// `SINEW_SEEDS` is one seed, `FROM..TO`, or `FROM..` for a search.
fn chosen_seeds() -> Option<Range<u64>> {
    let text: String = variable("SINEW_SEEDS")?;
    let number =
        |part: &str| part.trim().parse::<u64>().unwrap_or_else(|_| panic!("SINEW_SEEDS={text}: use SEED or FROM..TO"));

    Some(match text.split_once("..") {
        Some((from, "")) => number(from)..u64::MAX,
        Some((from, to)) => number(from)..number(to),
        None => number(&text)..number(&text) + 1,
    })
}

/// The test harness names each test's thread.
fn test_name() -> String {
    thread::current().name().expect("runs on the thread of a test").to_owned()
}

fn command_for(seed: u64) -> String {
    let kept = |name| variable::<String>(name).map(|value| format!("{name}={value} "));
    let variables: String = ["SINEW_EVENTS", "SINEW_ROUNDS"].into_iter().filter_map(kept).collect();

    // Not `cargo test`: a seed repeats exactly only with the same build.
    let program = env::current_exe().expect("the test program has a path");
    let arguments = format!("{} --exact --include-ignored --nocapture", test_name());
    format!("{variables}SINEW_SEEDS={seed} SINEW_TRACE=info {} {arguments}", program.display())
}
