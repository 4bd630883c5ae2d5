//! What becomes of `seats.rs`.

::traitwire::codegen::needs_raft! {}

pub trait Seats {
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `seats.book`.\n\n```\nfn book(&mut self, booking: Booking) -> u32;\n```"
    )]
    fn book(&mut self, booking: Booking) -> u32;
    /// Converts the state.
    fn convert(&mut self, cx: &ApplyContext, to: u32);
}

/// The types of the methods of `Seats`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
struct __SeatsMethods;

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::Method<1> for __SeatsMethods {
    type Arguments = Booking;
    type Reply = u32;
    type Error = ::traitwire::RpcError;
    const IS_REWRITTEN: bool = true;
    const PARAMETER: ::core::option::Option<&'static str> = ::core::option::Option::Some(
        "booking",
    );
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl ::traitwire::codegen::InPlace<1> for __SeatsMethods {
    type Borrowed<'a> = Booking;
}

/// Describes the service [`Seats`]: its methods, their attributes and their schemas.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
pub static SEATS_SERVICE: ::traitwire::codegen::ServiceDescriptor = ::traitwire::codegen::ServiceDescriptor {
    prefix: "seats",
    docs: "",
    compat: ::traitwire::codegen::Compat::Backward,
    is_internal: false,
    is_replicated: true,
    methods: &[SeatsStub::BOOK],
    reserved: &[],
    fingerprint: 0x06098e4847b7caeb,
    file: ::core::file!(),
    line: ::core::line!(),
    version: 3u32,
    oldest: 2u32,
    state: ::core::option::Option::Some(|generator| {
        #[allow(unused_imports)]
        use ::traitwire_raft::replicated::WithoutDefault as _;
        let describe = ::traitwire::codegen::state_schema::<Hall<Seat, u8>>;
        ::traitwire_raft::replicated::DeclaredState::<
            Hall<Seat, u8>,
        >::schema(generator, describe)
    }),
    ..::traitwire::codegen::ServiceDescriptor::new("Seats")
};

