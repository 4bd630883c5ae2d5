//! One method, or one type, as plain text for a terminal.

use serde_json::Value;

use crate::documents::errors::example_error;
use crate::documents::outline::Outline;
use crate::documents::state::StateTypes;
use crate::references::reachable;
use crate::schema::{text as type_words, type_text};
use crate::{Catalogue, Idempotency, Message, MethodDescriptor, Resume, ServiceDescriptor, StreamDescriptor};

/// The indentation of lines that belong to the line above.
const INDENT: &str = "  ";

impl Catalogue {
    /// Describes the method `name` in plain text: its signature, properties and documentation, the fields of its
    /// messages and their types, examples, and a `curl` command for a server at `base_url`. `None` if there is no such
    /// method.
    pub fn show(&self, name: &str, base_url: &str) -> Option<String> {
        let (service, method) = self.method(name)?;
        let messages = self.messages(method);
        let example_arguments = self.example(&messages.arguments.document);
        let mut text = Text::default();
        text.line(&self.signature(method));
        text.indented(&badge_list(service, method).join(" | "));
        if !method.description().is_empty() {
            text.blank();
            for line in method.description().lines() {
                text.line(line);
            }
        }
        self.message(self.arguments_title(method), &messages.arguments, &mut text);
        self.message(reply_title(method), &messages.reply, &mut text);
        if let Some(error) = &messages.error {
            self.message("Error", error, &mut text);
        }
        self.failures(method, &mut text);
        let documents: Vec<&str> = messages.iter().map(|message| message.document.as_str()).collect();
        self.referenced_types(&documents, &mut text);
        text.blank();
        text.line(&curl(base_url, method, &example_arguments));
        Some(text.0)
    }

    /// Describes the type document `name` in plain text: its documentation, its fields or alternatives and their types,
    /// an example, and the methods that use it. `None` if there is no such type.
    pub fn show_type(&self, name: &str) -> Option<String> {
        // This only checks that the type exists.
        self.json_schema(name)?;
        let mut text = Text::default();
        text.line(name);
        text.outline(&self.outline(name));
        text.json(&self.example(name));
        self.referenced_types(&[name], &mut text);
        text.blank();
        text.line("Used by:");
        for (method, roles) in self.methods_with(name) {
            text.indented(&format!("{method} ({})", roles.join(", ")));
        }
        Some(text.0)
    }

    /// Describes the state of a service in plain text: its fields, and the types in them. `None` unless the service has
    /// the option `state`.
    pub fn show_state(&self, service: &ServiceDescriptor) -> Option<String> {
        let state = StateTypes::new(service)?;
        let mut text = Text::default();
        text.line("State:");
        text.outline(&state.outline());
        for (name, outline) in state.types() {
            text.named_outline(name, &outline);
        }
        Some(text.0)
    }

    /// The methods whose messages contain the type `name`, each with the names of these messages.
    fn methods_with(&self, name: &str) -> Vec<(&'static str, Vec<&'static str>)> {
        let holds =
            |message: &Message| message.document == name || reachable([&message.schema], self.types()).contains(name);
        let mut users = Vec::new();
        for (_, method) in self.methods() {
            let messages = ["arguments", "reply", "error"].into_iter().zip(self.messages(method).iter());
            let roles: Vec<&str> = messages.filter(|(_, message)| holds(message)).map(|(role, _)| role).collect();
            if !roles.is_empty() {
                users.push((method.name, roles));
            }
        }
        users
    }

    /// Writes a message under `title`: its fields or alternatives, and an example.
    fn message(&self, title: &str, message: &Message, text: &mut Text) {
        text.blank();
        let is_named = self.types().contains_key(&message.document);
        text.line(&if is_named { format!("{title}: {}", message.document) } else { format!("{title}:") });
        text.outline(&self.outline(&message.document));
        text.json(&self.example(&message.document));
    }

