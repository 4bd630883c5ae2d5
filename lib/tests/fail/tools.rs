//! Methods that cannot be tools.

use traitwire::{RpcResult, RpcStream};

#[traitwire::service]
trait Shop: Send + Sync {
    #[rpc(tool)]
    async fn undocumented(&self) -> RpcResult<()>;
    /// Follows.
    #[rpc(tool)]
    async fn follow(&self) -> RpcResult<RpcStream<u8>>;
    /// Uploads.
    #[rpc(tool)]
    async fn upload(&self, items: RpcStream<u8>) -> RpcResult<()>;
    /// Orders.
    #[rpc(tool = "order")]
    async fn order(&self) -> RpcResult<()>;
    /// Pays.
    #[rpc(tool, name = "pay_for_everything_that_was_ordered_since_the_last_payment_of_a_customer")]
    async fn pay(&self) -> RpcResult<()>;
}

fn main() {}
