//! Where a request comes from, for the router and for WebSockets.

use std::sync::Arc;

use axum::body::Body;
use http::{Extensions, Response};
use hyper::body::Body as _;

use super::access::LocalAddress;
use crate::server::response::set_connection_close;
use crate::server::sockets::table::Connection;

/// Where a request comes from.
#[derive(Clone, Copy)]
pub(in crate::server) struct RequestSource<'a> {
    pub(in crate::server) address: LocalAddress,
    /// `None` if an application owns the connection.
    pub(in crate::server) connection: Option<&'a Arc<Connection>>,
    /// The extensions of all calls of the connection.
    pub(in crate::server) extensions: Option<&'a Arc<Extensions>>,
}

impl RequestSource<'_> {
    /// Prepares `response` for a request whose body will not be read. If the caller may still be sending it, adds
    /// `Connection: close`, and tells the socket to go on reading for a moment before it closes.
    pub(in crate::server) fn leave_unread(self, body: &Body, mut response: Response<Body>) -> Response<Body> {
        if let Some(connection) = self.connection
            && !body.is_end_stream()
        {
            connection.set_unread_body();
            set_connection_close(&mut response);
        }
        response
    }

    /// The extensions of a request's calls: those of the connection, plus the request's `own`, which take precedence.
    pub(in crate::server) fn extensions(self, own: Extensions) -> Arc<Extensions> {
        match self.extensions {
            None => Arc::new(own),
            Some(shared) if own.is_empty() => Arc::clone(shared),
            Some(shared) => {
                let mut all = (**shared).clone();
                all.extend(own);
                Arc::new(all)
            }
        }
    }
}
