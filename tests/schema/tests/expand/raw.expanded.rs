//! What becomes of `raw.rs`.

#[doc(hidden)]
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[diagnostic::on_unimplemented(
    message = "`{Self}` lacks a supertrait of the service `Files`: `Base`",
    label = "a supertrait is missing",
    note = "the stub `FilesStub` implements `Files` too, and so does the mock `FilesMock`",
    note = "one service cannot extend another: remove the supertrait, and mount both services on the server",
    note = "what only the server has belongs on its implementation: `impl<T: ..> Files for Backend<T>`",
    note = "to keep the supertrait, implement it for `FilesStub` and `FilesMock`"
)]
pub(crate) trait __FilesSupertraits<U = FilesStub>: Base {}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[diagnostic::do_not_recommend]
impl<T: ?::core::marker::Sized> __FilesSupertraits for T
where
    Self: Base,
{}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[diagnostic::do_not_recommend]
impl<T: ?::core::marker::Sized, U: crate::wire::codegen::Never> __FilesSupertraits<U>
for T
where
    Self: Base,
{}

#[cfg(doc)]
pub(crate) trait Files: Base {
    #[cfg(unix)]
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `chmod`.\n\n```\n#[rpc(name = \"chmod\", aliases(\"mode\", \"fs.mode\"), detach = false)]\nasync fn r#mod(&self, r#type: Vec<u8>) -> RpcResult<()>;\n```"
    )]
    fn r#mod<'life0, 'async_trait>(
        &'life0 self,
        r#type: Vec<u8>,
    ) -> crate::wire::codegen::BoxFuture<'async_trait, RpcResult<()>>
    where
        'life0: 'async_trait,
        Self: 'async_trait;
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `size`.\n\n```\n#[rpc(read_only)]\nasync fn size(&self, mut path: String) -> RpcResult<u64>;\n```"
    )]
    #[allow(
        clippy::diverging_sub_expression,
        clippy::let_unit_value,
        clippy::needless_return
    )]
    fn size<'life0, 'async_trait>(
        &'life0 self,
        path: String,
    ) -> crate::wire::codegen::BoxFuture<'async_trait, RpcResult<u64>>
    where
        'life0: 'async_trait,
        Self: ::core::marker::Sync + 'async_trait,
    {
        ::std::boxed::Box::pin(async move {
            if let ::core::option::Option::Some(reply) = ::core::option::Option::None::<
                RpcResult<u64>,
            > {
                return reply;
            }
            let mut path = path;
            let reply: RpcResult<u64> = {
                path.push('/');
                Ok(path.len() as u64)
            };
            #[allow(unreachable_code)] reply
        })
    }
}

#[cfg(not(doc))]
pub(crate) trait Files: Base + __FilesSupertraits {
    #[cfg(unix)]
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `chmod`.\n\n```\n#[rpc(name = \"chmod\", aliases(\"mode\", \"fs.mode\"), detach = false)]\nasync fn r#mod(&self, r#type: Vec<u8>) -> RpcResult<()>;\n```"
    )]
    fn r#mod<'life0, 'async_trait>(
        &'life0 self,
        r#type: Vec<u8>,
    ) -> crate::wire::codegen::BoxFuture<'async_trait, RpcResult<()>>
    where
        'life0: 'async_trait,
        Self: 'async_trait;
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `size`.\n\n```\n#[rpc(read_only)]\nasync fn size(&self, mut path: String) -> RpcResult<u64>;\n```"
    )]
    #[allow(
        clippy::diverging_sub_expression,
        clippy::let_unit_value,
        clippy::needless_return
    )]
    fn size<'life0, 'async_trait>(
        &'life0 self,
        path: String,
    ) -> crate::wire::codegen::BoxFuture<'async_trait, RpcResult<u64>>
    where
        'life0: 'async_trait,
        Self: ::core::marker::Sync + 'async_trait,
    {
        ::std::boxed::Box::pin(async move {
            if let ::core::option::Option::Some(reply) = ::core::option::Option::None::<
                RpcResult<u64>,
            > {
                return reply;
            }
            let mut path = path;
            let reply: RpcResult<u64> = {
                path.push('/');
                Ok(path.len() as u64)
            };
            #[allow(unreachable_code)] reply
        })
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl<T: Files + ?::core::marker::Sized> Files for ::std::sync::Arc<T>
where
    ::std::sync::Arc<T>: Base,
{
    #[cfg(unix)]
    fn r#mod<'life0, 'async_trait>(
        &'life0 self,
        r#type: Vec<u8>,
    ) -> crate::wire::codegen::BoxFuture<'async_trait, RpcResult<()>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        <T as Files>::r#mod(&**self, r#type)
    }
    fn size<'life0, 'async_trait>(
        &'life0 self,
        path: String,
    ) -> crate::wire::codegen::BoxFuture<'async_trait, RpcResult<u64>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        <T as Files>::size(&**self, path)
    }
}

