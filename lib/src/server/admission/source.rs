//! Where a request comes from, for the router and for WebSockets.

use std::sync::Arc;

use http::Extensions;

use super::access::LocalAddress;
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
    /// The extensions of a request's calls: those of the connection, and those that an application has added.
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
