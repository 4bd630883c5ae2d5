//! Generated code needs nothing that is in scope, and nothing in scope disturbs it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{client, dispatch};

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Echo {
    text: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Refused(String);

impl From<traitwire::RpcError> for Refused {
    fn from(error: traitwire::RpcError) -> Self {
        Self(error.to_string())
    }
}

pub(crate) mod bare {
    #![no_implicit_prelude]
    #![allow(dead_code)]

    use super::{Echo, Refused};
    use ::traitwire::RpcResult;

    // What the prelude would name, named otherwise.
    struct Option;
    struct Some;
    struct None;
    struct Result;
    struct Ok;
    struct Err;
    struct Box;
    struct Vec;
    struct String;
    struct Arc;
    struct Pin;
    struct Future;
    struct Send;
    struct Sync;
    struct Clone;
    struct Default;
    struct From;
    struct Into;
    struct Fn;
    struct Sized;
    struct Server;
    struct RpcClient;
    struct RpcError;
    mod core {}
    mod std {}
    mod alloc {}
    mod serde {}
    mod schemars {}
    mod traitwire {}

    /// With parameters of every kind, an error of its own and a default body.
    #[::traitwire::service(prefix = "bare", reserved("bare.gone"))]
    pub(crate) trait Bare: ::core::marker::Send + ::core::marker::Sync {
        #[rpc(read_only, timeout = "2s", hedge = "20ms", retry = 1)]
        async fn one(&self, echo: Echo) -> RpcResult<Echo>;

        #[rpc(idempotent, aliases("two"), deprecated = "use one")]
        async fn several(&self, text: ::std::string::String, times: u8) -> RpcResult<::std::string::String>;

        async fn none(&self) -> ::core::result::Result<(), Refused>;

        async fn defaulted(&self, mut text: ::std::string::String) -> RpcResult<::std::string::String> {
            text.push('!');
            let echo = self.one(Echo { text }).await?;
            ::core::result::Result::Ok(echo.text)
        }
    }
}

use bare::{Bare, BareServer, BareStub};

/// Types of a user with names that others use, or that generated types could have had.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Receiver(String);

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct PaymentMethods(Vec<Receiver>);

#[traitwire::service]
pub(crate) trait Payment: Send + Sync {
    async fn pay(&self, receiver: Receiver) -> traitwire::RpcResult<PaymentMethods> {
        Ok(PaymentMethods(vec![receiver]))
    }

    async fn search(&self, #[rpc(default = 10)] page_size: u32) -> traitwire::RpcResult<u32> {
        Ok(page_size)
    }

    async fn search_page(&self, #[rpc(default = 5)] size: u32) -> traitwire::RpcResult<u32> {
        Ok(size)
    }
}

#[traitwire::async_trait]
impl Payment for Plain {}

#[tokio::test]
async fn names_of_users_do_not_clash_with_generated_ones() {
    let server = PaymentServer::new(Plain);
    assert_eq!(dispatch(&server, "pay", r#""a""#).await, r#"["a"]"#);
    assert_eq!(
        (dispatch(&server, "search", "{}").await, dispatch(&server, "search_page", "{}").await),
        ("10".to_owned(), "5".to_owned())
    );
}

struct Plain;

#[traitwire::async_trait]
impl Bare for Plain {
    async fn one(&self, echo: Echo) -> traitwire::RpcResult<Echo> {
        Ok(echo)
    }

    async fn several(&self, text: String, times: u8) -> traitwire::RpcResult<String> {
        Ok(text.repeat(times.into()))
    }

    async fn none(&self) -> Result<(), Refused> {
        Err(Refused("no".to_owned()))
    }
}

#[tokio::test]
#[allow(deprecated)]
async fn without_a_prelude_everything_works() {
    let stub = BareStub::new(client(BareServer::new(Plain)));
    assert_eq!(stub.one(Echo { text: "a".to_owned() }).await.unwrap().text, "a");
    assert_eq!(stub.several("ab".to_owned(), 2).await.as_deref(), Ok("abab"));
    assert_eq!(stub.none().await, Err(Refused("no".to_owned())));
    assert_eq!(stub.defaulted("a".to_owned()).await.as_deref(), Ok("a!"));
    assert_eq!(dispatch(&BareServer::new(Plain), "two", r#"{"text":"x","times":3}"#).await, "\"xxx\"");
}

/// Declares a service whose trait, message, method or parameter has each of these names.
macro_rules! services_named {
    ($($module:ident $name:ident)*) => {$(
        #[allow(dead_code, non_camel_case_types)]
        mod $module {
            mod as_a_trait {
                #[traitwire::service]
                trait $name: ::core::marker::Send + ::core::marker::Sync {
                    async fn add(&self, a: u8, #[rpc(default = 1)] b: u8) -> traitwire::RpcResult<u8>;
                }
            }

            mod as_a_type {
                #[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
                struct $name(u8);

                #[traitwire::service]
                trait Named: ::core::marker::Send + ::core::marker::Sync {
                    async fn whole(&self, message: $name) -> traitwire::RpcResult<$name>;
                    async fn fields(&self, a: $name, b: $name, #[rpc(default)] c: $name) -> traitwire::RpcResult<u8>;
                    async fn $module(&self, $module: u8) -> traitwire::RpcResult<u8> {
                        Ok($module)
                    }
                    async fn optional(&self, #[rpc(default = Some(1))] $module: Option<u8>) -> traitwire::RpcResult<()>;
                }
            }
        }
    )*};
}

// The type parameters, variables and members of the expansion.
services_named! {
    arguments T
    inner T_
    name T0
    given T1
    respond S
    handler F
    method M
    dispatch Method
    reply Reply
    services Arguments
    call Future
    options Error
}

/// A user's own implementation of tower's `Service` does not conflict with the one that words an error.
impl<T, R> traitwire::codegen::not_http::Service<R> for PaymentServer<T> {
    type Response = ();
    type Error = ();
    type Future = std::future::Ready<Result<(), ()>>;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), ()>> {
        std::task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: R) -> Self::Future {
        std::future::ready(Ok(()))
    }
}
