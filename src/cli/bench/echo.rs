//! The echo service of `bench rpc`, once as an annotated trait and once by hand.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::net::TcpListener;
use traitwire::{RpcClient, RpcResult};

use super::load;
use crate::cli::output::print_line;
use crate::cli::signals::stdin_closed;

/// The implementation of server and client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(in crate::cli) enum Case {
    /// Code generated from an annotated trait.
    Traitwire,
    /// The same service written by hand with axum, called with reqwest.
    Handwritten,
}

impl Case {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Traitwire => "traitwire",
            Self::Handwritten => "handwritten",
        }
    }
}

/// Returns what it receives.
#[traitwire::service]
pub(crate) trait Echo: Send + Sync {
    /// Returns the message.
    async fn echo(&self, message: Message) -> RpcResult<Message>;
}

/// About 100 bytes as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Message {
    /// 16 bytes.
    pub(super) key: String,
    /// 64 bytes.
    pub(super) value: String,
    /// Any number.
    pub(super) version: u64,
}

impl Message {
    pub(super) fn new(version: u64) -> Self {
        Self { key: "k".repeat(16), value: "v".repeat(64), version }
    }
}

struct Echoing;

#[traitwire::async_trait]
impl Echo for Echoing {
    async fn echo(&self, message: Message) -> RpcResult<Message> {
        Ok(message)
    }
}

/// Serves the echo on a free port, and prints its URL as a line of JSON for the parent process. Returns when standard
/// input is closed, as it is when the parent exits.
pub(super) async fn serve(case: Case) -> std::io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    // If nobody reads this line, the parent is gone, and the server stops with its standard input.
    let _ = print_line(json!({ "event": "listening", "url": url }));
    // The `true` turns the watch on. This future completes when standard input is closed.
    let closed = stdin_closed(true)?;
    match case {
        Case::Traitwire => traitwire::serve(listener, EchoServer::new(Echoing), closed).await,
        Case::Handwritten => {
            let echo = axum::routing::post(async |message: axum::Json<Message>| message);
            let app = axum::Router::new().route("/echo", echo);
            // Without this, the delay of small packets would distort the comparison.
            let listener = axum::serve::ListenerExt::tap_io(listener, |stream| {
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::warn!(%error, "cannot set TCP_NODELAY");
                }
            });
            tokio::select! {
                served = axum::serve(listener, app) => served,
                () = closed => Ok(()),
            }
        }
    }
}

/// The client that all workers share.
#[derive(Clone)]
pub(super) enum Client {
    Traitwire(EchoStub),
    Handwritten { http: reqwest::Client, url: String },
}

impl Client {
    pub(super) fn new(case: Case, url: &str) -> reqwest::Result<Self> {
        Ok(match case {
            Case::Traitwire => Self::Traitwire(EchoStub::new(RpcClient::new(url.to_owned(), 1))),
            Case::Handwritten => {
                let http = reqwest::Client::builder().no_proxy().tcp_nodelay(true).build()?;
                Self::Handwritten { http, url: format!("{url}/echo") }
            }
        })
    }
}

/// One worker.
pub(super) struct Worker {
    client: Client,
    message: Message,
}

pub(super) fn workers(client: &Client, count: usize) -> Vec<Worker> {
    (0..count).map(|worker| Worker { client: client.clone(), message: Message::new(worker as u64) }).collect()
}

impl load::Worker for Worker {
    async fn call(&mut self) -> bool {
        let message = &self.message;
        match &self.client {
            Client::Traitwire(stub) => stub.echo(message.clone()).await.is_ok_and(|reply| reply == *message),
            Client::Handwritten { http, url } => {
                let reply = async { http.post(url).json(message).send().await?.json::<Message>().await };
                reply.await.is_ok_and(|reply| reply == *message)
            }
        }
    }
}
