//! When and where a server derives its schemas.

use std::sync::Mutex;
use std::thread::{self, ThreadId};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use traitwire::{HttpServer, RpcResult};

use crate::common::soon;

/// The threads on which the schema of [`Watched`] was derived.
static THREADS: Mutex<Vec<ThreadId>> = Mutex::new(Vec::new());

#[derive(Serialize, Deserialize, JsonSchema)]
struct Watched {
    #[schemars(schema_with = "note_thread")]
    text: String,
}

fn note_thread(_: &mut SchemaGenerator) -> Schema {
    THREADS.lock().unwrap().push(thread::current().id());
    json_schema!({ "type": "string" })
}

#[traitwire::service(prefix = "echo")]
trait Echo: Send + Sync {
    async fn echo(&self, text: String) -> RpcResult<Watched>;
}

#[traitwire::async_trait]
impl Echo for () {
    async fn echo(&self, text: String) -> RpcResult<Watched> {
        Ok(Watched { text })
    }
}

#[tokio::test]
async fn schemas_are_derived_once_when_they_are_needed_and_not_on_the_thread_that_serves() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(HttpServer::new(EchoServer::new(())).serve(listener, std::future::pending()));
    let client = reqwest::Client::new();
    let threads_of = async |path: &str, status: u16| {
        let response = soon(client.get(format!("{url}/{path}")).send()).await.unwrap();
        assert_eq!(response.status(), status, "{path}");
        std::mem::take(&mut *THREADS.lock().unwrap())
    };
    // The start tries the type once as it is read, and once as it is written.
    assert_eq!(threads_of("livez", 200).await.len(), 2);
    assert_eq!(threads_of("unknown/path", 404).await, []);
    let threads = threads_of("_schema/openapi.json", 200).await;
    assert!(!threads.is_empty() && !threads.contains(&thread::current().id()), "{threads:?}");
    assert_eq!(threads_of("_schema/openrpc.json", 200).await, []);
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Undescribed {
    #[schemars(schema_with = "fail")]
    text: String,
}

fn fail(_: &mut SchemaGenerator) -> Schema {
    panic!("this type has no schema")
}

#[traitwire::service(prefix = "lists")]
trait Lists: Send + Sync {
    async fn list(&self) -> RpcResult<Vec<Undescribed>>;
}

#[traitwire::async_trait]
impl Lists for () {
    async fn list(&self) -> RpcResult<Vec<Undescribed>> {
        Ok(Vec::new())
    }
}

#[tokio::test]
#[should_panic = "this type has no schema"]
async fn a_schema_that_panics_stops_the_start() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    HttpServer::new(ListsServer::new(())).serve(listener, std::future::ready(())).await.unwrap();
}
