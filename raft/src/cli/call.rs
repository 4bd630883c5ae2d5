//! `call METHOD [JSON]`: calls any method of a running server. Checks the arguments first.

use std::cell::Cell;
use std::io::Read;
use std::time::Duration;

use serde_json::Value;
use serde_json::value::RawValue;
use tokio::time::Instant;
use traitwire::http::{HeaderName, HeaderValue};
use traitwire::stream::{RpcStream, StreamExt};
use traitwire::{CallOptions, Code, Executed, Idempotency, RpcClient, RpcError};
use traitwire_schema::{check, nearest_method, text};

use super::arguments::{Endpoints, JsonFailures, seconds};
use super::failure::Failure;
use super::fetch::{NoDocument, fetch};
use super::node_order::Wanted;
use super::output::{note, print_line};
use super::round::{Node, Round, Tried};
use crate::program_name::program_name;

/// How long the server may take to send each of its documents, unless a third of the whole time is longer.
const DOCUMENT_TIME_MIN: Duration = Duration::from_secs(3);
/// How many methods an error lists if none has a similar name.
const METHODS_SHOWN_MAX: usize = 20;
/// The pause before a command with an idempotency key tries the nodes again, and before a stream is opened again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// One attempt of a command with an idempotency key gets `--timeout` divided by this, so that time remains for others.
const KEYED_ATTEMPTS: u32 = 3;
/// Stands for standard input in place of the arguments.
const STANDARD_INPUT: &str = "-";

/// Call any method of a running server.
///
/// The arguments are first checked against the schema that the server publishes for the method. Invalid arguments are
/// not sent; that includes unknown fields, which are most likely misspelled. If the server publishes no schemas, the
/// call is sent unchecked.
///
/// If the reply is a stream, each item is printed on a line of its own as it arrives. Ctrl-C closes the stream. If its
/// node fails, a live query or a stream that can resume continues at another node of --endpoints.
///
/// The nodes of --endpoints are tried one after the other until one can be reached. With --idempotency-key, the command
/// of a replicated service is retried until --timeout, also while its outcome is unknown.
///
/// Exit codes: 0 the reply is on standard output; 1 the call failed; 2 the call was not sent because the method does
/// not exist, the arguments are invalid, or the usage is wrong; 5 the call may or may not have changed something.
#[derive(clap::Args)]
pub(super) struct Call {
    /// The name of the method on the wire, such as `get`.
    method: String,
    /// The arguments as JSON, or `-` to read them from standard input.
    #[arg(default_value = "{}")]
    json: String,
    /// Send the call without checking the arguments.
    #[arg(long)]
    no_check: bool,
    /// Run the command of a replicated service once for this key, however often it is sent.
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// How long to wait for the reply or the beginning of a stream, including all attempts, such as 5, 0.5 or 500ms.
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds)]
    timeout: Duration,
    #[command(flatten)]
    _json: JsonFailures,
    #[command(flatten)]
    endpoints: Endpoints,
}

/// What a server says about a call.
enum Checked {
    /// It may be sent.
    Good(MethodKind),
    /// The server does not answer.
    Unreachable(String),
}

/// What a server publishes about a method.
struct Published {
    /// The schema of its arguments.
    schema: Result<Value, NoDocument>,
    kind: MethodKind,
}

/// The kind of a method, as far as it is known.
#[derive(Clone, Default)]
struct MethodKind {
    is_stream: bool,
    resume: Option<Resume>,
    is_read_only: bool,
    /// For how long the server keeps idempotency keys.
    key_lifetime: Option<Duration>,
}

/// How a broken stream continues.
#[derive(Clone)]
enum Resume {
    /// A live query begins again with its current result.
    Live,
    /// The stream continues after the position in this field of the last item.
    After(String),
}

/// What is sent to a node.
#[derive(Clone, Copy)]
struct Request<'a> {
    arguments: &'a RawValue,
    /// The position of the last item, if the call continues a stream.
    position: Option<&'a HeaderValue>,
    /// Whether the call opens a stream that has broken.
    is_reopening: bool,
}

enum Reply {
    Single(Value),
    Stream(RpcStream<Box<RawValue>>, Option<Resume>),
}

