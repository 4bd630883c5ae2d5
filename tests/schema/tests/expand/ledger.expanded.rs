//! What becomes of `ledger.rs`.

::traitwire::codegen::needs_raft! {}

pub trait Ledger {
    /// Adds money.
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `ledger.deposit`.\n\n```\nfn deposit(\n    &mut self,\n    cx: &ApplyContext,\n    #[rpc(check = check_name)]\n    account: &str,\n    cents: u64,\n) -> Result<u64, LedgerError>;\n```"
    )]
    fn deposit(
        &mut self,
        cx: &ApplyContext,
        account: &str,
        cents: u64,
    ) -> Result<u64, LedgerError>;
    /// Counts the accounts.
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `ledger.accounts`.\n\n```\nfn accounts(&self) -> u64;\n```"
    )]
    fn accounts(&self) -> u64;
}

#[allow(unused_imports)]
use ::core::convert::Into as _;

/// The arguments of `ledger.deposit`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(missing_docs)]
#[derive(
    ::core::clone::Clone,
    ::core::fmt::Debug,
    ::traitwire::codegen::serde::Serialize,
    ::traitwire::codegen::serde::Deserialize,
    ::traitwire::codegen::schemars::JsonSchema,
)]
#[serde(crate = "::traitwire::codegen::serde")]
#[schemars(
    crate = "::traitwire::codegen::schemars",
    rename = "LedgerDepositArgs",
    bound = "T0: ::traitwire::codegen::DescribedParameter, T1: ::traitwire::codegen::DescribedParameter"
)]
pub struct LedgerDepositArgs<T0 = String, T1 = u64> {
    pub account: T0,
    pub cents: T1,
}

/// The arguments of `ledger.accounts`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(missing_docs)]
#[derive(
    ::core::clone::Clone,
    ::core::fmt::Debug,
    ::traitwire::codegen::serde::Serialize,
    ::traitwire::codegen::serde::Deserialize,
    ::traitwire::codegen::schemars::JsonSchema,
)]
#[serde(crate = "::traitwire::codegen::serde")]
#[schemars(crate = "::traitwire::codegen::schemars", rename = "LedgerAccountsArgs")]
pub struct LedgerAccountsArgs {}