/// The methods of [`Seats`] over its state.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(missing_debug_implementations)]
pub struct SeatsCalls<S>(::core::marker::PhantomData<fn() -> S>);

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[allow(unused_variables)]
#[automatically_derived]
impl<S: Seats + ::traitwire_raft::rsm::Snapshot> ::traitwire_raft::replicated::Replicated
for SeatsCalls<S> {
    type State = S;
    fn services() -> ::std::vec::Vec<&'static ::traitwire::codegen::ServiceDescriptor> {
        ::std::vec![& SEATS_SERVICE]
    }
    fn method(
        name: &str,
    ) -> ::core::option::Option<&'static ::traitwire::codegen::MethodDescriptor> {
        SEATS_SERVICE.method(name)
    }
    fn check(
        method: &str,
        arguments: &str,
    ) -> ::core::result::Result<(), ::traitwire::RpcError> {
        match method {
            "seats.book" => {
                ::traitwire::codegen::check::<
                    __SeatsMethods,
                    1,
                >(
                    SeatsStub::BOOK,
                    arguments,
                    |arguments| { ::core::result::Result::Ok(()) },
                )
            }
            _ => {
                ::core::result::Result::Err(
                    ::traitwire::codegen::unknown_method(&[&SEATS_SERVICE], method),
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
        cx.enter(&SEATS_SERVICE, 3u32);
        match method {
            "seats.book" => {
                ::traitwire::codegen::run::<
                    __SeatsMethods,
                    1,
                >(
                    SeatsStub::BOOK,
                    arguments,
                    |arguments| {
                        cx
                            .replied(
                                method,
                                ::core::result::Result::Ok(
                                    <S as Seats>::book(state, arguments),
                                ),
                            )
                    },
                )
            }
            _ => {
                ::core::result::Result::Err(
                    ::traitwire::codegen::unknown_method(&[&SEATS_SERVICE], method),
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
        cx.enter(&SEATS_SERVICE, 3u32);
        match method {
            _ => {
                ::core::result::Result::Err(
                    ::traitwire::codegen::unknown_method(&[&SEATS_SERVICE], method),
                )
            }
        }
    }
    fn received(
        method: &str,
        arguments: &str,
    ) -> ::core::option::Option<::std::string::String> {
        match method {
            "seats.book" => {
                ::traitwire::codegen::received::<
                    __SeatsMethods,
                    1,
                >(SeatsStub::BOOK, arguments)
            }
            _ => ::core::option::Option::None,
        }
    }
    fn parameter(method: &str) -> ::core::option::Option<&'static str> {
        match method {
            "seats.book" => ::core::option::Option::Some("booking"),
            _ => ::core::option::Option::None,
        }
    }
    fn returns_alias_of_result(method: &str) -> bool {
        #[allow(unused_imports)]
        use ::traitwire::codegen::PlainReply as _;
        match method {
            "seats.book" => {
                ::traitwire::codegen::Reply::<
                    <__SeatsMethods as ::traitwire::codegen::Method<1>>::Reply,
                >::IS_RESULT
            }
            _ => false,
        }
    }
    fn upgrade_service(
        state: &mut S,
        cx: &::traitwire_raft::rsm::ApplyContext,
        service: &str,
        to: u32,
    ) {
        if service == SEATS_SERVICE.version_name() {
            cx.enter(&SEATS_SERVICE, 3u32);
            <S as Seats>::convert(state, cx, to);
        }
    }
}

/// A node of the replicated service [`Seats`], opened with `SeatsReplica::open(config, state)`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
pub type SeatsReplica<S> = ::traitwire_raft::replicated::Replica<SeatsCalls<S>>;

/// Serves [`Seats`] from memory, without a log: `SeatsServer::local(state)`.
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
pub type SeatsServer<S> = ::traitwire_raft::replicated::LocalServer<SeatsCalls<S>>;

/// The client of [`Seats`]. Its methods are those of the trait, made as calls.
#[doc(alias = "SeatsClient")]
#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[derive(::core::clone::Clone, ::core::fmt::Debug)]
pub struct SeatsStub {
    client: ::traitwire::RpcClient,
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl SeatsStub {
    /// Describes `seats.book`: its attributes and its schemas.
    pub const BOOK: &'static ::traitwire::codegen::MethodDescriptor = &::traitwire::codegen::MethodDescriptor {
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
        ..::traitwire::codegen::method_descriptor::<__SeatsMethods, 1>("seats.book")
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
    #[cfg_attr(
        all(doc, not(doctest)),
        doc = "\nWire name: `seats.book`.\n\n```\nfn book(&mut self, booking: Booking) -> u32;\n```"
    )]
    pub async fn book(
        &self,
        booking: Booking,
    ) -> ::core::result::Result<u32, ::traitwire::RpcError> {
        ::traitwire::codegen::ask::<__SeatsMethods, 1>(&self.client, Self::BOOK, booking)
            .await
    }
}

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
impl ::traitwire_raft::replicated::ConnectStub for SeatsStub {
    fn connect(url: impl ::core::convert::Into<::std::string::String>) -> Self {
        Self::cluster([url])
    }
}

#[allow(unused_imports, unreachable_pub)]
pub use ::traitwire_raft::replicated::ConnectStub as _;

#[allow(dead_code, deprecated, unused_qualifications, clippy::all)]
#[automatically_derived]
impl<
    S: Seats + ::traitwire_raft::rsm::Snapshot,
    W,
> ::traitwire_raft::replicated::RunsTasksWith<W> for SeatsCalls<S> {}

const _: () = {
    #[allow(unused_imports)]
    use ::traitwire::codegen::PlainReply as _;
    let () = ::traitwire::codegen::Reply::<
        <__SeatsMethods as ::traitwire::codegen::Method<1>>::Reply,
    >::ALIAS_OF_RESULT;
};
