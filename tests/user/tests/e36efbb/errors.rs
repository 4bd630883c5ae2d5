//! FROZEN: never edit. What `#[derive(ServiceError)]` generates, and how typed errors arrive.

use std::fmt;

use serde_json::json;
use traitwire::{Code, Executed, RpcClient, RpcError, ServiceError};

use super::call;
use super::services::*;

#[derive(ServiceError)]
#[rpc(code = "resource_exhausted", not_executed, crate = "crate::e36efbb::services::renamed::runtime")]
struct Full(u32);

impl fmt::Display for Full {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "all {} shelves are full", self.0)
    }
}

#[derive(ServiceError)]
#[rpc(transparent)]
struct Wrapped {
    inner: RpcError,
}

fn seen(error: &RpcError) -> (Code, &str, Executed) {
    (error.code(), error.message(), error.executed())
}

#[test]
fn the_derive_chooses_codes_and_messages() {
    assert_eq!(LendError::CODES, [Code::NotFound, Code::FailedPrecondition]);
    assert_eq!(Full::CODES, [Code::ResourceExhausted]);
    assert_eq!(seen(&Full(4).into()), (Code::ResourceExhausted, "all 4 shelves are full", Executed::No));

    let inner = RpcError::internal("the roof leaks");
    assert_eq!(Wrapped::from(inner.clone()).to_rpc_error(), inner);
    assert_eq!(LendError::from(inner.clone()), LendError::Call(inner));
}

#[tokio::test]
async fn stubs_receive_typed_errors() {
    let library = PublicLibraryStub::new(RpcClient::in_process(PublicLibraryServer::new(Shelf)));
    assert_eq!(library.lend("Ulysses".to_owned()).await, Err(LendError::NoBook));
    assert_eq!(library.lend("Dune".to_owned()).await, Err(LendError::AlreadyLent { days: 3 }));
    assert_eq!(library.enter().await, Err(PlainError::Closed));

    let elsewhere = PublicLibraryStub::new(RpcClient::in_process(BareServer::new(Shelf)));
    let failed = elsewhere.lend("Emma".to_owned()).await;
    assert!(matches!(failed, Err(LendError::Call(error)) if error.code() == Code::Unimplemented));
    assert!(matches!(elsewhere.enter().await, Err(PlainError::Call(_))));
}

#[tokio::test]
async fn callers_without_the_type_receive_codes() {
    let client = RpcClient::in_process(PublicLibraryServer::new(Shelf));
    for (title, expected) in [
        ("Ulysses", (Code::NotFound, "The library has no such book.", Executed::Unknown)),
        ("Dune", (Code::FailedPrecondition, "already lent", Executed::No)),
        ("", (Code::InvalidArgument, "the title is empty", Executed::No)),
    ] {
        assert_eq!(seen(&call(&client, "library.lend", json!({ "title": title })).await.unwrap_err()), expected);
    }
}
