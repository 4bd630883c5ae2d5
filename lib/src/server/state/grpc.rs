//! What a server shares for gRPC and HTTP/2.

use std::sync::Arc;

use tokio::task::spawn_blocking;
use traitwire_schema::ServiceDescriptor;

use super::{SEARCH_INTERVAL, ServerState, shutting_down};
use crate::error::RpcResult;
use crate::log::LogThrottle;
use crate::memory::{Budget, Holding, Reservation, Shortage};
use crate::server::admission::limits::Limits;
use crate::server::pages::health::HealthChecks;
use crate::server::routes::Routes;

pub(super) struct Shared {
    routes: Routes,
    /// The memory of the open requests of HTTP/2.
    requests: Arc<Budget>,
    /// Allows one search for a connection to close in each [`SEARCH_INTERVAL`].
    searches: LogThrottle,
}

impl Shared {
    pub(super) fn new(
        services: &[&'static ServiceDescriptor],
        health: &Arc<HealthChecks>,
        limits: &Limits,
        shortage: Option<Shortage>,
    ) -> Self {
        let requests = Budget::shrinking(Holding::Http2Requests, limits.http2_request_bytes, shortage);
        Self { routes: Routes::new(services, health), requests, searches: LogThrottle::new(SEARCH_INTERVAL) }
    }
}

impl ServerState {
    pub(in crate::server) fn routes(&self) -> &Routes {
        &self.shared.grpc.routes
    }

    /// Reserves the memory of a request of HTTP/2; `None` if there is no room. When memory is nearly used up, it may
    /// also close the connection with the most requests that wait for their caller.
    pub(in crate::server) fn reserve_request(&self, bytes: usize) -> Option<Reservation> {
        let Shared { requests, searches, .. } = &self.shared.grpc;
        // Finding the connection to close means looking at all, so `searches` allows that only once in each
        // `SEARCH_INTERVAL`.
        if requests.check_uncrowded().is_err() && searches.permit().is_some() {
            self.connections().close_most_waiting();
        }
        requests.reserve(bytes).ok()
    }

    /// Does long work on one of the threads that decode large arguments, as soon as one is free. Fails if the runtime
    /// shuts down or `work` panics.
    pub(in crate::server) async fn compute<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> RpcResult<T> {
        let permit = Arc::clone(&self.shared.decoding_threads).acquire_owned().await;
        let computed = spawn_blocking(move || {
            // The thread holds the permit, because the work goes on even if its caller leaves.
            let _permit = permit;
            work()
        });
        computed.await.map_err(|_| shutting_down())
    }
}