#[allow(unused_imports)]
use ::core::convert::Into as _;

#[cfg(unix)]
/// The arguments of `chmod`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(missing_docs)]
#[derive(
    ::core::clone::Clone,
    ::core::fmt::Debug,
    crate::wire::codegen::serde::Serialize,
    crate::wire::codegen::serde::Deserialize,
    crate::wire::codegen::schemars::JsonSchema,
)]
#[serde(crate = "crate::wire::codegen::serde")]
#[schemars(
    crate = "crate::wire::codegen::schemars",
    rename = "FilesModArgs",
    bound = "T0: crate::wire::codegen::DescribedParameter"
)]
pub(crate) struct FilesModArgs<T0 = Vec<u8>> {
    pub(crate) r#type: T0,
}

/// The arguments of `size`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(missing_docs)]
#[derive(
    ::core::clone::Clone,
    ::core::fmt::Debug,
    crate::wire::codegen::serde::Serialize,
    crate::wire::codegen::serde::Deserialize,
    crate::wire::codegen::schemars::JsonSchema,
)]
#[serde(crate = "crate::wire::codegen::serde")]
#[schemars(
    crate = "crate::wire::codegen::schemars",
    rename = "FilesSizeArgs",
    bound = "T0: crate::wire::codegen::DescribedParameter"
)]
pub(crate) struct FilesSizeArgs<T0 = String> {
    pub(crate) path: T0,
}

/// The types of the methods of `Files`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
struct __FilesMethods;

