//! The documents that a server publishes about itself: its API descriptions and schemas, below `/_schema`.
//!
//! A server that starts only checks them, which finds wire names that conflict, and describes its tools. Each document
//! is written when it is requested for the first time: most of them never are.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, Response, header};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
pub(in crate::server) use traitwire_schema::DocumentInfo;
use traitwire_schema::{Catalogue, ServiceDescriptor, Tool, html_policy};

use crate::server::response;
use crate::sync::RwLock;

/// The type of documents that browsers show as they are.
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

/// The documents of a server.
pub(in crate::server) struct Documents {
    /// All services, below `_schema`.
    whole: Description,
    /// Those for callers, below `_schema/public`.
    public: Description,
    pub(in crate::server) tools: Vec<Tool>,
    /// The name and the version of the server, for callers of tools.
    pub(in crate::server) tool_server: Box<RawValue>,
    /// Those that have been written, by their paths.
    written: RwLock<HashMap<String, Document>>,
    /// Held while a document is written, so that many requests for it do not write it many times.
    writing: tokio::sync::Mutex<()>,
}

/// What one set of documents is made from.
struct Description {
    catalogue: Catalogue,
    /// The files for gRPC by their paths below `grpc/`, which are made together.
    grpc_files: OnceLock<BTreeMap<String, String>>,
}

/// A document as it is sent.
#[derive(Clone)]
pub(in crate::server) struct Document {
    content_type: &'static str,
    pub(in crate::server) text: Bytes,
    /// The Content-Security-Policy of a page.
    policy: Option<HeaderValue>,
}

impl Documents {
    /// The documents of `services`.
    ///
    /// # Panics
    /// If wire names conflict. The message names the places and a remedy.
    pub(in crate::server) fn new(
        services: &[&'static ServiceDescriptor],
        info: DocumentInfo,
        has_opt_in_tools: bool,
    ) -> Self {
        let catalogue = match Catalogue::deferred(services) {
            Ok(catalogue) => catalogue.with_info(info).with_opt_in_tools(has_opt_in_tools),
            Err(error) => panic!("the services of this server do not fit together: {error}"),
        };
        Self {
            tools: catalogue.tools(),
            tool_server: to_raw_value(&catalogue.tool_server()).expect("it is JSON"),
            public: Description::new(catalogue.public()),
            whole: Description::new(catalogue),
            written: RwLock::default(),
            writing: tokio::sync::Mutex::default(),
        }
    }

    /// The document at a path; `None` if there is none. Generating a document takes a while, so it runs on a thread
    /// that does not serve other requests.
    pub(in crate::server) async fn at(self: &Arc<Self>, path: &str) -> Option<Document> {
        if let Some(document) = self.written(path) {
            return Some(document);
        }
        let _writing_guard = self.writing.lock().await;
        // Another request may have written it while this one waited.
        if let Some(document) = self.written(path) {
            return Some(document);
        }
        // The blocking task stores the document itself, so the work is kept even if this caller leaves.
        let documents = Arc::clone(self);
        let path = path.to_owned();
        let writing = spawn_blocking(move || {
            let document = documents.write(&path)?;
            documents.written.write().insert(path, document.clone());
            Some(document)
        });
        // A task that has panicked or was cancelled counts as no document.
        writing.await.ok().flatten()
    }

    fn written(&self, path: &str) -> Option<Document> {
        self.written.read().get(path).cloned()
    }

    /// Generates the document at a path; `None` if there is none.
    fn write(&self, path: &str) -> Option<Document> {
        match path.strip_prefix("_schema/public") {
            Some(rest) => self.public.write(rest),
            None => self.whole.write(path.strip_prefix("_schema")?),
        }
    }
}

impl Description {
    fn new(catalogue: Catalogue) -> Self {
        Self { catalogue, grpc_files: OnceLock::new() }
    }

    /// Generates the document at a path that is relative to the index, and so is empty or begins with `/`.
    fn write(&self, path: &str) -> Option<Document> {
        let catalogue = &self.catalogue;
        Some(match path {
            "" => json(&catalogue.index()),
            "/openrpc.json" => json(&catalogue.openrpc()),
            "/openapi.json" => json(&catalogue.openapi()),
            "/openapi-3.0.json" => json(&catalogue.openapi_3_0()),
            "/openapi-3.1.json" => json(&catalogue.openapi_3_1()),
            "/contract.json" => json(&catalogue.contract()),
            "/tools.json" => json(&catalogue.tool_list()?),
            "/fingerprint" => json(&json!({ "fingerprint": catalogue.fingerprint() })),
            "/docs" => page(catalogue.html()),
            "/client.py" => plain(PLAIN_TEXT, catalogue.python()),
            "/client.ts" => plain("text/typescript; charset=utf-8", catalogue.typescript()),
            "/schema.md" => plain("text/markdown; charset=utf-8", catalogue.markdown()),
            "/grpc" => plain(PLAIN_TEXT, self.grpc_files().keys().map(|file| format!("{file}\n")).collect()),
            _ => match path.strip_prefix("/types/") {
                Some(file) => json(&catalogue.type_document(file.strip_suffix(".json")?)?),
                None => plain(PLAIN_TEXT, self.grpc_files().get(path.strip_prefix("/grpc/")?)?.clone()),
            },
        })
    }

    /// The first call generates all of them. A server without the feature `grpc` has none.
    fn grpc_files(&self) -> &BTreeMap<String, String> {
        self.grpc_files.get_or_init(|| {
            if !cfg!(feature = "grpc") {
                return BTreeMap::new();
            }
            self.catalogue.grpc_files().unwrap_or_default().into_iter().collect()
        })
    }
}

impl Document {
    /// A response with the document. An HTML page is sent with its `policy`, the Content-Security-Policy.
    pub(in crate::server) fn response(&self) -> Response<Body> {
        if let Some(policy) = &self.policy {
            return response::page(self.text.clone(), policy.clone());
        }
        let mut response = Response::new(Body::from(self.text.clone()));
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        response
    }
}

fn json(document: &Value) -> Document {
    plain("application/json", document.to_string())
}

fn plain(content_type: &'static str, text: String) -> Document {
    Document { content_type, text: Bytes::from(text), policy: None }
}

fn page(text: String) -> Document {
    // Browsers ignore `frame-ancestors` in the page itself, so the header has to say it.
    let policy = format!("{}; frame-ancestors 'none'", html_policy());
    let policy = HeaderValue::from_str(&policy).expect("a policy consists of printable characters");
    Document { policy: Some(policy), ..plain("text/html; charset=utf-8", text) }
}