/// The types of the methods of `Ledger`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
struct __LedgerMethods;

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::Method<0> for __LedgerMethods {
    type Arguments = LedgerDepositArgs<String, u64>;
    type Reply = u64;
    type Error = LedgerError;
    const IS_REWRITTEN: bool = true;
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::InPlace<0> for __LedgerMethods {
    type Borrowed<'a> = LedgerDepositArgs<::traitwire::codegen::Text<'a>, u64>;
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::Method<1> for __LedgerMethods {
    type Arguments = LedgerAccountsArgs;
    type Reply = u64;
    type Error = ::traitwire::RpcError;
    const IS_REWRITTEN: bool = true;
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::InPlace<1> for __LedgerMethods {
    type Borrowed<'a> = LedgerAccountsArgs;
}

/// Describes the service [`Ledger`]: its methods, their attributes and their schemas.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
pub static LEDGER_SERVICE: ::traitwire::codegen::ServiceDescriptor = ::traitwire::codegen::ServiceDescriptor {
    prefix: "ledger",
    docs: "",
    compat: ::traitwire::codegen::Compat::Backward,
    is_internal: false,
    is_replicated: true,
    methods: &[LedgerStub::DEPOSIT, LedgerStub::ACCOUNTS],
    reserved: &[],
    fingerprint: 0xd82f55e4a1aac126,
    file: ::core::file!(),
    line: ::core::line!(),
    ..::traitwire::codegen::ServiceDescriptor::new("Ledger")
};

/// The methods of [`Ledger`] over its state.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(missing_debug_implementations)]
pub struct LedgerCalls<S>(::core::marker::PhantomData<fn() -> S>);

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(unused_variables)]
#[automatically_derived]
impl<
    S: Ledger + ::traitwire_raft::rsm::Snapshot,
> ::traitwire_raft::replicated::Replicated for LedgerCalls<S> {
    type State = S;
    fn services() -> ::std::vec::Vec<&'static ::traitwire::codegen::ServiceDescriptor> {
        ::std::vec![& LEDGER_SERVICE]
    }
    fn method(
        name: &str,
    ) -> ::core::option::Option<&'static ::traitwire::codegen::MethodDescriptor> {
        LEDGER_SERVICE.method(name)
    }
    fn check(
        method: &str,
        arguments: &str,
    ) -> ::core::result::Result<(), ::traitwire::RpcError> {
        match method {
            "ledger.deposit" => {
                ::traitwire::codegen::check::<
                    __LedgerMethods,
                    0,
                >(
                    LedgerStub::DEPOSIT,
                    arguments,
                    |arguments| {
                        if let ::core::result::Result::Err(error) = check_name(
                            &arguments.account,
                        ) {
                            return ::core::result::Result::Err(
                                ::traitwire::codegen::FromFailedCall::from_failed_call(
                                    error,
                                ),
                            );
                        }
                        ::core::result::Result::Ok(())
                    },
                )
            }
            "ledger.accounts" => {
                ::traitwire::codegen::check::<
                    __LedgerMethods,
                    1,
                >(
                    LedgerStub::ACCOUNTS,
                    arguments,
                    |arguments| { ::core::result::Result::Ok(()) },
                )
            }
            _ => {
                ::core::result::Result::Err(
                    ::traitwire::codegen::unknown_method(&[&LEDGER_SERVICE], method),
                )
            }
        }
    }
    fn run(
        state: &mut S,
        cx: &::traitwire_raft::rsm::ApplyContext,
        method: &str,
        arguments: &str,
    ) -> ::core::result::Result<
        ::core::result::Result<::std::string::String, ::traitwire::RpcError>,
        ::traitwire::RpcError,
    > {
        cx.enter(&LEDGER_SERVICE, 1u32);
        match method {
            "ledger.deposit" => {
                #[allow(unused_imports)]
                use ::traitwire::codegen::{HasStatus as _, NoStatus as _};
                let status = (&::traitwire::codegen::Probe::<
                    <__LedgerMethods as ::traitwire::codegen::Method<0>>::Error,
                >::new())
                    .status();
                ::traitwire::codegen::run_typed::<
                    __LedgerMethods,
                    0,
                >(
                    LedgerStub::DEPOSIT,
                    arguments,
                    status,
                    |arguments| {
                        cx
                            .replied_typed(
                                method,
                                <S as Ledger>::deposit(
                                    state,
                                    cx,
                                    &arguments.account,
                                    arguments.cents,
                                ),
                            )
                    },
                )
            }
            _ => {
                ::core::result::Result::Err(
                    ::traitwire::codegen::unknown_method(&[&LEDGER_SERVICE], method),
                )
            }
        }
    }
    fn answer(
        state: &S,
        cx: &::traitwire_raft::rsm::ApplyContext,
        method: &str,
        arguments: &str,
    ) -> ::core::result::Result<
        ::core::result::Result<::traitwire::codegen::Unwritten, ::traitwire::RpcError>,
        ::traitwire::RpcError,
    > {
        cx.enter(&LEDGER_SERVICE, 1u32);
        match method {
            "ledger.accounts" => {
                ::traitwire::codegen::query::<
                    __LedgerMethods,
                    1,
                >(
                    LedgerStub::ACCOUNTS,
                    arguments,
                    |arguments| ::core::result::Result::Ok(
                        <S as Ledger>::accounts(state),
                    ),
                )
            }
            _ => {
                ::core::result::Result::Err(
                    ::traitwire::codegen::unknown_method(&[&LEDGER_SERVICE], method),
                )
            }
        }
    }
    fn received(
        method: &str,
        arguments: &str,
    ) -> ::core::option::Option<::std::string::String> {
        match method {
            "ledger.deposit" => {
                ::traitwire::codegen::received::<
                    __LedgerMethods,
                    0,
                >(LedgerStub::DEPOSIT, arguments)
            }
            _ => ::core::option::Option::None,
        }
    }
    fn returns_alias_of_result(method: &str) -> bool {
        #[allow(unused_imports)]
        use ::traitwire::codegen::PlainReply as _;
        match method {
            "ledger.accounts" => {
                ::traitwire::codegen::Reply::<
                    <__LedgerMethods as ::traitwire::codegen::Method<1>>::Reply,
                >::IS_RESULT
            }
            _ => false,
        }
    }
}

/// A node of the replicated service [`Ledger`], opened with `LedgerReplica::open(config, state)`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
pub type LedgerReplica<S> = ::traitwire_raft::replicated::Replica<LedgerCalls<S>>;

/// Serves [`Ledger`] from memory, without a log: `LedgerServer::local(state)`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
pub type LedgerServer<S> = ::traitwire_raft::replicated::LocalServer<LedgerCalls<S>>;

