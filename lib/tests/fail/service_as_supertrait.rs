//! One service cannot extend another.

use traitwire::RpcResult;

#[traitwire::service]
trait Reader: Send + Sync {
    async fn get(&self, key: String) -> RpcResult<String>;
}

#[traitwire::service]
trait Writer: Reader {
    async fn put(&self, key: String, value: String) -> RpcResult<()>;
}

fn main() {}