#[cfg(unix)]
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl crate::wire::codegen::Method<0> for __FilesMethods {
    type Arguments = FilesModArgs<Vec<u8>>;
    type Reply = ();
    type Error = crate::wire::RpcError;
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl crate::wire::codegen::Method<1> for __FilesMethods {
    type Arguments = FilesSizeArgs<String>;
    type Reply = u64;
    type Error = crate::wire::RpcError;
}

/// Describes the service [`Files`]: its methods, their attributes and their schemas.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
pub(crate) static FILES_SERVICE: crate::wire::codegen::ServiceDescriptor = crate::wire::codegen::ServiceDescriptor {
    prefix: "",
    docs: "",
    compat: crate::wire::codegen::Compat::Backward,
    is_internal: false,
    is_replicated: false,
    methods: &[#[cfg(unix)] FilesStub::MOD, FilesStub::SIZE],
    reserved: &["remove"],
    fingerprint: 0x51c8959ba095460e,
    file: ::core::file!(),
    line: ::core::line!(),
    ..crate::wire::codegen::ServiceDescriptor::new("Files")
};

/// Serves an implementation of [`Files`]: it turns calls by name into calls of the trait.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(missing_debug_implementations)]
pub(crate) struct FilesServer<T: ?::core::marker::Sized> {
    inner: ::std::sync::Arc<T>,
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T> FilesServer<T> {
    /// Serves `inner`.
    pub(crate) fn new(inner: T) -> Self {
        Self {
            inner: ::std::sync::Arc::new(inner),
        }
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T: ?::core::marker::Sized> FilesServer<T> {
    /// Serves a shared implementation.
    pub(crate) fn from_arc(inner: ::std::sync::Arc<T>) -> Self {
        Self { inner }
    }
}

#[automatically_derived]
impl<T: ?::core::marker::Sized> ::core::clone::Clone for FilesServer<T> {
    fn clone(&self) -> Self {
        Self {
            inner: ::core::clone::Clone::clone(&self.inner),
        }
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl<T: Files + ?::core::marker::Sized> FilesServer<T> {
    #[allow(unused_variables)]
    async fn respond(
        &self,
        name: &str,
        arguments: &str,
    ) -> ::core::result::Result<::std::string::String, crate::wire::RpcError> {
        match name {
            #[cfg(unix)]
            "chmod" | "mode" | "fs.mode" => {
                crate::wire::codegen::answer::<
                    __FilesMethods,
                    0,
                >(
                        FilesStub::MOD,
                        arguments,
                        |arguments| <T as Files>::r#mod(&*self.inner, arguments.r#type),
                    )
                    .await
            }
            "size" => {
                crate::wire::codegen::answer::<
                    __FilesMethods,
                    1,
                >(
                        FilesStub::SIZE,
                        arguments,
                        |arguments| <T as Files>::size(&*self.inner, arguments.path),
                    )
                    .await
            }
            _ => {
                ::core::result::Result::Err(
                    crate::wire::codegen::unknown_method(&[&FILES_SERVICE], name),
                )
            }
        }
    }
}

#[automatically_derived]
impl<T: Files + ?::core::marker::Sized + 'static> crate::wire::Server
for FilesServer<T> {
    fn dispatch<'life0, 'life1, 'async_trait>(
        &'life0 self,
        name: &'life1 str,
        arguments: ::std::string::String,
    ) -> crate::wire::codegen::BoxFuture<'async_trait, ::std::string::String>
    where
        'life0: 'async_trait,
        'life1: 'async_trait,
        Self: 'async_trait,
    {
        ::std::boxed::Box::pin(async move {
            crate::wire::codegen::to_wire(self.respond(name, &arguments).await)
        })
    }
    fn try_dispatch<'life0, 'life1, 'async_trait>(
        &'life0 self,
        name: &'life1 str,
        arguments: crate::wire::codegen::Bytes,
    ) -> crate::wire::codegen::BoxFuture<
        'async_trait,
        ::core::result::Result<crate::wire::codegen::Bytes, crate::wire::RpcError>,
    >
    where
        'life0: 'async_trait,
        'life1: 'async_trait,
        Self: 'async_trait,
    {
        ::std::boxed::Box::pin(async move {
            self.respond(name, crate::wire::codegen::text(&arguments)?)
                .await
                .map(::core::convert::Into::into)
        })
    }
    fn method(
        &self,
        name: &str,
    ) -> ::core::option::Option<&'static crate::wire::codegen::MethodDescriptor> {
        FILES_SERVICE.method(name)
    }
    fn services(
        &self,
    ) -> ::std::vec::Vec<&'static crate::wire::codegen::ServiceDescriptor> {
        ::std::vec![& FILES_SERVICE]
    }
}

crate::wire::codegen::not_an_http_service! {
    FilesServer
}

/// The client of [`Files`]: it calls the methods on a server.
#[doc(alias = "FilesClient")]
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[derive(::core::clone::Clone, ::core::fmt::Debug)]
pub(crate) struct FilesStub {
    client: crate::wire::RpcClient,
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl FilesStub {
    #[cfg(unix)]
    /// Describes `chmod`: its attributes and its schemas.
    pub(crate) const MOD: &'static crate::wire::codegen::MethodDescriptor = &crate::wire::codegen::MethodDescriptor {
        aliases: &["mode", "fs.mode"],
        docs: "",
        idempotency: crate::wire::codegen::Idempotency::None,
        timeout_ms: ::core::option::Option::None,
        retries: ::core::option::Option::None,
        hedge_ms: ::core::option::Option::None,
        detach: false,
        urgent: false,
        deprecated: ::core::option::Option::None,
        parameters: crate::wire::codegen::Parameters::Fields(&["type"]),
        stream: ::core::option::Option::None,
        error: ::core::option::Option::None,
        ..crate::wire::codegen::method_descriptor::<__FilesMethods, 0>("chmod")
    };
    /// Describes `size`: its attributes and its schemas.
    pub(crate) const SIZE: &'static crate::wire::codegen::MethodDescriptor = &crate::wire::codegen::MethodDescriptor {
        aliases: &[],
        docs: "",
        idempotency: crate::wire::codegen::Idempotency::ReadOnly,
        timeout_ms: ::core::option::Option::None,
        retries: ::core::option::Option::None,
        hedge_ms: ::core::option::Option::None,
        detach: false,
        urgent: false,
        deprecated: ::core::option::Option::None,
        parameters: crate::wire::codegen::Parameters::Fields(&["path"]),
        stream: ::core::option::Option::None,
        error: ::core::option::Option::None,
        ..crate::wire::codegen::method_descriptor::<__FilesMethods, 1>("size")
    };
    /// Calls through `client`.
    pub(crate) fn new(client: crate::wire::RpcClient) -> Self {
        Self { client }
    }
    /// The client that carries the calls.
    pub(crate) fn client(&self) -> &crate::wire::RpcClient {
        &self.client
    }
    /// A stub for calls with `options`, such as a timeout or headers of their own.
    pub(crate) fn with(&self, options: crate::wire::CallOptions) -> Self {
        Self::new(self.client.with(options))
    }
}

crate::wire::codegen::if_client! {
    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)] impl FilesStub {
    #[doc =
    r" Calls the server at `url`, such as `http://127.0.0.1:7101`, with the default settings."]
    pub (crate) fn connect(url : impl ::core::convert::Into < ::std::string::String >) ->
    Self { Self::new(crate ::wire::RpcClient::new(::core::convert::Into::into(url), 0)) }
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl Files for FilesStub {
    #[cfg(unix)]
    #[inline]
    fn r#mod<'life0, 'async_trait>(
        &'life0 self,
        r#type: Vec<u8>,
    ) -> crate::wire::codegen::BoxFuture<'async_trait, RpcResult<()>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        crate::wire::codegen::ask::<
            __FilesMethods,
            0,
        >(&self.client, Self::MOD, FilesModArgs { r#type })
    }
    #[inline]
    fn size<'life0, 'async_trait>(
        &'life0 self,
        path: String,
    ) -> crate::wire::codegen::BoxFuture<'async_trait, RpcResult<u64>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        crate::wire::codegen::ask::<
            __FilesMethods,
            1,
        >(&self.client, Self::SIZE, FilesSizeArgs { path })
    }
}

