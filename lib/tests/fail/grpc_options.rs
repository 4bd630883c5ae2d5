//! The options for gRPC, and streams from callers.

use traitwire::{RpcResult, RpcStream};

#[traitwire::service(grpc = "shop/v1", numbers = "missing.json")]
trait Shop: Send + Sync {
    #[rpc(grpc = "get url")]
    async fn get(&self, #[rpc(field = "one")] key: String) -> RpcResult<String>;

    async fn upload(&self, name: String, lines: RpcStream<String>) -> RpcResult<()>;

    #[rpc(idempotent, retry = 2)]
    async fn sum(&self, numbers: RpcStream<u64>) -> RpcResult<u64>;
}

#[traitwire::service]
trait Plain: Send + Sync {
    #[rpc(grpc = "Get")]
    async fn get(&self) -> RpcResult<String>;
}

fn main() {}
