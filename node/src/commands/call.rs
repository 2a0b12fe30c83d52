//! `sinew call`: calls a procedure and prints the results.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures::{StreamExt, stream};
use serde::Serialize;
use sinew_client::{CallBuilder, CallError, CallSender, Client, Executed, GatheredAnswer, Reply, ServiceInstance};
use sinew_wire::call::MissingNodes;
use tokio::time::timeout;

use super::connect::{CLOSE_TIMEOUT, close_on_error, connect, few_retries};
use super::payload::{self, Payload, Values};
use super::pool::Pool;
use crate::cli::{Call, Common, Strategy};
use crate::exit::{Code, call_code, failure, usage};
use crate::output::Output;
use crate::stdout::{Stdout, stdout_closed};
use crate::template::Template;

/// The node has just looked the procedure up for the call.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);

pub(crate) async fn run(call: Call, common: Common, output: Output) -> anyhow::Result<Code> {
    if call.payload.is_none() && call.file.is_none() && !call.lines {
        match payload::Input::look() {
            payload::Input::Data => return Err(payload::ignored_input("argument")),
            // Many procedures take no argument, and `ssh` and CI runners give every command such a pipe.
            payload::Input::Open => output.say(
                "warning: calling with an empty argument: to read standard input instead, pass '-' as the argument",
            ),
            payload::Input::Nothing => {}
        }
    }
    let body = payload::read(call.payload.as_deref(), call.file.as_deref()).await?;
    let (body, headers) = (Template::new(body, call.template)?, Template::headers(&call.header, call.template)?);
    let client = connect(&common, "sinew call", few_retries()).await?;
    let deadline = call.deadline.or_else(|| common.explicit_timeout());
    let mut builder = builder(&client, &call, deadline);
    if let Some(id) = &call.instance {
        let finding = find_instance(&client, &call.name, id, common.timeout());
        builder = builder.instance(&close_on_error(std::slice::from_ref(&client), finding).await?);
    }

    let mut job = Job {
        requests: Requests { builder, headers, body },
        printer: Printer {
            name: &call.name,
            output,
            out: Stdout::new(),
            raw: call.raw,
            code: Code::Ok,
            is_cut_off: false,
        },
    };
    // Other calls may have side effects, so they finish when stdout is closed.
    let streams = call.lines || (call.stream && call.strategy != Strategy::All);
    let stdout_closed = async { if streams { stdout_closed().await } else { std::future::pending().await } };
    tokio::select! {
        ended = job.run(&call) => ended?,
        () = stdout_closed => {}
        interrupted = super::signals::interrupted() => {
            interrupted?;
            output.say("interrupted: open calls are cancelled");
            // Closing sends the cancellations first.
            let _ = timeout(CLOSE_TIMEOUT, client.close()).await;
            return Ok(Code::Failure);
        }
    }
    if job.printer.is_cut_off {
        name_missing_nodes(&client, &call.name, output).await;
    }

    client.close().await?;
    Ok(job.printer.code)
}

/// Tells an outage from a procedure that nobody has ever provided.
pub(super) async fn name_missing_nodes(client: &Client, name: &str, output: Output) {
    let Ok(report) = client.lookup_report(name, LOOKUP_TIMEOUT).await else { return };
    let own = client.connection().map(|connection| connection.node);
    let nodes = MissingNodes::names(&report.missing, own);

    if !nodes.is_empty() {
        output.say_always(format_args!("{name}: no provider is in reach{}", MissingNodes(&nodes)));
    }
}

pub(super) async fn find_instance(
    client: &Client,
    name: &str,
    id: &str,
    limit: Duration,
) -> anyhow::Result<ServiceInstance> {
    let pool = Pool::look_up(client, name, limit).await?;
    let doubt = pool.doubt().map(|doubt| format!(", but {doubt}")).unwrap_or_default();
    let mut found = pool.into_instances();
    found.retain(|one| one.provider.to_string() == id || one.instance.to_string() == id);
    if found.iter().any(|one| one.instance != found[0].instance) {
        return Err(usage(format!("{id} has several instances; `sinew svc get {name}` shows their numbers")));
    }
    found
        .pop()
        .ok_or_else(|| failure(Code::NobodyThere, format!("{name}: the lookup has found no instance {id}{doubt}")))
}

