//! What becomes of `broken.rs`.

#[::traitwire::async_trait]
trait Kv: Send + Sync {
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `put`.\n\n```\nasync fn put(&self, args: PutArgs) -> RpcResult<PutReply>;\n```"
    )]
    fn put<'life0, 'async_trait>(
        &'life0 self,
        args: PutArgs,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<PutReply>>
    where
        'life0: 'async_trait,
        Self: 'async_trait;
    async fn get(&self, key: &str) -> RpcResult<GetReply>;
}

/// The types of the methods of `Kv`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
struct __KvMethods;

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::Method<1> for __KvMethods {
    type Arguments = PutArgs;
    type Reply = PutReply;
    type Error = ::traitwire::RpcError;
    const PARAMETER: ::core::option::Option<&'static str> = ::core::option::Option::Some(
        "args",
    );
}

/// Describes the service [`Kv`]: its methods, their attributes and their schemas.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
static KV_SERVICE: ::traitwire::codegen::ServiceDescriptor = ::traitwire::codegen::ServiceDescriptor {
    prefix: "",
    docs: "",
    compat: ::traitwire::codegen::Compat::Backward,
    is_internal: false,
    is_replicated: false,
    methods: &[KvStub::PUT],
    reserved: &[],
    fingerprint: 0xae04b21eada2df82,
    file: ::core::file!(),
    line: ::core::line!(),
    ..::traitwire::codegen::ServiceDescriptor::new("Kv")
};

/// Serves an implementation of [`Kv`]: it turns calls by name into calls of the trait.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(missing_debug_implementations)]
struct KvServer<T: ?::core::marker::Sized> {
    inner: ::std::sync::Arc<T>,
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T> KvServer<T> {
    /// Serves `inner`.
    fn new(inner: T) -> Self {
        Self {
            inner: ::std::sync::Arc::new(inner),
        }
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T: ?::core::marker::Sized> KvServer<T> {
    /// Serves a shared implementation.
    fn from_arc(inner: ::std::sync::Arc<T>) -> Self {
        Self { inner }
    }
}

#[automatically_derived]
impl<T: ?::core::marker::Sized> ::core::clone::Clone for KvServer<T> {
    fn clone(&self) -> Self {
        Self {
            inner: ::core::clone::Clone::clone(&self.inner),
        }
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T: Kv + ?::core::marker::Sized> KvServer<T> {
    #[allow(unused_variables)]
    async fn respond(
        &self,
        name: &str,
        arguments: &str,
    ) -> ::core::result::Result<::std::string::String, ::traitwire::RpcError> {
        match name {
            "put" => {
                ::traitwire::codegen::answer::<
                    __KvMethods,
                    1,
                >(
                        KvStub::PUT,
                        arguments,
                        |arguments| <T as Kv>::put(&*self.inner, arguments),
                    )
                    .await
            }
            _ => {
                ::core::result::Result::Err(
                    ::traitwire::codegen::unknown_method(&[&KV_SERVICE], name),
                )
            }
        }
    }
}

#[automatically_derived]
impl<T: Kv + ?::core::marker::Sized + 'static> ::traitwire::Server for KvServer<T> {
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
        KV_SERVICE.method(name)
    }
    fn services(
        &self,
    ) -> ::std::vec::Vec<&'static ::traitwire::codegen::ServiceDescriptor> {
        ::std::vec![& KV_SERVICE]
    }
}

::traitwire::codegen::not_an_http_service! {
    KvServer
}

/// The client of [`Kv`]: it calls the methods on a server.
#[doc(alias = "KvClient")]
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[derive(::core::clone::Clone, ::core::fmt::Debug)]
struct KvStub {
    client: ::traitwire::RpcClient,
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl KvStub {
    /// Describes `put`: its attributes and its schemas.
    const PUT: &'static ::traitwire::codegen::MethodDescriptor = &::traitwire::codegen::MethodDescriptor {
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
        stream: ::core::option::Option::None,
        error: ::core::option::Option::None,
        ..::traitwire::codegen::method_descriptor::<__KvMethods, 1>("put")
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
    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)] impl KvStub {
    #[doc =
    r" Calls the server at `url`, such as `http://127.0.0.1:7101`, with the default settings."]
    fn connect(url : impl ::core::convert::Into < ::std::string::String >) -> Self {
    Self::new(::traitwire::RpcClient::new(::core::convert::Into::into(url), 0)) } }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
#[::traitwire::async_trait]
impl Kv for KvStub {
    #[inline]
    fn put<'life0, 'async_trait>(
        &'life0 self,
        args: PutArgs,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<PutReply>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        ::traitwire::codegen::ask::<__KvMethods, 1>(&self.client, Self::PUT, args)
    }
    #[allow(unused_variables)]
    async fn get(&self, key: &str) -> RpcResult<GetReply> {
        ::core::unreachable!()
    }
}

::traitwire::codegen::if_testing! {
    /// A [`Kv`] for tests, whose answers are closures. A method without one fails with `unimplemented`.
    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[allow(missing_debug_implementations)]
    #[derive(::core::default::Default)]
    struct KvMock {
        put: ::core::option::Option<
            ::std::sync::Arc<
                dyn ::core::ops::Fn(
                    PutArgs,
                ) -> RpcResult<PutReply> + ::core::marker::Send + ::core::marker::Sync,
            >,
        >,
    }

    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    impl KvMock {
        /// A mock without answers.
        fn new() -> Self {
            ::core::default::Default::default()
        }
        /// Answers `put` with the result of `answer`.
        #[must_use]
        fn on_put(
            mut self,
            answer: impl ::core::ops::Fn(
                PutArgs,
            ) -> RpcResult<PutReply> + ::core::marker::Send + ::core::marker::Sync + 'static,
        ) -> Self {
            self.put = ::core::option::Option::Some(::std::sync::Arc::new(answer));
            self
        }
    }

    #[automatically_derived]
    impl ::traitwire::codegen::SharedMock for KvMock {
        fn __share(_original: &Self) -> Self {
            Self {
                put: ::core::clone::Clone::clone(&_original.put),
            }
        }
    }

    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[automatically_derived]
    #[::traitwire::async_trait]
    impl Kv for KvMock {
        #[inline]
        fn put<'life0, 'async_trait>(
            &'life0 self,
            args: PutArgs,
        ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<PutReply>>
        where
            'life0: 'async_trait,
            Self: 'async_trait,
        {
            ::std::boxed::Box::pin(async move {
                match &self.put {
                    ::core::option::Option::Some(answer) => answer(args),
                    ::core::option::Option::None => {
                        ::core::result::Result::Err(
                            ::traitwire::codegen::unanswered::<
                                __KvMethods,
                                1,
                            >("`KvMock` has no answer for `put`: set one with `on_put`"),
                        )
                    }
                }
            })
        }
        #[allow(unused_variables)]
        async fn get(&self, key: &str) -> RpcResult<GetReply> {
            ::core::unreachable!()
        }
    }
}

::traitwire::codegen::unless_testing! {
    #[doc(hidden)] #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[allow(missing_debug_implementations)] struct KvMock; #[allow(dead_code, deprecated,
    unused_qualifications, clippy::all)] impl KvMock { #[doc(hidden)] fn new() -> Self
    where for < 'a > ::traitwire::codegen::Mocks < 'a > :
    ::traitwire::codegen::FeatureTesting, { Self } } #[automatically_derived] impl
    ::traitwire::codegen::SharedMock for KvMock { fn __share(_ : & Self) -> Self { Self }
    }
}

::core::compile_error! {
    "an RPC argument must be owned: use `String` instead of `&str`"
}
