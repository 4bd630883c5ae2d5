//! What streams need, and what only they have.

use traitwire::{RpcResult, RpcStream};

#[traitwire::service]
trait Feed: Send + Sync {
    #[rpc(resume(after = revision))]
    async fn changes(&self, after: u64) -> RpcResult<RpcStream<String>>;

    #[rpc(read_only, resume(from = revision))]
    async fn follow(&self, after: u64) -> RpcResult<RpcStream<String>>;

    #[rpc(read_only, resume = "after")]
    async fn tail(&self, after: u64) -> RpcResult<RpcStream<String>>;

    #[rpc(read_only, resume(after = revision), heartbeat = "5s")]
    async fn last(&self, after: u64) -> RpcResult<String>;

    #[rpc(read_only, hedge = "5ms")]
    async fn twice(&self) -> RpcResult<RpcStream<String>>;

    async fn nested(&self) -> RpcResult<Option<RpcStream<String>>>;
}

fn main() {}