fn builder(client: &Client, call: &Call, deadline: Option<Duration>) -> CallBuilder {
    let mut builder = client.calling(&call.name).strategy(call.strategy.into());
    if let Some(deadline) = deadline {
        builder = builder.deadline(deadline);
    }
    if let Some(key) = &call.key {
        builder = builder.key(key.clone());
    }
    if let Some(version) = &call.for_version {
        builder = builder.version(version);
    }
    if let Some(answers) = call.answers {
        builder = builder.answers(answers);
    }
    if let Some(priority) = call.priority {
        builder = builder.priority(priority);
    }
    for (wanted, flag) in [
        (call.idempotent, CallBuilder::idempotent as fn(CallBuilder) -> CallBuilder),
        (call.hedged, CallBuilder::hedged),
        (call.endless, CallBuilder::endless),
        (call.fresh, CallBuilder::fresh),
    ] {
        if wanted {
            builder = flag(builder);
        }
    }
    builder
}

impl From<Strategy> for sinew_client::Strategy {
    fn from(strategy: Strategy) -> Self {
        match strategy {
            Strategy::Balanced => Self::Balanced,
            Strategy::Fastest => Self::Fastest,
            Strategy::RoundRobin => Self::RoundRobin,
            Strategy::All => Self::All,
        }
    }
}

/// The parts from which each call is made.
struct Requests {
    builder: CallBuilder,
    headers: Vec<(String, Template)>,
    body: Template,
}

impl Requests {
    fn builder(&self, index: u64) -> CallBuilder {
        self.headers.iter().fold(self.builder.clone(), |builder, (key, value)| builder.header(key, value.render(index)))
    }
}

struct Job<'a> {
    requests: Requests,
    printer: Printer<'a>,
}

impl Job<'_> {
    async fn run(&mut self, call: &Call) -> io::Result<()> {
        if call.lines {
            self.lines().await
        } else if call.strategy == Strategy::All {
            self.gather(call.count).await
        } else if call.stream {
            self.stream(call.count).await
        } else {
            self.unary(call).await
        }
    }

    async fn unary(&mut self, call: &Call) -> io::Result<()> {
        let one = |index| {
            let (builder, body) = (self.requests.builder(index), self.requests.body.render(index));
            async move { if call.asks_subscribers { builder.request(body).await } else { builder.send(body).await } }
        };
        let mut replies = pin!(stream::iter(0..call.count).map(one).buffered(call.parallel.into()));
        while let Some(reply) = replies.next().await {
            match reply {
                Ok(reply) => self.printer.reply(&reply).await?,
                Err(error) => self.printer.failure(&error, Source::default()).await?,
            }
        }
        Ok(())
    }

    async fn stream(&mut self, count: u64) -> io::Result<()> {
        for index in 0..count {
            match self.requests.builder(index).stream(self.requests.body.render(index)).await {
                Ok(answers) => self.printer.answers(answers).await?,
                Err(error) => self.printer.failure(&error, Source::default()).await?,
            }
        }
        Ok(())
    }

    async fn gather(&mut self, count: u64) -> io::Result<()> {
        for index in 0..count {
            match self.requests.builder(index).gather(self.requests.body.render(index)).await {
                Ok(mut answers) => {
                    while let Some(answer) = answers.next().await {
                        self.printer.gathered(answer).await?;
                    }
                }
                Err(error) => self.printer.failure(&error, Source::default()).await?,
            }
        }
        Ok(())
    }

    /// Streams standard input to the provider while printing its results.
    async fn lines(&mut self) -> io::Result<()> {
        let (sender, answers) = match self.requests.builder(0).open().await {
            Ok(open) => open,
            Err(error) => return self.printer.failure(&error, Source::default()).await,
        };
        let mut sending = pin!(send_lines(sender));
        let mut receiving = pin!(self.printer.answers(answers));
        let mut sent = false;
        loop {
            tokio::select! {
                result = &mut receiving => return result,
                result = &mut sending, if !sent => {
                    // A read error cancels the call, so the provider never takes truncated input for complete.
                    result?;
                    sent = true;
                }
            }
        }
    }
}

async fn send_lines(mut sender: CallSender) -> io::Result<()> {
    let mut lines = super::lines::raw(io::stdin())?;
    while let Some(line) = lines.next().await {
        if sender.send(line?).await.is_err() {
            // The result stream reports the error.
            return Ok(());
        }
    }
    let _ended = sender.finish().await;
    Ok(())
}

struct Printer<'a> {
    name: &'a str,
    output: Output,
    out: Stdout,
    /// Print only the exact bytes of results.
    raw: bool,
    /// The exit code of the first failure.
    code: Code,
    /// The first call that failed reached no provider, and its error does not say which nodes are missing.
    is_cut_off: bool,
}

/// A result as JSON.
#[derive(Debug, Serialize)]
struct Answer<'a> {
    #[serde(flatten)]
    from: Source,
    #[serde(flatten)]
    payload: Payload<'a>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<&'a str, Values<'a>>,
}

