//! What becomes of `bank.rs`.

trait Bank: Send + Sync {
    /// Moves money.
    #[deprecated = "use `transfer`"]
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `bank.send_money`.\n\n```\n#[rpc(idempotent, retry = 3, deprecated = \"use `transfer`\")]\nasync fn send_money(\n    &self,\n    from: Account,\n    to: Account,\n    cents: u64,\n) -> Result<Receipt, BankError>;\n```"
    )]
    fn send_money<'life0, 'async_trait>(
        &'life0 self,
        from: Account,
        to: Account,
        cents: u64,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, Result<Receipt, BankError>>
    where
        'life0: 'async_trait,
        Self: 'async_trait;
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `bank.accounts`.\n\n```\nasync fn accounts(&self) -> RpcResult<Page<Account>>;\n```"
    )]
    fn accounts<'life0, 'async_trait>(
        &'life0 self,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<Page<Account>>>
    where
        'life0: 'async_trait,
        Self: 'async_trait;
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl<T: Bank + ?::core::marker::Sized> Bank for ::std::sync::Arc<T>
where
    ::std::sync::Arc<T>: Send + Sync,
{
    fn send_money<'life0, 'async_trait>(
        &'life0 self,
        from: Account,
        to: Account,
        cents: u64,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, Result<Receipt, BankError>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        <T as Bank>::send_money(&**self, from, to, cents)
    }
    fn accounts<'life0, 'async_trait>(
        &'life0 self,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<Page<Account>>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        <T as Bank>::accounts(&**self)
    }
}

#[allow(unused_imports)]
use ::core::convert::Into as _;

/// The arguments of `bank.send_money`.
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
    rename = "BankSendMoneyArgs",
    bound = "T0: ::traitwire::codegen::DescribedParameter, T1: ::traitwire::codegen::DescribedParameter, T2: ::traitwire::codegen::DescribedParameter"
)]
struct BankSendMoneyArgs<T0 = Account, T1 = Account, T2 = u64> {
    from: T0,
    to: T1,
    cents: T2,
}

/// The arguments of `bank.accounts`.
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
#[schemars(crate = "::traitwire::codegen::schemars", rename = "BankAccountsArgs")]
struct BankAccountsArgs {}

