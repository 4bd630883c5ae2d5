//! FROZEN: never edit. Methods as tools of the Model Context Protocol.

use std::io::Write;
use std::net::TcpStream;

use serde_json::{Value, json};
use traitwire::{Bytes, Call, HttpServer, Layer, Next, RpcResult};
use traitwire_schema::Catalogue;

use super::auction::*;
use super::{PATIENCE, listen};

struct ListsOnlyQueries;

#[traitwire::async_trait]
impl Layer for ListsOnlyQueries {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        next.run(call).await
    }

    fn lists_tool(&self, call: &mut Call) -> RpcResult<bool> {
        Ok(call.is_read_only())
    }
}

fn server() -> HttpServer {
    HttpServer::new(AuctionServer::local(House::default()))
}

async fn start(server: HttpServer) -> String {
    let (listener, address) = listen().await;
    tokio::spawn(server.serve(listener, std::future::pending()));
    address
}

/// The result of a request to `/mcp`.
async fn ask(address: &str, method: &str, params: Value) -> Value {
    let body = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params }).to_string();
    let request = format!(
        "POST /mcp HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let response = tokio::task::spawn_blocking(|| std::io::read_to_string(stream)).await.unwrap().unwrap();
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    serde_json::from_str::<Value>(body).unwrap()["result"].take()
}

fn names(list: &Value) -> Vec<&str> {
    list["tools"].as_array().unwrap().iter().map(|tool| tool["name"].as_str().unwrap()).collect()
}

#[test]
fn a_catalogue_lists_the_marked_methods() {
    let list: Value = Catalogue::new(&[&AUCTION_SERVICE]).unwrap().tool_list().unwrap();
    assert_eq!(names(&list), ["auction_bid", "auction_price", "auction_offer"]);
    assert_eq!(list["tools"][0]["description"], "Raises the price, and returns the new one.");
    assert_eq!(list["tools"][0]["inputSchema"]["properties"]["idempotency_key"]["type"], "string");
    assert_eq!(list["tools"][1]["annotations"]["readOnlyHint"], true);
}

#[tokio::test]
async fn options_and_layers_choose_the_tools() {
    let cases = [
        (server(), &["auction_bid", "auction_price"][..]),
        (server().opt_in_tools(true), &["auction_bid", "auction_price", "auction_offer"]),
        (server().layer(ListsOnlyQueries), &["auction_price"]),
    ];
    for (server, expected) in cases {
        let address = start(server).await;
        assert_eq!(names(&ask(&address, "tools/list", json!({})).await), expected);
    }
}

#[tokio::test]
async fn a_tool_takes_an_idempotency_key() {
    let address = start(server()).await;
    for (key, price) in [("first", 4), ("first", 4), ("second", 8)] {
        let call = json!({ "name": "auction_bid", "arguments": { "more": 4, "idempotency_key": key } });
        assert_eq!(ask(&address, "tools/call", call).await["structuredContent"], json!({ "result": price }));
    }
}
