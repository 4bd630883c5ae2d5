//! The documents that describe a catalogue: OpenAPI, OpenRPC and `.proto` files for programs, clients in
//! TypeScript and Python, and Markdown, HTML and plain text for people. Each file adds methods to [`Catalogue`].

mod components;
mod draft07;
mod errors;
pub mod grpc;
mod html;
mod index;
mod keys;
mod keywords;
mod literal;
mod markdown;
mod names;
mod openapi;
mod openrpc;
mod outline;
mod python;
mod samples;
mod state;
mod text;
#[allow(missing_docs, reason = "`Tool` is hidden")]
mod tools;
mod type_documents;
mod typescript;
mod variants;

use serde_json::{Value, json};

use crate::{Catalogue, StreamDescriptor};

pub use html::html_policy;
pub use tools::Tool;

impl Catalogue {
    /// All documents as files, for people and programs that have no server to ask: the path and the text of each. These
    /// are `client.py`, `client.ts`, `docs.html`, `schema.md` and, as indented JSON, `contract.json`, `index.json`,
    /// `openapi.json`, `openapi-3.0.json`, `openapi-3.1.json`, `openrpc.json` and `types/Name.json`, and those of
    /// [`Catalogue::grpc_files`] below `grpc/` unless it fails. A program with tools also has `tools.json`.
    pub fn files(&self) -> Vec<(String, String)> {
        let file = |path: &str, document: &Value| (path.to_owned(), text::pretty(document) + "\n");
        let mut files = vec![
            ("client.py".to_owned(), self.python()),
            ("client.ts".to_owned(), self.typescript()),
            file("contract.json", &self.contract()),
            ("docs.html".to_owned(), self.html()),
            file("index.json", &self.index()),
            file("openapi-3.0.json", &self.openapi_3_0()),
            file("openapi-3.1.json", &self.openapi_3_1()),
            file("openapi.json", &self.openapi()),
            file("openrpc.json", &self.openrpc()),
            ("schema.md".to_owned(), self.markdown()),
        ];
        if let Some(tools) = self.tool_list() {
            files.push(file("tools.json", &tools));
        }
        for (path, text) in self.grpc_files().unwrap_or_default() {
            files.push((format!("grpc/{path}"), text));
        }
        for name in self.document_names() {
            let document = self.type_document(name).expect("the name is one of the catalogue's");
            files.push(file(&format!("types/{name}.json"), &document));
        }
        files
    }

    /// The object `info` of OpenAPI and OpenRPC documents.
    fn info_object(&self, description: Option<String>) -> Value {
        let fingerprint = self.fingerprint();
        // Some generators give the version to a package, which must have a semantic one.
        let version = self.info.version.clone().unwrap_or_else(|| format!("0.0.0+{fingerprint}"));
        without_nulls(json!({
            "title": self.title(),
            "version": version,
            "description": description,
            "x-fingerprint": fingerprint,
        }))
    }
}

/// How a method sends its stream, as documents show it: the heartbeat interval, and any fields for resuming.
fn stream(stream: StreamDescriptor) -> Value {
    let resume = stream.resume.map(|resume| json!({ "argument": resume.argument, "item": resume.item }));
    without_nulls(json!({ "heartbeat_ms": stream.heartbeat_ms, "resume": resume }))
}

/// `object` without the members that are null, so that optional members can be written like others.
fn without_nulls(mut object: Value) -> Value {
    if let Some(members) = object.as_object_mut() {
        members.retain(|_, value| !value.is_null());
    }
    object
}