impl Call {
    /// Makes the call, and prints its reply or each item of its stream. A stream may go on forever.
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let arguments = self.arguments()?;
        let first = Request { arguments: &arguments, position: None, is_reopening: false };
        let mut reply = self.call_in_time(first).await?;
        let mut position = None;
        // Only a stream that breaks and can resume takes more than one round.
        loop {
            let (mut items, resume) = match reply {
                Reply::Single(reply) => {
                    print_line(format_args!("{reply:#}"))?;
                    return Ok(0);
                }
                Reply::Stream(items, resume) => (items, resume),
            };
            let error = loop {
                let item = match items.next().await {
                    None => return Ok(0),
                    Some(Err(error)) => break error,
                    Some(Ok(item)) => item,
                };
                if let Some(resume) = &resume
                    && let Some(latest) = resume.position(&item)
                {
                    position = Some(latest);
                }
                print_line(item)?;
            };
            if resume.is_none() || error.code() != Code::Unavailable {
                return Err(Failure::rpc(&error));
            }
            note(format_args!("{}: the stream has broken, and is opened again: {}", program_name(), error.message()));
            tokio::time::sleep(RETRY_PAUSE).await;
            reply = self.call_in_time(Request { position: position.as_ref(), is_reopening: true, ..first }).await?;
        }
    }

    /// Makes the call, with all its attempts, within `--timeout`.
    async fn call_in_time(&self, request: Request<'_>) -> Result<Reply, Failure> {
        // A deadline that is too far away to be represented counts as no deadline.
        let deadline = Instant::now().checked_add(self.timeout);
        let may_change = Cell::new(false);
        let called = self.call(request, deadline, &may_change);
        let Some(deadline) = deadline else { return called.await };
        match tokio::time::timeout_at(deadline, called).await {
            Ok(result) => result,
            Err(_) => {
                let error = RpcError::deadline_exceeded(format!("no reply within {:?}", self.timeout));
                // `Failure::write` adds that the change may or may not have been applied, and has its own exit code.
                if may_change.get() { Err(Failure::write(&error)) } else { Err(Failure::rpc(&error.not_executed())) }
            }
        }
    }

    /// Tries the nodes in turn until one answers. Only a broken stream and a command with an idempotency key get
    /// further rounds, until the caller drops this future.
    ///
    /// `may_change` is set while a call is under way that may change something, and after one that may have. It lives
    /// outside of the future, so that the caller can read it after a timeout.
    async fn call(
        &self,
        request: Request<'_>,
        deadline: Option<Instant>,
        may_change: &Cell<bool>,
    ) -> Result<Reply, Failure> {
        let endpoints = self.endpoints.find(Wanted::Any).await?;
        let began = Instant::now();
        loop {
            let attempt = async |node| self.attempt(node, request, began, may_change).await;
            let mut reasons = match Round::new(endpoints.clients(deadline)).until_final(attempt).await {
                Ok(result) => return result,
                Err(reasons) => reasons,
            };
            // No node has answered. One may be restarting, or a load balancer may have picked a dead one each time. The
            // wait ends just before the deadline, so that the failure has the reasons.
            let has_time = deadline.is_none_or(|deadline| Instant::now() + 2 * RETRY_PAUSE < deadline);
            let awaits_node = has_time && (request.is_reopening || self.idempotency_key.is_some());
            if !may_change.get() && !awaits_node {
                reasons.sort();
                reasons.dedup();
                return Err(Failure::new(reasons.join("\n")).with("code", Code::Unavailable.as_str()));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Checks the call against one node, and sends it there. `began` is the time of the first attempt.
    async fn attempt(
        &self,
        Node { url, client }: Node,
        request: Request<'_>,
        began: Instant,
        may_change: &Cell<bool>,
    ) -> Tried<Result<Reply, Failure>, String> {
        // Whether an earlier attempt may have been executed.
        let is_uncertain = may_change.get();
        // Both checks go by what this node publishes: the schema of the arguments, and whether it keeps keys.
        let checked = self.check(&url, request.arguments).await;
        let kind = match checked.and_then(|checked| self.check_key(&url, checked)) {
            Ok(Checked::Good(kind)) => kind,
            Ok(Checked::Unreachable(why)) => return Tried::Failed(why),
            // This failure would say that nothing was sent, which is no longer true.
            Err(failure) if is_uncertain => return Tried::Failed(failure.to_string()),
            Err(failure) => return Tried::Final(Err(failure)),
        };
        // A retry after the server has forgotten the key would run the command twice. Retries stop at half of the
        // key's lifetime, which leaves the other half as a margin.
        let key_may_expire = kind.key_lifetime.is_none_or(|lifetime| began.elapsed() >= lifetime / 2);
        if is_uncertain && key_may_expire {
            return Tried::Final(Err(Failure::write(&RpcError::unavailable(
                "no reply, and the key may expire too soon",
            ))));
        }
        may_change.set(!kind.is_read_only);
        let error = match self.send(client, request, &kind).await {
            Ok(reply) => return Tried::Final(Ok(reply)),
            Err(error) if is_uncertain => error.maybe_executed(),
            Err(error) => error,
        };
        may_change.set(!kind.is_read_only && error.executed() != Executed::No);
        match error.code() {
            // Another node may be up, and this one has certainly not executed the call.
            Code::Unavailable if error.executed() == Executed::No => Tried::Failed(error.to_string()),
            _ if kind.is_read_only => Tried::Final(Err(Failure::rpc(&error))),
            // The outcome is unknown, and the key makes another attempt safe.
            Code::Unavailable | Code::DeadlineExceeded if self.idempotency_key.is_some() => {
                Tried::Failed(error.to_string())
            }
            // If the outcome is unknown, this failure says that the change may have been applied.
            _ => Tried::Final(Err(Failure::write(&error))),
        }
    }

    /// Sends the call to one node. A broken stream resumes after `position`. A command with an idempotency key gets
    /// only a part of `--timeout`, so that time remains to repeat it if this node stays silent.
    async fn send(&self, mut client: RpcClient, request: Request<'_>, kind: &MethodKind) -> Result<Reply, RpcError> {
        let Request { arguments, position, .. } = request;
        if let Some(position) = position {
            client = client.with(CallOptions::new().header(HeaderName::from_static("last-event-id"), position.clone()));
        }
        if !kind.is_read_only
            && let Some(key) = &self.idempotency_key
        {
            client = client.with(CallOptions::new().idempotency_key(key).timeout(self.timeout / KEYED_ATTEMPTS));
        }
        if kind.is_stream {
            client.stream(&self.method, arguments).await.map(|items| Reply::Stream(items, kind.resume.clone()))
        } else {
            client.try_call(&self.method, arguments).await.map(Reply::Single)
        }
    }

    /// Refuses a key that the server may ignore.
    fn check_key(&self, url: &str, checked: Checked) -> Result<Checked, Failure> {
        let Checked::Good(kind) = &checked else { return Ok(checked) };
        let sends_key = self.idempotency_key.is_some() && !kind.is_read_only;
        if sends_key && kind.key_lifetime.is_none() {
            return Err(not_sent(format!(
                "{url} does not say that it keeps idempotency keys for `{}`: that takes a replicated service",
                self.method
            )));
        }
        Ok(checked)
    }

    /// The arguments as text: parsing and printing them could change numbers between the check and the call.
    fn arguments(&self) -> Result<Box<RawValue>, Failure> {
        let mut input = Vec::new();
        let json = if self.json == STANDARD_INPUT {
            let read = std::io::stdin().read_to_end(&mut input).and_then(|_| text::decode(&input));
            read.map_err(|error| not_sent(format!("cannot read the arguments: {error}")))?
        } else {
            self.json.as_str().into()
        };
        let hint = if self.json == STANDARD_INPUT { "" } else { "; for a file, write `- < FILE` in their place" };
        let invalid = |error| not_sent(format!("the arguments are not JSON: {error}{hint}"));
        serde_json::from_str(&json).map_err(invalid)
    }

    /// Checks the call against the schemas of the server at `url`. Fails if the method does not exist or the arguments
    /// are invalid. With `--no-check`, or if the server publishes no schema, the call passes unchecked.
    ///
    /// Returns `Unreachable` if the server does not answer. With `--no-check`, that holds only for a call with an
    /// idempotency key.
    async fn check(&self, url: &str, arguments: &RawValue) -> Result<Checked, Failure> {
        let published = self.published(url.trim_end_matches('/')).await;
        let is_silent = matches!(published, Ok(Published { schema: Err(NoDocument::NoAnswer(_)), .. }));
        // A key is sent only to a server that says that it keeps keys, so it needs an answer even with --no-check.
        let lacks_answer_for_key = is_silent && self.idempotency_key.is_some();
        if self.no_check && !lacks_answer_for_key {
            return Ok(Checked::Good(published.map(|method| method.kind).unwrap_or_default()));
        }
        let Published { schema, kind } = published?;
        let document = match schema {
            Ok(document) => document,
            Err(NoDocument::NoAnswer(why)) => return Ok(Checked::Unreachable(why)),
            Err(NoDocument::Other(why)) => {
                note(format_args!("{}: the arguments are not checked: {why}", program_name()));
                return Ok(Checked::Good(kind));
            }
        };
        let value: Value = serde_json::from_str(arguments.get())
            .map_err(|error| not_sent(format!("the arguments are not JSON: {error}")))?;
        // This validates the arguments against the schema. `Err` means that the schema cannot be used.
        match check(&document, &value) {
            Ok(violations) if violations.is_empty() => {}
            Ok(violations) => {
                let mut text = format!("the arguments of `{}` are invalid and were not sent:", self.method);
                for violation in violations {
                    text += &format!("\n  {violation}");
                }
                return Err(not_sent(text));
            }
            Err(why) => note(format_args!("{}: the arguments are not checked: {why}", program_name())),
        }
        Ok(Checked::Good(kind))
    }

    /// Fetches what the server publishes about the method. Fails only if the server's index lacks the method. If a
    /// document cannot be fetched, the reason is in `schema`.
    async fn published(&self, url: &str) -> Result<Published, Failure> {
        let nothing = |why| Ok(Published { schema: Err(why), kind: MethodKind::default() });
        // Each document has its own time limit, so that a silent server leaves time to try the next one.
        let document_time = DOCUMENT_TIME_MIN.max(self.timeout / 3);
        let index = match fetch(self.endpoints.http(), &format!("{url}/_schema"), document_time).await {
            Ok(index) => index,
            Err(error) => return nothing(error),
        };
        let list = |value: &Value, name: &str| value[name].as_array().cloned().unwrap_or_default();
        let methods: Vec<Value> =
            list(&index, "services").iter().flat_map(|service| list(service, "methods")).collect();
        if methods.is_empty() {
            return nothing(NoDocument::Other(format!("{url} publishes no schemas")));
        }
        let is_requested = |method: &&Value| {
            method["name"] == *self.method || list(method, "aliases").iter().any(|alias| *alias == *self.method)
        };
        let Some(method) = methods.iter().find(is_requested) else {
            return Err(not_sent(self.unknown_method(url, &methods)));
        };
        // The index links to the schema of the arguments. Only a link below this server's `_schema/` is followed.
        let document = method["arguments"]["href"].as_str().filter(|href| href.starts_with("_schema/"));
        let schema = match document {
            Some(href) if !self.no_check => fetch(self.endpoints.http(), &format!("{url}/{href}"), document_time).await,
            _ => Err(NoDocument::Other(format!("{url} publishes no schema of `{}`", self.method))),
        };
        let kind = MethodKind {
            is_stream: method["stream"].is_object(),
            resume: Resume::for_method(method, &methods),
            is_read_only: method["idempotency"] == Idempotency::ReadOnly.as_str(),
            key_lifetime: method["keep_keys_s"].as_u64().map(Duration::from_secs),
        };
        Ok(Published { schema, kind })
    }

    /// The message for a method that the server lacks, with a similar name or else a list of its methods.
    fn unknown_method(&self, url: &str, methods: &[Value]) -> String {
        let names = || methods.iter().filter_map(|method| method["name"].as_str());
        let method = &self.method;
        match nearest_method(method, names()) {
            Some(near) => format!("{url} has no method `{method}`; did you mean `{near}`?"),
            None => {
                let shown: Vec<_> = names().take(METHODS_SHOWN_MAX).map(|name| format!("`{name}`")).collect();
                let more = names().count().saturating_sub(METHODS_SHOWN_MAX);
                let more = if more > 0 { format!(" and {more} more") } else { String::new() };
                format!("{url} has no method `{method}`; its methods are {}{more}", shown.join(", "))
            }
        }
    }
}

impl Resume {
    /// Reads the description of one of a server's methods. `None` unless it is a stream that can continue.
    fn for_method(method: &Value, methods: &[Value]) -> Option<Self> {
        let name = method["name"].as_str()?;
        // A stream that can resume names the field of its items that holds their position.
        if let Some(field) = method["stream"]["resume"]["item"].as_str() {
            return Some(Self::After(field.to_owned()));
        }
        // `NAME.live` is a live query only if there is a method `NAME`.
        let query = name.strip_suffix(".live")?;
        if methods.iter().any(|other| other["name"] == query) { Some(Self::Live) } else { None }
    }

    /// The position of an item, as a value for the header `Last-Event-ID`. `None` if it has none.
    fn position(&self, item: &RawValue) -> Option<HeaderValue> {
        let Self::After(field) = self else { return None };
        let text = match serde_json::from_str::<Value>(item.get()).ok()?.get(field)? {
            Value::Null => return None,
            Value::String(text) => text.clone(),
            number => number.to_string(),
        };
        text.parse().ok()
    }
}

/// The method does not exist or the arguments are invalid, so that nothing was sent.
fn not_sent(message: impl std::fmt::Display) -> Failure {
    Failure::usage(message)
}
