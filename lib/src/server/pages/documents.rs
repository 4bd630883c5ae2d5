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
use traitwire_schema::{Catalogue, ServiceDescriptor, Tool, html_policy};
pub(in crate::server) use traitwire_schema::{ConnectMethod, DocumentInfo};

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
    /// The methods by their paths in the Connect protocol. They are derived when the first of them is called.
    connect: OnceLock<HashMap<String, Arc<ConnectMethod>>>,
}

/// What one set of documents is made from.
struct Description {
    catalogue: Catalogue,
    /// The files for Protobuf by their paths, which are made together.
    protobuf: OnceLock<BTreeMap<String, String>>,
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
            connect: OnceLock::new(),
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

    /// The method at a path of the Connect protocol; `None` if there is none.
    pub(in crate::server) fn connect_method(&self, path: &str) -> Option<Arc<ConnectMethod>> {
        if may_be_connect(path) { self.connect_methods().get(path).cloned() } else { None }
    }

    /// The paths of all methods in the Connect protocol.
    pub(in crate::server) fn connect_paths(&self) -> Vec<String> {
        self.connect_methods().keys().cloned().collect()
    }

    /// Whether [`Documents::connect_method`] would have to derive all methods for this path.
    pub(in crate::server) fn lacks_connect_methods(&self, path: &str) -> bool {
        self.connect.get().is_none() && may_be_connect(path)
    }

    /// Derives those methods, on a thread that does not serve other requests.
    pub(in crate::server) async fn derive_connect_methods(self: &Arc<Self>) {
        let _writing_guard = self.writing.lock().await;
        let documents = Arc::clone(self);
        let deriving = spawn_blocking(move || {
            documents.connect_methods();
        });
        // If the task was cancelled, the next lookup does its work.
        let _ = deriving.await;
    }

    fn connect_methods(&self) -> &HashMap<String, Arc<ConnectMethod>> {
        let catalogue = &self.whole.catalogue;
        let all = || catalogue.connect_methods().into_iter().map(|(path, method)| (path, Arc::new(method)));
        self.connect.get_or_init(|| all().collect())
    }
}

impl Description {
    fn new(catalogue: Catalogue) -> Self {
        Self { catalogue, protobuf: OnceLock::new() }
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
            // A directory lists the files below it.
            "/proto" | "/grpc" => {
                let files = self.protobuf().keys().filter_map(|file| file.strip_prefix(path)?.strip_prefix('/'));
                plain(PLAIN_TEXT, files.map(|file| format!("{file}\n")).collect::<String>())
            }
            _ => match path.strip_prefix("/types/") {
                Some(file) => json(&catalogue.type_document(file.strip_suffix(".json")?)?),
                None => plain(PLAIN_TEXT, self.protobuf().get(path)?.clone()),
            },
        })
    }

    /// The files for Protobuf and gRPC by their paths. The first call generates all of them.
    fn protobuf(&self) -> &BTreeMap<String, String> {
        self.protobuf.get_or_init(|| {
            let mut files = BTreeMap::new();
            for (path, text) in self.catalogue.proto_files() {
                files.insert(format!("/proto/{path}"), text);
            }
            if cfg!(feature = "grpc") {
                for (path, text) in self.catalogue.grpc_files().unwrap_or_default() {
                    files.insert(format!("/grpc/{path}"), text);
                }
            }
            files
        })
    }
}

/// Whether a path has the form `Service/Method`, and is not that of a document.
fn may_be_connect(path: &str) -> bool {
    path.split_once('/').is_some_and(|(service, _)| !service.is_empty() && service != "_schema")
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
