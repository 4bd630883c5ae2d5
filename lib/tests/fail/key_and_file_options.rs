//! The options for idempotency keys and for `.proto` files.

use traitwire::RpcResult;

#[traitwire::service(keep_keys = "1h", go_package = "example.com/shop")]
trait Shop: Send + Sync {
    async fn buy(&self) -> RpcResult<()>;
}

fn main() {}
