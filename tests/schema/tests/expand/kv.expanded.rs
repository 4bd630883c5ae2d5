//! What becomes of `kv.rs`.

/// A versioned key-value store.
pub trait Kv: Send + Sync {
    /// Reads a key.
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `get`.\n\n```\n#[rpc(read_only, timeout = \"2s\", hedge = \"20ms\")]\nasync fn get(&self, args: GetArgs) -> RpcResult<GetReply>;\n```"
    )]
    fn get<'life0, 'async_trait>(
        &'life0 self,
        args: GetArgs,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<GetReply>>
    where
        'life0: 'async_trait,
        Self: 'async_trait;
    /// Writes a key.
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
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl<T: Kv + ?::core::marker::Sized> Kv for ::std::sync::Arc<T>
where
    ::std::sync::Arc<T>: Send + Sync,
{
    fn get<'life0, 'async_trait>(
        &'life0 self,
        args: GetArgs,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<GetReply>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        <T as Kv>::get(&**self, args)
    }
    fn put<'life0, 'async_trait>(
        &'life0 self,
        args: PutArgs,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<PutReply>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        <T as Kv>::put(&**self, args)
    }
}

/// The types of the methods of `Kv`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
struct __KvMethods;

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::Method<0> for __KvMethods {
    type Arguments = GetArgs;
    type Reply = GetReply;
    type Error = ::traitwire::RpcError;
    const PARAMETER: ::core::option::Option<&'static str> = ::core::option::Option::Some(
        "args",
    );
}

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
pub static KV_SERVICE: ::traitwire::codegen::ServiceDescriptor = ::traitwire::codegen::ServiceDescriptor {
    prefix: "",
    docs: "A versioned key-value store.",
    compat: ::traitwire::codegen::Compat::Full,
    is_internal: false,
    is_replicated: false,
    methods: &[KvStub::GET, KvStub::PUT],
    reserved: &[],
    fingerprint: 0x205209d1c87edc72,
    file: ::core::file!(),
    line: ::core::line!(),
    ..::traitwire::codegen::ServiceDescriptor::new("Kv")
};

/// Serves an implementation of [`Kv`]: it turns calls by name into calls of the trait.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(missing_debug_implementations)]
pub struct KvServer<T: ?::core::marker::Sized> {
    inner: ::std::sync::Arc<T>,
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T> KvServer<T> {
    /// Serves `inner`.
    pub fn new(inner: T) -> Self {
        Self {
            inner: ::std::sync::Arc::new(inner),
        }
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T: ?::core::marker::Sized> KvServer<T> {
    /// Serves a shared implementation.
    pub fn from_arc(inner: ::std::sync::Arc<T>) -> Self {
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
            "get" => {
                ::traitwire::codegen::answer::<
                    __KvMethods,
                    0,
                >(
                        KvStub::GET,
                        arguments,
                        |arguments| <T as Kv>::get(&*self.inner, arguments),
                    )
                    .await
            }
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
pub struct KvStub {
    client: ::traitwire::RpcClient,
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl KvStub {
    /// Describes `get`: its attributes and its schemas.
    pub const GET: &'static ::traitwire::codegen::MethodDescriptor = &::traitwire::codegen::MethodDescriptor {
        aliases: &[],
        docs: "Reads a key.",
        idempotency: ::traitwire::codegen::Idempotency::ReadOnly,
        timeout_ms: ::core::option::Option::Some(2000),
        retries: ::core::option::Option::None,
        hedge_ms: ::core::option::Option::Some(20),
        detach: false,
        urgent: false,
        deprecated: ::core::option::Option::None,
        parameters: ::traitwire::codegen::Parameters::Message,
        stream: ::core::option::Option::None,
        error: ::core::option::Option::None,
        ..::traitwire::codegen::method_descriptor::<__KvMethods, 0>("get")
    };
    /// Describes `put`: its attributes and its schemas.
    pub const PUT: &'static ::traitwire::codegen::MethodDescriptor = &::traitwire::codegen::MethodDescriptor {
        aliases: &[],
        docs: "Writes a key.",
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
    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)] impl KvStub {
    #[doc =
    r" Calls the server at `url`, such as `http://127.0.0.1:7101`, with the default settings."]
    pub fn connect(url : impl ::core::convert::Into < ::std::string::String >) -> Self {
    Self::new(::traitwire::RpcClient::new(::core::convert::Into::into(url), 0)) } }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl Kv for KvStub {
    #[inline]
    fn get<'life0, 'async_trait>(
        &'life0 self,
        args: GetArgs,
    ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<GetReply>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        ::traitwire::codegen::ask::<__KvMethods, 0>(&self.client, Self::GET, args)
    }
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
}

::traitwire::codegen::if_testing! {
    /// A [`Kv`] for tests, whose answers are closures. A method without one fails with `unimplemented`.
    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[allow(missing_debug_implementations)]
    #[derive(::core::default::Default)]
    pub struct KvMock {
        get: ::core::option::Option<
            ::std::sync::Arc<
                dyn ::core::ops::Fn(
                    GetArgs,
                ) -> RpcResult<GetReply> + ::core::marker::Send + ::core::marker::Sync,
            >,
        >,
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
        pub fn new() -> Self {
            ::core::default::Default::default()
        }
        /// Answers `get` with the result of `answer`.
        #[must_use]
        pub fn on_get(
            mut self,
            answer: impl ::core::ops::Fn(
                GetArgs,
            ) -> RpcResult<GetReply> + ::core::marker::Send + ::core::marker::Sync + 'static,
        ) -> Self {
            self.get = ::core::option::Option::Some(::std::sync::Arc::new(answer));
            self
        }
        /// Answers `put` with the result of `answer`.
        #[must_use]
        pub fn on_put(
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
                get: ::core::clone::Clone::clone(&_original.get),
                put: ::core::clone::Clone::clone(&_original.put),
            }
        }
    }

    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[automatically_derived]
    impl Kv for KvMock {
        #[inline]
        fn get<'life0, 'async_trait>(
            &'life0 self,
            args: GetArgs,
        ) -> ::traitwire::codegen::BoxFuture<'async_trait, RpcResult<GetReply>>
        where
            'life0: 'async_trait,
            Self: 'async_trait,
        {
            ::std::boxed::Box::pin(async move {
                match &self.get {
                    ::core::option::Option::Some(answer) => answer(args),
                    ::core::option::Option::None => {
                        ::core::result::Result::Err(
                            ::traitwire::codegen::unanswered::<
                                __KvMethods,
                                0,
                            >("`KvMock` has no answer for `get`: set one with `on_get`"),
                        )
                    }
                }
            })
        }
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
    }
}

::traitwire::codegen::unless_testing! {
    #[doc(hidden)] #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[allow(missing_debug_implementations)] pub struct KvMock; #[allow(dead_code,
    deprecated, unused_qualifications, clippy::all)] impl KvMock { #[doc(hidden)] pub fn
    new() -> Self where for < 'a > ::traitwire::codegen::Mocks < 'a > :
    ::traitwire::codegen::FeatureTesting, { Self } } #[automatically_derived] impl
    ::traitwire::codegen::SharedMock for KvMock { fn __share(_ : & Self) -> Self { Self }
    }
}
