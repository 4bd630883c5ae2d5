//! A method that is not an RPC belongs into an extension trait.

use traitwire::RpcResult;

#[traitwire::service]
trait Kv: Send + Sync {
    async fn get(&self, key: String) -> RpcResult<String>;

    fn key_of(&self, user: &str) -> String {
        format!("users/{user}")
    }

    async fn has(&self, key: String) -> bool {
        self.get(key).await.is_ok()
    }
}

fn main() {}
