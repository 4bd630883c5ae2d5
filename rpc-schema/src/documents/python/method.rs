//! One method of a service, in the blocking client and in the async one.

use serde_json::Value;

use super::hint::Hint;
use super::text::{docstring, list, string};
use super::types::Types;
use super::{bytes, names};
use crate::documents::keys::{keep_seconds, takes_key};
use crate::documents::literal::{Syntax, literal, python, wrapped};
use crate::documents::names::Names;
use crate::{Catalogue, Idempotency, MethodDescriptor, ServiceDescriptor};

const PYTHON: Syntax = python(string);

/// Which of the two clients is written.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    Blocking,
    Async,
}

impl Mode {
    /// How the names of its classes begin.
    pub(super) fn prefix(self) -> &'static str {
        match self {
            Self::Blocking => "",
            Self::Async => "Async",
        }
    }
}

pub(super) struct Method {
    descriptor: &'static MethodDescriptor,
    name: String,
    /// The name of the constant with its `facts`, which are what the transport must know about it.
    constant: String,
    facts: Vec<String>,
    input: Input,
    /// The parameters for the runtime's `_Options`, in its order.
    options: Vec<(String, Hint)>,
    /// The name of the option with the headers.
    headers_name: String,
    reply: Hint,
    exception: Option<String>,
}

/// What a caller passes.
enum Input {
    /// The fields of an object, as keyword arguments.
    Fields(Vec<Parameter>),
    /// Any other message, as one positional argument.
    Message(Hint),
    /// A stream of messages.
    Items(Hint),
}

struct Parameter {
    name: String,
    /// The name in JSON.
    key: String,
    hint: Hint,
    is_required: bool,
    docs: String,
}

