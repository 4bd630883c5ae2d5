//! Callers that share nothing: each has an HTTP/1.1 connection of its own, and sends one JSON request for each call.
//!
//! The client does as little as it can, because it shares the processors with the servers.

use std::io::Write as _;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use httparse::Status;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::harness::tls::Certificates;
use crate::harness::workload::{CALL_TIME, Store};

/// The room for each read.
const READ_BYTES: usize = 4 << 10;

/// What each request of MCP must have.
const MCP_HEADERS: &str =
    "Accept: application/json, text/event-stream\r\nMCP-Protocol-Version: 2026-07-28\r\nMcp-Method: tools/call\r\n";
const MCP_META: &str =
    r#"{"io.modelcontextprotocol/protocolVersion":"2026-07-28","io.modelcontextprotocol/clientCapabilities":{}}"#;

/// The routes and messages of a store.
#[derive(Clone, Copy)]
pub enum Api {
    /// Ours.
    Traitwire,
    /// Our tools, by the stateless revision of MCP.
    Mcp,
    /// The gateway of etcd; a put is a transaction that compares the version.
    Etcd,
    /// The same; a put does not look at the version.
    EtcdPlain,
}

/// A client of one node; clones share its connection. Keys and values must need no escapes in JSON.
#[derive(Clone)]
pub struct Client {
    api: Api,
    connection: Arc<Mutex<Connection>>,
}

struct Connection {
    socket: Either<TcpStream, TlsStream<TcpStream>>,
    host: String,
    buffer: Vec<u8>,
}

impl Client {
    /// Opens `count` connections to the node at this URL.
    pub async fn connect(api: Api, url: &str, count: usize, tls: Option<&Certificates>) -> Result<Vec<Self>> {
        let host = url.rsplit('/').next().unwrap_or(url);
        let mut clients = Vec::new();
        for _ in 0..count {
            let socket = TcpStream::connect(host).await?;
            socket.set_nodelay(true)?;
            let socket = match tls {
                Some(tls) => Either::Right(tls.connect(socket).await?),
                None => Either::Left(socket),
            };
            let connection = Connection { socket, host: host.to_owned(), buffer: Vec::new() };
            clients.push(Self { api, connection: Arc::new(Mutex::new(connection)) });
        }
        Ok(clients)
    }

    /// Calls one of our methods, by its path or as a tool.
    async fn call(&self, path: &str, arguments: &str) -> Result<Reply> {
        let (Api::Mcp, name) = (self.api, &path[1..]) else { return self.post(path, arguments).await };
        let params = format!(r#"{{"name":"{name}","arguments":{arguments},"_meta":{MCP_META}}}"#);
        let body = format!(r#"{{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{params}}}"#);
        let reply: McpReply = self.post_with("/mcp", &format!("{MCP_HEADERS}Mcp-Name: {name}\r\n"), &body).await?;
        Ok(reply.result.structured_content)
    }

    async fn post<R: DeserializeOwned>(&self, path: &str, body: &str) -> Result<R> {
        self.post_with(path, "", body).await
    }

    async fn post_with<R: DeserializeOwned>(&self, path: &str, headers: &str, body: &str) -> Result<R> {
        let mut connection = self.connection.lock().await;
        let Connection { socket, host, buffer } = &mut *connection;
        buffer.clear();
        write!(buffer, "POST {path} HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/json\r\n")?;
        write!(buffer, "{headers}Content-Length: {}\r\n\r\n{body}", body.len())?;
        let call = async {
            socket.write_all(buffer).await?;
            buffer.clear();
            loop {
                buffer.reserve(READ_BYTES);
                ensure!(socket.read_buf(buffer).await? > 0, "the server has closed the connection");
                if let Some(body) = body_of(buffer)? {
                    return Ok(serde_json::from_slice(body)?);
                }
            }
        };
        match tokio::time::timeout(CALL_TIME, call).await {
            Ok(reply) => reply,
            Err(late) => {
                // A late reply must not be taken for that of the next call.
                socket.shutdown().await?;
                Err(late.into())
            }
        }
    }
}

/// The body of a successful response; `None` until all of it has arrived.
fn body_of(response: &[u8]) -> Result<Option<&[u8]>> {
    let mut headers = [httparse::EMPTY_HEADER; 16];
    let mut head = httparse::Response::new(&mut headers);
    let Status::Complete(begin) = head.parse(response)? else { return Ok(None) };
    let length = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case("content-length"));
    let length: usize = std::str::from_utf8(length.context("the response has no length")?.value)?.parse()?;
    let body = response.get(begin..begin + length);
    ensure!(body.is_none() || head.code == Some(200), "{}", String::from_utf8_lossy(response));
    Ok(body)
}

/// Our reply to a put or a get.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Reply {
    value: String,
    version: u64,
    err: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct McpReply {
    result: ToolResult,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ToolResult {
    structured_content: Reply,
}

/// The reply of etcd to a transaction or a range.
#[derive(Default, Deserialize)]
#[serde(default)]
struct EtcdReply {
    succeeded: bool,
    kvs: Vec<EtcdEntry>,
}

#[derive(Deserialize)]
struct EtcdEntry {
    value: String,
    version: String,
}

impl Store for Client {
    async fn put(&self, key: &str, value: &str, version: u64) -> Result<()> {
        if let Api::Traitwire | Api::Mcp = self.api {
            let body = format!(r#"{{"key":"{key}","value":"{value}","version":{version}}}"#);
            ensure!(self.call("/put", &body).await?.err.is_none(), "the version is another one");
            return Ok(());
        }
        let key = STANDARD.encode(key);
        let put = format!(r#"{{"key":"{key}","value":"{}"}}"#, STANDARD.encode(value));
        if let Api::EtcdPlain = self.api {
            return self.post::<IgnoredAny>("/v3/kv/put", &put).await.map(drop);
        }
        let body =
            format!(r#"{{"compare":[{{"key":"{key}","version":{version}}}],"success":[{{"requestPut":{put}}}]}}"#);
        ensure!(self.post::<EtcdReply>("/v3/kv/txn", &body).await?.succeeded, "the version is another one");
        Ok(())
    }

    async fn get(&self, key: &str) -> Result<(String, u64)> {
        if let Api::Traitwire | Api::Mcp = self.api {
            let Reply { value, version, err } = self.call("/get", &format!(r#"{{"key":"{key}"}}"#)).await?;
            ensure!(err.is_none(), "there is no such key");
            return Ok((value, version));
        }
        let reply: EtcdReply = self.post("/v3/kv/range", &format!(r#"{{"key":"{}"}}"#, STANDARD.encode(key))).await?;
        let EtcdEntry { value, version } = reply.kvs.first().context("there is no such key")?;
        Ok((String::from_utf8(STANDARD.decode(value)?)?, version.parse()?))
    }
}