crate::wire::codegen::if_testing! {
    /// A [`Files`] for tests, whose answers are closures. A method without one fails with `unimplemented`.
    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[allow(missing_debug_implementations)]
    #[derive(::core::default::Default)]
    pub(crate) struct FilesMock {
        #[cfg(unix)]
        r#mod: ::core::option::Option<
            ::std::sync::Arc<
                dyn ::core::ops::Fn(
                    Vec<u8>,
                ) -> RpcResult<()> + ::core::marker::Send + ::core::marker::Sync,
            >,
        >,
        size: ::core::option::Option<
            ::std::sync::Arc<
                dyn ::core::ops::Fn(
                    String,
                ) -> RpcResult<u64> + ::core::marker::Send + ::core::marker::Sync,
            >,
        >,
    }

    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    impl FilesMock {
        /// A mock without answers.
        pub(crate) fn new() -> Self {
            ::core::default::Default::default()
        }
        #[cfg(unix)]
        /// Answers `chmod` with the result of `answer`.
        #[must_use]
        pub(crate) fn on_mod(
            mut self,
            answer: impl ::core::ops::Fn(
                Vec<u8>,
            ) -> RpcResult<()> + ::core::marker::Send + ::core::marker::Sync + 'static,
        ) -> Self {
            self.r#mod = ::core::option::Option::Some(::std::sync::Arc::new(answer));
            self
        }
        /// Answers `size` with the result of `answer`.
        #[must_use]
        pub(crate) fn on_size(
            mut self,
            answer: impl ::core::ops::Fn(
                String,
            ) -> RpcResult<u64> + ::core::marker::Send + ::core::marker::Sync + 'static,
        ) -> Self {
            self.size = ::core::option::Option::Some(::std::sync::Arc::new(answer));
            self
        }
    }

    #[automatically_derived]
    impl crate::wire::codegen::SharedMock for FilesMock {
        fn __share(_original: &Self) -> Self {
            Self {
                #[cfg(unix)]
                r#mod: ::core::clone::Clone::clone(&_original.r#mod),
                size: ::core::clone::Clone::clone(&_original.size),
            }
        }
    }

    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    const _: () = {
        struct __Probe<T>(T);
        impl<T: __FilesSupertraits> __Probe<T> {
            const __HAS_SUPERTRAITS: bool = true;
        }
        trait __Fallback {
            const __HAS_SUPERTRAITS: bool = false;
        }
        impl<T> __Fallback for __Probe<T> {}
        #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
        #[automatically_derived]
        impl Files for FilesMock
        where
            for<'a> crate::wire::codegen::Either<
                { <__Probe<FilesStub>>::__HAS_SUPERTRAITS },
                FilesStub,
                FilesMock,
            >: __FilesSupertraits,
        {
            #[cfg(unix)]
            #[inline]
            fn r#mod<'life0, 'async_trait>(
                &'life0 self,
                r#type: Vec<u8>,
            ) -> crate::wire::codegen::BoxFuture<'async_trait, RpcResult<()>>
            where
                'life0: 'async_trait,
                Self: 'async_trait,
            {
                ::std::boxed::Box::pin(async move {
                    match &self.r#mod {
                        ::core::option::Option::Some(answer) => answer(r#type),
                        ::core::option::Option::None => {
                            ::core::result::Result::Err(
                                crate::wire::codegen::unanswered::<
                                    __FilesMethods,
                                    0,
                                >(
                                    "`FilesMock` has no answer for `chmod`: set one with `on_mod`",
                                ),
                            )
                        }
                    }
                })
            }
            #[inline]
            fn size<'life0, 'async_trait>(
                &'life0 self,
                path: String,
            ) -> crate::wire::codegen::BoxFuture<'async_trait, RpcResult<u64>>
            where
                'life0: 'async_trait,
                Self: 'async_trait,
            {
                ::std::boxed::Box::pin(async move {
                    match &self.size {
                        ::core::option::Option::Some(answer) => answer(path),
                        ::core::option::Option::None => {
                            ::core::result::Result::Err(
                                crate::wire::codegen::unanswered::<
                                    __FilesMethods,
                                    1,
                                >(
                                    "`FilesMock` has no answer for `size`: set one with `on_size`",
                                ),
                            )
                        }
                    }
                })
            }
        }
    };
}

crate::wire::codegen::unless_testing! {
    #[doc(hidden)] #[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
    #[allow(missing_debug_implementations)] pub (crate) struct FilesMock;
    #[allow(dead_code, deprecated, unused_qualifications, clippy::all)] impl FilesMock {
    #[doc(hidden)] pub (crate) fn new() -> Self where for < 'a > crate
    ::wire::codegen::Mocks < 'a > : crate ::wire::codegen::FeatureTesting, { Self } }
    #[automatically_derived] impl crate ::wire::codegen::SharedMock for FilesMock { fn
    __share(_ : & Self) -> Self { Self } }
}
