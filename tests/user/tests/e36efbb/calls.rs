//! FROZEN: never edit. The generated servers, stubs and types of arguments, and what they send.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use traitwire::stream::StreamExt;
use traitwire::{Bytes, Call, CallOptions, Code, Layer, Next, RpcClient, RpcResult, Server, Services};

use super::call;
use super::services::*;

fn book(title: &str) -> Book {
    Book { title: title.to_owned() }
}

async fn serve() -> String {
    let services = Services::new().mount(PublicLibraryServer::new(Shelf)).mount(StaffServer::new(Shelf));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(traitwire::serve(listener, services.mount(BareServer::new(Shelf)), std::future::pending()));
    url
}

/// Keeps the name and the arguments of the last call.
#[derive(Clone, Default)]
struct Last(Arc<Mutex<Value>>);

#[traitwire::async_trait]
impl Layer for Last {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        *self.0.lock().unwrap() = json!([call.method, serde_json::from_slice::<Value>(&call.arguments).unwrap()]);
        next.run(call).await
    }
}

#[tokio::test]
async fn stubs_send_these_names_and_arguments() {
    let last = Last::default();
    let sent = || last.0.lock().unwrap().clone();
    let client = RpcClient::builder(serve().await).layer(last.clone()).build();
    let library = PublicLibraryStub::new(client.clone());

    assert_eq!(library.search("sea".to_owned(), 5, 1, Some("en".to_owned())).await.unwrap(), r#"sea 5 1 Some("en")"#);
    assert_eq!(sent(), json!(["library.search", { "q": "sea", "limit": 5, "offset": 1, "language": "en" }]));
    assert_eq!(library.add_book(book("Emma")).await, Ok(book("Emma")));
    assert_eq!(sent(), json!(["library.add", { "title": "Emma" }]));
    assert_eq!(library.lend("Emma".to_owned()).await, Ok(book("Emma")));
    assert_eq!(sent(), json!(["library.lend", { "title": "Emma" }]));
    assert_eq!(library.size().await, Ok(2));
    assert_eq!(sent(), json!(["library.size", {}]));
    assert_eq!(library.r#type("ink".to_owned()).await.unwrap(), "ink");
    assert_eq!(sent(), json!(["library.type", { "in": "ink" }]));
    assert_eq!(StaffStub::new(client.clone()).greet("A".to_owned(), "B".to_owned()).await.unwrap(), "A B");
    assert_eq!(sent(), json!(["staff.greet", { "first": "A", "last": "B" }]));
    assert_eq!(BareStub::new(client).ping().await, Ok(()));
    assert_eq!(sent(), json!(["ping", {}]));
}

#[tokio::test]
async fn servers_accept_these_names_and_arguments() {
    let library = PublicLibraryStub::connect(serve().await);
    let client: &RpcClient = library.client();
    assert_eq!(call(client, "library.search", json!({ "q": "sea" })).await, Ok(json!("sea 10 0 None")));
    let emma = json!({ "title": "Emma" });
    for name in ["library.add", "library.insert", "insert", "library.lend"] {
        assert_eq!(call(client, name, emma.clone()).await, Ok(emma.clone()), "{name}");
    }
    assert_eq!(call(client, "library.lend", json!("Emma")).await, Ok(emma));
    assert_eq!(call(client, "library.search", json!({ "limit": 1 })).await.unwrap_err().code(), Code::InvalidArgument);
    for name in ["library.add_book", "library.burn", "library.absent", "count"] {
        assert_eq!(call(client, name, json!({})).await.unwrap_err().code(), Code::Unimplemented, "{name}");
    }
}

#[tokio::test]
async fn implementations_servers_and_stubs_can_be_shared() {
    let shared: Arc<dyn PublicLibrary> = Arc::new(Shelf);
    let server: PublicLibraryServer<dyn PublicLibrary> = PublicLibraryServer::from_arc(shared.clone());
    assert_eq!(server.clone().dispatch("library.count", "{}".to_owned()).await, "2");
    assert_eq!(server.try_dispatch("library.count", Bytes::from("{}")).await.unwrap(), "2");
    assert_eq!(server.method("insert").unwrap().name, "library.add");
    assert_eq!(server.services()[0].name, "PublicLibrary");

    // `Arc<T>` implements the trait too.
    let stub = PublicLibraryStub::new(RpcClient::in_process(PublicLibraryServer::new(shared)));
    let patient: PublicLibraryStub = stub.clone().with(CallOptions::new().timeout(Duration::from_secs(60)));
    assert!(format!("{patient:?}").starts_with("PublicLibraryStub"));
    let library: Box<dyn PublicLibrary> = Box::new(patient);
    assert_eq!(tokio::spawn(async move { library.count().await }).await.unwrap(), Ok(2));
}

#[tokio::test]
async fn streams_deliver_their_items() {
    let library = PublicLibraryStub::connect(serve().await);
    let arrivals: Vec<_> = library.arrivals(1).await.unwrap().collect().await;
    assert_eq!(arrivals, [Ok(Arrival { number: 2 }), Ok(Arrival { number: 3 })]);
    assert_eq!(library.pages(book("Emma")).await.unwrap().collect::<Vec<_>>().await, [Ok(1)]);
    assert_eq!(library.pages(book("Ulysses")).await.err(), Some(LendError::NoBook));

    let by_name = library.client().stream::<_, Value>("library.arrivals", &json!({ "after": 2 })).await.unwrap();
    assert_eq!(by_name.collect::<Vec<_>>().await, [Ok(json!({ "number": 3 }))]);
}

#[test]
fn arguments_are_structs_with_public_fields() {
    let search: PublicLibrarySearchArgs = serde_json::from_value(json!({ "q": "sea" })).unwrap();
    let PublicLibrarySearchArgs { words, limit, offset, language } = search.clone();
    assert_eq!((words.as_str(), limit, offset, language), ("sea", 10, 0, None));
    assert!(format!("{search:?}").starts_with("PublicLibrarySearchArgs"));

    assert_eq!(json!(PublicLibraryLendArgs { title: "Emma".to_owned() }), json!({ "title": "Emma" }));
    assert_eq!(json!(PublicLibraryCountArgs {}), json!({}));
    assert_eq!(json!(StockAddArgs { title: "Emma".to_owned(), copies: 2 }), json!({ "title": "Emma", "n": 2 }));

    let schema = json!(schemars::schema_for!(PublicLibrarySearchArgs));
    assert_eq!(schema["title"], "PublicLibrarySearchArgs");
    assert_eq!(schema["required"], json!(["q"]));
    assert_eq!(schema["properties"]["q"]["description"], "The words to look for.");
    assert_eq!(schema["properties"]["limit"]["default"], 10);
    assert_eq!(schema["properties"]["limit"]["maximum"], 50);
}
