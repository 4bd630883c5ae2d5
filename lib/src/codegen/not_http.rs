//! Words the error for a generated server that is passed to axum in place of an HTTP service.

#[cfg(feature = "server")]
pub use axum::response::Response;
#[cfg(feature = "server")]
pub use tower_service::Service;

/// The condition under which a generated server would be a tower service. No type implements it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` answers calls, and not HTTP requests",
    label = "wrap it: `HttpServer::new(..).into_service()`",
    note = "see \"Inside an axum application\" in the guide"
)]
pub trait HttpService {}

/// Implements tower's `Service` for a generated server, under a condition that never holds. The server is local to the
/// user's crate, so the compiler knows that, and still accepts the user's own implementation.
#[cfg(feature = "server")]
#[doc(hidden)]
#[macro_export]
macro_rules! __not_an_http_service {
    ($server:ident) => {
        #[doc(hidden)]
        #[automatically_derived]
        impl<T: ?::core::marker::Sized, R> $crate::codegen::not_http::Service<R> for $server<T>
        where
            Self: $crate::codegen::not_http::HttpService,
        {
            type Response = $crate::codegen::not_http::Response;
            type Error = ::core::convert::Infallible;
            type Future = ::core::future::Pending<::core::result::Result<Self::Response, Self::Error>>;

            fn poll_ready(
                &mut self,
                _: &mut ::core::task::Context<'_>,
            ) -> ::core::task::Poll<::core::result::Result<(), Self::Error>> {
                ::core::task::Poll::Pending
            }

            fn call(&mut self, _: R) -> Self::Future {
                ::core::future::pending()
            }
        }
    };
}

/// Emits nothing, because this crate has no HTTP server without the feature `server`.
#[cfg(not(feature = "server"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __not_an_http_service {
    ($server:ident) => {};
}
