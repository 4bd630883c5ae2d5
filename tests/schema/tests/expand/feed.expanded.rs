//! What becomes of `feed.rs`.

/// News.
pub trait Feed: Send + Sync {
    /// Follows the news.
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `follow`.\n\n```\n#[rpc(read_only, resume(after = id), heartbeat = \"5s\")]\nasync fn follow(&self, after: Option<u64>) -> RpcResult<RpcStream<News>>;\n```"
    )]
    fn follow<'life0, 'async_trait>(
        &'life0 self,
        after: Option<u64>,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<RpcStream<News>>>
    where
        'life0: 'async_trait,
        Self: 'async_trait;
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `drain`.\n\n```\nasync fn drain(&self, topic: Topic) -> Result<RpcStream<u8>, FeedError>;\n```"
    )]
    fn drain<'life0, 'async_trait>(
        &'life0 self,
        topic: Topic,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, Result<RpcStream<u8>, FeedError>>
    where
        'life0: 'async_trait,
        Self: 'async_trait;
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl<T: Feed + ?::core::marker::Sized> Feed for ::std::sync::Arc<T>
where
    ::std::sync::Arc<T>: Send + Sync,
{
    fn follow<'life0, 'async_trait>(
        &'life0 self,
        after: Option<u64>,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<RpcStream<News>>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        <T as Feed>::follow(&**self, after)
    }
    fn drain<'life0, 'async_trait>(
        &'life0 self,
        topic: Topic,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, Result<RpcStream<u8>, FeedError>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        <T as Feed>::drain(&**self, topic)
    }
}

#[allow(unused_imports)]
use ::core::convert::Into as _;

/// The arguments of `follow`.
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
    rename = "FeedFollowArgs",
    bound = "T0: ::traitwire::codegen::DescribedParameter"
)]
pub struct FeedFollowArgs<T0 = Option<u64>> {
    pub after: T0,
}

