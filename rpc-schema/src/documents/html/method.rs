//! The article of a method: its messages and errors on one side, and how to call it on the other.

use serde_json::Value;

use super::badges::badges;
use super::escape;
use super::parts::{fields, json_block, type_html};
use super::prose::prose;
use crate::doc_comment::first_paragraph;
use crate::documents::errors::example_error;
use crate::documents::grpc::Table;
use crate::documents::keys::takes_key;
use crate::documents::samples::{Sample, Samples};
use crate::documents::text::{method_anchor, pretty, reply_title};
use crate::example::error_field;
use crate::schema::Piece;
use crate::{Catalogue, Code, Message, MethodDescriptor, ServiceDescriptor};

impl Catalogue {
    /// `table` is the gRPC table of the method's service, if that has one.
    pub(super) fn html_method(
        &self,
        service: &ServiceDescriptor,
        method: &MethodDescriptor,
        table: Option<&Table>,
        samples: &Samples<'_>,
    ) -> String {
        let messages = self.messages(method);
        let anchor = escape(&method_anchor(method.name));
        let deprecated = method
            .deprecated
            .map(|reason| format!("<div class=\"warning\">{}</div>", prose(&format!("**Deprecated:** {reason}"))));
        // The filter finds what a folded method shows, which is its first paragraph.
        let search = format!("{} {} {}", method.name, method.aliases.join(" "), first_paragraph(&method.description()));
        // People should not call internal methods: a vote for a new term, for example, deposes a leader.
        let how_to_call = if service.is_internal { String::new() } else { self.how_to_call(method, samples) };
        format!(
            "<article class=\"method\" id=\"{anchor}\" data-method=\"{name}\" data-search=\"{search}\"{data}>\n\
             <div class=\"head\"><h3><a href=\"#{anchor}\"><span class=\"verb\">POST</span> /{name}</a></h3>\
             {badges}</div>\n\
             {deprecated}<div class=\"prose\">{docs}</div>{grpc}\n\
             <div class=\"sides\"><div class=\"messages\">{arguments}{reply}{errors}</div>\n\
             <div class=\"calling\">{how_to_call}<h4>Example of {reply_name}</h4>{example}</div></div></article>\n",
            name = escape(method.name),
            search = escape(&search.to_lowercase()),
            data = self.data_for_script(service, method),
            badges = badges(&self.method_badges(service, method)),
            deprecated = deprecated.unwrap_or_default(),
            docs = prose(&method.description()),
            grpc = table.and_then(|table| grpc_name(table, method)).unwrap_or_default(),
            arguments = self.html_message("arguments", self.arguments_title(method), &messages.arguments),
            reply = self.html_message("reply", reply_title(method), &messages.reply),
            errors = self.html_errors(method),
            reply_name = if method.is_stream() { "an item" } else { "the reply" },
            example = json_block(&self.example(&messages.reply.document)),
        )
    }

    /// The attributes that tell the script which field of a successful reply can report a refusal, whether the reply is
    /// a stream, and whether the method takes an idempotency key.
    fn data_for_script(&self, service: &ServiceDescriptor, method: &MethodDescriptor) -> String {
        let reply = &self.definitions()[&self.messages(method).reply.document];
        let mut data = String::new();
        if let Some(field) = error_field(reply, self.definitions()) {
            data += &format!(" data-refusal=\"{}\"", escape(field));
        }
        if method.is_stream() {
            data += " data-stream";
        }
        if takes_key(service, method) {
            data += " data-keyed";
        }
        data
    }

    /// The samples, and the place for the form that calls a live server.
    fn how_to_call(&self, method: &MethodDescriptor, samples: &Samples<'_>) -> String {
        let figure = |Sample { language, code }: &Sample| {
            format!("<figure><figcaption>{language}</figcaption><pre><code>{}</code></pre></figure>", escape(code))
        };
        let figures: String = samples.of(method).iter().map(figure).collect();
        let example = escape(&pretty(&self.example_arguments(method)));
        format!("<div class=\"samples\">{figures}</div>\n<div class=\"try\" data-example=\"{example}\" hidden></div>\n")
    }

    fn html_message(&self, class: &str, title: &str, message: &Message) -> String {
        let is_empty = self.fields(message).is_some_and(|fields| fields.properties.is_empty() && !fields.is_open);
        let is_plain = self.definitions()[&message.document].resolved(self.definitions()).alternatives.is_empty();
        if is_empty && is_plain {
            let none = "<p class=\"more\">None: an empty object.</p>";
            return format!("<section class=\"message {class}\"><h4>{title}</h4>{none}</section>");
        }
        let name = self.link_to_type(message);
        let fields = fields(&self.message_outline(message));
        format!("<section class=\"message {class}\"><h4>{title} {name}</h4>{fields}</section>")
    }

    /// Only a named type has an article to link to.
    fn link_to_type(&self, message: &Message) -> String {
        let is_named = self.types().contains_key(&message.document);
        if is_named { type_html(&[Piece::Type(&message.document)]) } else { String::new() }
    }

    /// Each error of the method's own, and one that any method can return.
    fn html_errors(&self, method: &MethodDescriptor) -> String {
        let name = self.messages(method).error.as_ref().map(|error| self.link_to_type(error)).unwrap_or_default();
        let mut bodies = self.own_error_variants(method);
        let invalid = Code::InvalidArgument;
        bodies.push(example_error(invalid.as_str(), invalid.description(), method.is_read_only()));
        let errors: String = bodies.iter().map(error_details).collect();
        format!(
            "<section class=\"message error\"><h4>Errors {name}</h4>{errors}\
             <p class=\"more\">Any call can also fail with <a href=\"#errors\">another code</a>.</p></section>"
        )
    }
}

/// An error as a line with its HTTP status, which unfolds to the body that arrives.
fn error_details(body: &Value) -> String {
    let name = body["code"].as_str().unwrap_or_default();
    let code = Code::ALL.iter().find(|code| code.as_str() == name).unwrap_or(&Code::Unknown);
    let variant = variant_name(body).map(|variant| format!(" <code>{}</code>", escape(variant))).unwrap_or_default();
    format!(
        "<details class=\"failure\"><summary><span class=\"status\">{}</span> <code>{}</code>{variant} \
         <span class=\"cause\">{}</span></summary>{}</details>",
        code.http_status(),
        escape(name),
        escape(body["message"].as_str().unwrap_or_default()),
        json_block(body)
    )
}

/// The name by which callers know a method's own error: a text, or the only key of an object.
fn variant_name(body: &Value) -> Option<&str> {
    let error = body["details"].as_array()?.iter().find_map(|detail| detail.get("error"))?;
    match error {
        Value::String(name) => Some(name),
        Value::Object(members) if members.len() == 1 => members.keys().next().map(String::as_str),
        _ => None,
    }
}

/// The paragraph with the full name of a method in gRPC.
fn grpc_name(table: &Table, method: &MethodDescriptor) -> Option<String> {
    let entry = table.methods.iter().find(|entry| entry.descriptor.name == method.name)?;
    let name = entry.names.first()?;
    Some(format!("<p class=\"grpc\">gRPC: <code>{}/{}</code></p>", escape(&table.path()), escape(name)))
}