/// The types of the methods of `Bank`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
struct __BankMethods;

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::Method<0> for __BankMethods {
    type Arguments = BankSendMoneyArgs<Account, Account, u64>;
    type Reply = Receipt;
    type Error = BankError;
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::Method<1> for __BankMethods {
    type Arguments = BankAccountsArgs;
    type Reply = Page<Account>;
    type Error = ::traitwire::RpcError;
}

/// Describes the service [`Bank`]: its methods, their attributes and their schemas.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
static BANK_SERVICE: ::traitwire::codegen::ServiceDescriptor = ::traitwire::codegen::ServiceDescriptor {
    prefix: "bank",
    docs: "",
    compat: ::traitwire::codegen::Compat::Backward,
    is_internal: false,
    is_replicated: false,
    methods: &[BankStub::SEND_MONEY, BankStub::ACCOUNTS],
    reserved: &[],
    fingerprint: 0xc1ff12cfca21cb2e,
    file: ::core::file!(),
    line: ::core::line!(),
    ..::traitwire::codegen::ServiceDescriptor::new("Bank")
};

/// Serves an implementation of [`Bank`]: it turns calls by name into calls of the trait.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(missing_debug_implementations)]
struct BankServer<T: ?::core::marker::Sized> {
    inner: ::std::sync::Arc<T>,
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T> BankServer<T> {
    /// Serves `inner`.
    fn new(inner: T) -> Self {
        Self {
            inner: ::std::sync::Arc::new(inner),
        }
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T: ?::core::marker::Sized> BankServer<T> {
    /// Serves a shared implementation.
    fn from_arc(inner: ::std::sync::Arc<T>) -> Self {
        Self { inner }
    }
}

#[automatically_derived]
impl<T: ?::core::marker::Sized> ::core::clone::Clone for BankServer<T> {
    fn clone(&self) -> Self {
        Self {
            inner: ::core::clone::Clone::clone(&self.inner),
        }
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T: Bank + ?::core::marker::Sized> BankServer<T> {
    #[allow(unused_variables)]
    async fn respond(
        &self,
        name: &str,
        arguments: &str,
    ) -> ::core::result::Result<::std::string::String, ::traitwire::RpcError> {
        match name {
            "bank.send_money" => {
                #[allow(unused_imports)]
                use ::traitwire::codegen::{HasStatus as _, NoStatus as _};
                let status = (&::traitwire::codegen::Probe::<
                    <__BankMethods as ::traitwire::codegen::Method<0>>::Error,
                >::new())
                    .status();
                ::traitwire::codegen::answer_typed::<
                    __BankMethods,
                    0,
                >(
                        BankStub::SEND_MONEY,
                        arguments,
                        status,
                        |arguments| <T as Bank>::send_money(
                            &*self.inner,
                            arguments.from,
                            arguments.to,
                            arguments.cents,
                        ),
                    )
                    .await
            }
            "bank.accounts" => {
                ::traitwire::codegen::answer::<
                    __BankMethods,
                    1,
                >(BankStub::ACCOUNTS, arguments, |_| <T as Bank>::accounts(&*self.inner))
                    .await
            }
            _ => {
                ::core::result::Result::Err(
                    ::traitwire::codegen::unknown_method(&[&BANK_SERVICE], name),
                )
            }
        }
    }
}

#[automatically_derived]
impl<T: Bank + ?::core::marker::Sized + 'static> ::traitwire::Server for BankServer<T> {
    fn dispatch<'life0, 'life1, 'async_trait>(
        &'life0 self,
        name: &'life1 str,
        arguments: ::std::string::String,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, ::std::string::String>
    where
        'life0: 'async_trait,
        'life1: 'async_trait,
        Self: 'async_trait,
    {
        ::std::boxed::Box::pin(async move {
            ::traitwire::codegen::to_wire(self.respond(name, &arguments).await)
        })
    }
    fn try_dispatch<'life0, 'life1, 'async_trait>(
        &'life0 self,
        name: &'life1 str,
        arguments: ::traitwire::codegen::Bytes,
    ) -> ::traitwire::codegen::BoxFuture<
        'async_trait,
        ::core::result::Result<::traitwire::codegen::Bytes, ::traitwire::RpcError>,
    >
    where
        'life0: 'async_trait,
        'life1: 'async_trait,
        Self: 'async_trait,
    {
        ::std::boxed::Box::pin(async move {
            self.respond(name, ::traitwire::codegen::text(&arguments)?)
                .await
                .map(::core::convert::Into::into)
        })
    }
    fn method(
        &self,
        name: &str,
    ) -> ::core::option::Option<&'static ::traitwire::codegen::MethodDescriptor> {
        BANK_SERVICE.method(name)
    }
    fn services(
        &self,
    ) -> ::std::vec::Vec<&'static ::traitwire::codegen::ServiceDescriptor> {
        ::std::vec![& BANK_SERVICE]
    }
}

::traitwire::codegen::not_an_http_service! {
    BankServer
}

/// The client of [`Bank`]: it calls the methods on a server.
#[doc(alias = "BankClient")]
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[derive(::core::clone::Clone, ::core::fmt::Debug)]
struct BankStub {
    client: ::traitwire::RpcClient,
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl BankStub {
    /// Describes `bank.send_money`: its attributes and its schemas.
    const SEND_MONEY: &'static ::traitwire::codegen::MethodDescriptor = &::traitwire::codegen::MethodDescriptor {
        aliases: &[],
        docs: "Moves money.",
        idempotency: ::traitwire::codegen::Idempotency::Idempotent,
        timeout_ms: ::core::option::Option::None,
        retries: ::core::option::Option::Some(3),
        hedge_ms: ::core::option::Option::None,
        detach: true,
        urgent: false,
        deprecated: ::core::option::Option::Some("use `transfer`"),
        parameters: ::traitwire::codegen::Parameters::Fields(&["from", "to", "cents"]),
        stream: ::core::option::Option::None,
        error: ::core::option::Option::Some(::traitwire::codegen::ErrorDescriptor {
            codes: || {
                #[allow(unused_imports)]
                use ::traitwire::codegen::{HasCodes as _, NoCodes as _};
                (&::traitwire::codegen::Probe::<
                    <__BankMethods as ::traitwire::codegen::Method<0>>::Error,
                >::new())
                    .codes()
            },
            response: |method, error| {
                #[allow(unused_imports)]
                use ::traitwire::codegen::{HasStatus as _, NoStatus as _};
                ::traitwire::codegen::error_response::<
                    __BankMethods,
                    0,
                >(
                    method,
                    (&::traitwire::codegen::Probe::<
                        <__BankMethods as ::traitwire::codegen::Method<0>>::Error,
                    >::new())
                        .status(),
                    error,
                )
            },
            ..::traitwire::codegen::error_descriptor::<__BankMethods, 0>()
        }),
        ..::traitwire::codegen::method_descriptor::<__BankMethods, 0>("bank.send_money")
    };
    /// Describes `bank.accounts`: its attributes and its schemas.
    const ACCOUNTS: &'static ::traitwire::codegen::MethodDescriptor = &::traitwire::codegen::MethodDescriptor {
        aliases: &[],
        docs: "",
        idempotency: ::traitwire::codegen::Idempotency::None,
        timeout_ms: ::core::option::Option::None,
        retries: ::core::option::Option::None,
        hedge_ms: ::core::option::Option::None,
        detach: true,
        urgent: false,
        deprecated: ::core::option::Option::None,
        parameters: ::traitwire::codegen::Parameters::Fields(&[]),
        stream: ::core::option::Option::None,
        error: ::core::option::Option::None,
        ..::traitwire::codegen::method_descriptor::<__BankMethods, 1>("bank.accounts")
    };
    /// Calls through `client`.
    fn new(client: ::traitwire::RpcClient) -> Self {
        Self { client }
    }
    /// The client that carries the calls.
    fn client(&self) -> &::traitwire::RpcClient {
        &self.client
    }
    /// A stub for calls with `options`, such as a timeout or headers of their own.
    fn with(&self, options: ::traitwire::CallOptions) -> Self {
        Self::new(self.client.with(options))
    }
}

::traitwire::codegen::if_client! {
    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)] impl BankStub {
    #[doc =
    r" Calls the server at `url`, such as `http://127.0.0.1:7101`, with the default settings."]
    fn connect(url : impl ::core::convert::Into < ::std::string::String >) -> Self {
    Self::new(::traitwire::RpcClient::new(::core::convert::Into::into(url), 0)) } }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl Bank for BankStub {
    #[inline]
    fn send_money<'life0, 'async_trait>(
        &'life0 self,
        from: Account,
        to: Account,
        cents: u64,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, Result<Receipt, BankError>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        ::traitwire::codegen::ask_typed::<
            __BankMethods,
            0,
        >(
            &self.client,
            Self::SEND_MONEY,
            BankSendMoneyArgs {
                from,
                to,
                cents,
            },
        )
    }
    #[inline]
    fn accounts<'life0, 'async_trait>(
        &'life0 self,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<Page<Account>>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        ::traitwire::codegen::ask::<
            __BankMethods,
            1,
        >(&self.client, Self::ACCOUNTS, BankAccountsArgs {})
    }
}

