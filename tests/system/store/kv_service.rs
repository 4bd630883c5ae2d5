//! The key-value service through generated code: in process and over HTTP.
use std::sync::Arc;

use serde_json::{Value, json};
use traitwire::{Code, Executed, KVError, KvClient, RpcClient, Server};
use traitwire_kv::kv_single::client::SingleKvClient;
use traitwire_kv::kv_single::server::SingleKvServer;
use traitwire_kv::lock::{Lock, Released};

/// Results are exact through the stub, the dispatch table and JSON.
#[tokio::test]
async fn versions_are_exact() {
    let kv = SingleKvClient::new(RpcClient::in_process(SingleKvServer::new()));
    assert_eq!(kv.get("k").await, Err(KVError::NoKey));
    assert_eq!(kv.put("k", "x", 7).await, Err(KVError::NoKey));
    for version in 0..50 {
        assert_eq!(kv.put("k", &version.to_string(), version).await, Ok(()));
        assert_eq!(kv.get("k").await, Ok((version.to_string(), version + 1)));
    }
    assert_eq!(kv.put("k", "stale", 3).await, Err(KVError::Version));
    assert_eq!(kv.put("empty", "", 0).await, Ok(()));
    assert_eq!(kv.get("empty").await, Ok((String::new(), 1)));
}

/// An error names the wrong argument, and says that a put had no effect.
#[tokio::test]
async fn bad_arguments_name_the_field() {
    let client = RpcClient::in_process(SingleKvServer::new());
    let call = |method: &'static str, args: Value| {
        let client = client.clone();
        async move { client.try_call::<_, Value>(method, &args).await.unwrap_err() }
    };
    for version in [json!(1.5), json!(-1), json!("1")] {
        let error = call("put", json!({"key": "k", "value": "v", "version": version})).await;
        assert_eq!((error.code(), error.executed()), (Code::InvalidArgument, Executed::No));
        assert!(error.message().contains("`version`"), "{error}");
    }
    let error = call("put", json!({"key": "k"})).await;
    assert!(error.message().contains("value"), "{error}");
    let error = call("gett", json!({})).await;
    assert_eq!(error.code(), Code::Unimplemented);
    assert!(error.message().contains("`get`"), "{error}");
    for key in [String::new(), "k".repeat(65_537)] {
        assert_eq!(call("get", json!({ "key": key })).await.code(), Code::InvalidArgument);
    }
}

#[tokio::test]
async fn dispatch_answers_with_the_reply_or_the_error_object() {
    let server = SingleKvServer::new();
    let reply = server.dispatch("put", r#"{"key":"k","value":"v","version":0}"#.to_owned()).await;
    assert_eq!(reply, r#"{"version":1,"err":null}"#);
    let error: Value = serde_json::from_str(&server.dispatch("put", "{".to_owned()).await).unwrap();
    assert_eq!(error["code"], "invalid_argument");
}

/// Workers on real sockets increment a counter under the lock, and no increment is lost.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_over_http_admits_one_at_a_time() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(traitwire::serve(listener, SingleKvServer::new(), std::future::pending()));
    let workers: Vec<_> = (0..10)
        .map(|id| {
            let kv: Arc<dyn KvClient> = Arc::new(SingleKvClient::new(RpcClient::new(url.clone(), id)));
            tokio::spawn(async move {
                let lock = Lock::new(Arc::clone(&kv), "lock");
                for _ in 0..5 {
                    lock.acquire().await;
                    let (count, version) = kv.get("count").await.unwrap_or(("0".to_owned(), 0));
                    let next = count.parse::<u64>().unwrap() + 1;
                    assert_eq!(kv.put("count", &next.to_string(), version).await, Ok(()));
                    assert_eq!(lock.release().await, Released::Freed);
                }
            })
        })
        .collect();
    for worker in workers {
        worker.await.unwrap();
    }
    let kv = SingleKvClient::new(RpcClient::new(url, 0));
    assert_eq!(kv.get("count").await, Ok(("50".to_owned(), 50)));
}