/// The client of [`Ledger`]. Its methods are those of the trait, made as calls.
#[doc(alias = "LedgerClient")]
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[derive(::core::clone::Clone, ::core::fmt::Debug)]
pub struct LedgerStub {
    client: ::traitwire::RpcClient,
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl LedgerStub {
    /// Describes `ledger.deposit`: its attributes and its schemas.
    pub const DEPOSIT: &'static ::traitwire::codegen::MethodDescriptor = &::traitwire::codegen::MethodDescriptor {
        aliases: &[],
        docs: "Adds money.",
        idempotency: ::traitwire::codegen::Idempotency::None,
        timeout_ms: ::core::option::Option::None,
        retries: ::core::option::Option::None,
        hedge_ms: ::core::option::Option::None,
        detach: true,
        urgent: false,
        deprecated: ::core::option::Option::None,
        parameters: ::traitwire::codegen::Parameters::Fields(&["account", "cents"]),
        stream: ::core::option::Option::None,
        error: ::core::option::Option::Some(::traitwire::codegen::ErrorDescriptor {
            codes: || {
                #[allow(unused_imports)]
                use ::traitwire::codegen::{HasCodes as _, NoCodes as _};
                (&::traitwire::codegen::Probe::<
                    <__LedgerMethods as ::traitwire::codegen::Method<0>>::Error,
                >::new())
                    .codes()
            },
            response: |method, error| {
                #[allow(unused_imports)]
                use ::traitwire::codegen::{HasStatus as _, NoStatus as _};
                ::traitwire::codegen::error_response::<
                    __LedgerMethods,
                    0,
                >(
                    method,
                    (&::traitwire::codegen::Probe::<
                        <__LedgerMethods as ::traitwire::codegen::Method<0>>::Error,
                    >::new())
                        .status(),
                    error,
                )
            },
            ..::traitwire::codegen::error_descriptor::<__LedgerMethods, 0>()
        }),
        ..::traitwire::codegen::method_descriptor::<__LedgerMethods, 0>("ledger.deposit")
    };
    /// Describes `ledger.accounts`: its attributes and its schemas.
    pub const ACCOUNTS: &'static ::traitwire::codegen::MethodDescriptor = &::traitwire::codegen::MethodDescriptor {
        aliases: &[],
        docs: "Counts the accounts.",
        idempotency: ::traitwire::codegen::Idempotency::ReadOnly,
        timeout_ms: ::core::option::Option::None,
        retries: ::core::option::Option::None,
        hedge_ms: ::core::option::Option::None,
        detach: false,
        urgent: false,
        deprecated: ::core::option::Option::None,
        parameters: ::traitwire::codegen::Parameters::Fields(&[]),
        stream: ::core::option::Option::None,
        error: ::core::option::Option::None,
        ..::traitwire::codegen::method_descriptor::<
            __LedgerMethods,
            1,
        >("ledger.accounts")
    };
    /// Calls through `client`.
    pub fn new(client: ::traitwire::RpcClient) -> Self {
        Self { client }
    }
    /// Calls a cluster, of which it needs the URL of one node. The client finds the leader, and a command takes
    /// effect once, however often it has to be sent.
    ///
    /// # Panics
    /// Panics if the list of URLs is empty.
    pub fn cluster<U: ::core::convert::Into<::std::string::String>>(
        urls: impl ::core::iter::IntoIterator<Item = U>,
    ) -> Self {
        Self::new(::traitwire_raft::client::ClusterTransport::new(urls).into_client())
    }
    /// The client that carries the calls.
    pub fn client(&self) -> &::traitwire::RpcClient {
        &self.client
    }
    /// A stub for calls with `options`, such as a timeout or headers of their own.
    pub fn with(&self, options: ::traitwire::CallOptions) -> Self {
        Self::new(self.client.with(options))
    }
    /// Adds money.
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `ledger.deposit`.\n\n```\nfn deposit(\n    &mut self,\n    cx: &ApplyContext,\n    #[rpc(check = check_name)]\n    account: &str,\n    cents: u64,\n) -> Result<u64, LedgerError>;\n```"
    )]
    pub async fn deposit(
        &self,
        account: &str,
        cents: u64,
    ) -> ::core::result::Result<u64, LedgerError> {
        ::traitwire::codegen::ask_typed::<
            __LedgerMethods,
            0,
        >(
                &self.client,
                Self::DEPOSIT,
                LedgerDepositArgs {
                    account: ::std::borrow::ToOwned::to_owned(account),
                    cents: cents,
                },
            )
            .await
    }
    /// Counts the accounts.
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `ledger.accounts`.\n\n```\nfn accounts(&self) -> u64;\n```"
    )]
    pub async fn accounts(&self) -> ::core::result::Result<u64, ::traitwire::RpcError> {
        ::traitwire::codegen::ask::<
            __LedgerMethods,
            1,
        >(&self.client, Self::ACCOUNTS, LedgerAccountsArgs {})
            .await
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl ::traitwire_raft::replicated::ConnectStub for LedgerStub {
    fn connect(url: impl ::core::convert::Into<::std::string::String>) -> Self {
        Self::cluster([url])
    }
}

#[allow(unused_imports, unreachable_pub)]
pub use ::traitwire_raft::replicated::ConnectStub as _;

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl<
    S: Ledger + ::traitwire_raft::rsm::Snapshot,
    W,
> ::traitwire_raft::replicated::RunsTasksWith<W> for LedgerCalls<S> {}

const _: () = {
    #[allow(unused_imports)]
    use ::traitwire::codegen::PlainReply as _;
    let () = ::traitwire::codegen::Reply::<
        <__LedgerMethods as ::traitwire::codegen::Method<1>>::Reply,
    >::ALIAS_OF_RESULT;
};
