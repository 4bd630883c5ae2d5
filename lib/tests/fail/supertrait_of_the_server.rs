//! The stub and the mock need the supertraits too. Each service has one error.

use traitwire::RpcResult;

trait HasDb {}

#[traitwire::service]
trait Users: HasDb + Send + Sync {
    async fn count(&self) -> RpcResult<u64>;
}

#[traitwire::service]
trait Orders: HasDb + Send + Sync {
    async fn count(&self) -> RpcResult<u64>;
}

impl HasDb for OrdersStub {}

fn main() {}
