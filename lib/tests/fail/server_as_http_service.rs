//! A generated server goes into an `HttpServer` before axum can route to it, and takes no tower layer.

use traitwire::{HttpServer, RpcResult};

#[traitwire::service]
trait Kv: Send + Sync {
    async fn get(&self, key: String) -> RpcResult<String>;
}

struct TowerLayer;

fn main() {
    let _ = axum::Router::<()>::new().nest_service("/rpc", KvServer::new(KvMock::new()));
    let _ = HttpServer::new(KvServer::new(KvMock::new())).layer(TowerLayer);
}
