//! FROZEN: never edit. The mocks that e36efbb generates with the feature `testing`.
#![allow(deprecated, clippy::all)]

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::stream::{self, StreamExt};
use traitwire::{Code, RpcClient, RpcError, RpcResult, RpcStream, ServiceError};

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Order {
    item: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, ServiceError)]
enum ShopError {
    #[rpc(code = "not_found")]
    SoldOut,
    #[rpc(transparent)]
    Call(RpcError),
}

#[traitwire::service(prefix = "shop")]
trait Shop: Send + Sync {
    async fn is_open(&self) -> RpcResult<bool>;

    #[rpc(name = "cost")]
    async fn price(&self, item: String, #[rpc(default = 1)] count: u32) -> RpcResult<u32>;

    async fn order(&self, order: Order) -> Result<u32, ShopError>;

    async fn offers(&self, percent: u32) -> RpcResult<RpcStream<u32>>;
}

#[tokio::test]
async fn a_mock_answers_from_closures() {
    let mock: ShopMock = ShopMock::new()
        .on_is_open(|| Ok(true))
        .on_price(|item: String, count: u32| Ok(item.len() as u32 * count))
        .on_order(|order: Order| if order.item == "tea" { Ok(1) } else { Err(ShopError::SoldOut) })
        .on_offers(|percent| Ok(stream::generate(async move |items| items.send(percent).await)));
    assert_eq!(mock.is_open().await, Ok(true));

    let shop = ShopStub::new(RpcClient::in_process(ShopServer::new(mock)));
    assert_eq!(shop.price("tea".to_owned(), 2).await, Ok(6));
    assert_eq!(shop.order(Order { item: "tea".to_owned() }).await, Ok(1));
    assert_eq!(shop.order(Order { item: "rum".to_owned() }).await, Err(ShopError::SoldOut));
    assert_eq!(shop.offers(5).await.unwrap().collect::<Vec<_>>().await, [Ok(5)]);
}

#[tokio::test]
async fn a_method_without_a_closure_is_unimplemented() {
    let mock = ShopMock::default();
    assert_eq!(mock.is_open().await.unwrap_err().code(), Code::Unimplemented);
    let failed = mock.order(Order { item: "tea".to_owned() }).await;
    assert!(matches!(failed, Err(ShopError::Call(error)) if error.code() == Code::Unimplemented));
}