    /// Writes examples of failed calls: one that any method can return, and one for each code of its own error type.
    fn failures(&self, method: &MethodDescriptor, text: &mut Text) {
        text.blank();
        text.line(
            "A failed call returns an HTTP status and an error with the code that belongs to it, such as 400 and",
        );
        text.indented(&example_error("invalid_argument", "the cause", method.is_read_only()).to_string());
        let own = self.own_errors(method);
        if !own.is_empty() {
            text.line("The method's own error is in the details:");
            for error in &own {
                text.indented(&error.to_string());
            }
        }
    }

    /// Writes the section "Types": all that the type documents `documents` refer to, at any depth, except themselves.
    fn referenced_types(&self, documents: &[&str], text: &mut Text) {
        let mut names = reachable(documents.iter().filter_map(|name| self.json_schema(name)), self.types());
        names.retain(|name| !documents.contains(name));
        if names.is_empty() {
            return;
        }
        text.blank();
        text.line("Types:");
        for name in names {
            text.named_outline(name, &self.outline(name));
        }
    }

    /// The parts of the type document `name`.
    fn outline(&self, name: &str) -> Outline<'_> {
        Outline::new(self.definitions()[name].resolved(self.definitions()), self.definitions())
    }

    /// The method as one line, such as `put(key: string, version: integer) -> PutReply`.
    fn signature(&self, method: &MethodDescriptor) -> String {
        let messages = self.messages(method);
        let parameters = if method.takes_stream {
            format!("stream of {}", self.message_type(&messages.arguments))
        } else {
            self.parameter_list(&messages.arguments)
        };
        let error = messages.error.as_ref().map(|error| format!(" or {}", self.message_type(error)));
        let stream = if method.is_stream() { "stream of " } else { "" };
        let reply = format!("{stream}{}", self.message_type(&messages.reply));
        format!("{}({parameters}) -> {reply}{}", method.name, error.unwrap_or_default())
    }

    /// The fields of the arguments, as in `key: string, ttl?: integer`, or their type if they are not an object.
    fn parameter_list(&self, arguments: &Message) -> String {
        let Some(fields) = self.fields(arguments) else { return self.message_type(arguments) };
        let mut parameters = Vec::new();
        for (name, schema) in &fields.properties {
            let mark = if fields.is_required(name) { "" } else { "?" };
            parameters.push(format!("{name}{mark}: {}", type_text(schema)));
        }
        // The message also has keys that it does not name, as with a flattened map.
        if fields.is_open {
            parameters.push("...".to_owned());
        }
        parameters.join(", ")
    }

    /// What the schema of the arguments describes.
    pub(crate) fn arguments_title(&self, method: &MethodDescriptor) -> &'static str {
        if method.takes_stream { "Arguments, item by item" } else { "Arguments" }
    }
}

/// Text that grows line by line.
#[derive(Default)]
struct Text(String);

impl Text {
    fn line(&mut self, line: &str) {
        self.0.push_str(line.trim_end());
        self.0.push('\n');
    }

    fn blank(&mut self) {
        self.0.push('\n');
    }

    fn indented(&mut self, line: &str) {
        self.line(&format!("{INDENT}{line}"));
    }

    /// A field or an alternative: `name: facts`, and its documentation below.
    fn entry(&mut self, name: &str, facts: &str, docs: &str) {
        let colon = if facts.is_empty() { "" } else { ": " };
        self.indented(&format!("{INDENT}{name}{colon}{facts}"));
        for line in docs.lines().filter(|line| !line.is_empty()) {
            self.indented(&format!("{INDENT}{INDENT}{INDENT}{line}"));
        }
    }