::traitwire::codegen::if_testing! {
    /// A [`Bank`] for tests, whose answers are closures. A method without one fails with `unimplemented`.
    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[allow(missing_debug_implementations)]
    #[derive(::core::default::Default)]
    struct BankMock {
        send_money: ::core::option::Option<
            ::std::sync::Arc<
                dyn ::core::ops::Fn(
                    Account,
                    Account,
                    u64,
                ) -> Result<Receipt, BankError> + ::core::marker::Send + ::core::marker::Sync,
            >,
        >,
        accounts: ::core::option::Option<
            ::std::sync::Arc<
                dyn ::core::ops::Fn(
                ) -> RpcResult<Page<Account>> + ::core::marker::Send + ::core::marker::Sync,
            >,
        >,
    }

    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    impl BankMock {
        /// A mock without answers.
        fn new() -> Self {
            ::core::default::Default::default()
        }
        /// Answers `bank.send_money` with the result of `answer`.
        #[must_use]
        fn on_send_money(
            mut self,
            answer: impl ::core::ops::Fn(
                Account,
                Account,
                u64,
            ) -> Result<
                    Receipt,
                    BankError,
                > + ::core::marker::Send + ::core::marker::Sync + 'static,
        ) -> Self {
            self.send_money = ::core::option::Option::Some(::std::sync::Arc::new(answer));
            self
        }
        /// Answers `bank.accounts` with the result of `answer`.
        #[must_use]
        fn on_accounts(
            mut self,
            answer: impl ::core::ops::Fn(
            ) -> RpcResult<
                    Page<Account>,
                > + ::core::marker::Send + ::core::marker::Sync + 'static,
        ) -> Self {
            self.accounts = ::core::option::Option::Some(::std::sync::Arc::new(answer));
            self
        }
    }

    #[automatically_derived]
    impl ::traitwire::codegen::SharedMock for BankMock {
        fn __share(_original: &Self) -> Self {
            Self {
                send_money: ::core::clone::Clone::clone(&_original.send_money),
                accounts: ::core::clone::Clone::clone(&_original.accounts),
            }
        }
    }

    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[automatically_derived]
    impl Bank for BankMock {
        #[inline]
        fn send_money<'life0, 'async_trait>(
            &'life0 self,
            from: Account,
            to: Account,
            cents: u64,
        ) -> ::traitwire::codegen::BoxFuture<'async_trait, Result<Receipt, BankError>>
        where
            'life0: 'async_trait,
            Self: 'async_trait,
        {
            ::std::boxed::Box::pin(async move {
                match &self.send_money {
                    ::core::option::Option::Some(answer) => answer(from, to, cents),
                    ::core::option::Option::None => {
                        ::core::result::Result::Err(
                            ::traitwire::codegen::unanswered::<
                                __BankMethods,
                                0,
                            >(
                                "`BankMock` has no answer for `bank.send_money`: set one with `on_send_money`",
                            ),
                        )
                    }
                }
            })
        }
        #[inline]
        fn accounts<'life0, 'async_trait>(
            &'life0 self,
        ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<Page<Account>>>
        where
            'life0: 'async_trait,
            Self: 'async_trait,
        {
            ::std::boxed::Box::pin(async move {
                match &self.accounts {
                    ::core::option::Option::Some(answer) => answer(),
                    ::core::option::Option::None => {
                        ::core::result::Result::Err(
                            ::traitwire::codegen::unanswered::<
                                __BankMethods,
                                1,
                            >(
                                "`BankMock` has no answer for `bank.accounts`: set one with `on_accounts`",
                            ),
                        )
                    }
                }
            })
        }
    }
}

::traitwire::codegen::unless_testing! {
    #[doc(hidden)] #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[allow(missing_debug_implementations)] struct BankMock; #[allow(dead_code,
    deprecated, unused_qualifications, clippy::all)] impl BankMock { #[doc(hidden)] fn
    new() -> Self where for < 'a > ::traitwire::codegen::Mocks < 'a > :
    ::traitwire::codegen::FeatureTesting, { Self } } #[automatically_derived] impl
    ::traitwire::codegen::SharedMock for BankMock { fn __share(_ : & Self) -> Self { Self
    } }
}
