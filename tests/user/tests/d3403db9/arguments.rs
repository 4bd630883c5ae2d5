//! FROZEN: never edit. The checks of arguments that a service can ask for, and the forms of arguments that it accepts.

use serde_json::{Value, json};
use traitwire::{Base64, Code, RpcClient, RpcResult};

type UserId = u64;

#[traitwire::service(prefix = "strict", unknown_fields = "deny", validate)]
trait Strict: Send + Sync {
    async fn rate(&self, #[schemars(range(min = 1, max = 5))] stars: u8, comment: Option<String>) -> RpcResult<u8>;
}

#[traitwire::service(prefix = "careful", unknown_fields = "typos")]
trait Careful: Send + Sync {
    async fn note(&self, comment: Option<String>) -> RpcResult<bool>;
}

#[traitwire::service(prefix = "lax", unknown_fields = "ignore")]
trait Lax: Send + Sync {
    async fn ping(&self) -> RpcResult<()>;

    async fn user(&self, id: UserId) -> RpcResult<UserId>;

    async fn echo(&self, #[rpc(name = "data")] data: Base64) -> RpcResult<Base64>;
}

struct Desk;

#[traitwire::service]
impl Strict for Desk {
    async fn rate(&self, stars: u8, _comment: Option<String>) -> RpcResult<u8> {
        Ok(stars)
    }
}

#[traitwire::service]
impl Careful for Desk {
    async fn note(&self, comment: Option<String>) -> RpcResult<bool> {
        Ok(comment.is_some())
    }
}

#[traitwire::service]
impl Lax for Desk {
    async fn ping(&self) -> RpcResult<()> {
        Ok(())
    }

    async fn user(&self, id: UserId) -> RpcResult<UserId> {
        Ok(id)
    }

    async fn echo(&self, data: Base64) -> RpcResult<Base64> {
        Ok(data)
    }
}

async fn call(client: &RpcClient, name: &str, arguments: Value) -> Result<Value, Code> {
    client.try_call(name, &arguments).await.map_err(|error| error.code())
}

#[tokio::test]
async fn a_service_refuses_what_it_has_asked_to() {
    let strict = RpcClient::in_process(StrictServer::new(Desk));
    assert_eq!(call(&strict, "strict.rate", json!({ "stars": 5 })).await, Ok(json!(5)));
    assert_eq!(call(&strict, "strict.rate", json!({ "stars": 6 })).await, Err(Code::InvalidArgument));
    assert_eq!(call(&strict, "strict.rate", json!({ "stars": 5, "other": 1 })).await, Err(Code::InvalidArgument));

    let careful = RpcClient::in_process(CarefulServer::new(Desk));
    assert_eq!(call(&careful, "careful.note", json!({ "comment": "", "other": 1 })).await, Ok(json!(true)));
    assert_eq!(call(&careful, "careful.note", json!({ "coment": "" })).await, Err(Code::InvalidArgument));
}

#[tokio::test]
async fn arguments_have_several_forms() {
    let lax = RpcClient::in_process(LaxServer::new(Desk));
    assert_eq!(call(&lax, "lax.ping", Value::Null).await, Ok(Value::Null));
    assert_eq!(call(&lax, "lax.user", json!(7)).await, Ok(json!(7)));
    assert_eq!(call(&lax, "lax.user", json!({ "id": 7 })).await, Ok(json!(7)));
    assert_eq!(call(&lax, "lax.echo", json!({ "data": "AAH/", "dat": 1 })).await, Ok(json!("AAH/")));
}