    /// The documentation of a type, and its fields or alternatives.
    fn outline(&mut self, outline: &Outline<'_>) {
        for line in outline.docs.lines().filter(|line| !line.is_empty()) {
            self.indented(line);
        }
        // `whole` is the entire type in words, where fields and alternatives do not say it all.
        if let Some(whole) = &outline.whole {
            self.entry(&type_words(whole), "", "");
        }
        for field in &outline.fields {
            let mut facts = vec![type_words(&field.pieces)];
            facts.extend(field.notes.iter().cloned());
            if field.is_deprecated {
                facts.push("deprecated".to_owned());
            }
            let mark = if field.is_required { "" } else { "?" };
            self.entry(&format!("{}{mark}", field.name), &facts.join(", "), field.docs);
        }
        for alternative in &outline.alternatives {
            self.entry(&type_words(&alternative.pieces), "", alternative.docs);
        }
    }

    /// The name of a type, and its outline one level deeper.
    fn named_outline(&mut self, name: &str, outline: &Outline<'_>) {
        self.indented(name);
        let mut own = Self::default();
        own.outline(outline);
        for line in own.0.lines() {
            self.indented(line);
        }
    }

    fn json(&mut self, value: &Value) {
        for line in pretty(value).lines() {
            self.indented(line);
        }
    }
}

/// The properties of a method in a few words each, beginning with the name of its service.
pub(crate) fn badge_list(service: &ServiceDescriptor, method: &MethodDescriptor) -> Vec<String> {
    let mut badges = vec![service.name.to_owned()];
    if service.is_internal {
        badges.push("internal".to_owned());
    }
    badges.push(match method.idempotency {
        Idempotency::None => "changes state".to_owned(),
        Idempotency::Idempotent => "idempotent".to_owned(),
        Idempotency::ReadOnly => "read only".to_owned(),
    });
    if super::keys::takes_key(service, method) {
        badges.push("takes an idempotency key".to_owned());
    }
    if let Some(stream) = method.stream {
        badges.push(stream_badge(stream));
    }
    badges.extend(call_option_badges(method));
    badges.push(format!("compat {}", service.compat.as_str()));
    if !method.aliases.is_empty() {
        badges.push(format!("also {}", method.aliases.join(", ")));
    }
    if let Some(reason) = method.deprecated {
        badges.push(format!("deprecated: {reason}"));
    }
    badges
}

/// The timeout, the retries and the hedging delay of a method, as far as it sets them.
pub(crate) fn call_option_badges(method: &MethodDescriptor) -> Vec<String> {
    let mut badges = Vec::new();
    if let Some(ms) = method.timeout_ms {
        badges.push(format!("timeout {ms} ms"));
    }
    if let Some(retries) = method.retries {
        badges.push(format!("retries {retries}"));
    }
    if let Some(ms) = method.hedge_ms {
        badges.push(format!("hedged after {ms} ms"));
    }
    badges
}

/// What a stream is in a few words.
pub(crate) fn stream_badge(stream: StreamDescriptor) -> String {
    match stream.resume {
        Some(Resume { argument, .. }) => format!("stream, continues from {argument}"),
        None => "stream".to_owned(),
    }
}

/// What the schema of the reply describes.
pub(crate) fn reply_title(method: &MethodDescriptor) -> &'static str {
    if method.is_stream() { "Reply, item by item" } else { "Reply" }
}

/// A shell command that calls `method` of a server at `base_url`.
pub(crate) fn curl(base_url: &str, method: &MethodDescriptor, arguments: &Value) -> String {
    // This is how the shell accepts a quote inside of quotes.
    let body = arguments.to_string().replace('\'', r"'\''");
    let base_url = base_url.trim_end_matches('/');
    // Without the option, curl buffers the items.
    let unbuffered = if method.is_stream() { " -N" } else { "" };
    let method = method.name;
    format!("curl{unbuffered} -X POST '{base_url}/{method}' -H 'Content-Type: application/json' -d '{body}'")
}

/// The anchor of a method, in HTML and in Markdown.
pub(crate) fn method_anchor(name: &str) -> String {
    format!("method-{name}")
}

/// The anchor of a type.
pub(crate) fn type_anchor(name: &str) -> String {
    format!("type-{name}")
}

/// `value` as indented JSON.
pub(crate) fn pretty(value: &Value) -> String {
    format!("{value:#}")
}