/// The provider of a result, with `--strategy all`.
#[derive(Debug, Clone, Default, Serialize)]
struct Source {
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    provider: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    instance: Option<String>,
}

/// A failure as JSON.
#[derive(Debug, Serialize)]
struct Failure<'a> {
    #[serde(flatten)]
    from: Source,
    error: &'static str,
    message: String,
    executed: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
    #[serde(flatten)]
    payload: Option<Payload<'a>>,
}

impl Printer<'_> {
    async fn reply(&mut self, reply: &Reply) -> io::Result<()> {
        self.answer(Source::default(), &reply.body, payload::headers(reply.headers())).await
    }

    async fn answer(&mut self, from: Source, body: &[u8], headers: BTreeMap<&str, Values<'_>>) -> io::Result<()> {
        if self.output.is_json() && !self.raw {
            self.out.json(&Answer { from, payload: Payload::of(body), headers })?;
        } else if self.out.is_terminal() && !self.raw {
            self.out.put_untrusted(body);
            self.out.put(b"\n");
        } else {
            self.out.put(body);
            if !self.raw && !body.ends_with(b"\n") {
                self.out.put(b"\n");
            }
        }
        self.out.write_or_discard().await
    }

    async fn answers(&mut self, mut answers: sinew_client::Answers) -> io::Result<()> {
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(body) => self.answer(Source::default(), &body, BTreeMap::new()).await?,
                Err(error) => self.failure(&error, Source::default()).await?,
            }
        }
        Ok(())
    }

    async fn gathered(&mut self, answer: Result<GatheredAnswer, CallError>) -> io::Result<()> {
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => return self.failure(&error, Source::default()).await,
        };
        let from = Source {
            node: Some(answer.node.to_string()),
            provider: Some(answer.provider.to_string()),
            instance: answer.instance.map(|number| number.to_string()),
        };
        match answer.result {
            Ok(body) => self.answer(from, &body, BTreeMap::new()).await,
            Err(error) => self.failure(&error, from).await,
        }
    }

    /// Reports a failed call. The first failure sets the exit code.
    async fn failure(&mut self, error: &CallError, from: Source) -> io::Result<()> {
        let who = from.provider.as_ref().map(|provider| format!(" by {provider}")).unwrap_or_default();
        let who = who + &from.instance.as_ref().map(|number| format!(" (instance {number})")).unwrap_or_default();
        let has_no_provider = matches!(error, CallError::NoProvider { .. });
        if has_no_provider && who.is_empty() {
            self.output.error(format_args!("{error}"));
        } else {
            self.output.error(format_args!("{}{who}: {error}", self.name));
        }
        if self.code == Code::Ok {
            self.code = call_code(error);
            self.is_cut_off = self.code == Code::NobodyThere && !has_no_provider && who.is_empty();
            if matches!(error, CallError::NoProvider { version: None, .. }) {
                self.output.hint(format_args!("to provide it: sinew serve {} --exec COMMAND", self.name));
            }
        }
        if !self.output.is_json() || self.raw {
            return Ok(());
        }
        let (code, payload) = match error {
            CallError::Application { code, body } => (Some(*code), Some(Payload::of(body))),
            _ => (None, None),
        };
        let retry_after_ms = match error {
            CallError::Overloaded { retry_after } => Some(retry_after.as_millis() as u64),
            _ => None,
        };
        let executed = match error.executed() {
            Executed::Yes => "yes",
            Executed::No => "no",
            Executed::Maybe => "maybe",
        };
        let error_name = kind(error);
        let message = error.to_string();
        self.out.json(&Failure { from, error: error_name, message, executed, code, retry_after_ms, payload })?;
        self.out.write_or_discard().await
    }
}

/// The machine-readable name of an error.
pub(super) const fn kind(error: &CallError) -> &'static str {
    match error {
        CallError::NoProvider { .. } => "no_provider",
        CallError::NoPeers => "no_peers",
        CallError::NotSent(_) | CallError::Declined(_) => "not_sent",
        CallError::Unknown(_) => "unknown",
        CallError::Overloaded { .. } => "overloaded",
        CallError::TimedOut { .. } => "timed_out",
        CallError::Application { .. } => "application",
        CallError::Panicked(_) => "panicked",
        CallError::Refused(_) => "refused",
        CallError::Cancelled => "cancelled",
        CallError::Disconnected { .. } | CallError::Closed => "disconnected",
        CallError::TooLarge { .. } | CallError::ResultTooLarge { .. } => "too_large",
        _ => "invalid",
    }
}
