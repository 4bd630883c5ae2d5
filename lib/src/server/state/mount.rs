//! How a server is mounted in an application, and what it does differently there.

/// How requests reach a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum Mount {
    /// It gets every request, from its own listener or as a tower service.
    Whole,
    /// It has routes in an axum router, whose middleware must act on each call.
    Routes { has_batches: bool, has_websockets: bool },
}

impl Mount {
    /// Whether it runs the JSON-RPC requests that are posted to its root.
    pub(in crate::server) fn has_batches(self) -> bool {
        matches!(self, Self::Whole | Self::Routes { has_batches: true, .. })
    }

    pub(in crate::server) fn has_websockets(self) -> bool {
        matches!(self, Self::Whole | Self::Routes { has_websockets: true, .. })
    }

    /// Whether a handler may begin on another thread, where the task-locals of an application's middleware are missing.
    pub(super) fn may_change_threads(self) -> bool {
        self == Self::Whole
    }
}