/// The types of the methods of `Feed`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
struct __FeedMethods;

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::Method<0> for __FeedMethods {
    type Arguments = FeedFollowArgs<Option<u64>>;
    type Reply = News;
    type Error = ::traitwire::RpcError;
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::Streams<0> for __FeedMethods {
    fn position() -> ::core::option::Option<
        ::traitwire::codegen::Position<Self::Arguments, Self::Reply>,
    > {
        ::core::option::Option::Some(::traitwire::codegen::Position {
            set: |arguments, id| ::traitwire::codegen::set_position(
                &mut arguments.after,
                id,
            ),
            of: |item| ::traitwire::codegen::position_of(&item.id),
        })
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::Method<1> for __FeedMethods {
    type Arguments = Topic;
    type Reply = u8;
    type Error = FeedError;
    const PARAMETER: ::core::option::Option<&'static str> = ::core::option::Option::Some(
        "topic",
    );
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::Streams<1> for __FeedMethods {
    fn position() -> ::core::option::Option<
        ::traitwire::codegen::Position<Self::Arguments, Self::Reply>,
    > {
        ::core::option::Option::None
    }
}

/// Describes the service [`Feed`]: its methods, their attributes and their schemas.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
pub static FEED_SERVICE: ::traitwire::codegen::ServiceDescriptor = ::traitwire::codegen::ServiceDescriptor {
    prefix: "",
    docs: "News.",
    compat: ::traitwire::codegen::Compat::Backward,
    is_internal: false,
    is_replicated: false,
    methods: &[FeedStub::FOLLOW, FeedStub::DRAIN],
    reserved: &[],
    fingerprint: 0x901c09a590aea3ab,
    file: ::core::file!(),
    line: ::core::line!(),
    ..::traitwire::codegen::ServiceDescriptor::new("Feed")
};

/// Serves an implementation of [`Feed`]: it turns calls by name into calls of the trait.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(missing_debug_implementations)]
pub struct FeedServer<T: ?::core::marker::Sized> {
    inner: ::std::sync::Arc<T>,
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T> FeedServer<T> {
    /// Serves `inner`.
    pub fn new(inner: T) -> Self {
        Self {
            inner: ::std::sync::Arc::new(inner),
        }
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T: ?::core::marker::Sized> FeedServer<T> {
    /// Serves a shared implementation.
    pub fn from_arc(inner: ::std::sync::Arc<T>) -> Self {
        Self { inner }
    }
}

#[automatically_derived]
impl<T: ?::core::marker::Sized> ::core::clone::Clone for FeedServer<T> {
    fn clone(&self) -> Self {
        Self {
            inner: ::core::clone::Clone::clone(&self.inner),
        }
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T: Feed + ?::core::marker::Sized> FeedServer<T> {
    #[allow(unused_variables)]
    async fn respond(
        &self,
        name: &str,
        arguments: &str,
    ) -> ::core::result::Result<::std::string::String, ::traitwire::RpcError> {
        match name {
            "follow" => {
                ::traitwire::codegen::answer_with_stream::<
                    __FeedMethods,
                    0,
                >(
                        FeedStub::FOLLOW,
                        arguments,
                        |arguments| <T as Feed>::follow(&*self.inner, arguments.after),
                    )
                    .await
            }
            "drain" => {
                #[allow(unused_imports)]
                use ::traitwire::codegen::{HasStatus as _, NoStatus as _};
                let status = (&::traitwire::codegen::Probe::<
                    <__FeedMethods as ::traitwire::codegen::Method<1>>::Error,
                >::new())
                    .status();
                ::traitwire::codegen::answer_with_stream_typed::<
                    __FeedMethods,
                    1,
                >(
                        FeedStub::DRAIN,
                        arguments,
                        status,
                        |arguments| <T as Feed>::drain(&*self.inner, arguments),
                    )
                    .await
            }
            _ => {
                ::core::result::Result::Err(
                    ::traitwire::codegen::unknown_method(&[&FEED_SERVICE], name),
                )
            }
        }
    }
}

#[automatically_derived]
impl<T: Feed + ?::core::marker::Sized + 'static> ::traitwire::Server for FeedServer<T> {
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
        FEED_SERVICE.method(name)
    }
    fn services(
        &self,
    ) -> ::std::vec::Vec<&'static ::traitwire::codegen::ServiceDescriptor> {
        ::std::vec![& FEED_SERVICE]
    }
}

::traitwire::codegen::not_an_http_service! {
    FeedServer
}

/// The client of [`Feed`]: it calls the methods on a server.
#[doc(alias = "FeedClient")]
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[derive(::core::clone::Clone, ::core::fmt::Debug)]
pub struct FeedStub {
    client: ::traitwire::RpcClient,
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl FeedStub {
    /// Describes `follow`: its attributes and its schemas.
    pub const FOLLOW: &'static ::traitwire::codegen::MethodDescriptor = &::traitwire::codegen::MethodDescriptor {
        aliases: &[],
        docs: "Follows the news.",
        idempotency: ::traitwire::codegen::Idempotency::ReadOnly,
        timeout_ms: ::core::option::Option::None,
        retries: ::core::option::Option::None,
        hedge_ms: ::core::option::Option::None,
        detach: false,
        urgent: false,
        deprecated: ::core::option::Option::None,
        parameters: ::traitwire::codegen::Parameters::Fields(&["after"]),
        stream: ::core::option::Option::Some(::traitwire::codegen::StreamDescriptor {
            resume: ::core::option::Option::Some(::traitwire::codegen::Resume {
                argument: "after",
                item: "id",
            }),
            heartbeat_ms: 5000,
        }),
        error: ::core::option::Option::None,
        ..::traitwire::codegen::method_descriptor::<__FeedMethods, 0>("follow")
    };
    /// Describes `drain`: its attributes and its schemas.
    pub const DRAIN: &'static ::traitwire::codegen::MethodDescriptor = &::traitwire::codegen::MethodDescriptor {
        aliases: &[],
        docs: "",
        idempotency: ::traitwire::codegen::Idempotency::None,
        timeout_ms: ::core::option::Option::None,
        retries: ::core::option::Option::None,
        hedge_ms: ::core::option::Option::None,
        detach: true,
        urgent: false,
        deprecated: ::core::option::Option::None,
        parameters: ::traitwire::codegen::Parameters::Message,
        stream: ::core::option::Option::Some(::traitwire::codegen::StreamDescriptor {
            resume: ::core::option::Option::None,
            heartbeat_ms: 15000,
        }),
        error: ::core::option::Option::Some(::traitwire::codegen::ErrorDescriptor {
            codes: || {
                #[allow(unused_imports)]
                use ::traitwire::codegen::{HasCodes as _, NoCodes as _};
                (&::traitwire::codegen::Probe::<
                    <__FeedMethods as ::traitwire::codegen::Method<1>>::Error,
                >::new())
                    .codes()
            },
            response: |method, error| {
                #[allow(unused_imports)]
                use ::traitwire::codegen::{HasStatus as _, NoStatus as _};
                ::traitwire::codegen::error_response::<
                    __FeedMethods,
                    1,
                >(
                    method,
                    (&::traitwire::codegen::Probe::<
                        <__FeedMethods as ::traitwire::codegen::Method<1>>::Error,
                    >::new())
                        .status(),
                    error,
                )
            },
            ..::traitwire::codegen::error_descriptor::<__FeedMethods, 1>()
        }),
        ..::traitwire::codegen::method_descriptor::<__FeedMethods, 1>("drain")
    };
    /// Calls through `client`.
    pub fn new(client: ::traitwire::RpcClient) -> Self {
        Self { client }
    }
    /// The client that carries the calls.
    pub fn client(&self) -> &::traitwire::RpcClient {
        &self.client
    }
    /// A stub for calls with `options`, such as a timeout or headers of their own.
    pub fn with(&self, options: ::traitwire::CallOptions) -> Self {
        Self::new(self.client.with(options))
    }
}

::traitwire::codegen::if_client! {
    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)] impl FeedStub {
    #[doc =
    r" Calls the server at `url`, such as `http://127.0.0.1:7101`, with the default settings."]
    pub fn connect(url : impl ::core::convert::Into < ::std::string::String >) -> Self {
    Self::new(::traitwire::RpcClient::new(::core::convert::Into::into(url), 0)) } }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl Feed for FeedStub {
    #[inline]
    fn follow<'life0, 'async_trait>(
        &'life0 self,
        after: Option<u64>,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<RpcStream<News>>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        ::traitwire::codegen::ask_for_stream::<
            __FeedMethods,
            0,
        >(&self.client, Self::FOLLOW, FeedFollowArgs { after })
    }
    #[inline]
    fn drain<'life0, 'async_trait>(
        &'life0 self,
        topic: Topic,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, Result<RpcStream<u8>, FeedError>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        ::traitwire::codegen::ask_for_stream_typed::<
            __FeedMethods,
            1,
        >(&self.client, Self::DRAIN, topic)
    }
}

::traitwire::codegen::if_testing! {
    /// A [`Feed`] for tests, whose answers are closures. A method without one fails with `unimplemented`.
    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[allow(missing_debug_implementations)]
    #[derive(::core::default::Default)]
    pub struct FeedMock {
        follow: ::core::option::Option<
            ::std::sync::Arc<
                dyn ::core::ops::Fn(
                    Option<u64>,
                ) -> RpcResult<RpcStream<News>> + ::core::marker::Send + ::core::marker::Sync,
            >,
        >,
        drain: ::core::option::Option<
            ::std::sync::Arc<
                dyn ::core::ops::Fn(
                    Topic,
                ) -> Result<
                        RpcStream<u8>,
                        FeedError,
                    > + ::core::marker::Send + ::core::marker::Sync,
            >,
        >,
    }

    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    impl FeedMock {
        /// A mock without answers.
        pub fn new() -> Self {
            ::core::default::Default::default()
        }
        /// Answers `follow` with the result of `answer`.
        #[must_use]
        pub fn on_follow(
            mut self,
            answer: impl ::core::ops::Fn(
                Option<u64>,
            ) -> RpcResult<
                    RpcStream<News>,
                > + ::core::marker::Send + ::core::marker::Sync + 'static,
        ) -> Self {
            self.follow = ::core::option::Option::Some(::std::sync::Arc::new(answer));
            self
        }
        /// Answers `drain` with the result of `answer`.
        #[must_use]
        pub fn on_drain(
            mut self,
            answer: impl ::core::ops::Fn(
                Topic,
            ) -> Result<
                    RpcStream<u8>,
                    FeedError,
                > + ::core::marker::Send + ::core::marker::Sync + 'static,
        ) -> Self {
            self.drain = ::core::option::Option::Some(::std::sync::Arc::new(answer));
            self
        }
    }

    #[automatically_derived]
    impl ::traitwire::codegen::SharedMock for FeedMock {
        fn __share(_original: &Self) -> Self {
            Self {
                follow: ::core::clone::Clone::clone(&_original.follow),
                drain: ::core::clone::Clone::clone(&_original.drain),
            }
        }
    }

    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[automatically_derived]
    impl Feed for FeedMock {
        #[inline]
        fn follow<'life0, 'async_trait>(
            &'life0 self,
            after: Option<u64>,
        ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<RpcStream<News>>>
        where
            'life0: 'async_trait,
            Self: 'async_trait,
        {
            ::std::boxed::Box::pin(async move {
                match &self.follow {
                    ::core::option::Option::Some(answer) => answer(after),
                    ::core::option::Option::None => {
                        ::core::result::Result::Err(
                            ::traitwire::codegen::unanswered::<
                                __FeedMethods,
                                0,
                            >(
                                "`FeedMock` has no answer for `follow`: set one with `on_follow`",
                            ),
                        )
                    }
                }
            })
        }
        #[inline]
        fn drain<'life0, 'async_trait>(
            &'life0 self,
            topic: Topic,
        ) -> ::traitwire::codegen::BoxFuture<'async_trait, Result<RpcStream<u8>, FeedError>>
        where
            'life0: 'async_trait,
            Self: 'async_trait,
        {
            ::std::boxed::Box::pin(async move {
                match &self.drain {
                    ::core::option::Option::Some(answer) => answer(topic),
                    ::core::option::Option::None => {
                        ::core::result::Result::Err(
                            ::traitwire::codegen::unanswered::<
                                __FeedMethods,
                                1,
                            >(
                                "`FeedMock` has no answer for `drain`: set one with `on_drain`",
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
    #[allow(missing_debug_implementations)] pub struct FeedMock; #[allow(dead_code,
    deprecated, unused_qualifications, clippy::all)] impl FeedMock { #[doc(hidden)] pub
    fn new() -> Self where for < 'a > ::traitwire::codegen::Mocks < 'a > :
    ::traitwire::codegen::FeatureTesting, { Self } } #[automatically_derived] impl
    ::traitwire::codegen::SharedMock for FeedMock { fn __share(_ : & Self) -> Self { Self
    } }
}
