//! FROZEN: never edit. The options `atomic`, `atomic_since` and `derive`, and what the macros have learned to accept.

use std::collections::HashSet;

use traitwire::{Code, RpcError, RpcResult};

#[traitwire::service(prefix = "cellar", replicated, atomic, derive(PartialEq, Eq, Hash))]
pub trait Cellar {
    /// Adds bottles, and returns how many there are.
    fn deliver(&mut self, bottles: u32, #[rpc(default = Some(6))] per_box: Option<u32>) -> u32;

    /// Counts the visit before it looks at the stock.
    fn fetch(&mut self, bottles: u32) -> RpcResult<u32>;

    fn visits(&self) -> u32;
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
pub struct Racks {
    bottles: u32,
    visits: u32,
}

impl Cellar for Racks {
    fn deliver(&mut self, bottles: u32, per_box: Option<u32>) -> u32 {
        self.bottles += bottles * per_box.unwrap_or(1);
        self.bottles
    }

    fn fetch(&mut self, bottles: u32) -> RpcResult<u32> {
        self.visits += 1;
        let too_few = || RpcError::new(Code::FailedPrecondition, "there are too few bottles");
        self.bottles = self.bottles.checked_sub(bottles).ok_or_else(too_few)?;
        Ok(self.bottles)
    }

    fn visits(&self) -> u32 {
        self.visits
    }
}

/// A macro fills in the options, and the trait has a name that generated code might use for a type parameter.
macro_rules! turnstile {
    ($prefix:literal, $version:literal, $method:literal) => {
        #[traitwire::service(prefix = $prefix, replicated, version = $version, atomic_since = $version)]
        pub trait S {
            #[rpc(name = $method)]
            fn push(&mut self) -> RpcResult<()>;

            fn pushes(&self) -> u32;
        }
    };
}

turnstile!("turnstile", 2, "shove");

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct T(u32);

impl S for T {
    fn push(&mut self) -> RpcResult<()> {
        self.0 += 1;
        Err(RpcError::new(Code::PermissionDenied, "the turnstile is locked"))
    }

    fn pushes(&self) -> u32 {
        self.0
    }
}

#[tokio::test]
async fn a_failed_command_changes_nothing() {
    let server = CellarServer::local(Racks::default());
    let cellar = CellarStub::new(server.client());
    assert_eq!(cellar.deliver(2, Some(3)).await, Ok(6));
    assert_eq!(cellar.fetch(7).await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(cellar.fetch(1).await, Ok(5));
    assert_eq!(cellar.visits().await, Ok(1));
}

#[tokio::test]
async fn a_service_is_atomic_from_a_version_on() {
    let server = SServer::local(T::default());
    let turnstile = SStub::new(server.client());
    assert_eq!(turnstile.push().await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(turnstile.pushes().await, Ok(0));
    assert_eq!(S_SERVICE.extensions().atomic_since(), Some(2));
}

#[tokio::test]
async fn none_is_not_replaced_by_the_default() {
    let server = CellarServer::local(Racks::default());
    assert_eq!(CellarStub::new(server.client()).deliver(2, None).await, Ok(2));
    let without_box = serde_json::json!({ "bottles": 1 });
    assert_eq!(server.client().try_call("cellar.deliver", &without_box).await, Ok(8));
}

#[test]
fn the_arguments_have_the_derived_traits() {
    let parse = |json: &str| -> CellarDeliverArgs { serde_json::from_str(json).unwrap() };
    let calls = [r#"{"bottles":1}"#, r#"{"bottles":1,"per_box":6}"#, r#"{"bottles":2}"#];
    assert_eq!(HashSet::from(calls.map(parse)).len(), 2);
}