impl Method {
    /// `members` are the names in the class of the service.
    pub(super) fn new(
        catalogue: &Catalogue,
        service: &ServiceDescriptor,
        method: &'static MethodDescriptor,
        members: &mut Names,
        types: &mut Types<'_>,
    ) -> Self {
        let messages = catalogue.messages(method);
        let arguments = &messages.arguments.document;
        let mut scope = names::for_members();
        let mut facts = facts(service, method);
        let bytes_form = catalogue.derived_document(arguments).as_ref().and_then(bytes::form_in);
        facts.extend(bytes_form.map(|form| format!("bytes_as={}", string(form))));
        let input = if method.takes_stream {
            facts.push("takes_items=True".to_owned());
            Input::Items(types.of_document(arguments))
        } else if let Some(fields) = types.fields(arguments) {
            let parameters = fields.iter().map(|field| Parameter {
                name: scope.claim(&names::member(&field.name)),
                key: field.name.clone(),
                hint: field.parameter_hint(bytes_form.is_some()),
                is_required: field.is_required,
                docs: field.docs.clone(),
            });
            Input::Fields(parameters.collect())
        } else {
            Input::Message(types.of_document(arguments))
        };
        // These claim their names last, so that `timeout=5` sets a field of that name, if the message has one.
        let timeout_name = scope.claim("timeout");
        let headers_name = scope.claim("headers");
        let headers = Hint::Standard("Mapping", vec![Hint::plain("str"); 2]);
        let mut options = vec![(timeout_name, Hint::plain("float")), (headers_name.clone(), headers)];
        if takes_key(service, method) {
            options.push((scope.claim("idempotency_key"), Hint::plain("str")));
        }
        let exception = messages.error.as_ref().map(|error| types.exception(&error.document).to_owned());
        facts.extend(exception.iter().map(|exception| format!("error={exception}")));
        let unprefixed = method.name.strip_prefix(&format!("{}.", service.prefix)).unwrap_or(method.name);
        Self {
            descriptor: method,
            name: members.claim(&names::member(unprefixed)),
            constant: types.names.claim(&format!("_METHOD_{}", method.name.to_ascii_uppercase())),
            facts,
            input,
            options,
            headers_name,
            reply: types.of_document(&messages.reply.document),
            exception,
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The source of a call of this method that sends `message`.
    pub(super) fn call_with(&self, message: &Value) -> String {
        let arguments = match &self.input {
            Input::Message(_) => literal(message, &PYTHON),
            Input::Items(_) => format!("[{}]", literal(message, &PYTHON)),
            Input::Fields(fields) => {
                let keyword = |field: &Parameter| {
                    let value = literal(message.get(&field.key)?, &PYTHON);
                    Some(format!("{}={value}", field.name))
                };
                wrapped(&fields.iter().filter_map(keyword).collect::<Vec<_>>(), &PYTHON)
            }
        };
        format!("{}({arguments})", self.name)
    }

    pub(super) fn constant(&self) -> String {
        list("", &format!("{}: _Method[{}] = _Method(", self.constant, self.reply.text()), &self.facts, ")")
    }

    /// The source of the method, in a class that has these `members`.
    pub(super) fn declaration(&self, mode: Mode, members: &[&str]) -> String {
        let reply = self.reply.text_among(members);
        let (define, returned, call) = match (self.descriptor.is_stream(), mode) {
            (false, Mode::Blocking) => ("def", reply, "self._transport.call"),
            (false, Mode::Async) => ("async def", reply, "await self._transport.call"),
            (true, Mode::Blocking) => ("def", format!("Generator[{reply}, None, None]"), "self._transport.stream"),
            (true, Mode::Async) => ("def", format!("AsyncGenerator[{reply}, None]"), "self._transport.stream"),
        };
        let parameters = self.parameters(mode, members);
        let signature = list("    ", &format!("{define} {}(", self.name), &parameters, &format!(") -> {returned}:"));
        let options: Vec<_> = self.options.iter().map(|(name, _)| name.clone()).collect();
        let passed = [self.constant.clone(), self.messages(), "_options".to_owned()];
        let indent = "        ";
        [
            signature,
            docstring(&self.docs(), indent),
            list(indent, "_options = _Options(", &options, ")"),
            // They may have a token, and a report of an error shows the variables of each frame.
            format!("{indent}del {}\n", self.headers_name),
            list(indent, &format!("return {call}("), &passed, ")"),
        ]
        .concat()
    }

    fn parameters(&self, mode: Mode, members: &[&str]) -> Vec<String> {
        let mut parameters = vec!["self".to_owned()];
        match &self.input {
            Input::Fields(_) => {}
            Input::Message(hint) => parameters.push(format!("message: {}", hint.text_among(members))),
            Input::Items(hint) => {
                let item = hint.text_among(members);
                parameters.push(match mode {
                    Mode::Blocking => format!("items: Iterable[{item}]"),
                    Mode::Async => format!("items: Iterable[{item}] | AsyncIterable[{item}]"),
                });
            }
        }
        parameters.push("*".to_owned());
        for Parameter { name, hint, is_required, .. } in self.fields() {
            if *is_required {
                parameters.push(format!("{name}: {}", hint.text_among(members)));
            } else {
                let hint = Hint::union([hint.clone(), Hint::plain("Omitted")]);
                parameters.push(format!("{name}: {} = OMITTED", hint.text_among(members)));
            }
        }
        for (name, hint) in &self.options {
            parameters.push(format!("{name}: {} | None = None", hint.text_among(members)));
        }
        parameters
    }

    fn fields(&self) -> &[Parameter] {
        match &self.input {
            Input::Fields(fields) => fields,
            Input::Message(_) | Input::Items(_) => &[],
        }
    }

    /// The expression for the messages that the call sends.
    fn messages(&self) -> String {
        let fields = match &self.input {
            Input::Fields(fields) => fields,
            Input::Message(_) => return "[message]".to_owned(),
            Input::Items(_) => return "items".to_owned(),
        };
        let entries: Vec<_> = fields.iter().map(|field| format!("{}: {}", string(&field.key), field.name)).collect();
        let object = format!("{{{}}}", entries.join(", "));
        if fields.iter().all(|field| field.is_required) { format!("[{object}]") } else { format!("[_given({object})]") }
    }

    fn docs(&self) -> String {
        let mut docs = self.descriptor.description();
        if let Some(reason) = self.descriptor.deprecated {
            docs += &format!("\n\nDeprecated: {reason}");
        }
        let documented: Vec<_> = self.fields().iter().filter(|field| !field.docs.is_empty()).collect();
        if !documented.is_empty() {
            docs += "\n\nArgs:";
        }
        for field in documented {
            docs += &format!("\n    {}: {}", field.name, field.docs.replace('\n', "\n        "));
        }
        if let Some(exception) = &self.exception {
            docs += &format!("\n\nRaises:\n    {exception}: The method's own error.");
        }
        docs
    }
}

/// What the descriptor says about sending a call, as arguments of the runtime's `_Method`.
fn facts(service: &ServiceDescriptor, method: &MethodDescriptor) -> Vec<String> {
    let seconds = |ms: u64| ms as f64 / 1_000.0;
    let mut facts = vec![string(method.name)];
    if method.is_read_only() {
        facts.push("read_only=True".to_owned());
    }
    if method.idempotency == Idempotency::Idempotent {
        facts.push("idempotent=True".to_owned());
    }
    if let Some(stream) = method.stream {
        facts.push(format!("heartbeat={}", seconds(stream.heartbeat_ms)));
        // A live query of a replicated service has no positions, but begins with the current answer each time.
        if stream.resume.is_some() || service.is_replicated {
            facts.push("resumes=True".to_owned());
        }
    } else {
        facts.extend(method.timeout_ms.map(|ms| format!("timeout={}", seconds(ms))));
        facts.extend(keep_seconds(service, method).map(|seconds| format!("keep_keys={seconds}")));
    }
    facts
}
